package coordinator

import (
	"testing"
)

func TestNewFilterReopensOnlyPassedJobsOfWorkQueue(t *testing.T) {
	type row struct {
		before func(*fixture)
		want   offsets
		stored string
	}
	runRows(t, map[string]row{
		"work queue": {makeWorkQueue, offsets{1, 3, 0, 2, 4}, "0 1-2"},
		"log":        {nothing, offsets{1, 3}, "3 4-5"},
	}, func(f *fixture, row row) {
		f.apply(row.before)
		f.create(sharing+"filter=t.odd", "{}")
		r := f.subscribe()
		f.ack(r, 0)
		f.apply(alterTo("filter=t.*"))
		f.expectStored(row.stored)
		f.expect("delivered", r.got, row.want)
	})
}

func TestRecordThatHasWaitedFollowsANewFilter(t *testing.T) {
	type row struct {
		filter  string
		step    func(*fakeReceiver)
		want    offsets
		pending int64 // in the first delivery
	}
	leave := func(r *fakeReceiver) { r.consumer.Leave() }
	runRows(t, map[string]row{
		"wider":                {"t.*", func(*fakeReceiver) {}, offsets{0, 1, 2, 3, 4}, 4},
		"other":                {"t.odd", func(*fakeReceiver) {}, offsets{1, 3}, 1},
		"other without member": {"t.odd", leave, offsets{1, 3}, 1},
	}, func(f *fixture, row row) {
		f.create(sharing+"filter=t.even", "{}")
		row.step(f.subscribeWithRoom(0))
		f.settle()
		f.must(f.c.Alter(f.Context(), groupName, "", changeSettings("filter="+row.filter)))
		r := f.subscribe()
		f.expect("delivered", r.got, row.want)
		f.expect("pending", r.delivery(0).Pending, row.pending)
	})
}
