package kafkalog

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Transactions finds the batches of aborted transactions in a log: hand it the header of every batch, in order. Its memory
// grows with the transactions that are open at a time and with the batches that were aborted.
type Transactions struct {
	open    map[int64][]record.Offset // base offsets by producer id
	aborted map[record.Offset]bool
}

// ControlBytes is how much of a control batch Add needs: the header and the marker's key.
const ControlBytes = record.HeaderBytes + 32

// Add takes the next batch: its header, or the first ControlBytes of a control batch that is as long.
func (t *Transactions) Add(b record.Batch) error {
	if !b.Transactional() {
		return nil
	}
	if t.open == nil {
		t.open, t.aborted = map[int64][]record.Offset{}, map[record.Offset]bool{}
	}
	id := b.ProducerID()
	if !b.Control() {
		t.open[id] = append(t.open[id], b.BaseOffset())
		return nil
	}
	marker, err := b.Marker()
	if err != nil {
		return fmt.Errorf("transaction marker at offset %d: %w", b.BaseOffset(), err)
	}
	if !marker.Commit {
		for _, base := range t.open[id] {
			t.aborted[base] = true
		}
	}
	delete(t.open, id)
	return nil
}

// Aborted reports whether the batch with that base offset belongs to an aborted transaction.
func (t *Transactions) Aborted(base record.Offset) bool { return t.aborted[base] }

// Any reports whether any batch does.
func (t *Transactions) Any() bool { return len(t.aborted) > 0 }

// Open returns the first offset of a transaction that was neither committed nor aborted, if there is one.
func (t *Transactions) Open() (first record.Offset, ok bool) {
	for _, bases := range t.open {
		if !ok || bases[0] < first {
			first, ok = bases[0], true
		}
	}
	return first, ok
}
