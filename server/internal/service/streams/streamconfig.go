package streams

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// StreamConfig is the configuration of a stream, with the fields that a topic can have.
type StreamConfig struct {
	Name         string   `json:"name"`
	Description  string   `json:"description,omitempty"`
	Subjects     []string `json:"subjects,omitempty"`
	Retention    string   `json:"retention"` // limits, interest or workqueue
	MaxConsumers int      `json:"max_consumers"`
	MaxMsgs      int64    `json:"max_msgs"`
	MaxBytes     int64    `json:"max_bytes"`
	MaxAge       int64    `json:"max_age"` // ns
	MaxMsgsPer   int64    `json:"max_msgs_per_subject"`
	MaxMsgSize   int64    `json:"max_msg_size,omitempty"`
	Discard      string   `json:"discard"`
	Replicas     int      `json:"num_replicas"`
	Duplicates   int64    `json:"duplicate_window,omitempty"`          // ns
	MarkerTTL    int64    `json:"subject_delete_marker_ttl,omitempty"` // ns

	streamStorage
	streamFlags
	streamFlows
	Limits   setting.ConsumerLimits `json:"consumer_limits"`
	Metadata map[string]string      `json:"metadata,omitempty"`
}

// streamStorage are the parts of a StreamConfig that say how its log is written.
type streamStorage struct {
	Storage     string `json:"storage"`
	Compression string `json:"compression,omitempty"` // only reported
	PersistMode string `json:"persist_mode,omitempty"`
	FirstSeq    uint64 `json:"first_seq,omitempty"` // at most 1
}

// streamFlags are the parts of a StreamConfig that allow or forbid requests.
type streamFlags struct {
	AllowDirect    bool `json:"allow_direct"`
	DenyDelete     bool `json:"deny_delete"`
	DenyPurge      bool `json:"deny_purge"`
	MirrorDirect   bool `json:"mirror_direct"`
	Sealed         bool `json:"sealed"`
	AllowRollup    bool `json:"allow_rollup_hdrs"`
	AllowTTL       bool `json:"allow_msg_ttl,omitempty"`
	AllowAtomic    bool `json:"allow_atomic,omitempty"`
	AllowBatched   bool `json:"allow_batched,omitempty"` // nats bench always sets it; such batches are refused
	AllowSchedules bool `json:"allow_msg_schedules,omitempty"`
	DiscardNewPer  bool `json:"discard_new_per_subject,omitempty"`
	NoAck          bool `json:"no_ack,omitempty"`
}

// partitionsKey is the name in metadata for the number of partitions.
const partitionsKey = "trunkline.partitions"

const (
	retentionLimits   = string(catalog.RetentionLimits)
	retentionInterest = string(catalog.RetentionInterest)
	retentionWork     = string(catalog.RetentionWork)
	duplicatesDefault = 2 * time.Minute
)

// setDefaults sets missing fields to the defaults of JetStream.
func (c *StreamConfig) setDefaults() {
	if len(c.Subjects) == 0 && len(c.Sources) == 0 {
		c.Subjects = []string{c.Name}
	}
	orElse(&c.Retention, retentionLimits)
	orElse(&c.Discard, "old")
	orElse(&c.Storage, "file")
	orElse(&c.Replicas, 1)
	if c.Compression == "none" {
		c.Compression = ""
	}
	if c.PersistMode == "default" {
		c.PersistMode = ""
	}
	c.setLimitDefaults()
	c.AllowTTL = c.AllowTTL || c.MarkerTTL > 0
	if (c.MarkerTTL > 0 || c.AllowSchedules) && !c.AllowRollup { // markers and schedules are rollups of their subjects
		c.AllowRollup = true
		c.DenyPurge = false
	}
	if c.Duplicates == 0 && len(c.Sources) == 0 {
		c.Duplicates = int64(duplicatesDefault)
		if c.MaxAge > 0 {
			c.Duplicates = min(c.Duplicates, c.MaxAge)
		}
	}
	if c.Sealed {
		c.MaxAge, c.MarkerTTL, c.Discard, c.DenyDelete, c.DenyPurge, c.AllowRollup = 0, 0, "new", true, true, false
	}
}

