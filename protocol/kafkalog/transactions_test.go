package kafkalog

import (
	"encoding/binary"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// transactional returns a batch of a producer's transaction; a marker has a type, data has -1.
func transactional(base record.Offset, producer int64, marker int) record.Batch {
	var b record.Builder
	b.Reset(nil)
	r := record.Record{Key: []byte("k"), Value: []byte("v")}
	if marker >= 0 {
		r = record.Record{Key: []byte{0, 0, 0, byte(marker)}, Value: make([]byte, 6)}
	}
	b.Append(&r)
	batch := b.Finish(base, 0)
	binary.BigEndian.PutUint64(batch[43:], uint64(producer))
	batch[22] |= 1 << 4
	if marker >= 0 {
		batch[22] |= 1 << 5
	}
	return batch
}

func TestTransactionsFindsAbortedBatches(t *testing.T) {
	const data, abort, commit = -1, 0, 1
	var all Transactions
	for i, b := range []struct {
		producer int64
		marker   int
	}{{1, data}, {2, data}, {1, data}, {2, abort}, {1, commit}, {2, data}, {2, commit}, {3, abort}, {4, data}} {
		if err := all.Add(transactional(record.Offset(i), b.producer, b.marker)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range record.Offset(9) {
		if got, want := all.Aborted(i), i == 1; got != want {
			t.Errorf("batch %d: aborted %v", i, got)
		}
	}
	if first, open := all.Open(); !open || first != 8 {
		t.Errorf("open from %d, %v", first, open)
	}
	if err := all.Add(transactional(9, 4, 7)); err == nil {
		t.Error("a marker of an unknown type is taken")
	}
	for n := range ControlBytes {
		if b := transactional(9, 4, abort); n < len(b) {
			_ = (&Transactions{}).Add(b[:max(n, record.HeaderBytes)]) // cut anywhere, it must not panic
		}
	}
}

func TestAppendEmptyKeepsTheOffsetsOfABatch(t *testing.T) {
	b := transactional(5, 1, -1)
	e := record.Batch(b.AppendEmpty(nil))
	if err := e.Check(); err != nil || e.Count() != 0 || e.BaseOffset() != 5 || e.NextOffset() != b.NextOffset() {
		t.Errorf("%v: %d records in [%d, %d)", err, e.Count(), e.BaseOffset(), e.NextOffset())
	}
}

func TestTransactionsAbortsIfMarkerMayBeLost(t *testing.T) {
	for serial, want := range map[int32]bool{1: false, 2: true} {
		var all Transactions
		for _, b := range []record.Batch{
			transactional(0, 1, -1), record.Emptied(1, 2, 0), transactional(2, 1, -1),
			record.Marker{ProducerID: 1, ProducerEpoch: -1, Commit: true, CoordinatorEpoch: serial}.Batch(0),
			transactional(4, 2, 0).AppendEmpty(nil), transactional(5, 3, -1).AppendEmpty(nil),
		} {
			if err := all.Add(b); err != nil {
				t.Fatal(err)
			}
		}
		if _, isOpen := all.Open(); isOpen || all.Aborted(0) != want || all.Aborted(2) {
			t.Errorf("serial %d: %+v", serial, all)
		}
	}
}
