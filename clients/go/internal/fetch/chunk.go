package fetch

import (
	"fmt"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Chunk holds the data of one BATCH, or an error that does not end the fetching.
type Chunk struct {
	Bytes []byte        // whole batches
	From  record.Offset // first offset to hand over; the first batch may begin before it
	End   record.Offset // offset at which the consumer ends; -1: it does not end
	Err   error

	partition *partitionState // nil for an error of a topic
	epoch     int64           // the partition's epoch when the data was requested
	position  *cursor         // the partition's cursor in that epoch; nil for an error
	size      int64           // bytes counted against the prefetch limit
	gap       bool            // Err reports skipped records; reading continues at From
}

// cursor holds the offset of the next record to hand over. Each epoch of a partition has its own cursor, so that the
// reader, which takes no lock, cannot overwrite the result of a concurrent Seek or Pause.
type cursor struct {
	atomic.Int64
	seeks int64 // see Assignment.Seeks; immutable once a chunk has the cursor
}

// closedCursor is the value of a cursor whose epoch has ended.
const closedCursor = -1

// close ends the handing over of records, and returns the offset after the last record that was handed over.
func (c *cursor) close() record.Offset { return record.Offset(c.Swap(closedCursor)) }

// Topic returns the topic's name.
func (c *Chunk) Topic() string { return c.partition.topic }

// Partition returns the number of the partition.
func (c *Chunk) Partition() partition.ID { return c.partition.id }

// Tag returns the tag with which the partition was assigned, or nil.
func (c *Chunk) Tag() any { return c.partition.tag }

// Seeks returns the Seeks of the Assignment for which the data was requested.
func (c *Chunk) Seeks() int64 { return c.position.seeks }

// Stale reports whether the partition was moved after the data was requested.
func (c *Chunk) Stale() bool { return c.partition != nil && c.partition.epoch.Load() != c.epoch }

// MoveTo sets the offset of the next record to hand over. It returns false if the chunk is stale. Then the records before
// o must not be handed over.
func (c *Chunk) MoveTo(o record.Offset) bool {
	at := c.position.Load()
	return at != closedCursor && c.position.CompareAndSwap(at, int64(o))
}

// Next returns the offset after the chunk, but at most End.
func (c *Chunk) Next() record.Offset {
	next, _, _, _ := walk(c.Bytes, c.From) // cannot fail, because readBatch has checked the batches
	if c.End >= 0 {
		next = min(next, c.End)
	}
	return next
}

// Release subtracts a chunk from the bytes that count against the prefetch limit. Unless the chunk is stale, Release
// also moves the partition's position past it. If keep is false, the chunk's memory may be reused. Release returns
// false for a stale chunk.
func (f *Fetcher) Release(c *Chunk, keep bool) bool {
	f.mu.Lock()
	f.bytes -= c.size
	current := !c.Stale()
	if next := int64(c.Next()); current && next > c.partition.position.Load() {
		c.partition.position.Store(next)
	}
	f.wakeLocked()
	f.mu.Unlock()
	if !keep && f.opt.Reuse && cap(c.Bytes) >= bodyStep {
		f.free.Put(&c.Bytes)
	}
	return current
}

// The sizes of reused buffers are multiples of bodyStep. Bodies seldom have the same size, and with rounded sizes a
// released buffer fits more often.
const bodyStep = 256 << 10

// body returns memory for the data of a BATCH. It takes a released buffer, unless that is much larger than needed,
// because the prefetch limit counts the requested size.
func (f *Fetcher) body(size int) []byte {
	if !f.opt.Reuse || size < bodyStep {
		return make([]byte, size)
	}
	if b, _ := f.free.Get().(*[]byte); b != nil && cap(*b) >= size && cap(*b)/2 <= size {
		return (*b)[:size]
	}
	return make([]byte, size, (size+bodyStep-1)/bodyStep*bodyStep)
}

// pushLocked queues a chunk.
func (f *Fetcher) pushLocked(c *Chunk) {
	f.queue = append(f.queue, c)
	f.bytes += c.size
	wake.Raise(f.ready)
}

// walk reads the headers of whole batches, up to the first one that is not plausible. It returns the offset after the
// plausible batches, their size and their number of records.
func walk(body []byte, from record.Offset) (next record.Offset, good, records int, _ error) {
	next = from
	for rest := body; len(rest) > 0; {
		size, err := record.SizeOf(rest)
		if err != nil {
			return next, good, records, err
		}
		if size > len(rest) {
			return next, good, records, record.ErrShort
		}
		b := record.Batch(rest[:size])
		if b.LastDelta() < 0 || b.NextOffset() <= next {
			return next, good, records, fmt.Errorf("%w: a batch that ends at offset %d, where %d is expected", record.ErrCount, b.LastOffset(), next)
		}
		next, rest = b.NextOffset(), rest[size:]
		good, records = good+size, records+int(b.Count())
	}
	return next, good, records, nil
}
