package logdir

import (
	"fmt"
	"io"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// flushBytes is the size from which the collected batches are written.
	flushBytes = 1 << 20
	// entryBytes is the least distance between two index entries. Those of the largest segment fit into one call.
	entryBytes = 64 << 10
)

// writtenSegment describes the written file.
type writtenSegment struct {
	storage.Segment
	entries []storage.Entry // for the store
	places  []place         // of the same batches, and of the first
}

// segmentWriter writes the file that takes the place of sealed segments. It checks the batches, fills the offsets
// between them with empty batches, and collects the entries of an index. It is not safe for concurrent use.
type segmentWriter struct {
	file   io.WriterAt
	end    record.Offset
	epochs kafkalog.Epochs

	result    writtenSegment // so far
	maxOffset record.Offset
	pending   []byte
	err       error // the first one
}

// newSegmentWriter returns a writer for the offsets [base, next) of a log with these leader epochs. They must fit into
// one segment.
func newSegmentWriter(to io.WriterAt, base, next record.Offset, epochs kafkalog.Epochs) *segmentWriter {
	return &segmentWriter{file: to, end: next, epochs: epochs, result: writtenSegment{Segment: storage.Segment{Base: base, Next: base, MaxTimestamp: -1}}}
}

// Write adds whole batches in the order of their offsets. It leaves out those of record.Gap, so that neighbours merge.
func (w *segmentWriter) Write(batches []byte) (int, error) {
	for rest := batches; len(rest) > 0 && w.err == nil; {
		size, err := record.SizeOf(rest)
		b := record.Batch(rest[:min(size, len(rest))])
		rest = rest[len(b):]
		if err == nil {
			err = b.Check()
		}
		if err != nil {
			w.err = fmt.Errorf("batch after offset %d: %w", w.result.Next, err)
		} else if !b.IsGap() {
			w.addInPlace(b)
		}
	}
	if w.err != nil {
		return 0, w.err
	}
	return len(batches), nil
}

// addInPlace adds b if recovery would accept it there.
func (w *segmentWriter) addInPlace(b record.Batch) {
	first, _ := w.epochs.EpochFor(b.BaseOffset())
	last, _ := w.epochs.EpochFor(b.LastOffset())
	switch {
	case b.BaseOffset() < w.result.Next || b.NextOffset() > w.end:
		w.err = fmt.Errorf("%w: [%d, %d) is not within [%d, %d)", kafkalog.ErrBase, b.BaseOffset(), b.NextOffset(), w.result.Next, w.end)
	case b.Epoch() != first || first != last:
		w.err = fmt.Errorf("%w: %d at offset %d", kafkalog.ErrEpoch, b.Epoch(), b.BaseOffset())
	default:
		w.fill(b.BaseOffset())
		w.add(b)
	}
}

// fill adds an empty batch for each leader epoch below an offset. The offsets before the first epoch of an adopted log
// stay a gap.
func (w *segmentWriter) fill(to record.Offset) {
	for i, e := range w.epochs {
		from, next := max(w.result.Next, e.Start), to
		if i+1 < len(w.epochs) {
			next = min(to, w.epochs[i+1].Start)
		}
		if from < next {
			w.add(record.Gap(from, next, e.Epoch))
		}
	}
}

func (w *segmentWriter) add(b record.Batch) {
	r := &w.result
	n := len(r.places)
	indexed := n == 0 || r.Size-r.places[n-1].position >= entryBytes
	if indexed {
		r.places = append(r.places, place{b.BaseOffset(), r.Size, r.MaxTimestamp})
	}
	if b.MaxTimestamp() > r.MaxTimestamp {
		r.MaxTimestamp, w.maxOffset = b.MaxTimestamp(), b.LastOffset()
	}
	if indexed && n > 0 {
		r.entries = append(r.entries, storage.Entry{Last: b.LastOffset(), Position: r.Size, MaxTimestamp: r.MaxTimestamp, MaxOffset: w.maxOffset})
	}
	r.Next = b.NextOffset()
	r.Size = r.Size + int64(len(b))
	w.pending = append(w.pending, b...)
	if len(w.pending) >= flushBytes {
		w.flush()
	}
}

func (w *segmentWriter) flush() {
	if w.err == nil && len(w.pending) > 0 {
		_, w.err = w.file.WriteAt(w.pending, w.result.Size-int64(len(w.pending)))
	}
	w.pending = w.pending[:0]
}

// finish writes the rest. It does not sync the file.
func (w *segmentWriter) finish() (writtenSegment, error) {
	w.fill(w.end)
	w.flush()
	if w.err == nil && w.result.Next != w.end {
		w.err = fmt.Errorf("%w: no leader epoch is known below offset %d", kafkalog.ErrEpoch, w.end)
	}
	return w.result, w.err
}
