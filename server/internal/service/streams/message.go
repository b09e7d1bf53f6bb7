package streams

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// GetRequest selects one message of a stream, or a batch of messages.
type GetRequest struct {
	Seq      uint64     `json:"seq"`
	Last     string     `json:"last_by_subj"`
	Next     string     `json:"next_by_subj"`
	Since    *time.Time `json:"start_time"`
	Batch    int        `json:"batch"`
	MaxBytes int        `json:"max_bytes"`
	Multi    []string   `json:"multi_last"`
	UpSeq    uint64     `json:"up_to_seq"`
	UpTime   *time.Time `json:"up_to_time"`
}

// IsBatch reports whether the request is for GetBatch.
func (q *GetRequest) IsBatch() bool { return q.Batch != 0 || len(q.Multi) > 0 }

// Message is a stored message. Its slices are its own.
type Message struct {
	Stream  string    `json:"-"`
	Subject string    `json:"subject"`
	Seq     uint64    `json:"seq"`
	Header  []byte    `json:"hdrs,omitempty"` // a whole block, or nil
	Data    []byte    `json:"data,omitempty"`
	Time    time.Time `json:"time"`
	// FieldsSum is the mirroring.FieldsSum of the stored record, whose key and headers may not fit into Header.
	FieldsSum uint32 `json:"-"`
}

// DirectHeader returns the header block of a direct get. It may change m.Header.
func (m *Message) DirectHeader() []byte {
	header := slices.Grow(m.Header, len(m.Stream)+len(m.Subject)+128)
	header = OpenHeaders(header, "Nats-Stream", "Nats-Subject", "Nats-Sequence", "Nats-Time-Stamp")
	header = append(append(header, "Nats-Stream: "...), m.Stream...)
	header = append(append(header, "\r\nNats-Subject: "...), m.Subject...)
	header = strconv.AppendUint(append(header, "\r\nNats-Sequence: "...), m.Seq, 10)
	return append(m.Time.AppendFormat(append(header, "\r\nNats-Time-Stamp: "...), time.RFC3339Nano), "\r\n\r\n"...)
}

// LeaderOfGets returns the leader that answers the gets of a stream in a cluster. It returns false if the coordinator answers:
// that removes the finished jobs of a queue first, and waits while the stream has no single leader.
func LeaderOfGets(t *broker.Topic) (leader int32, ok bool) {
	if isQueue(t) || t.Meta.Partitions != 1 {
		return 0, false
	}
	leader, ok = t.Leader(0)
	return leader, ok && leader != catalog.NoBroker
}

// Get returns the message that a request selects.
func (s *Service) Get(ctx context.Context, c *service.Client, stream string, ask GetRequest) (Message, *Fault) {
	t, fault := s.openSwept(ctx, c, service.Consume, stream)
	switch {
	case fault != nil:
		return Message{}, fault
	case ask.Batch > 1 || len(ask.Multi) > 0 || ask.UpSeq > 0 || ask.UpTime != nil:
		return Message{}, Refused("a batch or an upper bound in this request is", "use DIRECT.GET with batch or multi_last")
	case ask.Since != nil && (ask.Seq > 0 || ask.Last != ""):
	case ask.Since != nil:
		return s.firstSince(ctx, t, cmp.Or(ask.Next, ">"), *ask.Since)
	case ask.Last != "" && ask.Seq == 0 && ask.Next == "":
		return s.last(ctx, t, ask.Last)
	case ask.Next != "" && ask.Last == "":
		return s.following(ctx, t, ask.Next, max(ask.Seq, 1))
	case ask.Seq > 0 && ask.Last == "":
		m, fault := s.read(ctx, t, jetstream.PartitionOf(ask.Seq), jetstream.OffsetOf(ask.Seq))
		if fault == ErrNoMessage && t.Meta.IsQueue() && c.May(service.Consume, service.Topic(t.Meta.Name+coordinator.FailedSuffix)) {
			return s.failed(ctx, t, ask.Seq)
		}
		return m, fault
	}
	return Message{}, ErrBadRequest
}

