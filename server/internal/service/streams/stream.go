package streams

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// streamName returns the name of a topic as a stream, which has no dots.
func streamName(t *broker.Topic) string { return address.Fold(t.Meta.Name) }

// open returns the topic of a stream on which the client may act.
func (s *Service) open(c *service.Client, action service.Action, stream string) (*broker.Topic, *Fault) {
	t, fault := s.topic(stream)
	if t == nil {
		return nil, cmp.Or(faultOf(c.Authorize(action, service.Topic(stream))), fault)
	}
	if err := c.AuthorizeFound(action, stream, t); err != nil {
		return nil, faultOf(err)
	}
	return t, nil
}

// topic returns the topic of a stream. It also accepts the topic's own name.
func (s *Service) topic(stream string) (*broker.Topic, *Fault) {
	if t := s.role.opt.Service.StreamTopic(stream); t != nil {
		return t, nil
	}
	return nil, ErrNoStream
}

// StreamInfo describes a stream.
type StreamInfo struct {
	Config  StreamConfig `json:"config"`
	Created time.Time    `json:"created"`
	State   StreamState  `json:"state"`
	Time    time.Time    `json:"ts"`
}

// StreamState counts the messages of a stream.
type StreamState struct {
	Messages    int64            `json:"messages"`
	Bytes       int64            `json:"bytes"`
	FirstSeq    uint64           `json:"first_seq"`
	FirstTime   time.Time        `json:"first_ts"`
	LastSeq     uint64           `json:"last_seq"`
	LastTime    time.Time        `json:"last_ts"`
	NumSubjects int              `json:"num_subjects,omitempty"`
	Subjects    map[string]int64 `json:"subjects,omitempty"`
	Consumers   int              `json:"consumer_count"`
}

// extent is the part of a partition that exists.
type extent struct {
	log        *commitlog.Partition
	start, end record.Offset
	bytes      int64
}

// refreshTime limits how long an answer waits for other brokers.
const refreshTime = 3 * time.Second

// extents returns the open partitions of a topic.
func extents(ctx context.Context, t *broker.Topic) []extent {
	ctx, cancel := context.WithTimeout(ctx, refreshTime)
	defer cancel()
	t.RefreshAll(ctx)
	var all []extent
	for id := range partition.ID(t.Meta.Partitions) {
		if p, _ := t.Partition(id); p != nil {
			stats := p.Log().Stats()
			all = append(all, extent{p, stats.LogStart, p.HighWatermark(), stats.Bytes})
		}
	}
	return all
}

// awaitLeader waits through a change of a partition's leader, for requests that must not use a stale high watermark.
func awaitLeader(ctx context.Context, p *commitlog.Partition) *Fault {
	if p.IsReplicated() {
		if err := p.Refresh(ctx); err != nil {
			return faultOf(err)
		}
	}
	return nil
}

func (s *Service) describe(ctx context.Context, t *broker.Topic) StreamInfo {
	s.applyLimits(ctx, t)
	info := describeLogs(ctx, t)
	if consumers, err := s.groups.Consumers(ctx, t.Meta.Name); err == nil {
		info.State.Consumers = len(consumers)
	}
	return info
}

// describeLogs describes a stream without its consumers.
func describeLogs(ctx context.Context, t *broker.Topic) StreamInfo {
	info := StreamInfo{Config: configOf(t), Created: stored(t).Created, Time: time.Now().UTC()}
	state := &info.State
	for i, p := range extents(ctx, t) {
		state.Messages += int64(p.end - p.start)
		state.Bytes += p.bytes
		if i == 0 && p.end > 0 {
			state.FirstSeq = jetstream.Sequence(0, p.start)
		}
		if p.end > 0 {
			state.LastSeq = max(state.LastSeq, jetstream.Sequence(p.log.Name.ID, p.end-1))
		}
		if p.end > p.start {
			first, last := timeAt(ctx, p.log, p.start), timeAt(ctx, p.log, p.end-1)
			if state.FirstTime.IsZero() || first.Before(state.FirstTime) {
				state.FirstTime = first
			}
			if last.After(state.LastTime) {
				state.LastTime = last
			}
		}
	}
	return info
}

// timeAt returns the timestamp of a record, or the zero time if it cannot be read.
func timeAt(ctx context.Context, p *commitlog.Partition, off record.Offset) time.Time {
	from := cursor.New(p, off)
	defer from.Release()
	var r record.Record
	if _, ok, err := from.Record(ctx, p.HighWatermark(), &r); !ok || err != nil {
		return time.Time{}
	}
	return time.UnixMilli(r.Timestamp).UTC()
}

// checkStream sets the defaults of a configuration and checks it.
func (s *Service) checkStream(c *StreamConfig) *Fault {
	c.setDefaults()
	fault := c.check()
	if fault == nil && c.Replicas > 1 && !s.broker.InCluster() {
		fault = newFault(500, codeReplicas, "replicas > 1 not supported in non-clustered mode")
	}
	return fault
}

