package codec

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Thinner removes records from batches. It keeps its memory from one batch to the next; Close releases it. The zero
// value is ready for use. It is not safe for concurrent use.
type Thinner struct {
	reader  Reader
	packers [record.CodecZstd + 1]*Packer
	rec     record.Record
	plain   []byte // the header and the kept records, uncompressed
}

// Thin returns b with only the records for which keep returns true. It calls keep once for each record, in order.
//
// The result has the offsets, epoch and producer of b, and its codec unless that saves no space. It is b itself if all
// records are kept, and only a header if none is. Otherwise it is valid until the next call. b must have passed Check.
func (t *Thinner) Thin(b record.Batch, keep func(record.Offset, *record.Record) bool) (record.Batch, error) {
	r := &t.reader
	r.Reset(b, record.BatchBytesMax)
	t.plain = append(t.plain[:0], b[:record.HeaderBytes]...)
	kept, latest, from := int32(0), int64(-1), record.HeaderBytes
	for o, ok := r.Next(&t.rec); ok; o, ok = r.Next(&t.rec) {
		source, to := []byte(b), r.plain.Position()
		if r.packed {
			source, from = r.one, record.HeaderBytes
		}
		if keep(o, &t.rec) {
			t.plain = append(t.plain, source[from:to]...)
			kept, latest = kept+1, max(latest, t.rec.Timestamp)
		}
		from = to
	}
	switch {
	case r.Err() != nil:
		return nil, r.Err()
	case kept == b.Count():
		return b, nil
	case kept == 0:
		return b.AppendEmpty(t.plain[:0]), nil
	}
	binary.BigEndian.PutUint32(t.plain[countAt:], uint32(kept))
	binary.BigEndian.PutUint64(t.plain[maxTimestampAt:], uint64(latest))
	record.Batch(t.plain).SetPacked(record.CodecNone)
	return t.pack(b.Codec())
}

// Replace returns b without compression, with the key, value and headers that edit gives to the selected records. The
// result is valid until the next call. b must have passed Check.
func (t *Thinner) Replace(b record.Batch, selects func(record.Offset) bool, edit func(*record.Record)) (record.Batch, error) {
	r := &t.reader
	r.Reset(b, record.BatchBytesMax)
	t.plain = append(t.plain[:0], b[:record.HeaderBytes]...)
	from := record.HeaderBytes
	for o, ok := r.Next(&t.rec); ok; o, ok = r.Next(&t.rec) {
		source := []byte(b)
		if r.packed {
			source = r.one
			from = record.HeaderBytes
		}
		encoded := source[from:r.plain.Position()]
		from = r.plain.Position()
		if selects(o) {
			edit(&t.rec)
			encoded = withContents(encoded, &t.rec)
		}
		t.plain = append(t.plain, encoded...)
		if len(t.plain) > record.BatchBytesMax {
			return nil, fmt.Errorf("%w: the records of the batch at offset %d", ErrTooLarge, b.BaseOffset())
		}
	}
	record.Batch(t.plain).SetPacked(record.CodecNone)
	return t.plain, r.Err()
}

// withContents returns an encoded record with the key, value and headers of r.
func withContents(encoded []byte, r *record.Record) []byte {
	var one record.Builder
	one.Reset(nil)
	one.Append(r)
	place, _ := splitRecord(encoded)
	_, contents := splitRecord(one.Finish(0, 0)[record.HeaderBytes:])
	return slices.Concat(binary.AppendVarint(nil, int64(len(place)+len(contents))), place, contents)
}

// splitRecord divides a valid record after its attributes and the deltas of its timestamp and offset. It drops the length.
func splitRecord(encoded []byte) (place, contents []byte) {
	_, n := binary.Varint(encoded)
	encoded = encoded[n:]
	end := 1 // the attributes
	for range 2 {
		_, n = binary.Varint(encoded[end:])
		end += n
	}
	return encoded[:end], encoded[end:]
}

// SetAdmit works like the method of Reader.
func (t *Thinner) SetAdmit(admit func(recordBytes int) error) { t.reader.SetAdmit(admit) }

// Append appends the result of Thin to dst.
func (t *Thinner) Append(dst []byte, b record.Batch, keep func(record.Offset, *record.Record) bool) ([]byte, error) {
	thinned, err := t.Thin(b, keep)
	return append(dst, thinned...), err
}

func (t *Thinner) pack(c record.Codec) (b record.Batch, err error) {
	if t.packers[c] == nil {
		if t.packers[c], err = NewPacker(c); err != nil {
			return nil, err
		}
	}
	if b, err = t.packers[c].Pack(t.plain); err != nil {
		return nil, err
	}
	if len(b) > record.BatchBytesMax || int64(len(t.plain)) > BatchLimit(len(b)) { // readers would refuse it
		return nil, fmt.Errorf("%w: the remaining records of the batch at offset %d", ErrTooLarge, b.BaseOffset())
	}
	return b, nil
}

// Close releases the memory. The Thinner can be used again.
func (t *Thinner) Close() {
	t.reader.Close()
	*t = Thinner{}
}
