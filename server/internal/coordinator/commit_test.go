package coordinator

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestFailedCommitsAreTakenBackInAnyOrder(t *testing.T) {
	type row struct {
		outcomes          []int32 // of commits of the offsets 2 and 3, after offset 1
		confirmed, newest record.Offset
	}
	runRows(t, map[string]row{
		"both pending":    {[]int32{commitPending, commitPending}, 1, 3},
		"stored, pending": {[]int32{commitStored, commitPending}, 2, 3},
		"pending, stored": {[]int32{commitPending, commitStored}, 3, 3},
		"failed, pending": {[]int32{commitFailed, commitPending}, 1, 3},
		"failed, stored":  {[]int32{commitFailed, commitStored}, 3, 3},
		"stored, failed":  {[]int32{commitStored, commitFailed}, 2, 2},
		"both failed":     {[]int32{commitFailed, commitFailed}, 1, 1},
	}, func(f *fixture, row row) {
		f.apply(commitAt(1))
		var commits []*commit
		for i := range row.outcomes {
			commits = append(commits, f.beginCommit(record.Offset(i+2)))
		}
		for i, c := range commits {
			c.outcome.Store(row.outcomes[i])
		}
		f.expect("committed", f.committed(), offsets{row.confirmed})
		f.expect("checkpoint", f.group().positions.checkpointLocked()[0].Next, row.confirmed)
		f.expect("offset in the state machine", f.group().state.Stored(onlyPartition).Next, row.newest)
	})
}

// beginCommit returns a commit that stays pending until the test sets its outcome.
func (f *fixture) beginCommit(next record.Offset) *commit {
	g := f.group()
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.positions.newCommitLocked(nil, positionAt(next))
	g.state.Put(group.StoredPosition{Position: positionAt(next)[0], TopicID: "1"})
	g.positions.trackLocked(c, nil)
	return c
}

func TestFailedCommitLeavesNoTraceAfterOtherEvents(t *testing.T) {
	type row struct {
		meanwhile func(*fixture)
		want      record.Offset
	}
	runRows(t, map[string]row{"snapshot": {takeSnapshot, 1}, "seek": {seekTo(2), 2}}, func(f *fixture, row row) {
		f.apply(commitAt(1))
		c := f.beginCommit(4)
		f.apply(row.meanwhile)
		m := f.join()
		f.expect("assigned before the outcome", m.starts, offsets{})
		c.outcome.Store(commitFailed)
		f.expectStored(fmt.Sprint(row.want))
		f.expect("assigned", m.starts, offsets{row.want})
	})
}
