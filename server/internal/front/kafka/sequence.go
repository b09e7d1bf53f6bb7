package kafka

import (
	"maps"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// runKey names the batches of one idempotent producer for one partition.
type runKey struct {
	topic     string
	partition int32
	producer  int64
}

// run follows these batches on one connection.
type run struct {
	epoch   int16
	first   sequence.Number         // of the oldest batch that may not be written
	sent    int64                   // number of the newest batch
	closed  atomic.Int64            // number of the newest batch that is written, or finally refused
	next    atomic.Int32            // the sequence number after that batch
	refusal atomic.Pointer[refusal] // of the oldest open batch; may be nil
}

// refusal is a final error that was sent to the client.
type refusal struct {
	number   int64 // of the batch
	next     sequence.Number
	requests int64 // that had begun to arrive
}

// runsMax limits the runs of a connection to about 2 MiB.
const runsMax = 1 << 13

// follow adds a batch to its run. It reports whether the batch may have any sequence number, if its partition has
// forgotten the producer. Kafka always allows that, and clients rely on it. But after an earlier batch that was not
// written, it would change the order.
func (c *conn) follow(key runKey, b record.Batch, o *outcome) (isFirst bool) {
	r, first := c.runs[key], sequence.Number(b.BaseSequence())
	if r == nil || r.epoch != b.ProducerEpoch() {
		if len(c.runs) >= runsMax {
			maps.DeleteFunc(c.runs, func(_ runKey, r *run) bool { return r.closed.Load() == r.sent })
		}
		if c.runs == nil || len(c.runs) >= runsMax {
			c.runs = make(map[runKey]*run)
		}
		if r = (&run{epoch: b.ProducerEpoch()}); len(key.topic) <= address.TopicBytesMax {
			c.runs[key] = r
		}
	}
	if last := r.refusal.Load(); last != nil && last.requests < c.seen.requests.Load() {
		r.close(last.number, last.next)
	}
	isFirst = r.closed.Load() == r.sent || r.next.Load() == int32(first) || !r.first.IsBefore(first)
	if isFirst {
		r.first = first
		r.refusal.Store(nil)
	}
	r.sent++
	o.run, o.number, o.next = r, r.sent, first.Add(b.Count())
	return isFirst
}

// close notes that later batches need not wait for this one.
func (r *run) close(number int64, next sequence.Number) {
	if number > r.closed.Load() {
		r.next.Store(int32(next))
		r.closed.Store(number)
	}
}

// noteRefusal is called when a batch is answered. After a final refusal, some clients continue with the next sequence
// number. Others split the batch and send it again, so the batches that were in flight before the answer are refused.
func (o *outcome) noteRefusal() {
	isFinal := o.known.Load() && o.code != 0 && !kerr.IsRetriable(kerr.ErrorForCode(o.code))
	if isFinal && o.isFirst {
		o.run.refusal.Store(&refusal{o.number, o.next, o.conn.seen.requests.Load()})
	}
}
