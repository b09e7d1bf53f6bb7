package kafka

import (
	"maps"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/sequence"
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
	first   sequence.Number // of the oldest batch that may not be written
	sent    int64           // number of the newest batch
	written atomic.Int64    // number of the newest batch that is written
	next    atomic.Int32    // the sequence number after that batch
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
			maps.DeleteFunc(c.runs, func(_ runKey, r *run) bool { return r.written.Load() == r.sent })
		}
		if c.runs == nil || len(c.runs) >= runsMax {
			c.runs = make(map[runKey]*run)
		}
		if r = (&run{epoch: b.ProducerEpoch()}); len(key.topic) <= address.TopicBytesMax {
			c.runs[key] = r
		}
	}
	if isFirst = r.written.Load() == r.sent || r.next.Load() == int32(first) || !r.first.IsBefore(first); isFirst {
		r.first = first
	}
	r.sent++
	o.run, o.number, o.next = r, r.sent, first.Add(b.Count())
	return isFirst
}
