package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func TestCommitCountsOnlyDeletedRecordsAsSkipped(t *testing.T) {
	type row struct {
		hidden group.Range // the group is at offset 1, and the log starts at 4
		want   int64
	}
	runRows(t, map[string]row{
		"nothing hidden":   {group.Range{}, 3},
		"one marker":       {group.Range{From: 1, To: 2}, 2},
		"partly passed":    {group.Range{To: 3}, 1},
		"beyond the start": {group.Range{From: 1, To: 5}, 0},
	}, func(f *fixture, row row) {
		f.apply(commitAt(1), trimTo(4))
		put(&f.group().positions.hidden, entry.LogID{TopicID: "1"}, row.hidden)
		f.expect("skipped before the commit", f.group().summary(f.Context()).Skipped, row.want)
		f.apply(commitAt(4))
		f.expect("skipped", f.stored().Positions[onlyPartition].Skipped, row.want)
	})
}

// grantedID is in the range of the producer ids that Trunkline grants. Logs ignore the transactions of other ids.
const grantedID = 1 << 62

// openTransaction makes the record at offset 3 part of a transaction.
func openTransaction(f *fixture) {
	b := f.topic.records.batches[3]
	b.SetProducer(grantedID, 0, 0)
	b.SetTransactional(true)
	f.topic.Meta.Transactions = true
	f.topic.log = f.openLog("1", f.topic.records)
	f.topic.log.Alter(commitlog.Settings{Transactions: true, IsRestoring: true}) // the log then searches all batches for transactions
	f.settle()
}

// abortTransaction also replaces the record at offset 4 by the marker of an abort.
func abortTransaction(f *fixture) {
	marker := record.Marker{ProducerID: grantedID, CoordinatorEpoch: 1}.Batch(1)
	marker.SetBase(4)
	f.topic.records.batches[4] = marker
	openTransaction(f)
}

func TestCommitStoresTheHiddenOffsetsThatFollowIt(t *testing.T) {
	type row struct {
		next record.Offset
		want group.Range
	}
	runRows(t, map[string]row{
		"before a record":          {2, group.Range{}},
		"before an aborted record": {3, group.Range{From: 3, To: 5}},
		"at the end":               {5, group.Range{}},
	}, func(f *fixture, row row) {
		f.apply(abortTransaction, commitAt(row.next))
		f.expect("hidden", f.stored().Hidden[entry.LogID{TopicID: "1"}], row.want)
	})
}
