package subjectindex

import (
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

// In a tiered log, the files and the tail have only the records from the floor on. So indexing never needs the bucket. The
// floor rises before records are left out. A search reads it after the tail, and starts again if it has changed. Only
// dropLostFloor lowers it.

// floorSubject stores the floor in a file that lacks evicted records, because a later leader can have a longer local log.
// It is the subject of the offset before the floor. No true subject has a blank.
const floorSubject = " "

// floor returns 0 unless the log is or was tiered.
func (x *Index) floor() record.Offset {
	if x.part.UsesTransactions() { // Partition.Removed may lack the aborted records in the bucket
		x.raiseFloor(x.part.Tiering().EvictedBelow())
	}
	return record.Offset(x.evicted.Load())
}

func (x *Index) raiseFloor(to record.Offset) {
	for old := x.evicted.Load(); old < int64(to); old = x.evicted.Load() {
		x.evicted.CompareAndSwap(old, int64(to))
	}
}

// isFloorLost reports whether the log has records below the floor, but no bucket. That follows tier=off at a leader with a
// longer local log, or with a shorter one after an unclean election.
func (x *Index) isFloorLost() bool {
	floor := record.Offset(x.evicted.Load())
	return floor > 0 && !x.part.IsTiered() && floor > max(x.start(), x.part.Tiering().EvictedBelow())
}

// dropLostFloor discards the whole index if isFloorLost. The caller holds updateMu.
func (x *Index) dropLostFloor() error {
	if !x.isFloorLost() {
		return nil
	}
	bases, err := x.files()
	if err != nil {
		return err
	}
	x.tail.Store(nil)
	x.cuts++
	x.removeWrong(bases...)
	x.evicted.Store(0)
	return nil
}

// indexedStart returns the first offset for which searches use the files and the tail.
func (x *Index) indexedStart() record.Offset { return max(x.start(), x.floor()) }

// localStart returns the first offset that may be read for the index.
func (x *Index) localStart() record.Offset {
	return max(x.indexedStart(), x.part.Tiering().EvictedBelow())
}

// skipEvicted makes an empty tail begin after the evicted records.
func (x *Index) skipEvicted(t *tail) {
	x.raiseFloor(x.part.Tiering().EvictedBelow())
	floor := x.floor()
	if floor > t.base && floor < t.end {
		t.add([]byte(floorSubject), floor-1)
	}
	t.skip(floor)
}

// restoreFloor raises the floor to that of a file. It returns false if the file cannot be used. A log that is not
// tiered can have such a file from before tier=off.
func (x *Index) restoreFloor(h header) bool {
	err := x.file(h.base).find(h.span, subjectlist.NewFilter([]string{floorSubject}), func(subject []byte, records []uint32) {
		if string(subject) == floorSubject {
			x.raiseFloor(h.base + record.Offset(records[0]) + 1)
		}
	})
	return err == nil
}
