package trunkline

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/clients/go/internal/publish"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// DurabilityLive is the Durability of a message to a live subject, which is not stored.
const DurabilityLive = link.DurabilityLive

// Ack contains the position and durability of a published record. For a live subject it has no topic, and partition and
// offset are -1.
type Ack struct {
	Topic     string      `json:"topic"`
	Partition PartitionID `json:"partition"`
	Offset    Offset      `json:"offset"`
	// Durability says where the record was when the server answered: "disk", "page", "memory", or DurabilityLive.
	Durability string `json:"durability"`
}

// checkField refuses text that would not arrive as one field of a control line.
func checkField(what, s string) error {
	if s == "" {
		return invalid("%s is empty", what)
	}
	for i := range len(s) {
		if s[i] <= ' ' || s[i] == 0x7f {
			return invalid("%s %.80q has a space or control byte in it", what, s)
		}
	}
	return nil
}

// Result is the future outcome of a publish.
type Result struct {
	done chan struct{}
	ack  Ack   // set before done is closed
	err  error // set before done is closed
}

// Done is closed when the outcome is known.
func (r *Result) Done() <-chan struct{} { return r.done }

// Wait waits for the outcome. If ctx ends, only the wait ends, and the publish continues.
func (r *Result) Wait(ctx context.Context) (Ack, error) {
	select {
	case <-r.done:
		return r.ack, r.err
	case <-ctx.Done():
		return Ack{}, context.Cause(ctx)
	}
}

