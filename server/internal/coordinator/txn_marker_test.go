package coordinator

import (
	"context"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

var inTransaction = InTransaction{ID: "x", Producer: txn.Producer{ID: 7}, Serial: 3}

func stageAt(next record.Offset) func(*fixture) {
	return func(f *fixture) {
		code, fault := f.c.StageKafka(f.Context(), groupName, inTransaction, kafkaCommit("", -1, next))
		f.must(fault)
		f.expect("outcome of the commit", code, classicgroup.OK)
	}
}

func (f *fixture) sendMarker(commits bool) *errcode.Error {
	return f.c.EndInGroup(f.Context(), groupName, txn.Marker{Producer: inTransaction.Producer, Serial: inTransaction.Serial, Commit: commits})
}

func TestMarkerAppliesOffsetUnlessALaterChangeOverridesIt(t *testing.T) {
	type row struct {
		meanwhile func(*fixture) // offset 2 is committed, and offset 4 is pending
		commits   bool
		want      string
	}
	runRows(t, map[string]row{
		"commit":                          {nothing, true, "4"},
		"abort":                           {nothing, false, "2"},
		"lower offset in the transaction": {stageAt(0), true, "0"},
		"removal in the transaction":      {stageAt(-1), true, "none"},
		"later commit":                    {commitAt(3), true, "3"},
		"later commit and restart":        {func(f *fixture) { f.apply(commitAt(3), (*fixture).restart) }, true, "3"},
		"later seek":                      {seekTo(1), true, "1"},
		"restart":                         {(*fixture).restart, true, "4"},
		"snapshot and restart":            {func(f *fixture) { f.apply(takeSnapshot, (*fixture).restart) }, true, "4"},
		"read records were lost":          {electUncleanly(3), true, "3"},
		"later records were lost":         {electUncleanly(5), true, "4"},
		"staged after an election":        {func(f *fixture) { f.apply(electUncleanly(3), stageAt(5)) }, true, "5"},
		"new topic":                       {recreateTopic, true, "2"},
		"marker of an earlier transaction": {func(f *fixture) {
			f.must(f.c.EndInGroup(f.Context(), groupName, txn.Marker{Producer: inTransaction.Producer, Serial: 2}))
		}, true, "4"},
		"first marker was not stored": {func(f *fixture) {
			fillDisk(f)
			f.expect("first marker", codeOf(f.sendMarker(true)), errcode.StorageFull)
			freeDisk(f)
		}, true, "4"},
		"later commit fails": {func(f *fixture) {
			resume := f.stallEntries()
			f.c.env.tasks.Go(func() { _, _ = f.c.CommitKafka(f.Context(), groupName, kafkaCommit("", -1, 3)) })
			f.apply(fillDisk)
			ctx, cancel := context.WithTimeout(f.Context(), time.Second)
			defer cancel()
			marker := txn.Marker{Producer: inTransaction.Producer, Serial: inTransaction.Serial, Commit: true}
			f.expect("first marker", codeOf(f.c.EndInGroup(ctx, groupName, marker)), errcode.TransactionBusy)
			resume()
			freeDisk(f)
		}, true, "4"},
	}, func(f *fixture, row row) {
		f.apply(commitAt(2), stageAt(4))
		pending, _ := f.c.PendingPartitions(f.Context(), groupName)
		f.expect("partition is pending", pending[onlyPartition], true)
		f.expect("committed before the marker", f.committed(), offsets{2})
		f.apply(row.meanwhile)
		f.must(f.sendMarker(row.commits))
		f.expectStored(row.want)
		f.expect("stored transactions", len(f.stored().Pending), 0)
		f.expect("pending weight", f.group().pending.weight, 0)
	})
}
