package kafkalog

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Transactions finds the batches of aborted transactions in a log: hand it the header of every batch, in order. Its memory
// grows with the producers, with the transactions that are open at a time and with the batches that were aborted.
//
// As for the server, batches count as aborted if their marker may be among those that a repair has given up.
type Transactions struct {
	open     map[int64]*openTransaction // by producer id
	previous map[int64]int32            // the highest coordinator epoch of each producer's markers
	aborted  map[record.Offset]bool
	unmarked int
}

type openTransaction struct {
	epoch    int16
	bases    []record.Offset
	doubtful int // counts the first bases that precede lost batches
}

// ControlBytes is how much of a control batch Add needs: the header and the marker.
const ControlBytes = record.HeaderBytes + 32

// Add takes the next batch: its header, or the first ControlBytes of a control batch that is as long.
func (t *Transactions) Add(b record.Batch) error {
	if t.open == nil {
		t.open = make(map[int64]*openTransaction)
		t.previous = make(map[int64]int32)
		t.aborted = make(map[record.Offset]bool)
	}
	switch {
	case b.IsEmptied():
		for _, one := range t.open {
			one.doubtful = len(one.bases)
		}
	case !b.Transactional() || b.Count() == 0: // a cleaner leaves such headers, also of markers
	case b.Control():
		marker, err := b.Marker()
		if err != nil {
			return fmt.Errorf("transaction marker at offset %d: %w", b.BaseOffset(), err)
		}
		t.addMarker(marker)
	default:
		t.addRecords(b)
	}
	return nil
}

func (t *Transactions) addRecords(b record.Batch) {
	one := t.open[b.ProducerID()]
	if one != nil && one.doubtful > 0 && one.epoch != b.ProducerEpoch() {
		t.unmarked += len(one.bases)
		t.abort(one.bases)
		one = nil
	}
	if one == nil {
		one = &openTransaction{epoch: b.ProducerEpoch()}
		t.open[b.ProducerID()] = one
	}
	one.bases = append(one.bases, b.BaseOffset())
}

func (t *Transactions) addMarker(m record.Marker) {
	previous := t.previous[m.ProducerID]
	t.previous[m.ProducerID] = max(previous, m.CoordinatorEpoch)
	one := t.open[m.ProducerID]
	if one == nil {
		return
	}
	delete(t.open, m.ProducerID)
	if !m.CertainlyEnds(one.epoch, previous, one.doubtful < len(one.bases)) {
		t.unmarked += one.doubtful
		t.abort(one.bases[:one.doubtful])
	}
	if !m.Commit {
		t.abort(one.bases)
	}
}

func (t *Transactions) abort(bases []record.Offset) {
	for _, base := range bases {
		t.aborted[base] = true
	}
}

// Unmarked returns how many batches count as aborted because their markers may be lost.
func (t *Transactions) Unmarked() int { return t.unmarked }

// Aborted reports whether the batch with that base offset belongs to an aborted transaction.
func (t *Transactions) Aborted(base record.Offset) bool { return t.aborted[base] }

// Any reports whether any batch does.
func (t *Transactions) Any() bool { return len(t.aborted) > 0 }

// Open returns the first offset of a transaction that was neither committed nor aborted, if there is one.
func (t *Transactions) Open() (first record.Offset, ok bool) {
	for _, one := range t.open {
		if !ok || one.bases[0] < first {
			first, ok = one.bases[0], true
		}
	}
	return first, ok
}
