package service

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/recordsize"
	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// Message is one record that a client publishes.
type Message struct {
	Record record.Record
	Live   *live.Message // the same for the current subscribers of a recorded subject; nil: they do not get it now
	NowMS  int64         // time of its arrival, in milliseconds since the epoch
	// Read numbers the reads from the client's socket. The records without a key in one read go to the same partition,
	// and those of the next read to the next one. Changing the partition with every record would create tiny batches
	// everywhere, and a timer would delay records.
	Read uint64
}

// placement holds what a client remembers between records.
type placement struct {
	headers    jetstream.Conditions // of the newest record that has some
	conditions commitlog.Conditions // the same, for its partition

	subject []byte // of the newest record, if its stream has renamed it

	keyless      partition.ID // of the last record without a key
	keylessTopic *broker.Topic
	keylessRead  uint64

	ahead       broker.KeyPrefetch
	callsPlugin bool // a partitioner plugin was needed for a key
}

// Target is the partition that accepts a message. It is valid until the client's next message.
type Target struct {
	Partition  *handle.Partition
	topic      *broker.Topic
	conditions *commitlog.Conditions // nil: there are none
	isTooLarge bool                  // as the client has sent it
}

// IsConditional reports whether the record may be a duplicate or fail an expectation, unlike its neighbours.
func (t Target) IsConditional() bool { return t.conditions != nil }

func (t Target) log() *commitlog.Partition { return (*commitlog.Partition)(t.Partition) }

// Extend adds a record to the earlier ones of done, so that they share an outcome. It returns false if it is too late for that.
func (t Target) Extend(m *Message, done handle.Completion) bool {
	return !t.isTooLarge && t.log().Extend(&m.Record, done)
}

// checkRecord returns why Publish would refuse a message at once, or nil.
func (t Target) checkRecord(m *Message) *errcode.Error {
	if t.isTooLarge {
		return commitlog.TooLarge(t.topic.Meta.Name, t.topic.MessageBytes())
	}
	return t.log().CheckRecord(&m.Record)
}

// Publish queues a message at its partition, and reports whether it was queued. In both cases done gets the outcome. A
// wait for room ends when stop is closed.
func (t Target) Publish(stop <-chan struct{}, m *Message, done handle.Completion) bool {
	var err *errcode.Error
	switch {
	case t.isTooLarge:
		err = t.checkRecord(m)
	case t.conditions != nil:
		err = t.log().PublishIf(stop, &m.Record, *t.conditions, done)
	default:
		err = t.log().Publish(stop, &m.Record, done)
	}
	if err != nil {
		done.Resolved(commitlog.Outcome{N: 1, Err: err})
	}
	return err == nil
}

// Place checks a message and returns its target. It creates a missing topic, unless it refuses the message. If the
// subject is recorded, its subscribers receive the message, and the record gets the subject as a header, after the
// stream's subject transform.
//
// A message for which IsAtomic is true belongs to Stage instead.
func (r Route) Place(ctx context.Context, addr *address.Address, m *Message) (to Target, _ *jetstream.Refusal) {
	rec := &m.Record
	if len(rec.Headers) > 0 {
		var refusal *jetstream.Refusal
		to.conditions, refusal = r.readConditions(addr.Topic, rec)
		if refusal != nil {
			return to, refusal
		}
	}
	subject := addr.Topic
	if r.recorded {
		if r.topic.Transform != nil {
			var err *errcode.Error
			subject, err = r.client.rename(r.topic, subject)
			if err != nil {
				return to, Refusal(err)
			}
		}
		if r.client.dialect.Library && len(r.topic.Meta.Stream) > 0 {
			jetstream.SetLibrarySubject(rec, subject)
			rec.Timestamp = m.NowMS // consumers start by the time of arrival; a header Timestamp stays a header
		} else {
			jetstream.SetSubject(rec, subject)
		}
	}
	t, err := r.ensureTopic(ctx, addr.Topic, addr.Partition)
	if err == nil {
		limit := t.MessageBytes()
		to.isTooLarge = recordsize.Total(rec) > limit && recordsize.Published(rec) > limit // before admit adds headers
		err = r.admit(t, subject, m)
	}
	if err == nil && t.Set.Stream.Config.Schedules {
		to.conditions = r.client.placed.markSchedulesChecked(to.conditions)
	}
	id := addr.Partition
	if err == nil && id == partition.None {
		id, err = r.client.choose(ctx, t, m, to.conditions)
	}
	if err == nil {
		var p *commitlog.Partition
		p, err = t.Partition(id)
		to.Partition = handle.OfPartition(p)
		to.topic = t
	}
	return to, Refusal(err)
}

