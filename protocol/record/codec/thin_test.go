package codec_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

func batchToThin(t *testing.T, c record.Codec) record.Batch {
	var b record.Builder
	b.Reset(nil)
	for i := range 6 {
		b.Append(&record.Record{Timestamp: int64(1000 + i), Key: []byte{byte(i)}, Value: bytes.Repeat([]byte{byte(i)}, 500),
			Headers: []record.Header{{Key: []byte("h"), Value: []byte{byte(i)}}}})
	}
	plain := b.Finish(100, 7)
	plain.SetProducer(5, 1, 40)
	p, err := codec.NewPacker(c)
	if err != nil {
		t.Fatal(err)
	}
	packed, err := p.Pack(plain)
	if err != nil {
		t.Fatal(err)
	}
	return packed
}

func TestThinKeepsHeaderAndChosenRecords(t *testing.T) {
	var thinner codec.Thinner
	defer thinner.Close()
	for c := record.CodecNone; c <= record.CodecZstd; c++ {
		for _, want := range [][]record.Offset{nil, {100}, {105}, {101, 102, 104}, {100, 101, 102, 103, 104, 105}} {
			t.Run(fmt.Sprint(c, want), func(t *testing.T) {
				out, err := thinner.Append(nil, batchToThin(t, c), func(o record.Offset, _ *record.Record) bool { return slices.Contains(want, o) })
				b := record.Batch(out)
				if err != nil || b.Check() != nil {
					t.Fatal(err, b.Check())
				}
				if b.BaseOffset() != 100 || b.NextOffset() != 106 || b.Epoch() != 7 || b.ProducerID() != 5 || b.BaseSequence() != 40 {
					t.Errorf("the header has changed: %x", b[:record.HeaderBytes])
				}
				if want != nil && (b.Codec() != c || b.MaxTimestamp() != 900+int64(slices.Max(want))) {
					t.Errorf("codec %d, latest time %d", b.Codec(), b.MaxTimestamp())
				}
				var r codec.Reader
				var rec record.Record
				var got []record.Offset
				r.Reset(b, 1<<20)
				for o, ok := r.Next(&rec); ok; o, ok = r.Next(&rec) {
					if i := byte(o - 100); rec.Key[0] != i || rec.Value[499] != i || rec.Headers[0].Value[0] != i || rec.Timestamp != 900+int64(o) {
						t.Errorf("record %d has changed", o)
					}
					got = append(got, o)
				}
				if r.Err() != nil || !slices.Equal(got, want) {
					t.Errorf("got %v, %v", got, r.Err())
				}
			})
		}
	}
}

func TestReplaceChangesOneRecordOfAThinnedBatch(t *testing.T) {
	var thinner codec.Thinner
	defer thinner.Close()
	for c := record.CodecNone; c <= record.CodecZstd; c++ {
		thinned, _ := thinner.Append(nil, batchToThin(t, c), func(o record.Offset, _ *record.Record) bool { return o%2 == 1 })
		b, err := thinner.Replace(thinned, func(o record.Offset) bool { return o == 103 }, func(r *record.Record) { r.Value = []byte("new") })
		if err != nil || b.Check() != nil || b.Codec() != record.CodecNone || b.NextOffset() != 106 || b.BaseSequence() != 40 {
			t.Fatalf("codec %d: %v, header %x", c, err, b[:record.HeaderBytes])
		}
		var r codec.Reader
		var rec record.Record
		var got []string
		r.Reset(b, 1<<20)
		for o, ok := r.Next(&rec); ok; o, ok = r.Next(&rec) {
			got = append(got, fmt.Sprint(o, rec.Timestamp, rec.Key[0], len(rec.Value)))
		}
		if want := []string{"101 1001 1 500", "103 1003 3 3", "105 1005 5 500"}; !slices.Equal(got, want) {
			t.Errorf("codec %d: %q, want %q", c, got, want)
		}
	}
}

func TestThinReportsUnreadableRecords(t *testing.T) {
	b := batchToThin(t, record.CodecNone)
	b.SetPacked(record.CodecGzip)
	var thinner codec.Thinner
	if _, err := thinner.Thin(b, func(record.Offset, *record.Record) bool { return true }); !errors.Is(err, codec.ErrUnpack) {
		t.Errorf("got %v", err)
	}
}
