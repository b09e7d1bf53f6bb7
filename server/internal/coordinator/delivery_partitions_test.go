package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestCutDeliversReusedOffsetsAgain(t *testing.T) {
	type row struct {
		end    record.Offset // after the offsets 0, 2 and 3 were acknowledged
		again  offsets
		stored string // after a late acknowledgement of offset 4
	}
	runRows(t, map[string]row{
		"nothing lost":            {5, nil, "1 2-5"},
		"record in flight":        {4, offsets{4}, "1 2-4"},
		"within a finished range": {3, offsets{3, 4}, "1 2-3"},
		"below the position":      {0, offsets{0, 1, 2, 3, 4}, "0"},
	}, func(f *fixture, row row) {
		f.create(sharing, "")
		r := f.subscribe()
		f.ack(r, 0, 2, 3)
		f.apply(cutAt(row.end))
		f.ack(r, 4)
		f.expect("delivered again", r.got[5:], row.again)
		f.expectStored(row.stored)
	})
}

// cutAt returns an unclean election that the sender follows at once.
func cutAt(end record.Offset) func(*fixture) {
	return func(f *fixture) {
		f.apply(electUncleanly(end))
		g := f.group()
		g.mu.Lock()
		g.sender.followTruncationLocked(g.sender.partitionLocked(onlyPartition))
		g.sender.signal()
		g.mu.Unlock()
		f.settle()
	}
}

func TestCutKeepsQueuedRecordsFromFinishingTheirSuccessors(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create("share=records", "")
		r := f.subscribe()
		f.apply(cutAt(0))
		r.consumer.Progress(6) // five lost records, and one new record
		f.expectStored("1")
	})
}
