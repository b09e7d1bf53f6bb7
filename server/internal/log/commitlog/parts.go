package commitlog

import (
	"sync"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// A write group copies small requests into its buffer, and writes large ones from the memory of their senders. So its
// bytes can be in several parts, each of which has whole batches.

// Owner is the owner of lent memory. Free returns the memory.
type Owner interface{ Free() }

// KeepBytesLeast is the size from which Produce writes batches without copying them, if it may keep their memory.
// Smaller ones are copied.
const KeepBytesLeast = groupBytesMax / 2

// heldBytesMax limits the sum of Batches.Held in a partition. A batch can keep a much larger request in memory.
const heldBytesMax = 32 << 20

// keepLocked adds b to g without a copy. It returns false if the caller must copy b.
func (q *writeQueue) keepLocked(g *writeGroup, b *Batches) bool {
	if b.Owner == nil || len(b.Bytes) < KeepBytesLeast || q.memory.held.Load()+int64(b.Held) > heldBytesMax || !q.cfg.Budget.HasQueueRoom(true) {
		return false
	}
	q.memory.held.Add(int64(b.Held))
	g.owners = append(g.owners, b.Owner)
	g.held = g.held + b.Held
	g.kept = g.kept + len(b.Bytes)
	return true
}

// groupMemory has the bytes of a write group.
type groupMemory struct {
	buf     []byte  // the batch of single records, or the copied requests
	pooled  *[]byte // element of the pool that buf came from; nil until the first copy
	owners  []Owner // of the requests that are not copied, including removed ones
	held    int     // memory that these owners hold; see Batches.Held
	kept    int     // bytes of the requests that are neither copied nor removed
	counted int     // in the budget, unless the write group has a loan
	loan    Owner   // accounts for a write group beyond queueGroupsMax; nil for others
}

// buffer returns buf, which it takes from the pool at the first call.
func (m *groupMemory) buffer() []byte {
	if m.pooled == nil {
		m.pooled = buffers.Get().(*[]byte)
		m.buf = (*m.pooled)[:0]
	}
	return m.buf
}

// free returns the memory of g to its owners and to the pool.
func (q *writeQueue) free(g *writeGroup) {
	q.memory.held.Add(-int64(g.held))
	q.count(g, 0)
	for _, o := range g.owners {
		o.Free()
	}
	if g.pooled != nil && cap(g.buf) <= keepBytesMax {
		*g.pooled = g.buf[:0]
		buffers.Put(g.pooled)
	}
	if g.loan != nil {
		g.loan.Free()
	}
	clear(g.owners)
	clear(g.waiters)
	g.groupMemory = groupMemory{owners: g.owners[:0]}
}

// parts yields the bytes of g in their order. Copied requests that follow each other are one part.
func (g *writeGroup) parts(yield func([]byte) bool) {
	if len(g.owners) == 0 {
		yield(g.buf)
		return
	}
	from, to := 0, 0
	for i := range g.waiters {
		w := &g.waiters[i]
		if w.kept == nil {
			to += w.bytes
			continue
		}
		if from < to && !yield(g.buf[from:to]) || !yield(w.kept) {
			return
		}
		from = to
	}
	if from < to {
		yield(g.buf[from:to])
	}
}

// batches yields the batches of g.
func (g *writeGroup) batches(yield func(record.Batch) bool) {
	for part := range g.parts {
		for rest := record.Batch(part); len(rest) > 0; rest = rest[rest.Size():] {
			if !yield(rest[:rest.Size()]) {
				return
			}
		}
	}
}

// firstBatch returns the first of the whole batches of g, or nil.
func (g *writeGroup) firstBatch() record.Batch {
	if g.whole {
		for b := range g.batches {
			return b
		}
	}
	return nil
}

// forLog returns the parts of g as a logio.WriteGroup, without offsets.
func (g *writeGroup) forLog() (out logio.WriteGroup) {
	for part := range g.parts {
		if out.Bytes == nil {
			out.Bytes = part
		} else {
			out.More = append(out.More, part)
		}
	}
	return out
}

// removeRequests removes the requests from g for which remove returns true; the caller completes them. remove gets the
// batches of each. Of a write group of single records, it must select all requests or none.
func (g *writeGroup) removeRequests(remove func(w *waiter, batches []byte) bool) {
	left := 0
	from := 0
	to := 0
	for i := range g.waiters {
		w := &g.waiters[i]
		batches := w.kept
		if batches == nil {
			batches = g.buf[from : from+w.bytes]
			from = from + w.bytes
		}
		if remove(w, batches) {
			g.kept -= len(w.kept)
			continue
		}
		if w.kept == nil {
			to += len(batches)
			if to < from {
				copy(g.buf[to-len(batches):], batches)
			}
		}
		if left < i {
			g.waiters[left] = *w
		}
		left++
	}
	clear(g.waiters[left:])
	g.waiters = g.waiters[:left]
	if g.whole {
		g.buf = g.buf[:to]
	}
}

// buffers is shared by all partitions, so that idle ones hold no memory and busy ones get large buffers.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// keepBytesMax is the largest buffer that returns to the pool.
const keepBytesMax = 2 * groupBytesMax