// admit applies the rules for records. The subscribers of a recorded subject also get a message that the topic refuses,
// unless a permission is missing.
func (r Route) admit(t *broker.Topic, subject []byte, m *Message) (err *errcode.Error) {
	if r.recorded {
		err = r.client.authorizeKey(t, m.Record.Key, subject)
	} else {
		_, err = r.client.settleSubject(t, &m.Record)
	}
	if err == nil {
		err = r.client.checkRecord(t, &m.Record, m.NowMS)
	}
	if err == nil {
		r.client.stampSchedule(t, &m.Record, m.NowMS)
	}
	if r.recorded && m.Live != nil && (err == nil || err.Code != errcode.NotAllowed) {
		r.Broadcast(m.Live)
	}
	return err
}

// Refusal returns an error with the numbers that JetStream has for it, or nil for nil.
func Refusal(e *errcode.Error) *jetstream.Refusal {
	if e == nil {
		return nil
	}
	r := jetstream.Refuse(e)
	return &r
}

// readConditions returns the conditions in the headers of a record, or nil. It checks what can be checked before the
// record has a partition. A record that expects something of its topic does not create it.
func (r Route) readConditions(name []byte, rec *record.Record) (*commitlog.Conditions, *jetstream.Refusal) {
	p := &r.client.placed
	var stream *jetstream.Allowed
	if t := r.topic; t != nil && t.IsRecording() {
		c := &t.Set.Stream.Config // the leader of a sealed stream has the better reason for a refusal
		stream = &jetstream.Allowed{Rollups: c.Rollups || c.Sealed, TTLs: c.TTLs, Schedules: c.Schedules, Batches: r.allowsBatches()}
	}
	if refusal, refused := jetstream.ReadStreamConditions(rec, &p.headers, stream); refused {
		onHeap := refusal // copied here so that only refusals allocate
		return nil, &onHeap
	}
	if !p.headers.Any() {
		return nil, nil
	}
	next, err := p.headers.Next()
	p.conditions = commitlog.Conditions{ID: msgid.Of(p.headers.ID), Next: next, LastID: msgid.Of(p.headers.LastID)}
	switch {
	case err != nil || !p.headers.Expects():
	case r.topic == nil:
		err = request.UnknownTopic(name)
	default:
		err = p.headers.CheckStream(r.topic.Meta.Name, int(r.topic.Meta.Partitions))
	}
	return &p.conditions, Refusal(err)
}

// choose returns the partition for a message whose address has none.
//
// If duplicates are looked for, the id of a record chooses the partition when no key does. So a record that is sent
// again meets the first one.
func (c *Client) choose(ctx context.Context, t *broker.Topic, m *Message, want *commitlog.Conditions) (partition.ID, *errcode.Error) {
	p := &c.placed
	key := m.Record.Key
	switch {
	case want != nil && want.ID != (msgid.ID{}) && t.Set.DuplicateWindow > 0 && (key == nil || !t.Plan.Plan().Keyed()):
		return want.ID.Partition(t.Meta.Partitions), nil
	case key != nil:
		p.callsPlugin = p.callsPlugin || t.HasRemotePartitioner()
		return p.ahead.Choose(ctx, t, key, m.NowMS, func(keys *partition.Keys) {
			if c.hooks != nil {
				c.hooks.AppendKeys(t.Meta.Name, keys)
			}
		})
	case p.keylessTopic != t || p.keylessRead != m.Read:
		p.keyless = t.Next()
		p.keylessTopic = t
		p.keylessRead = m.Read
	}
	return p.keyless, nil
}