// setLimitDefaults replaces each value that means "no limit" with -1.
func (c *StreamConfig) setLimitDefaults() {
	for _, limit := range []*int64{&c.MaxMsgs, &c.MaxBytes, &c.MaxMsgsPer, &c.MaxMsgSize} {
		if *limit <= 0 {
			*limit = -1
		}
	}
	if c.MaxConsumers <= 0 {
		c.MaxConsumers = -1
	}
}

func orElse[T comparable](v *T, value T) {
	var zero T
	if *v == zero {
		*v = value
	}
}

// check refuses what topics cannot do.
func (c *StreamConfig) check() *Fault {
	if fault := c.checkSize(); fault != nil {
		return fault
	}
	invalid := func(text string) *Fault { return newFault(500, codeInvalidConfig, text) }
	switch {
	case address.ValidPlainTopic(c.Name) != nil || strings.Contains(c.Name, "."):
		return newFault(500, codeInvalidConfig, fmt.Sprintf("the stream name %q is not allowed: use A-Z a-z 0-9 _ -", c.Name))
	case slices.ContainsFunc(c.Subjects, isUnstorable):
		return invalid("invalid subject: a subject of a stream cannot be empty or contain a comma")
	case c.Replicas < 0:
		return newFault(400, 10133, "replicas count cannot be negative")
	case c.Retention != retentionLimits && c.Retention != retentionInterest && c.Retention != retentionWork:
		return newFault(400, codeInvalidJSON, fmt.Sprintf("invalid JSON: the retention %q is unknown: use limits, interest or workqueue", c.Retention))
	case c.Discard != "old" && c.Discard != "new":
		return newFault(400, codeInvalidJSON, fmt.Sprintf("invalid JSON: the discard policy %q is unknown: use old or new", c.Discard))
	case c.DiscardNewPer && c.Discard != "new":
		return invalid("discard new per subject requires discard new policy to be set")
	case c.DiscardNewPer && c.MaxMsgsPer <= 0:
		return invalid("discard new per subject requires max msgs per subject > 0")
	case c.AllowSchedules && c.Discard == "new" && !c.Sealed:
		return invalid("message scheduling cannot use discard new")
	case c.AllowSchedules && c.partitions() > 1:
		return Refused("schedules on a stream with several partitions are", "leave "+partitionsKey+" out")
	case c.AllowRollup && c.DenyPurge:
		return invalid("roll-ups require the purge permission")
	case c.MaxAge != 0 && c.MaxAge < int64(100*time.Millisecond):
		return invalid("max age needs to be >= 100ms")
	case c.MarkerTTL != 0 && c.MarkerTTL < int64(time.Second):
		return invalid("subject delete marker TTL must be at least 1 second")
	case c.partitions() > 1 && (c.MaxMsgsPer > 0 || c.AllowRollup):
		return Refused("max_msgs_per_subject and rollups on a stream with several partitions are", "leave "+partitionsKey+" out")
	}
	if text := c.Metadata[partitionsKey]; text != "" {
		if _, err := strconv.ParseUint(text, 10, 16); err != nil {
			return newFault(500, codeInvalidConfig, fmt.Sprintf("the metadata %s=%q is not a number", partitionsKey, text))
		}
	}
	return cmp.Or(c.checkStorage(), c.checkSources(), c.checkTransform(), c.checkRepublish())
}

// streamBytesMax limits a stored configuration. It leaves room for the topic's other fields in one value of the metadata store.
const streamBytesMax = metadata.ValueBytesMax - 64<<10

// checkSize refuses a configuration that the metadata store cannot hold. The topic's settings repeat the subjects.
func (c *StreamConfig) checkSize() *Fault {
	config, _ := json.Marshal(c)            // cannot fail: it was read from JSON
	subjects, _ := json.Marshal(c.Subjects) // cannot fail: texts
	if bytes := len(config) + len(subjects); bytes > streamBytesMax {
		return newFault(500, codeInvalidConfig, fmt.Sprintf("the stream configuration needs %d bytes, and at most %d can be stored: "+
			"shorten its description, metadata, subjects, sources or transforms", bytes, streamBytesMax))
	}
	return nil
}

