package group

import (
	"maps"
	"math/bits"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// openRecords holds the open records of a partition by offset. It is a map of short arrays, because most accesses are to the
// neighbour of the last one.
type openRecords struct {
	chunks   map[record.Offset]*openChunk // the key is an offset divided by chunkRecords
	tree     []*openChunk                 // the same chunks, see summary.go
	last     *openChunk                   // the most recently used chunk, or nil
	lastAt   record.Offset                // its key
	count    int
	unsent   int                 // records without a delivery
	repeated int                 // records with several deliveries
	byState  [Reserved + 1]int   // records in each state
	closed   func(record.Offset) // may be nil
}

// chunkRecords is the number of records in a chunk. With larger chunks, records that stay open alone would cost much memory.
const chunkRecords = 32

type openChunk struct {
	used uint32        // bit i: records[i] exists
	at   record.Offset // its key in openRecords.chunks
	treeNode
	records [chunkRecords]openRecord
}

// appendOffsets appends the offsets of the records that a mask selects in the chunk with the key at.
func appendOffsets(dst []record.Offset, at record.Offset, mask uint32) []record.Offset {
	for ; mask != 0; mask &= mask - 1 {
		dst = append(dst, at*chunkRecords+record.Offset(bits.TrailingZeros32(mask)))
	}
	return dst
}

// freeChunks has chunks without records.
var freeChunks = sync.Pool{New: func() any { return new(openChunk) }}

func (r *openRecords) chunk(at record.Offset) *openChunk {
	if r.last == nil || r.lastAt != at {
		r.last = r.chunks[at]
		r.lastAt = at
	}
	return r.last
}

// get returns an open record, or the zero value and false.
func (r *openRecords) get(off record.Offset) (openRecord, bool) {
	c := r.chunk(off / chunkRecords)
	i := off % chunkRecords
	if c == nil || c.used&(1<<i) == 0 {
		return openRecord{}, false
	}
	return c.records[i], true
}

// set adds or changes an open record.
func (r *openRecords) set(off record.Offset, o openRecord) {
	at := off / chunkRecords
	i := off % chunkRecords
	c := r.chunk(at)
	if c == nil {
		c = freeChunks.Get().(*openChunk)
		if r.chunks == nil {
			r.chunks = make(map[record.Offset]*openChunk)
		}
		c.at = at
		r.chunks[at] = c
		r.attach(c)
		r.last = c
	}
	if c.used&(1<<i) == 0 {
		c.used |= 1 << i
		r.count++
	} else {
		r.addToCounters(&c.records[i], -1)
	}
	r.addToCounters(&o, 1)
	c.records[i] = o
	r.discardSummaries(c)
}

// addToCounters counts n records like o.
func (r *openRecords) addToCounters(o *openRecord, n int) {
	r.byState[o.state] += n
	if o.attempts == 0 {
		r.unsent += n
	} else if o.attempts > 1 {
		r.repeated += n
	}
}

func (r *openRecords) remove(off record.Offset) {
	at := off / chunkRecords
	i := off % chunkRecords
	c := r.chunk(at)
	if c == nil || c.used&(1<<i) == 0 {
		return
	}
	c.used &^= 1 << i
	r.count--
	r.addToCounters(&c.records[i], -1)
	r.discardSummaries(c)
	if r.closed != nil {
		r.closed(off)
	}
	if c.used == 0 {
		delete(r.chunks, at)
		r.detach(c)
		r.last = nil
		freeChunks.Put(c)
	}
}

// offsets returns the offsets of all open records, ascending.
func (r *openRecords) offsets() []record.Offset {
	all := make([]record.Offset, 0, r.count)
	for _, at := range slices.Sorted(maps.Keys(r.chunks)) {
		all = appendOffsets(all, at, r.chunks[at].used)
	}
	return all
}

// offsetsIn returns the offsets of the open records in a range, ascending.
func (r *openRecords) offsetsIn(one Range) (all []record.Offset) {
	if one.To-one.From > record.Offset(r.count) {
		return slices.DeleteFunc(r.offsets(), func(off record.Offset) bool { return off < one.From || off >= one.To })
	}
	for off := one.From; off < one.To; off++ {
		if _, ok := r.get(off); ok {
			all = append(all, off)
		}
	}
	return all
}

// Open returns how many records were read and are not done.
func (r *Records) Open() int { return r.open.count }

// OpenOffsets returns these records, ascending.
func (r *Records) OpenOffsets() []record.Offset { return r.open.offsets() }

// OpenFrom returns the open records from an offset on, ascending.
func (r *Records) OpenFrom(from record.Offset) []record.Offset {
	return r.open.find(func(s summary) bool { return s.highest >= from })
}

// Unsent returns how many open records were not delivered.
func (r *Records) Unsent() int { return r.open.unsent }

// IsOpen reports whether a record was read and is not done.
func (r *Records) IsOpen(off record.Offset) bool {
	_, ok := r.open.get(off)
	return ok
}

// OnClose sets a function that gets each record that stops being open, also through Abandon. It must not use r.
func (r *Records) OnClose(closed func(record.Offset)) { r.open.closed = closed }
