package streams

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/patterntree"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

// ConsumerConfig is the configuration of a consumer, with the fields that a consumer group can have. Times are in
// nanoseconds.
type ConsumerConfig struct {
	Durable       string            `json:"durable_name,omitempty"`
	Name          string            `json:"name,omitempty"`
	Description   string            `json:"description,omitempty"`
	Filter        string            `json:"filter_subject,omitempty"`
	Filters       []string          `json:"filter_subjects,omitempty"`
	ReplayPolicy  string            `json:"replay_policy"`
	MaxWaiting    int               `json:"max_waiting,omitempty"`
	MaxAckPending int               `json:"max_ack_pending,omitempty"`
	HeadersOnly   bool              `json:"headers_only,omitempty"`
	Inactive      int64             `json:"inactive_threshold,omitempty"`
	Replicas      int               `json:"num_replicas"`
	MemoryStorage bool              `json:"mem_storage,omitempty"`
	Metadata      map[string]string `json:"metadata,omitempty"`
	PauseUntil    time.Time         `json:"pause_until,omitzero"`
	IsPedantic    bool              `json:"-"` // a property of the request, see checkPedantic
	startConfig
	ackConfig
	pullConfig
	pushConfig
	priorityConfig
}

// startConfig says where a consumer begins.
type startConfig struct {
	DeliverPolicy string     `json:"deliver_policy"`
	StartSeq      uint64     `json:"opt_start_seq,omitempty"`
	StartTime     *time.Time `json:"opt_start_time,omitempty"`
}

// ackConfig says which messages are delivered again.
type ackConfig struct {
	AckPolicy  string  `json:"ack_policy"`
	AckWait    int64   `json:"ack_wait,omitempty"`
	MaxDeliver int     `json:"max_deliver,omitempty"`
	Backoff    []int64 `json:"backoff,omitempty"`
	SampleFreq string  `json:"sample_freq,omitempty"` // only values that turn sampling off
}

// pullConfig limits the requests for messages.
type pullConfig struct {
	MaxBatch   int   `json:"max_batch,omitempty"`
	MaxExpires int64 `json:"max_expires,omitempty"`
	MaxBytes   int   `json:"max_bytes,omitempty"`
}

// pushConfig is for consumers that send messages without requests.
type pushConfig struct {
	DeliverSubject string `json:"deliver_subject,omitempty"`
	DeliverGroup   string `json:"deliver_group,omitempty"`
	FlowControl    bool   `json:"flow_control,omitempty"`
	Heartbeat      int64  `json:"idle_heartbeat,omitempty"`
}

const (
	ackExplicit = "explicit"
	ackAll      = "all"
	ackNone     = "none"

	deliverAll      = "all"
	deliverNew      = "new"
	deliverLast     = "last"
	deliverSubjects = "last_per_subject"
	deliverSequence = "by_start_sequence"
	deliverTime     = "by_start_time"

	maxWaitingDefault = 512
	maxAckDefault     = 1000
	ackWaitDefault    = 30 * time.Second
	// inactiveDefault is how long a consumer without a durable name exists without clients.
	inactiveDefault = 5 * time.Second
)

// JetStream's limits for the texts of a consumer, in bytes.
const (
	consumerDescriptionMax = 4 << 10
	consumerMetadataMax    = 128 << 10
)

// consumerReplicasMax is the most replicas that the log of the groups has. All consumers have its replicas.
const consumerReplicasMax = 3

// isVolatile reports whether the consumer ends with the term, see isForgotten.
func (c *ConsumerConfig) isVolatile() bool { return c.MemoryStorage && c.Durable == "" }

// setDefaults sets missing fields to the defaults of JetStream.
func (c *ConsumerConfig) setDefaults() {
	orElse(&c.DeliverPolicy, deliverAll)
	orElse(&c.AckPolicy, ackNone)
	orElse(&c.ReplayPolicy, "instant")
	orElse(&c.MaxDeliver, -1)
	c.PauseUntil = c.PauseUntil.UTC()
	c.setPriorityDefaults()
	if c.AckPolicy != ackNone {
		orElse(&c.AckWait, int64(ackWaitDefault))
		orElse(&c.MaxAckPending, maxAckDefault)
	}
	if len(c.Backoff) > 0 {
		c.AckWait = c.Backoff[0]
	}
	if c.DeliverSubject == "" {
		orElse(&c.MaxWaiting, maxWaitingDefault)
	}
	if c.Durable == "" {
		orElse(&c.Inactive, int64(inactiveDefault))
	}
}

