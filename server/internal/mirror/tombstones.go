package mirror

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// mirroring.State.SyncedMilli is stored after this share of the time for which the source keeps tombstones.
	syncedShare    = 16
	syncedPauseMin = 10 * time.Second
	// firstCopyTime is allowed for the first copy of a log, even if its source keeps tombstones for less time. Otherwise
	// such a log could never be copied.
	firstCopyTime = time.Minute
)

// Tombstones tracks whether the source's cleaner can have purged a tombstone that the copy needs.
type Tombstones struct {
	Synced  time.Time  // the copy needs no tombstone from before this time
	goal    checkpoint // becomes synced when the copy reaches it
	first   checkpoint // the source when the copy had no records
	inDoubt bool       // firstCopyTime was needed
}

// checkpoint is an end of the source's log, which includes all records from before a time.
type checkpoint struct {
	end  record.Offset
	time time.Time
}

func (ts *Tombstones) advance(end record.Offset, source *SourceLog, checked time.Time) {
	now := checkpoint{source.End, checked}
	switch {
	case end <= source.Start:
		ts.first = now
		ts.Synced = checked
	case end >= source.End:
		ts.Synced = checked
	case end < ts.goal.end:
		return
	case ts.goal.time.After(ts.Synced):
		ts.Synced = ts.goal.time
	}
	ts.goal = now
}

// rewind notes that the copy has lost the records after one with this timestamp, and needs their tombstones again.
func (ts *Tombstones) rewind(last time.Time) {
	ts.goal = checkpoint{}
	if last.Before(ts.Synced) {
		ts.Synced = last
	}
}

// acceptGap reports whether the copy can continue although the source lacks an offset.
func (ts *Tombstones) acceptGap(off record.Offset, kept time.Duration, now time.Time) bool {
	if now.Sub(ts.Synced) <= kept {
		return true
	}
	if off >= ts.first.end || now.Sub(ts.first.time) >= firstCopyTime {
		return false
	}
	ts.inDoubt = true
	return true
}
