package jsapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// streamName returns the name of a topic as a stream, which has no dots.
func streamName(t *broker.Topic) string { return address.Fold(t.Meta.Name) }

// topic returns the topic of a stream.
func (s *Service) topic(stream string) (*broker.Topic, *fault) {
	if t := s.Broker.Lookup([]byte(stream)); t != nil {
		return t, nil
	}
	if strings.Contains(stream, "_") {
		for _, t := range s.Broker.Topics() {
			if streamName(t) == stream {
				return t, nil
			}
		}
	}
	return nil, errNoStream
}

// streamInfoBody describes a stream.
type streamInfoBody struct {
	Config  streamConfig `json:"config"`
	Created time.Time    `json:"created"`
	State   streamState  `json:"state"`
	Time    time.Time    `json:"ts"`
}

type streamState struct {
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
func awaitLeader(ctx context.Context, p *commitlog.Partition) *fault {
	if p.IsReplicated() {
		if err := p.Refresh(ctx); err != nil {
			return faultOf(err)
		}
	}
	return nil
}

func (s *Service) describe(ctx context.Context, t *broker.Topic) streamInfoBody {
	s.applyLimits(ctx, t)
	info := describeLogs(ctx, t)
	if consumers, err := s.Groups.Consumers(ctx, t.Meta.Name); err == nil {
		info.State.Consumers = len(consumers)
	}
	return info
}

// describeLogs describes a stream without its consumers.
func describeLogs(ctx context.Context, t *broker.Topic) streamInfoBody {
	info := streamInfoBody{Config: configOf(t), Created: stored(t).Created, Time: time.Now().UTC()}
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

// readStream works like parseStream, and also refuses what only a cluster can do.
func (s *Service) readStream(text []byte, name string) (streamConfig, *fault) {
	c, fault := parseStream(text, name)
	if fault == nil && c.Replicas > 1 && !s.Broker.InCluster() {
		fault = newFault(500, codeReplicas, "replicas > 1 not supported in non-clustered mode")
	}
	return c, fault
}

// createStream answers STREAM.CREATE.<stream>. As in JetStream, a second request with the same configuration succeeds.
func (s *Service) createStream(ctx context.Context, names []string, r *Request) (any, *fault) {
	c, fault := s.readStream(r.Payload, names[0])
	if fault != nil {
		return nil, fault
	}
	if t, _ := s.topic(c.Name); t != nil {
		if !c.describes(t) {
			return nil, newFault(400, codeStreamExists, "stream name already in use with a different configuration")
		}
		return s.describe(ctx, t), nil
	}
	settings := append(c.settings(), fmt.Sprintf("partitions=%d", c.partitions()))
	text := storedStream{Created: time.Now().UTC(), Config: c}.encode()
	if err := s.Admin.CreateStream(ctx, c.Name, settings, text); err != nil {
		if t, _ := s.topic(c.Name); t != nil && c.describes(t) { // another client was faster
			return s.describe(ctx, t), nil
		}
		return nil, streamFault(err)
	}
	t, fault := s.topic(c.Name)
	if fault != nil {
		return nil, fault
	}
	return struct {
		streamInfoBody
		DidCreate bool `json:"did_create"`
	}{s.describe(ctx, t), true}, nil
}

// streamFault gives an error of a topic the numbers that JetStream has for streams.
func streamFault(err *errcode.Error) *fault {
	if errors.Is(err, broker.ErrOverlap) || err.Code == errcode.NameCollision {
		return newFault(400, codeOverlap, "subjects overlap with an existing stream: "+err.Text())
	}
	return faultOf(err)
}

// updateStream answers STREAM.UPDATE.<stream>.
func (s *Service) updateStream(ctx context.Context, names []string, r *Request) (any, *fault) {
	t, fault := s.topic(names[0])
	if fault != nil {
		return nil, fault
	}
	c, fault := s.readStream(r.Payload, names[0])
	if fault != nil {
		return nil, fault
	}
	s.altering.Lock()
	defer s.altering.Unlock()
	next := stored(t.Current())
	next.Config = c
	switch now := configOf(t); {
	case !t.IsRecording():
		return nil, refused("a change of a topic that does not record subjects is", "use trunkline topic alter")
	case c.Retention != now.Retention:
		return nil, newFault(500, codeInvalidConfig, "stream configuration update can not change retention policy")
	case c.Storage != now.Storage:
		return nil, newFault(500, codeInvalidConfig, "stream configuration update can not change storage type")
	case now.DenyDelete && !c.DenyDelete:
		return nil, newFault(500, codeInvalidConfig, "stream configuration update can not cancel deny message deletes")
	case now.DenyPurge && !c.DenyPurge:
		return nil, newFault(500, codeInvalidConfig, "stream configuration update can not cancel deny purge")
	case c.partitions() != int64(t.Meta.Partitions):
		return nil, newFault(500, codeInvalidConfig, "the number of partitions is changed with trunkline topic alter")
	}
	if err := s.Admin.AlterStream(ctx, t.Meta.Name, c.settings(), next.encode()); err != nil {
		return nil, streamFault(err)
	}
	return s.describe(ctx, t.Current()), nil
}

// streamInfo answers STREAM.INFO.<stream>.
func (s *Service) streamInfo(ctx context.Context, names []string, r *Request) (any, *fault) {
	t, fault := s.topic(names[0])
	if fault != nil {
		return nil, fault
	}
	var ask struct {
		Offset int    `json:"offset"`
		Filter string `json:"subjects_filter"`
	}
	if len(r.Payload) > 0 && json.Unmarshal(r.Payload, &ask) != nil {
		return nil, errBadRequest
	}
	info := s.describe(ctx, t)
	if ask.Filter == "" {
		if t.IsRecording() && info.State.Messages <= subjectsCounted {
			subjects, fault := s.subjects(ctx, t, ">")
			if fault != nil {
				return nil, fault
			}
			info.State.NumSubjects = len(subjects)
		}
		return info, nil
	}
	subjects, fault := s.subjects(ctx, t, ask.Filter)
	if fault != nil {
		return nil, fault
	}
	var part page
	part, info.State.Subjects = cutSubjects(subjects, ask.Offset)
	info.State.NumSubjects = len(subjects)
	return struct {
		page
		streamInfoBody
	}{part, info}, nil
}

// subjectsCounted is the size of the largest stream whose subjects are counted without being asked for. It takes 0.2 s.
const subjectsCounted = 1_000_000

// listRequest selects streams.
type listRequest struct {
	Offset  int    `json:"offset"`
	Subject string `json:"subject"`
}

// streams returns the topics that a request selects, by name.
func (s *Service) streams(r *Request) (all []*broker.Topic, ask listRequest, _ *fault) {
	if len(r.Payload) > 0 && json.Unmarshal(r.Payload, &ask) != nil {
		return nil, ask, errBadRequest
	}
	for _, t := range s.Admin.Sorted() {
		if ask.Subject == "" || records(t, ask.Subject) {
			all = append(all, t)
		}
	}
	return all, ask, nil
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

// streamNames answers STREAM.NAMES. Clients use it to find the stream of a subject.
func (s *Service) streamNames(_ context.Context, _ []string, r *Request) (any, *fault) {
	topics, ask, fault := s.streams(r)
	if fault != nil {
		return nil, fault
	}
	part, topics := cut(topics, ask.Offset, namesLimit)
	names := make([]string, len(topics))
	for i, t := range topics {
		names[i] = streamName(t)
	}
	return struct {
		page
		Streams []string `json:"streams"`
	}{part, names}, nil
}

// streamList answers STREAM.LIST.
func (s *Service) streamList(ctx context.Context, _ []string, r *Request) (any, *fault) {
	topics, ask, fault := s.streams(r)
	if fault != nil {
		return nil, fault
	}
	part, topics := cut(topics, ask.Offset, listLimit)
	all := make([]streamInfoBody, len(topics))
	for i, t := range topics {
		all[i] = s.describe(ctx, t)
	}
	return struct {
		page
		Streams []streamInfoBody `json:"streams"`
	}{part, all}, nil
}

// success is the answer to a request that was carried out.
type success struct {
	Success bool `json:"success"`
}

// deleteStream answers STREAM.DELETE.<stream>. The consumers are deleted, too.
func (s *Service) deleteStream(ctx context.Context, names []string, _ *Request) (any, *fault) {
	t, fault := s.topic(names[0])
	if fault != nil {
		return nil, fault
	}
	consumers, err := s.Groups.Consumers(ctx, t.Meta.Name)
	if err != nil {
		return nil, faultOf(err)
	}
	if err := s.Admin.DeleteTopic(ctx, t.Meta.Name); err != nil {
		return nil, faultOf(err)
	}
	for _, c := range consumers {
		if c.Config == nil {
			continue
		}
		if fault := s.removeConsumer(ctx, consumerID{t.Meta.Name, c.Name}); fault != nil && fault != errNoConsumer {
			s.Logger.Warn("a consumer of a deleted stream remains", "stream", names[0], "consumer", c.Name, "err", fault.Description)
		}
	}
	return success{true}, nil
}

// purgeStream answers STREAM.PURGE.<stream>.
func (s *Service) purgeStream(ctx context.Context, names []string, r *Request) (any, *fault) {
	t, fault := s.topic(names[0])
	if fault != nil {
		return nil, fault
	}
	var ask struct {
		Seq    uint64 `json:"seq"`
		Keep   uint64 `json:"keep"`
		Filter string `json:"filter"`
	}
	switch {
	case len(r.Payload) > 0 && json.Unmarshal(r.Payload, &ask) != nil:
		return nil, errBadRequest
	case ask.Seq > 0 && ask.Keep > 0:
		return nil, errBadRequest
	case ask.Filter != "" && ask.Filter != ">":
		return nil, refused("purging by subject is", "records of a log are deleted from its start only; use seq or keep")
	case stored(t).Config.DenyPurge:
		return nil, newFault(500, 10110, "message purge not permitted")
	case t.Meta.Partitions > 1 && ask.Seq+ask.Keep > 0:
		return nil, refused("seq and keep for a stream with several partitions are", "use trunkline topic trim")
	}
	purged := int64(0)
	for _, p := range extents(ctx, t) {
		if fault := awaitLeader(ctx, p.log); fault != nil {
			return nil, fault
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
		if _, err := s.Broker.Trim(ctx, p.log, to); err != nil {
			return nil, faultOf(errcode.From(err, errcode.StorageUnavailable))
		}
		purged += int64(to - p.start)
	}
	return struct {
		Success bool  `json:"success"`
		Purged  int64 `json:"purged"`
	}{true, purged}, nil
}
