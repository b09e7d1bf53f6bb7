package nats

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// settleTime is the time in which the Trunkline server writes what it has received from a bridge that was killed.
const settleTime = 300 * time.Millisecond

// resume copies the messages that were delivered before and not acknowledged. JetStream would deliver them only after
// newer ones. Before that, it completes the restored topics.
func (s *streamSession) resume(ctx context.Context, restored []string) error {
	floor, err := s.ackFloor(ctx)
	if err != nil {
		return err
	}
	delivered, info := s.consumer.Delivered.Stream, s.stream.CachedInfo()
	s.settled.Store(floor)
	s.next.Store(s.consumer.Delivered.Consumer + 1)
	s.past = &past{client: s.client, stream: s.in.Stream, created: info.Created, last: max(info.State.LastSeq, delivered), topics: map[string]*topicEnd{}}
	if delivered > floor {
		err = backoff.Sleep(ctx, settleTime)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		err = s.refill(ctx, restored, floor)
	}
	s.settled.Store(floor)
	s.highest = delivered
	if err != nil || delivered <= floor {
		return err
	}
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
		size := min(resumeBatch, last-first+1)
		if limit := c.CachedInfo().Config.MaxRequestBatch; limit > 0 {
			size = min(size, uint64(limit))
		}
		for pending, count := c.CachedInfo().NumPending, uint64(0); pending > 0; {
			batch, err := c.Fetch(int(min(pending, size)), jetstream.FetchMaxWait(callTimeout))
			if err != nil {
				yield(nil, err)
				return
			}
			want := count + min(pending, size)
			for m := range batch.Messages() {
				at, ok := parseReply(m.Reply())
				if !ok || at.consumer != count+1 {
					break
				}
				if at.stream > last {
					return
				}
				if !yield(&source{subject: m.Subject(), header: m.Headers(), data: m.Data(), time: at.time, stream: s.in.Stream, sequence: at.stream}, nil) ||
					at.stream == last {
					return
				}
				first, count, pending = at.stream+1, count+1, at.pending
			}
			if count < want { // for example, nats.go drops an empty message with the header Status
				s.betweenSingly(ctx, first, last)(yield)
				return
			}
		}
	}
}

// betweenSingly works like between, but requests each message.
func (s *streamSession) betweenSingly(ctx context.Context, first, last uint64) iter.Seq2[*source, error] {
	return func(yield func(*source, error) bool) {
		for next := first; next <= last; {
			m, err := s.bridge.getMessage(ctx, s.nc, s.in.Stream, next, cmp.Or(s.consumer.Config.FilterSubject, ">"))
			if err != nil {
				yield(nil, err)
				return
			}
			if m == nil || m.sequence > last {
				return
			}
			filters := s.consumer.Config.FilterSubjects
			wanted := len(filters) == 0 || slices.ContainsFunc(filters, func(f string) bool { return address.Match(f, m.subject) })
			if wanted && !yield(m, nil) {
				return
			}
			next = m.sequence + 1
		}
	}
}

// store returns nil when all records in flight are stored.
func (s *streamSession) store(ctx context.Context) error {
	for {
		err := s.remove()
		if err != nil || s.ring.inFlight() == 0 {
			return err
		}
		select {
		case <-s.ring.finished:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// getMessage returns the message with a sequence, or nil. With a filter, it returns the first match from there on. It does
// not use GetMsg of nats.go, which fails for an unparsable header, and takes the header Status for an answer of the server.
func (b *Bridge) getMessage(ctx context.Context, nc *natsgo.Conn, stream string, sequence uint64, filter string) (*source, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	request, _ := json.Marshal(map[string]any{"seq": sequence, "next_by_subj": filter}) // cannot fail
	var answer struct {
		Error   *jetstream.APIError `json:"error"`
		Message struct {
			Subject  string    `json:"subject"`
			Sequence uint64    `json:"seq"`
			Header   []byte    `json:"hdrs"`
			Data     []byte    `json:"data"`
			Time     time.Time `json:"time"`
		} `json:"message"`
	}
	reply, err := nc.RequestWithContext(ctx, apiPrefix(&b.config)+"STREAM.MSG.GET."+stream, request)
	if err == nil {
		err = json.Unmarshal(reply.Data, &answer)
	}
	switch m := &answer.Message; {
	case err != nil:
	case answer.Error != nil && answer.Error.ErrorCode == jetstream.JSErrCodeMessageNotFound:
		return nil, nil
	case answer.Error != nil:
		err = answer.Error
	case m.Sequence < sequence:
		err = fmt.Errorf("the answer has message %d", m.Sequence)
	default:
		header, _ := natsgo.DecodeHeadersMsg(m.Header) // as in a delivery, unparsable headers are left out
		return &source{subject: m.Subject, header: header, data: m.Data, time: m.Time, stream: stream, sequence: m.Sequence}, nil
	}
	return nil, fmt.Errorf("read message %d of stream %s: %w", sequence, stream, err)
}
