package commitlog

import (
	"io"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// droppedMax limits the ranges that one rewrite notes, to 4 MiB. The next rewrite notes further ones.
const droppedMax = 1 << 18

// hiddenWriter keeps a rewritten segment of a cleaned or tiered log in agreement with the hidden offsets. It
// empties hidden batches: a repair can bring aborted ones back, which a rebuilt state has never seen.
type hiddenWriter struct {
	out     io.Writer
	hidden  *removal.Set
	kept    txnstate.Ranges // the hidden batches that keep their records
	next    record.Offset
	dropped txnstate.Ranges // the offsets that have no batch with records, unless they are hidden already
}

// newHiddenWriter returns nil if the log needs none.
func (o *LocalReplica) newHiddenWriter(out io.Writer, base record.Offset) *hiddenWriter {
	isTiered := o.part.IsTiered()
	if !o.part.UsesTransactions() || o.part.HasRemovals() || !isTiered && o.part.cleaning.progress.Load().Reach <= base {
		return nil
	}
	_, hidden, err := o.part.txns.tracker.Commit(o.Committed)
	if err != nil { // the rebuild reads the log
		return nil
	}
	w := &hiddenWriter{out: out, hidden: &hidden.Set, next: base}
	if isTiered { // readers would get a segment from the bucket if it became smaller
		w.kept, _ = o.part.txns.tracker.Aborted() // it is safe to keep none
	}
	return w
}

func (w *hiddenWriter) Write(batches []byte) (int, error) {
	for rest := batches; len(rest) > 0; {
		b := record.Batch(rest[:record.Batch(rest).Size()])
		rest = rest[len(b):]
		isHidden := b.Transactional() && !b.Control() && w.hidden.Live(b.BaseOffset(), b.NextOffset()) == 0
		if isHidden && !w.kept.Contains(b.LastOffset()) {
			b = b.AppendEmpty(nil)
		}
		if b.Count() > 0 {
			w.skipTo(b.BaseOffset())
			w.next = b.NextOffset()
		}
		if _, err := w.out.Write(b); err != nil {
			return 0, err
		}
	}
	return len(batches), nil
}

// skipTo notes that there are no further records below an offset.
func (w *hiddenWriter) skipTo(off record.Offset) {
	if w.next < off && len(w.dropped) < droppedMax && w.hidden.Live(w.next, off) > 0 {
		w.dropped = append(w.dropped, removal.Range{From: w.next, To: off})
	}
}
