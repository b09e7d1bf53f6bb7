package record

import (
	"encoding/binary"
	"math"
	"math/bits"
)

// Upper bounds for the overhead of a record: before the key, three fields of 5 bytes, a time of 10 bytes and the
// attributes; the lengths of key and value and the number of headers; and two lengths for each header.
const (
	recordOverheadMax = 5 + 1 + 10 + 5 + 5 + 5 + 5
	headerOverheadMax = 5 + 5
)

// Builder gathers records into one uncompressed batch. Call Reset, Append for each record, then Finish. It allocates
// only where the buffer is too small, and is not safe for concurrent use.
type Builder struct {
	buf   []byte
	count int32
	fixed bool  // ResetAt has set base
	base  int64 // see BaseTimestamp
	max   int64

	summed int    // bytes of buf whose records are in sum
	sum    uint32 // of the records, without the header, which is only known in the end
}

// sumBytes is how much is gathered before it is added to the sum: while the processor has it at hand, and enough to be worth a call.
const sumBytes = 16 << 10

// Reset begins a batch in buf, whose content is lost; it grows by append. The batch that the last Finish returned is
// void when buf is the same memory.
func (b *Builder) Reset(buf []byte) {
	b.buf = append(buf[:0], make([]byte, HeaderBytes)...)
	b.count, b.base, b.max = 0, 0, 0
	b.summed, b.sum = HeaderBytes, 0
	b.fixed = false
}

// ResetAt is Reset for a batch with a given base timestamp. The records keep their own timestamps.
func (b *Builder) ResetAt(buf []byte, timestamp int64) {
	b.Reset(buf)
	b.base = timestamp
	b.fixed = true
}

// Append adds a record. It copies r's data.
func (b *Builder) Append(r *Record) {
	if b.count == 0 {
		b.max = r.Timestamp
		if !b.fixed {
			b.base = r.Timestamp
		}
	}
	b.max = max(b.max, r.Timestamp)
	age, delta := r.Timestamp-b.base, int64(b.count)

	buf := binary.AppendVarint(b.buf, int64(bodyBytes(r, age, delta)))
	buf = append(buf, 0)
	buf = binary.AppendVarint(buf, age)
	buf = binary.AppendVarint(buf, delta)
	buf = appendBytes(buf, r.Key)
	buf = appendBytes(buf, r.Value)
	buf = binary.AppendVarint(buf, int64(len(r.Headers)))
	for i := range r.Headers {
		h := &r.Headers[i]
		buf = binary.AppendVarint(buf, int64(len(h.Key)))
		buf = append(buf, h.Key...)
		buf = appendBytes(buf, h.Value)
	}
	b.buf = buf
	b.count++
	if len(buf)-b.summed >= sumBytes {
		b.sumUp()
	}
}

func (b *Builder) sumUp() {
	b.sum = addToSum(b.sum, b.buf[b.summed:])
	b.summed = len(b.buf)
}

// Size is the number of bytes so far, the header included.
func (b *Builder) Size() int { return len(b.buf) }

// Count is the number of records so far.
func (b *Builder) Count() int32 { return b.count }

// BaseTimestamp is the time given to ResetAt. Otherwise it is that of the first record, or 0 without records.
func (b *Builder) BaseTimestamp() int64 { return b.base }

// MaxTimestamp is the latest time of any record so far; 0 without records.
func (b *Builder) MaxTimestamp() int64 { return b.max }

// Finish sets the header and returns the batch, which uses the buffer given to Reset or its enlarged copy. Without
// records it returns nil.
func (b *Builder) Finish(base Offset, epoch Epoch) Batch {
	if b.count == 0 {
		return nil
	}
	h := b.header(base, base+Offset(b.count), epoch)
	sum := uint32(0)
	if b.summed == HeaderBytes { // a small one: joining sums would cost more than it spares
		sum = checksum(h)
	} else {
		b.sumUp()
		sum = joinSums(checksum(h[:HeaderBytes]), b.sum, len(h)-HeaderBytes)
	}
	binary.BigEndian.PutUint32(h[crcAt:], sum)
	return h
}

