package streams

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// This file has the batches of direct gets, from JetStream's ADR-31. A batch holds one message in memory at a time. It may
// end early, because its last status has the number of remaining messages.

const (
	batchBytesMax = 64 << 20 // as in nats-server
	// batchTime limits a batch, because the later requests of its connection wait for it.
	batchTime = 5 * time.Second
	// lastSubjectsMax is JetStream's limit for the subjects that multi_last selects.
	lastSubjectsMax = 1024
)

// The faults of GetBatch that have a status of their own.
var (
	ErrEmptyRequest   = newFault(408, 0, "Empty Request")
	ErrNoResults      = newFault(404, 0, "No Results")
	ErrTooManyResults = newFault(413, 0, "Too Many Results")
)

// BatchReply says where a batch is sent.
type BatchReply struct {
	Subject string
	// Room is the number of bytes after which the batch ends, for a client whose progress cannot be observed. 0: no limit.
	Room int
}

// checkBatch refuses a request whose fields contradict each other.
func (q *GetRequest) checkBatch() *Fault {
	isInvalid := func(pattern string) bool { return !address.ValidSubject(pattern) }
	switch {
	case q.Seq == 0 && q.Last == "" && q.Next == "" && len(q.Multi) == 0 && q.Since == nil:
		return ErrEmptyRequest
	case q.Last != "", q.Seq > 0 && q.Since != nil, q.Next != "" && len(q.Multi) > 0, q.UpSeq > 0 && q.UpTime != nil:
		return ErrBadRequest
	case q.Batch < 0, q.MaxBytes < 0, slices.ContainsFunc(q.Multi, isInvalid):
		return ErrBadRequest
	case len(q.Multi) == 0 && (q.UpSeq > 0 || q.UpTime != nil):
		return Refused("an upper bound without multi_last is", "limit the request with batch")
	}
	return nil
}

// GetBatch sends the messages that a request selects, and the status that ends them. A fault may follow some messages.
func (s *Service) GetBatch(ctx context.Context, c *service.Client, stream string, q GetRequest, to BatchReply) *Fault {
	t, fault := s.openSwept(ctx, c, service.Consume, stream)
	if fault := cmp.Or(fault, q.checkBatch()); fault != nil {
		return fault
	}
	if t.Meta.Partitions > 1 {
		return Refused("a batch of direct gets on a stream with several partitions is", "use a consumer")
	}
	partitions, fault := present(ctx, t)
	if fault != nil {
		return fault
	}
	out := &batchSender{
		router: s.router, to: to, batch: live.Batch{Publisher: s.role.lastCourier.Add(1)<<2 | 3},
		countMax: q.Batch, bytesLeft: min(cmp.Or(q.MaxBytes, batchBytesMax), batchBytesMax), deadline: time.Now().Add(batchTime),
	}
	if len(q.Multi) > 0 {
		return s.sendLast(ctx, t, partitions[0], &q, out)
	}
	return s.sendFollowing(ctx, t, partitions[0], &q, out)
}

// offsetAt returns the offset of a sequence or time, and at most the end of the partition.
func (p extent) offsetAt(ctx context.Context, seq uint64, at *time.Time) (record.Offset, *Fault) {
	if at == nil {
		return record.Offset(min(max(seq, 1)-1, uint64(p.end))), nil
	}
	off, err := cursor.Seek(ctx, p.log, since(*at), address.Earliest, 0)
	return min(off, p.end), faultOf(err)
}

// sendFollowing sends the messages of a subject or pattern from a sequence or time on.
func (s *Service) sendFollowing(ctx context.Context, t *broker.Topic, p extent, q *GetRequest, out *batchSender) *Fault {
	from, fault := p.offsetAt(ctx, q.Seq, q.Since)
	if fault != nil {
		return fault
	}
	selected := s.index.Of(p.log).Borrow([]string{cmp.Or(q.Next, ">")}, nil)
	defer selected.Release()
	pending, err := selected.Count(ctx, from)
	if err != nil {
		return faultOf(cursor.ReadFailed(p.log, err))
	}
	for !out.isOver {
		m, fault := s.nextSelected(ctx, t, p.log, selected, from)
		if fault == ErrNoMessage && out.count > 0 {
			out.end(0, "")
			return nil
		}
		if fault != nil {
			return fault
		}
		pending = max(pending-1, 0)
		from = jetstream.OffsetOf(m.Seq) + 1
		out.send(ctx, &m, pending)
	}
	pending, err = selected.Count(ctx, from) // the stream may have changed
	if err != nil {
		return faultOf(cursor.ReadFailed(p.log, err))
	}
	out.end(pending, "")
	return nil
}

// sendLast sends the last message of each subject that multi_last selects.
func (s *Service) sendLast(ctx context.Context, t *broker.Topic, p extent, q *GetRequest, out *batchSender) *Fault {
	upTo := cmp.Or(q.UpSeq, uint64(p.end))
	if q.UpTime != nil {
		off, fault := p.offsetAt(ctx, 0, q.UpTime)
		if fault != nil {
			return fault
		}
		upTo = uint64(off)
	}
	offsets, fault := s.lastOffsets(ctx, p.log, q.Multi, record.Offset(min(upTo, uint64(p.end))))
	if fault != nil {
		return fault
	}
	pending := int64(len(offsets))
	out.subjects = make(map[string]bool)
	for i := 0; i < len(offsets) && !out.isOver; i++ {
		pending--
		if uint64(offsets[i])+1 < q.Seq {
			continue
		}
		switch m, fault := s.read(ctx, t, p.log.Name.ID, offsets[i]); fault {
		case nil:
			out.subjects[m.Subject] = true
			out.send(ctx, &m, pending)
		case ErrNoMessage: // it was removed meanwhile
		default:
			return fault
		}
	}
	if q.UpSeq == 0 && q.UpTime == nil && t.Set.IsExact() && pending == 0 {
		pending, fault = s.sendReplacements(ctx, t, p, q.Multi, out)
		upTo = max(upTo, out.lastSeq)
	}
	switch {
	case fault != nil:
		return fault
	case len(offsets) == 0 && out.count == 0:
		return ErrNoResults
	}
	out.end(pending, fmt.Sprintf("Nats-UpTo-Sequence: %d\r\n", upTo))
	return nil
}