// CreateStream creates a stream. As in JetStream, a second request with the same configuration succeeds.
func (s *Service) CreateStream(ctx context.Context, client *service.Client, c StreamConfig) (info StreamInfo, created bool, fault *Fault) {
	t, fault := s.open(client, service.Create, c.Name)
	if fault == nil || fault == ErrNoStream {
		fault = s.checkStream(&c)
	}
	switch {
	case fault != nil:
		return info, false, fault
	case t != nil && !c.describes(t):
		return info, false, newFault(400, codeStreamExists, "stream name already in use with a different configuration")
	case t != nil:
		return s.describe(ctx, t), false, nil
	}
	r, err := request.ParseCreateTopic(c.Name, append(c.settings(), fmt.Sprintf("partitions=%d", c.partitions())))
	if err == nil {
		err = s.home.Claim(ctx, catalog.StreamGroups(c.Name))
	}
	if err == nil {
		err = client.CreateTopic(ctx, r, storedStream{Created: time.Now().UTC(), Config: c}.encode())
	}
	t, fault = s.topic(c.Name)
	switch {
	case err != nil && (t == nil || !c.describes(t)): // otherwise another client was faster
		return info, false, streamFault(err)
	case fault != nil:
		return info, false, fault
	}
	return s.describe(ctx, t), err == nil, nil
}

// UpdateStream changes the configuration of a stream.
func (s *Service) UpdateStream(ctx context.Context, client *service.Client, c StreamConfig) (info StreamInfo, _ *Fault) {
	t, fault := s.open(client, service.Alter, c.Name)
	if fault == nil {
		fault = s.checkStream(&c)
	}
	if fault != nil {
		return info, fault
	}
	s.altering.Lock()
	defer s.altering.Unlock()
	next := stored(t.Current())
	next.Config = c
	switch now := configOf(t); {
	case !t.IsRecording():
		return info, Refused("a change of a topic that does not record subjects is", "use trunkline topic alter")
	case c.Retention != now.Retention:
		return info, newFault(500, codeInvalidConfig, "stream configuration update can not change retention policy")
	case c.Storage != now.Storage:
		return info, newFault(500, codeInvalidConfig, "stream configuration update can not change storage type")
	case now.DenyDelete && !c.DenyDelete:
		return info, newFault(500, codeInvalidConfig, "stream configuration update can not cancel deny message deletes")
	case now.DenyPurge && !c.DenyPurge:
		return info, newFault(500, codeInvalidConfig, "stream configuration update can not cancel deny purge")
	case c.partitions() != int64(t.Meta.Partitions):
		return info, newFault(500, codeInvalidConfig, "the number of partitions is changed with trunkline topic alter")
	}
	r, err := request.ParseAlterTopic(t.Meta.Name, c.settings())
	if err == nil && service.IsLower(c.MaxMsgs, configOf(t).MaxMsgs) { // AlterTopic checks the other limits
		err = client.Authorize(service.Delete, service.Topic(t.Meta.Name))
	}
	if err == nil {
		err = s.home.Claim(ctx, catalog.StreamGroups(c.Name))
	}
	if err == nil {
		err = client.AlterTopic(ctx, r, next.encode())
	}
	if err != nil {
		return info, streamFault(err)
	}
	return s.describe(ctx, t.Current()), nil
}

// Stream describes a stream without its subjects, whichever broker runs it. It counts no consumers if that one does not
// answer.
func (s *Service) Stream(ctx context.Context, c *service.Client, stream string, ask AskCoordinator) (StreamInfo, *Fault) {
	t, fault := s.open(c, service.Describe, stream)
	switch {
	case fault != nil:
		return StreamInfo{}, fault
	case s.groups.Runs() || !s.broker.InCluster():
		return s.describe(ctx, t), nil
	}
	info, _, err := s.StreamWithConsumers(ctx, c, stream, ask)
	if err != nil {
		info = describeLogs(ctx, t)
	}
	return info, nil
}

// StreamWithSubjects also counts the subjects. With a filter, it lists those that match.
func (s *Service) StreamWithSubjects(ctx context.Context, c *service.Client, stream, filter string) (info StreamInfo, _ *Fault) {
	action := service.Describe
	if filter != "" { // subjects are part of the records
		action = service.Consume
	}
	t, fault := s.open(c, action, stream)
	if fault != nil {
		return info, fault
	}
	if info = s.describe(ctx, t); filter == "" && (!t.IsRecording() || info.State.Messages > subjectsCounted) {
		return info, nil
	}
	subjects, fault := s.subjects(ctx, t, cmp.Or(filter, ">"))
	if info.State.NumSubjects = len(subjects); filter != "" {
		info.State.Subjects = subjects
	}
	return info, fault
}