// header fills in the header of a batch that ends before next, but for its checksum.
func (b *Builder) header(base, next Offset, epoch Epoch) Batch {
	h := Batch(b.buf)
	h.SetBase(base)
	binary.BigEndian.PutUint32(h[lengthAt:], uint32(len(h)-lengthOverhead))
	h.SetEpoch(epoch)
	h[magicAt] = magic2
	binary.BigEndian.PutUint16(h[attributesAt:], 0)
	binary.BigEndian.PutUint32(h[lastDeltaAt:], uint32(next-base-1))
	binary.BigEndian.PutUint64(h[baseTimestampAt:], uint64(b.base))
	binary.BigEndian.PutUint64(h[maxTimestampAt:], uint64(b.max))
	for at := producerIDAt; at < countAt; at++ {
		h[at] = 0xff // no producer id, epoch and sequence: three times -1
	}
	binary.BigEndian.PutUint32(h[countAt:], uint32(b.count))
	return h
}

// Emptied returns a batch without records for the offsets [base, next), at most 2^31 of them. Kafka's cleaner writes
// the same for a batch whose records are all deleted.
func Emptied(base, next Offset, epoch Epoch) Batch {
	b := Builder{buf: make([]byte, HeaderBytes), base: -1, max: -1}
	h := b.header(base, next, epoch)
	binary.BigEndian.PutUint32(h[crcAt:], checksum(h))
	return h
}

// IsEmptied reports whether b is a result of Emptied, with which a repair replaces lost batches. It reads only the header.
func (b Batch) IsEmptied() bool {
	return b.Count() == 0 && b.BaseTimestamp() == -1 && b.ProducerID() < 0
}

// Gap returns a batch without records that stands for the offsets [base, next), which another copy of the log leaves
// out. Its base timestamp of 0 distinguishes it from the empty batches that both copies have.
func Gap(base, next Offset, epoch Epoch) Batch {
	h := Emptied(base, next, epoch)
	binary.BigEndian.PutUint64(h[baseTimestampAt:], 0)
	binary.BigEndian.PutUint32(h[crcAt:], checksum(h))
	return h
}

// IsGap reports whether b is a result of Gap.
func (b Batch) IsGap() bool {
	return len(b) == HeaderBytes && b.BaseTimestamp() == 0 && b.MaxTimestamp() == -1
}

// EncodedBound returns an upper bound for the bytes that Append adds for r.
func EncodedBound(r *Record) int {
	n := recordOverheadMax + len(r.Key) + len(r.Value)
	for i := range r.Headers {
		n += headerOverheadMax + len(r.Headers[i].Key) + len(r.Headers[i].Value)
	}
	return n
}

// bodyBytes returns the value of a record's length field.
func bodyBytes(r *Record, age, delta int64) int {
	n := 1 + varintBytes(age) + varintBytes(delta) + sizedBytes(r.Key) + sizedBytes(r.Value) +
		varintBytes(int64(len(r.Headers)))
	for i := range r.Headers {
		h := &r.Headers[i]
		n += varintBytes(int64(len(h.Key))) + len(h.Key) + sizedBytes(h.Value)
	}
	return n
}

func sizedBytes(p []byte) int {
	if p == nil {
		return 1
	}
	return varintBytes(int64(len(p))) + len(p)
}

// varintBytes is the length of v as a zig-zag varint.
func varintBytes(v int64) int {
	zigzag := uint64(v)<<1 ^ uint64(v>>63)
	return (bits.Len64(zigzag|1) + 6) / 7
}

func appendBytes(dst, p []byte) []byte {
	if p == nil {
		return append(dst, 1) // -1 in zig-zag
	}
	dst = binary.AppendVarint(dst, int64(len(p)))
	return append(dst, p...)
}

// SetFragment writes the header of b, whose other bytes are some consecutive records of an uncompressed batch with this
// base offset and base timestamp. The result is only for an Iterator: it has no checksum.
func (b Batch) SetFragment(base Offset, timestamp int64, records int32) {
	(&Builder{buf: b, count: records, base: timestamp}).header(base, base+math.MaxInt32, -1)
}
