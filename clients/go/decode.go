package trunkline

import (
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fetch"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// decoder converts chunks into records. Only the goroutine that iterates uses it.
type decoder struct {
	chunk   *fetch.Chunk
	rest    []byte       // batches of the chunk that were not begun yet
	open    record.Batch // the batch that reader decodes, or nil
	packed  bool         // open is compressed; its records are copied, because reader reuses the decompressed data
	decoded Offset       // the offset after the last record read from the current batch
	records []Record
	failed  *CorruptError // damage found after the records; not reported yet
	intact  bool          // the newest batch has passed its checksum, so all replicas have the same bytes
	names   names
	reader  codec.Reader
	rec     record.Record
	headers []Header // unused memory for headers
	arena   arena    // memory for decompressed data

	// reuse is set by the option ReuseRecords. Then all decoded records share ownRecords and ownHeaders.
	reuse      bool
	ownRecords []Record
	ownHeaders []Header
}

// reset starts with another chunk, or with an empty one.
func (d *decoder) reset(chunk *fetch.Chunk) {
	d.chunk, d.rest, d.open, d.records, d.failed = chunk, nil, nil, nil, nil
	if chunk != nil {
		d.rest = chunk.Bytes
	}
}

// next returns the next decoded record and moves the partition's position past it. It returns nil if none is ready.
func (d *decoder) next() *Record {
	if len(d.records) == 0 || !d.chunk.MoveTo(d.records[0].Offset+1) {
		d.records = nil
		return nil
	}
	r := &d.records[0]
	d.records = d.records[1:]
	return r
}

// some returns up to limit decoded records and moves the partition's position past them.
func (d *decoder) some(limit int) []Record {
	n := min(limit, len(d.records))
	if n == 0 || !d.chunk.MoveTo(d.records[n-1].Offset+1) {
		d.records = nil
		return nil
	}
	some := d.records[:n:n]
	d.records = d.records[n:]
	return some
}

// decode decodes records until at least one is ready. It returns false at the end of the chunk, and an error for
// damage that f does not fetch again.
func (d *decoder) decode(f *fetch.Fetcher) (ready bool, _ error) {
	for !d.chunk.Stale() {
		if len(d.records) > 0 {
			return true, nil
		}
		if failed := d.failed; failed != nil {
			d.failed = nil
			if !d.intact && f.Refetch(d.chunk) {
				return false, nil
			}
			if !d.chunk.MoveTo(failed.To) {
				return false, nil
			}
			return false, failed
		}
		if len(d.rest) == 0 && d.open == nil {
			return false, nil
		}
		d.unpack()
	}
	return false, nil
}

// recordsAtOnce is how many records are decoded before they are handed over. With this number, allocation costs little,
// and the records fit into the processor's cache and a size class of the allocator.
const recordsAtOnce = 240

// unpack decodes the next records. It stops at a damaged batch.
func (d *decoder) unpack() {
	left := 0 // upper bound of the records that are left to decode
	if d.open != nil {
		left = int(d.open.Count())
	}
	for rest := d.rest; len(rest) > 0 && left < recordsAtOnce; { // package fetch has checked that the batches are complete
		b := record.Batch(rest)
		left, rest = left+max(min(int(b.Count()), b.Size()/recordBytesLeast+1), 1), rest[b.Size():]
	}
	d.records = d.room(min(left, recordsAtOnce))
	for d.failed == nil && len(d.records) < cap(d.records) {
		if d.open == nil {
			if len(d.rest) == 0 {
				return
			}
			d.openBatch()
			continue
		}
		d.unpackBatch()
	}
}

// room returns memory for n records.
func (d *decoder) room(n int) []Record {
	if !d.reuse {
		return make([]Record, 0, n)
	}
	if d.ownRecords == nil {
		d.ownRecords = make([]Record, recordsAtOnce)
	}
	clear(d.ownRecords)
	clear(d.ownHeaders)
	d.headers, d.arena.buf = d.ownHeaders, d.arena.buf[:0]
	return d.ownRecords[:0:n]
}

// recordBytesLeast is the smallest size of a record in an uncompressed batch.
const recordBytesLeast = 7

// openBatch begins the next batch.
func (d *decoder) openBatch() {
	b := record.Batch(d.rest[:record.Batch(d.rest).Size()])
	d.rest, d.decoded = d.rest[len(b):], b.BaseOffset()
	err := b.Check()
	if d.intact = err == nil; !d.intact {
		d.fail(b, err)
		return
	}
	if !b.Control() {
		d.open, d.packed = b, b.Codec() != record.CodecNone
		d.reader.Reset(b, int(codec.BatchLimit(len(b))))
	}
}

// unpackBatch decodes records of the open batch while there is room.
func (d *decoder) unpackBatch() {
	from, end := d.chunk.From, d.chunk.End
	for n := len(d.records); n < cap(d.records); {
		o, ok := d.reader.Next(&d.rec)
		if !ok {
			b := d.open
			d.open = nil
			if err := d.reader.Err(); err != nil {
				d.fail(b, err)
			}
			return
		}
		d.decoded = o + 1
		if o < from || end >= 0 && o >= end {
			continue
		}
		d.records = d.records[:n+1]
		d.set(&d.records[n], o)
		n++
	}
}

// fail skips the rest of a batch and reports the error.
func (d *decoder) fail(b record.Batch, err error) {
	d.failed = &CorruptError{Topic: d.chunk.Topic(), Partition: d.chunk.Partition(), From: max(d.decoded, d.chunk.From), To: b.NextOffset(), Err: err}
}

// set fills the empty record r with the data of rec. o is the record's offset.
func (d *decoder) set(r *Record, o Offset) {
	in := &d.rec
	r.Topic, r.Partition, r.Offset = d.chunk.Topic(), d.chunk.Partition(), o
	r.Timestamp = time.UnixMilli(in.Timestamp).UTC()
	if d.packed {
		r.Key, r.Value = d.arena.clone(in.Key), d.arena.clone(in.Value)
	} else {
		r.Key, r.Value = in.Key, in.Value
	}
	if len(in.Headers) == 0 {
		return
	}
	if len(d.headers) < len(in.Headers) {
		d.headers = make([]Header, max(len(in.Headers), recordsAtOnce))
		if d.reuse {
			d.ownHeaders = d.headers
		}
	}
	n := len(in.Headers)
	r.Headers, d.headers = d.headers[:n:n], d.headers[n:]
	for i, h := range in.Headers {
		r.Headers[i].Name, r.Headers[i].Value = d.names.of(h.Key), h.Value
		if d.packed {
			r.Headers[i].Value = d.arena.clone(h.Value)
		}
	}
}

// arenaBytes is the memory that small records share.
const arenaBytes = 64 << 10

// arena is memory that records share.
type arena struct{ buf []byte }

// clone copies bytes into the arena. A nil slice stays nil, and an empty slice stays empty.
func (a *arena) clone(b []byte) []byte {
	switch {
	case b == nil:
		return nil
	case len(b) == 0:
		return []byte{} // a slice of b would keep all of its memory
	}
	if cap(a.buf)-len(a.buf) < len(b) {
		if len(b) > arenaBytes/4 {
			return append(make([]byte, 0, len(b)), b...)
		}
		a.buf = make([]byte, 0, arenaBytes)
	}
	start := len(a.buf)
	a.buf = append(a.buf, b...)
	return a.buf[start:len(a.buf):len(a.buf)]
}

// namesMax is the number of header names kept for reuse.
const namesMax = 256

// names are header names that records share.
type names map[string]string

func (n names) of(b []byte) string {
	if name, ok := n[string(b)]; ok {
		return name
	}
	name := string(b)
	if len(n) < namesMax {
		n[name] = name
	}
	return name
}