// read returns the message at an offset.
func (s *Service) read(ctx context.Context, t *broker.Topic, id partition.ID, off record.Offset) (Message, *Fault) {
	p, err := t.Partition(id)
	switch {
	case err != nil && err.Code == errcode.UnknownPartition || off < 0:
		return Message{}, ErrNoMessage
	case err != nil:
		return Message{}, faultOf(err)
	case t.Set.IsExact():
		return ask(ctx, t, p, commitlog.Question{Action: commitlog.AskRecord, Offsets: []record.Offset{off}})
	}
	if off >= p.ReadBound() {
		if err := p.Refresh(ctx); err != nil {
			return Message{}, faultOf(err)
		}
	}
	if off >= p.ReadBound() {
		return Message{}, ErrNoMessage
	}
	from := cursor.New(p, off)
	from.MeterWith(budget.FromContext(ctx), 0)
	defer from.Release()
	var r record.Record
	ok, fail := from.Only(ctx, &r)
	if fail != nil && p.Log().Stats().LogStart <= off {
		return Message{}, faultOf(cursor.ReadFailed(p, fail))
	}
	if !ok {
		return Message{}, ErrNoMessage
	}
	r.Value = bytes.Clone(r.Value)
	return messageOf(t, id, off, &r), nil
}

// ask returns the message with which the leader of an exact stream answers.
func ask(ctx context.Context, t *broker.Topic, p *commitlog.Partition, q commitlog.Question) (Message, *Fault) {
	switch reply, err := p.Ask(ctx, q); {
	case err != nil:
		return Message{}, faultOf(err)
	case reply.Record == nil:
		return Message{}, ErrNoMessage
	default:
		return messageOf(t, p.Name.ID, reply.Offset, reply.Record), nil
	}
}

// messageOf keeps the value of r.
func messageOf(t *broker.Topic, id partition.ID, off record.Offset, r *record.Record) Message {
	var subject, header []byte
	if t.IsRecording() {
		subject, header = jetstream.AppendPublished(nil, t.Meta.Name, r)
	} else {
		subject, header = []byte(t.Meta.Name), jetstream.AppendHeaders(nil, r)
	}
	return Message{
		Stream: streamName(t), Subject: string(subject), Seq: jetstream.Sequence(id, off), Time: timeOf(r.Timestamp),
		Header: header, Data: r.Value, FieldsSum: mirroring.FieldsSum(r),
	}
}

// last returns the newest message of a subject or pattern.
func (s *Service) last(ctx context.Context, t *broker.Topic, subject string) (Message, *Fault) {
	if p, _ := t.Partition(0); p != nil && t.Meta.Partitions == 1 && p.Limits() != nil && p.Limits().BySubject() && !address.HasWildcard(subject) {
		return ask(ctx, t, p, commitlog.Question{Action: commitlog.AskLast, Subject: []byte(subject)})
	}
	newest, found := Message{}, ErrNoMessage
	all, fault := present(ctx, t)
	if fault != nil {
		return newest, fault
	}
	for _, p := range all {
		switch m, fault := s.search(ctx, t, p.log, func() (record.Offset, bool, error) { return s.index.Of(p.log).Last(ctx, subject) }); {
		case fault == nil && (found != nil || m.Time.After(newest.Time)):
			newest, found = m, nil
		case fault != nil && fault != ErrNoMessage:
			return newest, fault
		}
	}
	return newest, found
}

// search returns the message that find selects. It calls find again if that message was removed meanwhile.
func (s *Service) search(ctx context.Context, t *broker.Topic, p *commitlog.Partition, find func() (record.Offset, bool, error)) (Message, *Fault) {
	for missed := record.Offset(-1); ; {
		off, ok, err := find()
		switch {
		case err != nil:
			return Message{}, faultOf(cursor.ReadFailed(p, err))
		case !ok || off == missed:
			return Message{}, ErrNoMessage
		}
		if m, fault := s.read(ctx, t, p.Name.ID, off); fault != ErrNoMessage {
			return m, fault
		}
		missed = off
	}
}

// following returns the first message of a subject or pattern from a sequence on, in the partition of that sequence.
func (s *Service) following(ctx context.Context, t *broker.Topic, subject string, seq uint64) (Message, *Fault) {
	p, err := t.Partition(jetstream.PartitionOf(seq))
	if err != nil && err.Code == errcode.UnknownPartition {
		return Message{}, ErrNoMessage
	} else if err == nil {
		err = p.Refresh(ctx)
	}
	if err != nil {
		return Message{}, faultOf(err)
	}
	selected := s.index.Of(p).Borrow([]string{subject}, nil)
	defer selected.Release()
	return s.nextSelected(ctx, t, p, selected, jetstream.OffsetOf(seq))
}

