package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

func TestLagAndProgressCountUnfinishedRecords(t *testing.T) {
	type row struct {
		settings         string
		acked            []int
		lag, pending     int64
		floor, delivered uint64
	}
	runRows(t, map[string]row{
		"none acknowledged":   {"", nil, 5, 3, 0, 2},
		"first acknowledged":  {"", []int{0}, 4, 3, 1, 2},
		"second acknowledged": {"", []int{1}, 4, 3, 0, 2},
		"filter":              {"filter=t.even", []int{1}, 2, 1, 0, 4}, // the sequence passes records that are not selected
	}, func(f *fixture, row row) {
		f.create(sharing+row.settings, "{}")
		f.ack(f.subscribeWithRoom(2), row.acked...)
		lag, fault := f.c.Lag(f.Context(), groupName)
		f.must(fault)
		f.expect("lag", lag.Lag, row.lag)
		got := f.progress()
		f.expect("pending", got.Pending, row.pending)
		f.expect("ack floor", got.AckFloor.Stream, row.floor)
		f.expect("last delivered sequence", got.Delivered.Stream, row.delivered)
		f.expect("unacknowledged", got.Unacknowledged, 2-len(row.acked))
	})
}

func (f *fixture) progress() Progress {
	consumer, fault := f.c.Consumer(f.Context(), "t", "g")
	f.must(fault)
	got, fault := consumer.Progress(f.Context(), &f.topic.Topic)
	f.must(fault)
	return got
}

func TestProgressKeepsSingleAcknowledgementsThroughARestart(t *testing.T) {
	type row struct{ settings, want string }
	runRows(t, map[string]row{
		"all records": {"", "[2 1 3]"},
		"filter":      {"filter=t.even", "[4 1 1]"},
		"key order":   {"order=key", "[0 0 4]"},
	}, func(f *fixture, row row) {
		f.create(sharing+row.settings, "{}")
		f.ack(f.subscribeWithRoom(2), 1)
		f.restart()
		got := f.progress()
		f.expect("delivered, unacknowledged and pending", []any{got.Delivered.Stream, got.Unacknowledged, got.Pending}, row.want)
		if got.Unacknowledged > 0 {
			f.expect("pending in the first delivery", f.subscribe().delivery(0).Pending, got.Pending)
		}
	})
}

func TestLagOfAnIdleGroupIncludesAddedPartitions(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "{}")
		f.apply(seekTo(5))
		f.settle()
		f.topic.Meta.Partitions++ // it has the same five records
		lag, fault := f.c.Lag(f.Context(), groupName)
		f.must(fault)
		f.expect("lag", lag.Lag, 5)
		f.expect("pending", f.progress().Pending, 5)
	})
}

// The policy overflow compares this number with min_pending.
func TestRedeliveryCountsARecordThatWasReadButNotSentAsPending(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "{}")
		f.report(Ack{Of: f.subscribeWithRoom(1).delivery(0), Kind: jetstream.Refused})
		f.expect("pending", f.subscribe().delivery(0).Pending, 4)
	})
}