// lastOffsets returns the ascending offsets of each selected subject's last record below end.
func (s *Service) lastOffsets(ctx context.Context, p *commitlog.Partition, patterns []string, end record.Offset) (all []record.Offset, _ *Fault) {
	selected := s.index.Of(p).NewLatestReader(patterns, subjectindex.NewLimitedLatest(end, lastSubjectsMax))
	for from := record.Offset(0); ; {
		off, ok, err := selected.Next(ctx, from)
		switch {
		case err != nil:
			return nil, faultOf(cursor.ReadFailed(p, err))
		case !ok || off >= end:
			return all, nil
		case len(all) == lastSubjectsMax:
			return nil, ErrTooManyResults
		}
		all = append(all, off)
		from = off + 1
	}
}

// sendReplacements sends the last message of the subjects that were written during the request, unless they were sent. A key
// of a key-value store would otherwise be missing, because its new value has removed the selected one. It returns the number
// of messages that did not fit into the batch.
func (s *Service) sendReplacements(ctx context.Context, t *broker.Topic, p extent, patterns []string, out *batchSender) (pending int64, _ *Fault) {
	if fault := awaitLeader(ctx, p.log); fault != nil || p.log.ReadBound() == p.end {
		return 0, fault
	}
	newest := make(map[string]record.Offset)
	err := s.index.Of(p.log).EachSubject(ctx, subjectlist.NewFilter(patterns), func(subject []byte, at record.Offset) {
		if at >= p.end && len(subject) > 0 && !out.subjects[string(subject)] && len(newest) <= lastSubjectsMax {
			newest[string(subject)] = max(newest[string(subject)], at)
		}
	})
	switch {
	case err != nil:
		return 0, faultOf(cursor.ReadFailed(p.log, err))
	case len(newest) > lastSubjectsMax:
		return 0, ErrTooManyResults
	}
	subjects := slices.SortedFunc(maps.Keys(newest), func(a, b string) int { return cmp.Compare(newest[a], newest[b]) })
	for ; len(subjects) > 0 && !out.isOver; subjects = subjects[1:] {
		switch m, fault := s.last(ctx, t, subjects[0]); fault {
		case nil:
			out.send(ctx, &m, int64(len(subjects)-1))
		case ErrNoMessage:
		default:
			return 0, fault
		}
	}
	return int64(len(subjects)), nil
}

// batchSender sends the messages of a batch no faster than its client reads them.
type batchSender struct {
	router    *live.Router
	to        BatchReply
	countMax  int // 0: no limit
	bytesLeft int // of subjects, stored headers and payloads
	deadline  time.Time

	count    int
	written  int // bytes, including the added headers
	lastSeq  uint64
	subjects map[string]bool // that were sent; only for multi_last
	isOver   bool            // a limit is reached, or the client has gone

	cache  live.Cache
	batch  live.Batch
	waking []live.Receiver
	slow   live.Receiver // the last message has reached a client with much unread data; nil: it has not
}

// FlushLater implements live.Publisher.
func (b *batchSender) FlushLater(r live.Receiver) { b.waking = append(b.waking, r) }

// SlowDown implements live.Publisher.
func (b *batchSender) SlowDown(r live.Receiver) { b.slow = r }

// send sends a message, which pending others follow.
func (b *batchSender) send(ctx context.Context, m *Message, pending int64) {
	b.bytesLeft -= len(m.Subject) + len(m.Header) + len(m.Data)
	header := OpenHeaders(m.DirectHeader(), "Nats-Num-Pending", "Nats-Last-Sequence")
	header = fmt.Appendf(header, "Nats-Num-Pending: %d\r\nNats-Last-Sequence: %d\r\n\r\n", pending, b.lastSeq)
	hasReceiver := b.publish(header, m.Data)
	b.count++
	b.written += len(b.to.Subject) + len(header) + len(m.Data)
	b.lastSeq = m.Seq
	if b.slow != nil {
		budget.FromContext(ctx).Release() // other readers must not wait for this client
		late := time.NewTimer(time.Until(b.deadline))
		defer late.Stop()
		b.slow.WaitCaughtUp(ctx.Done(), late.C)
	}
	isFull := b.count == b.countMax || b.bytesLeft <= 0 || b.to.Room > 0 && b.written >= b.to.Room
	b.isOver = isFull || !hasReceiver || ctx.Err() != nil || !time.Now().Before(b.deadline)
}

// end sends the status that ends the batch, with more header lines.
func (b *batchSender) end(pending int64, more string) {
	b.publish(fmt.Appendf(nil, "NATS/1.0 204 EOB\r\nNats-Num-Pending: %d\r\nNats-Last-Sequence: %d\r\n%s\r\n", pending, b.lastSeq, more), nil)
}

// publish reports whether the reply subject has a receiver. With a Name, a connection makes room for a large message.
func (b *batchSender) publish(header, payload []byte) bool {
	b.slow = nil
	b.batch.Number++
	subject := []byte(b.to.Subject)
	n := b.router.Publish(&b.cache, &live.Message{Subject: subject, Name: subject, Header: header, Payload: payload, From: b, Batch: b.batch})
	for _, r := range b.waking {
		r.Flush()
	}
	b.waking = b.waking[:0]
	return n > 0
}