// AskCoordinator returns the consumers of a stream from the broker that runs them.
type AskCoordinator func(ctx context.Context, broker int32, stream string) ([]ConsumerInfo, error)

// StreamWithConsumers describes a stream and its consumers, whichever broker runs them.
func (s *Service) StreamWithConsumers(ctx context.Context, c *service.Client, stream string, ask AskCoordinator) (info StreamInfo, all []ConsumerInfo, err error) {
	t, fault := s.open(c, service.Describe, stream)
	switch leader, _ := s.home.Leader(); {
	case fault != nil:
	case !s.broker.InCluster() || s.groups.Runs() || leader == s.broker.ID():
		all, fault = s.Consumers(ctx, c, t.Meta.Name)
	case s.broker.LookupGroups() != nil: // otherwise no group was created yet
		all, err = ask(ctx, leader, streamName(t))
	}
	if fault != nil {
		err = fault
	}
	if err != nil {
		return info, nil, err
	}
	if s.groups.Runs() {
		s.applyLimits(ctx, t)
	}
	info = describeLogs(ctx, t)
	info.State.Consumers = len(all)
	return info, all, nil
}

// subjectsCounted is the size of the largest stream whose subjects are counted without being asked for. It takes 0.2 s.
const subjectsCounted = 1_000_000

// Topics returns the sorted names of the topics that store a subject or pattern, or of all if it is empty. address.Fold
// gives their names as streams.
func (s *Service) Topics(c *service.Client, subject string) (names []string) {
	for _, t := range s.visible(c) {
		if subject == "" || records(t, subject) {
			names = append(names, t.Meta.Name)
		}
	}
	slices.Sort(names)
	return names
}

// visible returns the topics that the client may describe.
func (s *Service) visible(c *service.Client) []*broker.Topic {
	return slices.DeleteFunc(s.broker.Topics(), func(t *broker.Topic) bool { return !c.May(service.Describe, service.Topic(t.Meta.Name)) })
}

// records reports whether a topic stores records of a subject or pattern.
func records(t *broker.Topic, subject string) bool {
	for _, p := range configOf(t).Subjects {
		if address.Overlap(p, subject) {
			return true
		}
	}
	return false
}

// DeleteStream deletes a stream and its consumers.
func (s *Service) DeleteStream(ctx context.Context, client *service.Client, stream string) *Fault {
	t, fault := s.open(client, service.Delete, stream)
	if fault != nil {
		return fault
	}
	consumers, err := s.groups.Consumers(ctx, t.Meta.Name)
	if err == nil {
		err = client.DeleteTopic(ctx, t.Meta.Name)
	}
	if err != nil {
		return faultOf(err)
	}
	for _, c := range consumers {
		if c.Config == nil {
			continue
		}
		if fault := s.removeConsumer(ctx, consumerID{t.Meta.Name, c.Name}); fault != nil && fault != ErrNoConsumer {
			s.log.Warn("a consumer of a deleted stream remains", "stream", stream, "consumer", c.Name, "err", fault.Description)
		}
	}
	return nil
}

// PurgeRequest selects the messages to delete; the zero value selects all.
type PurgeRequest struct {
	Seq    uint64 `json:"seq"` // the first that stays
	Keep   uint64 `json:"keep"`
	Filter string `json:"filter"`
}

// Purge deletes the oldest messages of a stream, and returns their number.
func (s *Service) Purge(ctx context.Context, c *service.Client, stream string, ask PurgeRequest) (int64, *Fault) {
	t, fault := s.open(c, service.Delete, stream)
	switch {
	case fault != nil:
		return 0, fault
	case ask.Seq > 0 && ask.Keep > 0:
		return 0, ErrBadRequest
	case ask.Filter != "" && ask.Filter != ">":
		return 0, Refused("purging by subject is", "records of a log are deleted from its start only; use seq or keep")
	case stored(t).Config.DenyPurge:
		return 0, newFault(500, 10110, "message purge not permitted")
	case t.Meta.Partitions > 1 && ask.Seq+ask.Keep > 0:
		return 0, Refused("seq and keep for a stream with several partitions are", "use trunkline topic trim")
	}
	purged := int64(0)
	for _, p := range extents(ctx, t) {
		if fault := awaitLeader(ctx, p.log); fault != nil {
			return 0, fault
		}
		p.end = p.log.HighWatermark()
		to := p.end
		switch {
		case ask.Seq > 0:
			to = min(record.Offset(ask.Seq-1), p.end)
		case ask.Keep > 0:
			to = p.end - record.Offset(min(ask.Keep, uint64(p.end)))
		}
		if to <= p.start {
			continue
		}
		if _, err := s.broker.Trim(ctx, p.log, to); err != nil {
			return 0, faultOf(errcode.From(err, errcode.StorageUnavailable))
		}
		purged += int64(to - p.start)
	}
	return purged, nil
}
