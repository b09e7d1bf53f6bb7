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