// check refuses what a consumer group cannot do, and what contradicts itself.
func (c *ConsumerConfig) check() *Fault {
	starts := c.StartSeq > 0 || c.StartTime != nil
	switch {
	case c.AckPolicy == "flow_control":
		return Refused("ack_policy flow_control is", "use explicit; the sources of a stream need no consumer")
	case c.AckPolicy != ackExplicit && c.AckPolicy != ackAll && c.AckPolicy != ackNone:
		return badConsumer(10181, "consumer ack policy invalid")
	case c.ReplayPolicy == "original":
		return Refused("replay_policy original is", "use instant")
	case c.ReplayPolicy != "instant":
		return badConsumer(10182, "consumer replay policy invalid")
	case !slices.Contains([]string{deliverAll, deliverNew, deliverLast, deliverSubjects, deliverSequence, deliverTime}, c.DeliverPolicy):
		return newFault(400, codeInvalidJSON, fmt.Sprintf("invalid JSON: can not unmarshal %q", c.DeliverPolicy))
	case starts && c.DeliverPolicy != deliverSequence && c.DeliverPolicy != deliverTime:
		return badConsumer(10094, "consumer delivery policy is deliver "+c.DeliverPolicy+", but an optional start is also set")
	case c.DeliverPolicy == deliverSequence && c.StartSeq == 0:
		return badConsumer(10094, "consumer delivery policy is deliver by start sequence, but optional start sequence is not set")
	case c.DeliverPolicy == deliverTime && c.StartTime == nil:
		return badConsumer(10094, "consumer delivery policy is deliver by start time, but optional start time is not set")
	case c.DeliverPolicy == deliverSubjects && len(c.filters()) == 0:
		return badConsumer(10094, "consumer delivery policy is deliver last per subject, but optional filter subject is not set")
	case c.Samples():
		return Refused("a sample_freq above 0% is", "read trunkline group lag, or /metrics")
	case c.Replicas < 0:
		return badConsumer(10133, "replicas count cannot be negative")
	case slices.ContainsFunc(c.Backoff, func(ns int64) bool { return ns < 0 }):
		return badConsumer(10184, "consumer backoff needs to be positive")
	case c.AckWait < 0:
		return badConsumer(10183, "consumer ack wait needs to be positive")
	case len(c.Backoff) > 0 && c.MaxDeliver != -1 && len(c.Backoff) > c.MaxDeliver:
		return badConsumer(10116, "max deliver is required to be > length of backoff values")
	}
	if fault := cmp.Or(c.checkSizes(), c.checkFilters(), c.checkPriority()); fault != nil {
		return fault
	}
	if c.DeliverSubject != "" {
		return c.checkPush()
	}
	return c.checkPull()
}

// Samples reports whether the consumer asks for samples of its acknowledgements.
func (c *ConsumerConfig) Samples() bool {
	percent, err := strconv.Atoi(strings.TrimSuffix(c.SampleFreq, "%"))
	return c.SampleFreq != "" && (err != nil || percent != 0)
}

func (c *ConsumerConfig) checkFilters() *Fault {
	if c.Filter != "" && len(c.Filters) > 0 {
		return badConsumer(10136, "consumer cannot have both FilterSubject and FilterSubjects specified")
	}
	var all patterntree.Tree[int]
	for i, f := range c.filters() {
		switch {
		case f == "":
			return badConsumer(10139, "consumer filter in FilterSubjects cannot be empty")
		case !address.ValidSubject(f) || strings.Contains(f, ","):
			return newFault(500, codeInvalidConfig, fmt.Sprintf("the filter %q is not a valid subject", errcode.Clip(f)))
		}
		all.Add(f, i)
	}
	covering := make(map[int]bool)
	for _, f := range c.Filters {
		clear(covering)
		all.CollectCovering(f, covering)
		if len(covering) > 1 { // each filter covers itself
			return badConsumer(10138, "consumer subject filters cannot overlap")
		}
	}
	return nil
}

