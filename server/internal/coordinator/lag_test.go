package coordinator

import (
	"testing"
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
		consumer, fault := f.c.Consumer(f.Context(), "t", "g")
		f.must(fault)
		got, fault := consumer.Progress(f.Context(), &f.topic.Topic)
		f.must(fault)
		f.expect("pending", got.Pending, row.pending)
		f.expect("ack floor", got.AckFloor.Stream, row.floor)
		f.expect("last delivered sequence", got.Delivered.Stream, row.delivered)
		f.expect("unacknowledged", got.Unacknowledged, 2-len(row.acked))
	})
}
