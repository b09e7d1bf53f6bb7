package nats

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// settleTime is the time in which the Trunkline server writes what it has received from a bridge that was killed.
const settleTime = 300 * time.Millisecond

// resume copies the messages that were delivered before and not acknowledged. JetStream would deliver them only after
// newer ones.
func (s *streamSession) resume(ctx context.Context) error {
	floor, err := s.ackFloor(ctx)
	if err != nil {
		return err
	}
	delivered, info := s.consumer.Delivered.Stream, s.stream.CachedInfo()
	s.settled.Store(floor)
	s.highest, s.next = delivered, s.consumer.Delivered.Consumer+1
	s.past = &past{
		client: s.client, self: s.records.self, stream: s.in.Stream, created: info.Created, last: max(info.State.LastSeq, delivered), topics: map[string]*topicEnd{},
	}
	if delivered <= floor {
		return nil
	}
	if err := wait(ctx, settleTime); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for m, err := range s.between(ctx, floor+1, delivered) {
		if err == nil {
			reply := ""
			if s.consumer.Config.AckPolicy == jetstream.AckExplicitPolicy {
				reply = ackSubject(s.consumer, m.sequence)
			}
			err = s.submit(ctx, m, reply)
		}
		if err == nil && s.ring.inFlight() > len(s.ring.slots)/2 {
			err = s.store(ctx)
		}
		if err != nil {
			return err
		}
	}
	if err := s.store(ctx); err != nil {
		return err
	}
	s.highest = delivered
	s.settled.Store(delivered)
	if err := s.nc.Publish(ackSubject(s.consumer, delivered), ackBody); err != nil { // otherwise JetStream may wait for it until ackWait is over
		return err
	}
	s.flow.log.Debug("bridge has copied what was in flight", "after", floor, "to", delivered)
	return nil
}

// ackFloor returns the sequence up to which the consumer needs no acknowledgement. Until its first acknowledgement,
// nats-server 2.10 reports 0 for a consumer that has begun later. Then the newest delivered messages are those in flight.
func (s *streamSession) ackFloor(ctx context.Context) (uint64, error) {
	c := s.consumer
	switch {
	case c.AckFloor.Stream > 0 || c.Config.DeliverPolicy == jetstream.DeliverAllPolicy:
		return c.AckFloor.Stream, nil
	case c.NumAckPending == 0:
		return c.Delivered.Stream, nil
	}
	for back := uint64(c.NumAckPending); ; back *= 8 { // messages of other subjects may lie between them
		floor := c.Delivered.Stream - min(back, c.Delivered.Stream)
		var found []uint64
		for m, err := range s.between(ctx, floor+1, c.Delivered.Stream) {
			if err != nil {
				return 0, err
			}
			found = append(found, m.sequence)
		}
		if len(found) >= c.NumAckPending {
			return found[len(found)-c.NumAckPending] - 1, nil
		}
		if floor == 0 {
			return 0, nil
		}
	}
}

// resumeBatch is the number of messages that are read at a time.
const resumeBatch = 1000

// between yields the messages of the consumer from one sequence to another, both included.
func (s *streamSession) between(ctx context.Context, first, last uint64) iter.Seq2[*source, error] {
	if s.isWorkQueue() { // it allows no second consumer
		return s.betweenSingly(ctx, first, last)
	}
	return func(yield func(*source, error) bool) {
		c, err := s.stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
			DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: first, FilterSubject: s.consumer.Config.FilterSubject,
			FilterSubjects: s.consumer.Config.FilterSubjects, AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, InactiveThreshold: time.Minute,
		})
		if errors.As(err, new(*jetstream.APIError)) { // for example, the stream or the account limits its consumers
			s.betweenSingly(ctx, first, last)(yield)
			return
		}
		if err != nil {
			yield(nil, fmt.Errorf("read stream %s again: %w", s.in.Stream, err))
			return
		}
		defer func() { _ = s.stream.DeleteConsumer(ctx, c.CachedInfo().Name) }() // it ends by itself otherwise
		size := uint64(resumeBatch)
		if limit := c.CachedInfo().Config.MaxRequestBatch; limit > 0 {
			size = min(size, uint64(limit))
		}
		for pending := c.CachedInfo().NumPending; pending > 0; {
			batch, err := c.Fetch(int(min(pending, size)), jetstream.FetchMaxWait(callTimeout))
			if err != nil {
				yield(nil, err)
				return
			}
			count := 0
			for m := range batch.Messages() {
				at, ok := parseReply(m.Reply())
				if !ok || at.stream > last {
					return
				}
				if !yield(&source{subject: m.Subject(), header: m.Headers(), data: m.Data(), time: at.time, stream: s.in.Stream, sequence: at.stream}, nil) || at.stream == last {
					return
				}
				count, pending = count+1, at.pending
			}
			if count == 0 { // the stream has more, so the messages must not count as copied
				yield(nil, errors.Join(fmt.Errorf("stream %s does not deliver messages again", s.in.Stream), batch.Error()))
				return
			}
		}
	}
}

// betweenSingly works like between, but requests each message.
func (s *streamSession) betweenSingly(ctx context.Context, first, last uint64) iter.Seq2[*source, error] {
	return func(yield func(*source, error) bool) {
		for next := first; next <= last; {
			m, err := s.get(ctx, next)
			if err != nil {
				yield(nil, err)
				return
			}
			if m == nil || m.Sequence > last {
				return
			}
			filters := s.consumer.Config.FilterSubjects
			wanted := len(filters) == 0 || slices.ContainsFunc(filters, func(f string) bool { return address.Match(f, m.Subject) })
			if wanted && !yield(&source{subject: m.Subject, header: m.Header, data: m.Data, time: m.Time, stream: s.in.Stream, sequence: m.Sequence}, nil) {
				return
			}
			next = m.Sequence + 1
		}
	}
}

// store returns nil when all records in flight are stored.
func (s *streamSession) store(ctx context.Context) error {
	if err := s.producer.Flush(ctx); err != nil {
		return err
	}
	if ctx.Err() != nil { // the callback of a failed record has ended it
		return context.Cause(ctx)
	}
	if err := s.remove(); err != nil {
		return err
	}
	if n := s.ring.inFlight(); n > 0 {
		return fmt.Errorf("%d records have no outcome", n)
	}
	return nil
}

// get returns the first message from a sequence on that the consumer would deliver, or nil.
func (s *streamSession) get(ctx context.Context, sequence uint64) (*jetstream.RawStreamMsg, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	filter := s.consumer.Config.FilterSubject
	if filter == "" {
		filter = ">"
	}
	m, err := s.stream.GetMsg(ctx, sequence, jetstream.WithGetMsgSubject(filter))
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read message %d of stream %s: %w", sequence, s.in.Stream, err)
	}
	return m, nil
}

func wait(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