func (c *ConsumerConfig) checkSizes() *Fault {
	metadataBytes := 0
	for key, value := range c.Metadata {
		metadataBytes += len(key) + len(value)
	}
	switch {
	case len(c.Description) > consumerDescriptionMax:
		return badConsumer(10107, fmt.Sprintf("consumer description is too long, maximum allowed is %d", consumerDescriptionMax))
	case metadataBytes > consumerMetadataMax:
		return badConsumer(10135, fmt.Sprintf("consumer metadata exceeds maximum size of %dKB", consumerMetadataMax>>10))
	}
	return nil
}

func (c *ConsumerConfig) checkPush() *Fault {
	switch {
	case address.HasWildcard(c.DeliverSubject):
		return badConsumer(10079, "consumer deliver subject has wildcards")
	case !address.ValidSubject(c.DeliverSubject):
		return badConsumer(10112, "invalid push consumer deliver subject")
	case c.MaxWaiting != 0:
		return badConsumer(10080, "consumer in push mode can not set max waiting")
	case c.MaxAckPending > 0 && c.AckPolicy == ackNone:
		return badConsumer(10082, "consumer requires ack policy for max ack pending")
	case c.Heartbeat > 0 && c.Heartbeat < int64(100*time.Millisecond):
		return badConsumer(10083, "consumer idle heartbeat needs to be >= 100ms")
	case c.FlowControl && c.Heartbeat == 0:
		return badConsumer(10108, "consumer with flow control also needs heartbeats")
	}
	return nil
}

func (c *ConsumerConfig) checkPull() *Fault {
	switch {
	case c.Heartbeat > 0:
		return badConsumer(10088, "consumer idle heartbeat requires a push based consumer")
	case c.FlowControl:
		return badConsumer(10089, "consumer flow control requires a push based consumer")
	case c.MaxExpires != 0 && c.MaxExpires < int64(time.Millisecond):
		return badConsumer(10115, "consumer max request expires needs to be >= 1ms")
	}
	return nil
}

// filters returns the patterns of the subjects that the consumer gets; empty: all.
func (c *ConsumerConfig) filters() []string {
	if c.Filter != "" {
		return []string{c.Filter}
	}
	return c.Filters
}

// checkStream refuses what the consumer's stream does not allow. others are the consumers that it has.
func (c *ConsumerConfig) checkStream(t *broker.Topic, others otherConsumers) *Fault {
	stream := configOf(t)
	switch {
	case c.Replicas > stream.Replicas:
		return badConsumer(10126, "consumer config replica count exceeds parent stream")
	case c.Replicas > consumerReplicasMax:
		return Refused("more than 3 replicas of a consumer are", "leave num_replicas out")
	case c.DeliverSubject != "" && address.RecordsSome(stream.Subjects, c.DeliverSubject):
		return badConsumer(10081, "consumer deliver subject forms a cycle")
	}
	if t.Meta.Partitions > 1 {
		switch {
		case c.DeliverPolicy == deliverSequence:
			return Refused("opt_start_seq on a stream with several partitions is", "use a durable consumer, which continues where it was")
		case c.AckPolicy == ackAll:
			return Refused("ack_policy all on a stream with several partitions is", "acknowledge each message (explicit)")
		case c.Durable == "" && c.AckPolicy == ackNone && c.MemoryStorage:
			return Refused("an ordered consumer on a stream with several partitions is", "use a durable consumer: each subject stays in order")
		}
	}
	if stream.Retention != retentionWork {
		return nil
	}
	switch {
	case c.AckPolicy == ackNone && c.DeliverSubject == "":
		return badConsumer(10084, "consumer in pull mode requires explicit ack policy on workqueue stream")
	case c.AckPolicy != ackExplicit:
		return badConsumer(10098, "workqueue stream requires explicit ack")
	case c.DeliverPolicy != deliverAll:
		return badConsumer(10101, "consumer must be deliver all on workqueue stream")
	case others.count > 0 && len(c.filters()) == 0:
		return badConsumer(10099, "multiple non-filtered consumers not allowed on workqueue stream")
	case others.overlap:
		return badConsumer(10100, "filtered consumer not unique on workqueue stream")
	}
	return nil
}