// isUnstorable reports whether a subject would change in the topic's setting, which joins the subjects with commas.
func isUnstorable(subject string) bool { return subject == "" || strings.Contains(subject, ",") }

func (c *StreamConfig) checkStorage() *Fault {
	isAsync := c.PersistMode == setting.PersistAsync
	switch {
	case c.Storage != "file" && c.Storage != "memory":
		return newFault(400, codeInvalidJSON, fmt.Sprintf("invalid JSON: the storage %q is unknown: use file or memory", c.Storage))
	case c.Compression != "" && c.Compression != "s2":
		return newFault(400, codeInvalidJSON, fmt.Sprintf("invalid JSON: the compression %q is unknown: use none or s2", c.Compression))
	case c.PersistMode != "" && !isAsync:
		return newFault(400, codeInvalidJSON, fmt.Sprintf("invalid JSON: the persist mode %q is unknown: use default or async", c.PersistMode))
	case isAsync && c.Storage != "file":
		return newFault(500, codeInvalidConfig, "async persist mode is only supported on file storage")
	case isAsync && c.AllowAtomic:
		return newFault(500, codeInvalidConfig, "async persist mode is not supported with atomic batch publish")
	case c.FirstSeq > 1:
		return Refused("a first_seq above 1 is", "leave it out, or use a mirror to keep the sequences of another server's stream")
	}
	return nil
}

// needsExact reports whether the stream cannot be had without removals from the middle of its log.
func (c *StreamConfig) needsExact() bool {
	return c.MaxMsgsPer > 0 || c.AllowRollup || c.AllowTTL || c.Sealed || c.Discard == "new" && (c.MaxMsgs > 0 || c.MaxBytes > 0) ||
		c.MaxAge > 0 && c.MaxAge < int64(setting.RetentionTimeMin)
}

// removes reports whether the stream removes messages by itself.
func (c *StreamConfig) removes() bool {
	return c.needsExact() || c.MaxMsgs > 0 || c.MaxBytes > 0 || c.MaxAge > 0 || c.Retention != retentionLimits
}

// partitions returns the number of partitions that the stream is created with.
func (c *StreamConfig) partitions() int64 {
	n, _ := strconv.ParseInt(c.Metadata[partitionsKey], 10, 32)
	return max(n, 1)
}

// settings returns the settings of the topic.
func (c *StreamConfig) settings() []string {
	age, bytes, sync := "-1", c.MaxBytes, "batch"
	if c.MaxAge > 0 {
		age = address.FormatDuration(max(time.Duration(c.MaxAge), setting.RetentionTimeMin))
	}
	if bytes > 0 {
		bytes = max(bytes/c.partitions(), 1)
	}
	if c.Storage == "memory" {
		sync = "never"
	} else if c.PersistMode == setting.PersistAsync {
		sync = "interval:1s"
	}
	all := []string{
		"subjects=" + strings.Join(c.Subjects, ","), "retention.time=" + age, "retention.bytes=" + strconv.FormatInt(max(bytes, -1), 10), "sync=" + sync,
		"duplicate.window=" + c.duplicateWindow(),
	}
	if c.Replicas > 1 { // libraries send 1 by default, which must not turn replication off
		all = append(all, "replicas="+strconv.Itoa(c.Replicas))
	}
	size := "1MiB" // the default
	if c.MaxMsgSize > 0 {
		size = strconv.FormatInt(c.MaxMsgSize, 10)
	}
	return append(all, "message.bytes="+size)
}

// duplicateWindow returns the value of that setting. A stream with sources has no window by default.
func (c *StreamConfig) duplicateWindow() string {
	if c.Duplicates == 0 {
		return "0"
	}
	return address.FormatDuration(time.Duration(c.Duplicates))
}