// Publish sends m to an address such as "orders", "orders#key" or "orders/2" and returns without waiting for the
// answer. It waits only while the limit on bytes in flight is reached or there is no connection, until ctx ends. The
// caller may change m afterwards. Records published by one goroutine to one partition keep their order. An error means
// that the record was not sent. Publish never sends a record twice.
func (c *Client) Publish(ctx context.Context, address string, m *Message) (*Result, error) {
	r := &Result{done: make(chan struct{})}
	err := c.PublishFunc(ctx, address, m, func(ack Ack, err error) {
		r.ack, r.err = ack, err
		close(r.done)
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

// PublishSync publishes m and waits for its outcome.
func (c *Client) PublishSync(ctx context.Context, address string, m *Message) (Ack, error) {
	r, err := c.Publish(ctx, address, m)
	if err != nil {
		return Ack{}, err
	}
	return r.Wait(ctx)
}

// PublishFunc works like Publish but reports the outcome to a callback and does not allocate per record. The callbacks
// come in the order of the calls and run on the link's reader, so done must not block, publish or close the client. If
// PublishFunc returns nil, done is called exactly once; otherwise never. If done is nil, Flush and Close return the
// failures.
func (c *Client) PublishFunc(ctx context.Context, address string, m *Message, done func(Ack, error)) error {
	if len(m.Headers) == 0 {
		r := m.record()
		return c.publish(ctx, address, &r, done)
	}
	e := encode(m)
	defer e.release()
	return c.publish(ctx, address, &e.record, done)
}

// checkPublish refuses what a PUB or HPUB cannot carry, except for its size.
func (c *Client) checkPublish(address string, r *record.Record) error {
	if err := checkField("address", address); err != nil {
		return err
	}
	if err := publish.Check(r); err != nil {
		return err
	}
	if len(address) > c.opt.ControlLine-len("HPUB  999999999 999999999") {
		return invalid("address of %d bytes is longer than a control line", len(address))
	}
	return nil
}

func (c *Client) publish(ctx context.Context, address string, r *record.Record, done func(Ack, error)) error {
	if err := c.checkPublish(address, r); err != nil {
		return err
	}
	size := len(address) + len(r.Key) + len(r.Value) + requestOverhead
	for i := range r.Headers {
		size += len(r.Headers[i].Key) + len(r.Headers[i].Value) + len(": \r\n")
	}
	if done == nil {
		done = c.unreported
	}
	for {
		l, err := c.main.Get(ctx)
		if err != nil {
			return err
		}
		err = l.Publish(ctx, size, ackFunc(done), func(dst []byte) ([]byte, error) {
			dst, total := publish.Append(dst, address, r)
			if limit := int(c.maxPayload.Load()); total > limit {
				return dst, fault.TooLarge(total, limit)
			}
			return dst, nil
		})
		if cut, ok := errors.AsType[*LinkError](err); !ok || c.opt.Once || errors.Is(cut, ErrClosed) {
			return err
		}
	}
}

// unreported handles the outcome of publishes without a callback.
func (c *Client) unreported(_ Ack, err error) {
	if err != nil {
		c.lost.add(err)
	}
}

// ProduceBatches writes whole record batches, as PollBatches returns them, to "topic/partition". The server writes all
// of them or none. The result is the position of the first record. ProduceBatches never sends batches twice. After an
// error that matches ErrOutcomeUnknown, they may be in the log. Each batch must fit into the topic's message.bytes, and
// several together into Info().MaxPayload. The caller must not change the batches afterwards.
//
// The batches are stored without their producer ids, whose sequence numbers are valid only in the original partition.
func (c *Client) ProduceBatches(ctx context.Context, address string, batches []byte) (Ack, error) {
	return c.produce(ctx, address, publish.WithoutProducers(batches))
}

// NewProducerID returns a new id for ProduceNumbered.
func (c *Client) NewProducerID(ctx context.Context) (int64, error) {
	a, _, err := c.ask(ctx, "PRODUCERID")
	if err != nil {
		return -1, err
	}
	var id int64
	_, err = fmt.Sscanf(string(a.Detail), "%d 0", &id)
	if err != nil || id < 0 {
		return -1, violation("PRODUCERID answered with %.80q", a.Detail)
	}
	return id, nil
}

// ProduceNumbered works like ProduceBatches for one batch of an idempotent producer. sequence is the number of records
// that the producer has written to the partition before. After any error, the same call can be repeated: the server
// stores the batch only once, and returns its original position.
func (c *Client) ProduceNumbered(ctx context.Context, address string, batch []byte, producer, sequence int64) (Ack, error) {
	size, err := record.SizeOf(batch)
	if err != nil || size != len(batch) {
		return Ack{}, invalid("ProduceNumbered takes exactly one batch")
	}
	numbered := record.Batch(slices.Clone(batch))
	numbered.SetProducer(producer, 0, int32(sequence&math.MaxInt32)) // sequence numbers wrap to 0
	return c.produce(ctx, address, numbered)
}

func (c *Client) produce(ctx context.Context, address string, batches []byte) (Ack, error) {
	if err := checkField("address", address); err != nil {
		return Ack{}, err
	}
	limit := int(c.maxPayload.Load())
	if first, _ := record.SizeOf(batches); len(batches) > limit && first != len(batches) {
		return Ack{}, fault.TooLarge(len(batches), limit)
	}
	l, err := c.main.Get(ctx)
	if err != nil {
		return Ack{}, err
	}
	if len(batches) > limit {
		l.Parts.Lock()
		defer l.Parts.Unlock()
		held, err := sendParts(ctx, l, address, batches, limit)
		if err != nil {
			return Ack{}, err
		}
		address = fmt.Sprintf("%s held=%d", address, held)
		batches = batches[held:]
	}
	r := &Result{done: make(chan struct{})}
	text := fmt.Appendf(nil, "PRODUCE %s %d", address, len(batches))
	err = l.SendBody(text, batches, new(atomic.Int32), link.Request{Ack: ackFunc(func(ack Ack, err error) {
		r.ack, r.err = ack, err
		close(r.done)
	})})
	if err != nil {
		return Ack{}, err
	}
	ack, err := r.Wait(ctx)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	}
	return ack, err
}

// sendParts sends the beginning of a batch until the rest fits into limit, and returns its size.
func sendParts(ctx context.Context, l *link.Link, address string, batch []byte, limit int) (held int, _ error) {
	for ; len(batch)-held > limit; held += limit {
		_, err := l.CallBody(ctx, fmt.Sprintf("PRODUCE %s part=%d %d", address, held, limit), batch[held:held+limit])
		if refusal, ok := errors.AsType[*ServerError](err); ok && (refusal.Code == errcode.BadArgs || refusal.Code == errcode.BadBatch) {
			return 0, fault.TooLarge(len(batch), limit) // the server takes no parts
		}
		if err != nil {
			return 0, err
		}
	}
	return held, nil
}

// Flush waits until the outcome of every earlier publish is known and their results are complete. An error means that
// the link has ended; the results then give the outcome of each record. Failures of publishes without a callback are
// returned once, as a *LostError.
func (c *Client) Flush(ctx context.Context) error {
	l := c.main.Last()
	_, err := l.Call(ctx, "PING", true)
	if l.HasEnded() {
		l.Wait()
	}
	return joinErrors(err, c.lost.err())
}