// settings returns the settings of the group.
func (c *ConsumerConfig) settings() group.Settings {
	set := group.QueueSettings()
	set.Start = group.Earliest
	if c.DeliverPolicy == deliverNew {
		set.Start = group.Latest
	}
	set.Inactive = time.Duration(c.Inactive)
	if filters := c.filters(); !slices.Equal(filters, []string{">"}) {
		set.Records.Filter = strings.Join(filters, ",")
	}
	r := &set.Records
	r.InFlightMax = maxAckDefault
	r.Explicit = c.AckPolicy != ackNone
	if !r.Explicit {
		return set
	}
	r.InFlightMax = c.MaxAckPending
	if c.MaxAckPending < 0 {
		r.InFlightMax = group.Unlimited
	}
	r.DeliverMax = max(c.MaxDeliver, 0)
	r.AckWait = cmp.Or(time.Duration(c.AckWait), ackWaitDefault) // it is 0 only if Backoff replaces it
	for _, pause := range c.Backoff {
		r.Backoff = append(r.Backoff, time.Duration(pause))
	}
	return set
}

// start returns where the consumer begins.
func (c *ConsumerConfig) start() address.Position {
	switch c.DeliverPolicy {
	case deliverNew:
		return address.Position{Kind: address.Latest}
	case deliverLast:
		return address.Position{Kind: address.LastN, N: 1}
	case deliverSequence:
		return address.Position{Kind: address.Offset, N: int64(min(c.StartSeq-1, math.MaxInt64))}
	case deliverTime:
		return since(*c.StartTime)
	}
	return address.Position{Kind: address.Earliest}
}

// since returns the position of the first record whose timestamp is not before t.
func since(t time.Time) address.Position {
	return address.Position{Kind: address.Time, N: t.Add(time.Millisecond - 1).UnixMilli()}
}

// storedConsumer is what a group's metadata holds for this package.
type storedConsumer struct {
	Created time.Time      `json:"created"`
	Config  ConsumerConfig `json:"config"`
	Skip    group.Range    `json:"skip,omitzero"`   // from the end of the log to a later opt_start_seq; package coordinator reads it
	Owner   string         `json:"owner,omitempty"` // reference of the user that has set Config; empty: there were no users
	// Ends has the end of each partition when a consumer with last_per_subject was created. Below it, the consumer gets only
	// the last message of each subject. Package coordinator reads it.
	Ends []record.Offset `json:"ends,omitempty"`
	// KeepsLimits is set once the group has been configured outside this API, see keepLimits.
	KeepsLimits bool `json:"keeps_limits,omitempty"`
}

func (s storedConsumer) encode() json.RawMessage {
	text, _ := json.Marshal(s) // cannot fail for fields of these types
	return text
}

// storedOf reads the consumer configuration from the metadata of a group. If the API has not created the group, it
// derives the configuration from the settings.
func storedOf(g *coordinator.StreamConsumer) storedConsumer {
	var s storedConsumer
	if g.Config != nil {
		_ = json.Unmarshal(g.Config, &s) // written by encode
		return s
	}
	r := &g.Settings.Records
	s.Config = ConsumerConfig{Durable: g.Name, Name: g.Name, Inactive: int64(g.Settings.Inactive), Filters: r.Patterns()}
	if r.Explicit {
		s.Config.AckPolicy, s.Config.AckWait, s.Config.MaxDeliver, s.Config.MaxAckPending = ackExplicit, int64(r.AckWait), r.DeliverMax, r.MaxAckPending()
	}
	for _, pause := range r.Backoff {
		s.Config.Backoff = append(s.Config.Backoff, int64(pause))
	}
	if g.StartsAtEnd {
		s.Config.DeliverPolicy = deliverNew
	}
	s.Config.setDefaults()
	return s
}
