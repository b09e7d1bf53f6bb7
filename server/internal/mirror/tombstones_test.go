package mirror

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestTombstonesAdvanceOnlyToCheckpointsThatTheCopyHasReached(t *testing.T) {
	type row struct{ end, synced, goal, first int64 }
	mirrortest.RunRows(t, map[string]row{
		"no records":      {2, 30, 9, 9},
		"one record":      {3, 10, 6, 0},
		"before the goal": {5, 10, 6, 0},
		"at the goal":     {6, 20, 9, 0},
		"before the end":  {8, 20, 9, 0},
		"at the end":      {9, 30, 9, 0},
	}, func(t *testing.T, row row) {
		ts := Tombstones{Synced: time.Unix(10, 0), goal: checkpoint{6, time.Unix(20, 0)}}
		ts.advance(record.Offset(row.end), &SourceLog{Start: 2, End: 9}, time.Unix(30, 0))
		mirrortest.Expect(t, "synced", ts.Synced.Unix(), row.synced)
		mirrortest.Expect(t, "goal", ts.goal.end, row.goal)
		mirrortest.Expect(t, "end of the first copy", ts.first.end, row.first)
	})
}

func TestAcceptGapGivesOnlyTheFirstCopyMoreTime(t *testing.T) {
	type row struct {
		offset        record.Offset
		lag           time.Duration
		want, inDoubt bool
	}
	mirrortest.RunRows(t, map[string]row{
		"within the retention":  {5, time.Second, true, false},
		"after the first copy":  {5, time.Second + 1, false, false},
		"within the first copy": {4, firstCopyTime - 1, true, true},
		"slow first copy":       {4, firstCopyTime, false, false},
	}, func(t *testing.T, row row) {
		begin := time.Now()
		ts := Tombstones{Synced: begin, first: checkpoint{5, begin}}
		mirrortest.Expect(t, "accepted", ts.acceptGap(row.offset, time.Second, begin.Add(row.lag)), row.want)
		mirrortest.Expect(t, "in doubt", ts.inDoubt, row.inDoubt)
	})
}