// nextSelected returns the first message from an offset on that a reader selects.
func (s *Service) nextSelected(ctx context.Context, t *broker.Topic, p *commitlog.Partition,
	selected *subjectindex.Reader, from record.Offset) (Message, *Fault) {
	for {
		off, ok, err := selected.Next(ctx, from)
		if err != nil {
			return Message{}, faultOf(cursor.ReadFailed(p, err))
		}
		if !ok {
			return Message{}, ErrNoMessage
		}
		if m, fault := s.read(ctx, t, p.Name.ID, off); fault != ErrNoMessage {
			return m, fault
		}
		from = nextStored(ctx, p, off+1) // the index may list records that the cleaner has removed
	}
}

// nextStored skips the offsets without a record. It leaves an error to the next read.
func nextStored(ctx context.Context, p *commitlog.Partition, from record.Offset) record.Offset {
	records := cursor.New(p, from)
	records.MeterWith(budget.FromContext(ctx), 0)
	defer records.Release()
	off, ok, _ := records.Record(ctx, p.ReadBound(), new(record.Record))
	if !ok {
		return max(from, records.Offset())
	}
	return off
}

// firstSince returns the first message of a subject or pattern from a time on.
func (s *Service) firstSince(ctx context.Context, t *broker.Topic, subject string, at time.Time) (Message, *Fault) {
	oldest, found := Message{}, ErrNoMessage
	partitions, fault := extents(ctx, t)
	if fault != nil {
		return oldest, fault
	}
	var starts []uint64 // all seeks come first, because one could wait for the memory that this request's read keeps
	for _, p := range partitions {
		off, err := cursor.Seek(ctx, p.log, since(at), address.Earliest, 0)
		if err != nil {
			return oldest, faultOf(err)
		}
		starts = append(starts, jetstream.Sequence(p.log.Name.ID, off))
	}
	for _, seq := range starts {
		switch m, fault := s.following(ctx, t, subject, seq); {
		case fault == nil && (found != nil || m.Time.Before(oldest.Time)):
			oldest, found = m, nil
		case fault != nil && fault != ErrNoMessage:
			return oldest, fault
		}
	}
	return oldest, found
}

// failed returns a message that a consumer has moved to the stream's dead letters. Programs ask for it after the
// advisory, because JetStream keeps it in the stream. The search reads all dead letters.
func (s *Service) failed(ctx context.Context, t *broker.Topic, seq uint64) (Message, *Fault) {
	newest, found := Message{}, ErrNoMessage
	letters := s.broker.Topics().Lookup([]byte(t.Meta.Name + coordinator.FailedSuffix))
	if letters == nil {
		return newest, found
	}
	id, off, created := jetstream.PartitionOf(seq), jetstream.OffsetOf(seq), stored(t).Created.UnixMilli()
	source := address.AppendAddress(nil, t.Meta.Name, id, off)
	partitions, fault := extents(ctx, letters)
	if fault != nil {
		return newest, fault
	}
	for _, p := range partitions {
		from := cursor.New(p.log, p.start)
		from.MeterWith(budget.FromContext(ctx), 0)
		for r := new(record.Record); ; {
			at, ok, err := from.Record(ctx, p.end, r)
			if err != nil || !ok {
				from.Release()
			}
			if err != nil {
				return newest, faultOf(cursor.ReadFailed(p.log, err))
			}
			if !ok {
				break
			}
			origin, isLetter := deadletter.Parse(letters, p.log.Name.ID, at, r)
			if isLetter && origin.Address == string(source) && origin.MayBeOf(t, created) {
				deadletter.Strip(r)
				r.Value = bytes.Clone(r.Value)
				newest, found = messageOf(t, id, off, r), nil
			}
		}
	}
	return newest, found
}

// subjects counts the messages of each subject that matches a pattern.
func (s *Service) subjects(ctx context.Context, t *broker.Topic, pattern string) (map[string]int64, *Fault) {
	partitions, fault := extents(ctx, t)
	if fault != nil {
		return nil, fault
	}
	var all map[string]int64
	for _, p := range partitions {
		found, err := s.index.Of(p.log).Subjects(ctx, pattern, subjectsMax)
		if err != nil {
			return nil, faultOf(cursor.ReadFailed(p.log, err))
		}
		if len(found) > len(all) {
			all, found = found, all
		}
		for subject, n := range found {
			all[subject] += n
		}
	}
	return all, nil
}

// subjectsMax is how many subjects are counted at most.
const subjectsMax = 10_000_000
