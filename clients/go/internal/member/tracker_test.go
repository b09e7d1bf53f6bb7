package member

import (
	"slices"
	"testing"
)

func newTracker(manual bool) *tracker {
	return &tracker{manual: manual, current: make(map[key]*Assignment)}
}

func positions(offsets ...Offset) []Position {
	var all []Position
	for i, o := range offsets {
		all = append(all, Position{"t", PartitionID(i), o})
	}
	return all
}

// offsets are the positions to commit, by partition.
func (t *tracker) offsets() map[PartitionID]Offset {
	marks, _ := t.uncommitted()
	all := make(map[PartitionID]Offset)
	for _, m := range marks {
		all[m.of.Partition] = m.next
	}
	return all
}

func TestRecordCountsAsProcessedWhenTheNextOneIsAskedFor(t *testing.T) {
	k := newTracker(false)
	all := k.assign(1, positions(5, 0))
	if !k.handOver(all[0], 0, 6) || len(k.offsets()) != 0 {
		t.Errorf("to commit after the first record: %v", k.offsets())
	}
	if !k.handOver(all[0], 0, 7) || k.offsets()[0] != 6 {
		t.Errorf("to commit after the second record: %v", k.offsets())
	}
	if !k.handOver(all[1], 0, 1) || k.offsets()[0] != 7 || len(k.offsets()) != 1 {
		t.Errorf("to commit after a record of another partition: %v", k.offsets())
	}
	k.finish()
	marks, generation := k.uncommitted()
	if k.offsets()[1] != 1 || generation != 1 {
		t.Errorf("to commit in the end: %v in generation %d", k.offsets(), generation)
	}
	k.commit(marks)
	if len(k.offsets()) != 0 {
		t.Errorf("to commit twice: %v", k.offsets())
	}
}

func TestManualTrackerWaitsForExplicitCommit(t *testing.T) {
	k := newTracker(true)
	all := k.assign(1, positions(0))
	k.handOver(all[0], 0, 10)
	k.finish()
	if len(k.offsets()) != 0 {
		t.Errorf("to commit: %v", k.offsets())
	}
	if marks, stale := k.process(positions(4)); len(marks) != 1 || stale != nil || k.offsets()[0] != 4 {
		t.Errorf("to commit after 4 records: %v, %v", k.offsets(), stale)
	}
	if marks := k.processAll(); len(marks) != 1 || k.offsets()[0] != 10 {
		t.Errorf("to commit after all records: %v", k.offsets())
	}
}

func TestNoRecordIsHandedOverAfterTheEndOfAnAssignment(t *testing.T) {
	for name, end := range map[string]func(k *tracker, a *Assignment){
		"revoked":        func(k *tracker, _ *Assignment) { k.revoke(2, positions(0)) },
		"closed":         func(k *tracker, _ *Assignment) { k.revokeAll() },
		"ended":          func(k *tracker, a *Assignment) { k.end(a) },
		"session ended":  func(k *tracker, _ *Assignment) { k.endAll() },
		"assigned again": func(k *tracker, _ *Assignment) { k.assign(2, positions(0)) },
	} {
		t.Run(name, func(t *testing.T) {
			k := newTracker(false)
			a := k.assign(1, positions(0))[0]
			if !k.handOver(a, 0, 1) {
				t.Fatal("the first record is refused")
			}
			end(k, a)
			if k.handOver(a, 0, 2) {
				t.Error("the second record is handed over")
			}
		})
	}
}

func TestSeekIsNotUndoneByRecordBeingProcessed(t *testing.T) {
	k := newTracker(false)
	a := k.assign(1, positions(50))[0]
	k.handOver(a, 0, 51)
	k.assign(2, positions(10))
	k.finish()
	if len(k.offsets()) != 0 || !slices.Equal(k.positions(), positions(10)) {
		t.Errorf("to commit: %v; position %v", k.offsets(), k.positions())
	}
}

func TestRecordOfAnEarlierAssignmentCannotBeCommitted(t *testing.T) {
	k := newTracker(true)
	a := k.assign(1, positions(0, 0))
	k.handOver(a[0], 0, 20)
	k.endAll()
	k.assign(3, positions(10))
	marks, stale := k.process(positions(20, 5))
	if len(marks) != 0 || stale == nil || *stale != positions(20)[0] {
		t.Errorf("to commit: %v; refused: %v", marks, stale)
	}
}

func TestProcessingEndsWithTheNextRequestForRecords(t *testing.T) {
	k := newTracker(false)
	all := k.assign(1, positions(0, 0))
	k.handOver(all[0], 0, 1)
	if k.processing(all[1:]) != nil {
		t.Error("a partition without records in hand is waited for")
	}
	moved := k.processing(all[:1])
	select {
	case <-moved:
		t.Error("the record is processed before the application asks for more")
	default:
	}
	k.handOver(all[1], 0, 1)
	<-moved
	if k.processing(all[:1]) != nil {
		t.Error("a processed record is waited for")
	}
}
