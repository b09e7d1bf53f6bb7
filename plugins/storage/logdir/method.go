package logdir

import "github.com/trunkline-mq/trunkline/protocol/journal"

// syncCostBytes is what a plain sync of a growing file writes besides the new records: their first block again, the
// inode, and a block with extents or a commit. A smaller write group costs less if it is written twice.
const syncCostBytes = 3 * fillBlock

// chooseMethodLocked decides how a write group becomes durable: through the journal, with filler, or by a plain sync.
// The package comment explains the rule.
func (l *Log) chooseMethodLocked(w *appendSlot, g Group) {
	active := l.activeLocked()
	own := &l.durable.journal
	size := int64(g.Size())
	switch {
	case l.fitsJournalLocked(g) && l.dir.journal.isWorthwhile():
		w.entry = journal.Entry{Dir: own.dir, Segment: active.base, Position: active.size, Anchor: own.anchor, Batches: g.Joined()}
	case size <= syncCostBytes && l.dir.writesInPlace():
		w.fill = l.preallocated.fill(size, w.pos+size, l.set.SegmentBytes)
	}
}

// fitsJournalLocked reports whether g is small enough for the journal, and a replay could restore it.
func (l *Log) fitsJournalLocked(g Group) bool {
	own := &l.durable.journal
	followsDurableBatch := l.activeLocked().size > 0 && own.anchor != (journal.Anchor{}) && l.durable.end() == g.Base
	return own.dir != "" && g.Size() <= l.dir.journal.opt.GroupMax && followsDurableBatch
}
