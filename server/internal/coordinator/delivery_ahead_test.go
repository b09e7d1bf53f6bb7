package coordinator

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

func TestCrashRepeatsNoLastDelivery(t *testing.T) {
	type row struct {
		settings string
		room     int
		want     offsets // after the crash
	}
	runRows(t, map[string]row{
		"only delivery":        {"max_deliver=1", 5, nil},
		"some were not wanted": {"max_deliver=1", 2, offsets{2, 3, 4}},
		"earlier deliveries":   {"max_deliver=2", 5, offsets{0, 1, 2, 3, 4}},
		"second of two":        {"max_deliver=2 ack_wait=10s", 7, offsets{2, 3, 4}},
	}, func(f *fixture, row row) {
		f.create(sharing+row.settings, "{}")
		r := f.subscribeWithRoom(row.room)
		f.pass(11 * time.Second)
		f.expect("deliveries before the crash", len(r.got), row.room)
		f.restart()
		f.expect("delivered", f.subscribe().got, row.want)
	})
}

func TestLastDeliveryWaitsUntilItIsStored(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"max_deliver=2 max_ack_pending=1", "{}")
		r := f.subscribe()
		resume := f.stallEntries()
		f.must(f.c.Acknowledge(f.Context(), &Ack{Of: r.delivery(0), Kind: jetstream.Refused}))
		f.settle()
		f.expect("delivered while the disk stalls", r.got, offsets{0})
		resume()
		f.expect("delivered", r.got, offsets{0, 0})
	})
}

func TestFullDiskHoldsBackOnlyLastDeliveries(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"max_deliver=2", "{}")
		r := f.subscribeWithRoom(1)
		f.apply(fillDisk)
		f.report(Ack{Of: r.delivery(0), Kind: jetstream.Refused})
		r.room = 100
		r.consumer.Progress(0)
		f.settle()
		f.expect("delivered on a full disk", r.got, offsets{0, 1, 2, 3, 4})
		f.apply(freeDisk)
		f.pass(3 * saveRetry)
		f.expect("delivered", r.got, offsets{0, 1, 2, 3, 4, 0})
	})
}

func TestChangedRulesApplyToJetStreamDeliveriesAtOnce(t *testing.T) {
	type row struct {
		before, after string
		deliveries    int // in the first minute
	}
	runRows(t, map[string]row{
		"higher ack_wait":   {"ack_wait=40s", "ack_wait=1h", 1},
		"lower ack_wait":    {"ack_wait=1h", "ack_wait=40s", 2},
		"backoff":           {"ack_wait=1h", "backoff=40s,1h", 2},
		"lower max_deliver": {"ack_wait=40s", "max_deliver=1", 1},
		"longest ack_wait":  {"ack_wait=40s", "ack_wait=9223372036854775807ns", 1},
		"no first backoff":  {"ack_wait=40s", "backoff=0,1s", 1},
	}, func(f *fixture, row row) {
		f.topic.records.end = 1
		f.topic.log = f.openLog("1", f.topic.records)
		f.create(sharing+row.before, "{}")
		r := f.subscribe()
		f.must(f.c.Alter(f.Context(), groupName, "", changeSettings(row.after)))
		f.pass(time.Minute)
		f.expect("deliveries", len(r.got), row.deliveries)
	})
}

func TestLoweredLimitGivesUpARecordThatWaits(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "{}")
		r := f.subscribeWithRoom(1)
		f.report(Ack{Of: r.delivery(0), Kind: jetstream.Refused})
		f.must(f.c.Alter(f.Context(), groupName, "", changeSettings("max_deliver=1")))
		f.expectStored("1")
	})
}

func TestStoredLastDeliveryIsNotOfferedToAShareSessionWithoutAFetch(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"max_deliver=1", "{}")
		idle := f.shareSession("a")
		f.expect("first fetch", idle.call(1), "0#1")
		f.expect("delivered", f.subscribeWithRoom(2).got, offsets{1, 2})
		f.expect("next fetch", idle.call(1), "3#1")
	})
}
