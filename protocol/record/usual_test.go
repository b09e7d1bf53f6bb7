package record

import (
	"bytes"
	"testing"
)

// TestUsualBatchesAreValid sets each byte from the last offset delta onwards to every possible value. If IsUsual still
// accepts the batch, the Iterator must read it without error.
func TestUsualBatchesAreValid(t *testing.T) {
	var builder Builder
	builder.Reset(nil)
	for i, value := range [][]byte{nil, {}, []byte("v"), make([]byte, 70)} {
		builder.Append(&Record{Timestamp: 1000 + 100*int64(i%3), Key: value, Value: value})
	}
	valid := builder.Finish(0, 0)
	if !valid.IsUsual() {
		t.Fatal("the batch is not usual")
	}
	for at := lastDeltaAt; at < len(valid); at++ {
		for value := range 256 {
			b := Batch(bytes.Clone(valid))
			if b[at] = byte(value); b.checkCount() != nil || !b.IsUsual() {
				continue
			}
			var r Record
			it := NewIterator(b)
			for want := range Offset(b.Count()) {
				if off, ok := it.Next(&r); !ok || off != want || r.Timestamp > b.MaxTimestamp() {
					t.Fatalf("byte %d is %d: offset %d, %v, %v", at, value, off, r, it.Err())
				}
			}
			if it.Next(&r); it.Err() != nil {
				t.Fatalf("byte %d is %d: %v", at, value, it.Err())
			}
		}
	}
}

func TestUsualBatchesHaveVarintsOfThreeBytesAtMost(t *testing.T) {
	for size, want := range map[int]bool{1: true, 64: true, 1 << 13: true, 1<<20 - 20: true, 1 << 20: false} {
		var builder Builder
		builder.Reset(nil)
		for range 1<<20/(size+100) + 1 {
			builder.Append(&Record{Value: make([]byte, size)})
		}
		if got := builder.Finish(0, 0).IsUsual(); got != want {
			t.Errorf("values of %d bytes: %v", size, got)
		}
	}
}

func BenchmarkIsUsual(b *testing.B) {
	const records = 1000
	var builder Builder
	builder.Reset(nil)
	for i := range int64(records) {
		builder.Append(&Record{Timestamp: i / 100, Value: make([]byte, 100)})
	}
	batch := builder.Finish(0, 0)
	for b.Loop() {
		if !batch.IsUsual() {
			b.Fatal("the batch is not usual")
		}
	}
	b.ReportMetric(float64(b.Elapsed())/float64(b.N)/records, "ns/record")
}
