package logdir

import (
	"time"
)

const (
	// turnsPerProcessor keeps a processor and a fast disk busy. More concurrent syncs only make the write groups smaller.
	turnsPerProcessor = 2
	// turnMax ends a turn during its append. So a slow disk gets more syncs at once, and a log that hangs blocks no other.
	turnMax = 5 * time.Millisecond
	// turnWaitMax is the time after which a log continues without a turn.
	turnWaitMax = 100 * time.Millisecond
	// turnBytesMax is the size from which a write group needs no turn, because its sync adds less than a tenth.
	turnBytesMax = 10 * syncCostBytes
)

// AwaitTurn returns when the log may sync a write group of this size. It returns at once unless the group needs a
// plain sync. The log's writer calls it before it closes a write group, and EndTurn after the append. So records that
// arrive while the disk is busy with other logs join the group, and do not need another sync.
func (l *Log) AwaitTurn(bytes int) {
	isSmall := bytes <= max(syncCostBytes, l.dir.journal.opt.GroupMax)
	if isSmall || bytes >= turnBytesMax || !l.syncsEachGroup() {
		return
	}
	if !l.dir.acquireTurn() {
		return
	}
	if l.use.turn == nil {
		l.use.turn = time.AfterFunc(turnMax, l.dir.releaseTurn)
	} else {
		l.use.turn.Reset(turnMax)
	}
}

// EndTurn passes the log's turn to the next log. It does nothing if the log has none.
func (l *Log) EndTurn() {
	if l.use.turn != nil && l.use.turn.Stop() {
		l.dir.releaseTurn()
	}
}

func (d *Dir) acquireTurn() bool {
	select {
	case d.syncs.turns <- struct{}{}:
		return true
	default:
	}
	select {
	case d.syncs.turns <- struct{}{}:
		return true
	case <-time.After(turnWaitMax):
		return false
	}
}

func (d *Dir) releaseTurn() { <-d.syncs.turns }

func (l *Log) syncsEachGroup() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.set.Sync.Mode == SyncBatch
}
