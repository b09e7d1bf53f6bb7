package coordinator

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestNextSubscriptionGetsExactlyTheUnfinishedRecords(t *testing.T) {
	type row struct {
		settings string
		end      func(*fakeReceiver) // it has got four records, of which its socket has accepted two
		wait     time.Duration
		want     offsets
	}
	disconnect := func(r *fakeReceiver) { r.consumer.Disconnect(false) }
	leave := func(r *fakeReceiver) { r.consumer.Leave() }
	all := offsets{0, 1, 2, 3, 4}
	runRows(t, map[string]row{
		"disconnect without acks":        {"share=records", disconnect, 0, all[2:]},
		"leave without acks":             {"share=records", leave, 0, all[4:]},
		"disconnect":                     {sharing, disconnect, 0, all},
		"leave":                          {sharing, leave, 0, all[4:]},
		"stop":                           {sharing, func(r *fakeReceiver) { r.consumer.Stop(nil) }, 0, all},
		"owner disconnects without acks": {"share=partitions", disconnect, 0, all[2:]},
		"owner has just left":            {ordered, leave, 0, nil},
		"owner has left long ago":        {ordered, leave, releaseTime, all},
		"owner stays":                    {ordered, func(*fakeReceiver) {}, releaseTime, nil},
		"owner is silent":                {ordered, func(r *fakeReceiver) { r.isSilent = true }, checkEvery, all},
	}, func(f *fixture, row row) {
		f.create(row.settings, "")
		first := f.subscribeWithRoom(4)
		first.consumer.Progress(2)
		synctest.Wait()
		row.end(first)
		f.settle()
		second := f.subscribe()
		f.pass(row.wait)
		f.expect("delivered", second.got, row.want)
	})
}