// changedSettings returns the settings for an update. It leaves sync as it is, because the storage type and the persist
// mode cannot change, and also a duplicate window that is off.
func (c *StreamConfig) changedSettings() []string {
	return slices.DeleteFunc(c.settings(), func(s string) bool {
		return strings.HasPrefix(s, "sync=") || c.Duplicates == 0 && len(c.Sources) == 0 && strings.HasPrefix(s, "duplicate.window=")
	})
}

// storedStream is what a topic's metadata holds for this package.
type storedStream struct {
	Created    time.Time         `json:"created"`
	Config     StreamConfig      `json:"config"`
	Exact      setting.Exactness `json:"exact,omitempty"`
	ByDeletion bool              `json:"by_deletion,omitempty"` // see setting.Stream
	// Owner refers to the user whose rights apply to the stream's sources, transform and republishing.
	Owner string `json:"owner,omitempty"`
	// Migrated: see setting.Sources.
	Migrated []string `json:"migrated_sources,omitempty"`
	// SourceMsgSize is the max_payload of the server from which a mirror has copied the stream, if it exceeds the default
	// of message.bytes. It applies while the stream has no max_msg_size.
	SourceMsgSize int64 `json:"source_msg_size,omitempty"`
	// Uncounted has for each partition an offset below which records do not count for the limits, see ReadersChange.
	Uncounted map[partition.ID]record.Offset `json:"uncounted,omitempty"`
}

// stored reads the stream configuration from the metadata of a topic. It is empty if the API has not created the topic.
// Calls share the contents of Config, so a change must replace its maps, slices and pointers.
func stored(t *broker.Topic) storedStream {
	s := broker.DecodeStream[storedStream](t)
	s.Migrated = slices.Clone(s.Migrated)
	s.Uncounted = maps.Clone(s.Uncounted)
	return s
}

func (s storedStream) encode() json.RawMessage {
	text, _ := json.Marshal(s) // cannot fail for fields of these types
	return text
}

// configOf returns the configuration of a topic as it is now: its settings may have changed since the API has got it.
func configOf(t *broker.Topic) StreamConfig {
	stream := stored(t)
	c := stream.Config
	c.Name = streamName(t)
	c.Subjects = t.Set.Patterns()
	c.setDefaults()
	if !t.IsRecording() {
		c.Subjects = []string{t.Meta.Name}
	}
	c.Replicas = max(t.Set.Replicas, 1)
	c.MaxAge, c.MaxBytes = int64(t.Set.MaxAge()), t.Set.RetentionBytes
	if c.MaxBytes > 0 {
		c.MaxBytes *= int64(t.Meta.Partitions)
		if given := stream.Config.MaxBytes; given/int64(t.Meta.Partitions) == t.Set.RetentionBytes { // the division has a remainder
			c.MaxBytes = given
		}
	}
	c.Duplicates = int64(t.Set.DuplicateWindow)
	if c.MaxMsgSize > 0 || t.Set.MessageBytes != cmp.Or(int(stream.SourceMsgSize), setting.Defaults().MessageBytes) {
		c.MaxMsgSize = int64(t.Set.MessageBytes)
	}
	if t.Meta.Partitions > 1 {
		entries := map[string]string{partitionsKey: strconv.Itoa(int(t.Meta.Partitions))}
		for k, v := range c.Metadata {
			entries[k] = v
		}
		c.Metadata = entries
	}
	return c
}

// describes reports whether a topic is the stream that c would create.
func (c *StreamConfig) describes(t *broker.Topic) bool {
	have := stored(t).Config
	have.Replicas = c.Replicas
	have.setLimitDefaults() // earlier versions have stored other negative values
	return (c.Replicas <= 1 || c.Replicas == t.Set.Replicas) && sameStream(*c, have)
}

// sameStream reports whether two configurations mean the same.
func sameStream(a, b StreamConfig) bool {
	a.Subjects, b.Subjects = slices.Clone(a.Subjects), slices.Clone(b.Subjects)
	slices.Sort(a.Subjects)
	slices.Sort(b.Subjects)
	return string(storedStream{Config: a}.encode()) == string(storedStream{Config: b}.encode())
}
