package logdir

import (
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/protocol/journal"
)

// syncCostBytes is what a plain sync of a growing file writes besides the new records: their first block again, the
// inode, and a block with extents or a commit. A smaller write group costs less if it is written twice.
const syncCostBytes = 3 * fillBlock

// A log that has the disk to itself is limited by the time of a sync and not by bandwidth, and filler shortens that time.
const (
	aloneAfter   = 8        // write groups in a row, without one of another log
	aloneFillMax = 64 << 10 // a larger write group takes longer with filler than without
)

// chooseMethodLocked decides how a write group becomes durable: through the journal, with filler, or by a plain sync.
// The package comment explains the rule.
func (l *Log) chooseMethodLocked(w *appendSlot, g Group) {
	active := l.activeLocked()
	own := &l.durable.journal
	size := int64(g.Size())
	fillUpTo := int64(syncCostBytes)
	if l.dir.syncs.streak.add(l) > aloneAfter {
		fillUpTo = aloneFillMax
	}
	switch {
	case l.fitsJournalLocked(g) && l.dir.journal.isWorthwhile():
		w.entry = journal.Entry{Dir: own.dir, Segment: active.base, Position: active.size, Anchor: own.anchor, Batches: g.Joined()}
	case size <= fillUpTo && l.dir.writesInPlace():
		w.fill = l.preallocated.fill(size, w.pos+size, l.set.SegmentBytes)
	}
}

// fitsJournalLocked reports whether g is small enough for the journal, and a replay could restore it.
func (l *Log) fitsJournalLocked(g Group) bool {
	own := &l.durable.journal
	followsDurableBatch := l.activeLocked().size > 0 && own.anchor != (journal.Anchor{}) && l.durable.end() == g.Base
	return own.dir != "" && g.Size() <= l.dir.journal.opt.GroupMax && followsDurableBatch
}

// streak counts the newest write groups of a directory that belong to one log. Concurrent calls make it inexact.
type streak struct {
	log    atomic.Pointer[Log]
	groups atomic.Int64
}

// add counts a write group of l, and returns the length of the streak.
func (s *streak) add(l *Log) int64 {
	if s.log.Swap(l) != l {
		s.groups.Store(0)
	}
	return s.groups.Add(1)
}
