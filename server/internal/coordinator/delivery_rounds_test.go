package coordinator

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func TestDeliverSendsSelectedRecordsWithinTheLimits(t *testing.T) {
	type row struct {
		settings, consumer string
		before             func(*fixture)
		want               offsets
		stored             string
	}
	all := offsets{0, 1, 2, 3, 4}
	runRows(t, map[string]row{
		"from the start":      {want: all, stored: "0"},
		"from a later start":  {before: trimTo(2), want: all[2:], stored: "2"},
		"from now":            {settings: "start=latest", stored: "5"},
		"work queue from now": {settings: "start=latest", before: makeWorkQueue, want: all, stored: "0"},
		"topic that is newer than the subscription": {settings: "start=latest", before: recreateTopic, want: all, stored: "0"},
		"start is not stored":                       {before: fillDisk, stored: "none"},
		"offline partition":                         {before: takeOffline, stored: "none"},
		"trimmed after the position":                {before: func(f *fixture) { f.apply(seekTo(1), trimTo(2)) }, want: all[2:], stored: "2"},
		"open transaction":                          {before: openTransaction, want: all[:3], stored: "0"},
		"from now with an open transaction":         {settings: "start=latest", before: openTransaction, stored: "3"},
		"aborted transaction":                       {before: abortTransaction, want: all[:3], stored: "0 3-5"},
		"filter":                                    {settings: "filter=t.odd", want: offsets{1, 3}, stored: "1 2-3 4-5"},
		"order of keys":                             {settings: "order=key", want: all[:2], stored: "0"},
		"limit":                                     {settings: "max_ack_pending=2", consumer: "{}", want: all[:2], stored: "0"},
		"later start sequence":                      {consumer: `{"skip":{"from":0,"to":3}}`, want: all[3:], stored: "3"},
		"start sequence after the end":              {consumer: `{"skip":{"from":0,"to":9}}`, stored: "5"},
		"last of each subject":                      {settings: "filter=t.*", consumer: `{"ends":[4]}`, want: all[2:], stored: "2"},
		"paused":                                    {consumer: `{"config":{"pause_until":"2100-01-01T00:00:00Z"}}`, stored: "0"},
	}, func(f *fixture, row row) {
		f.create(sharing+row.settings, row.consumer)
		f.apply(row.before)
		r := f.subscribe()
		f.pass(2 * checkEvery)
		f.expect("delivered", r.got, row.want)
		f.expectStored(row.stored)
	})
}

func TestDeliverHandlesRecordThatWasReadButNotSent(t *testing.T) {
	type row struct {
		meanwhile func(*fixture)
		want      offsets
	}
	runRows(t, map[string]row{
		"no change":  {nothing, offsets{2, 3, 4}},
		"trimmed":    {trimTo(3), offsets{3, 4}},
		"new filter": {alterTo("filter=t.odd"), offsets{3}},
		"seek":       {seekTo(4), offsets{4}},
	}, func(f *fixture, row row) {
		f.create(sharing, "")
		f.subscribeWithRoom(2)
		f.apply(row.meanwhile)
		f.expect("delivered to the second member", f.subscribe().got, row.want)
	})
}

func TestDeliverPrefersARecordThatWasRefusedDuringARead(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"max_ack_pending=2", "{}")
		r := f.subscribe()
		gate := make(chan struct{})
		f.topic.records.locked(func() { f.topic.records.readGate = gate })
		f.report(Ack{Of: r.delivery(1), Kind: jetstream.Refused})
		f.report(Ack{Of: r.delivery(0), Kind: jetstream.Refused})
		close(gate)
		f.settle()
		f.expect("delivered", r.got, offsets{0, 1, 0, 1})
	})
}

func TestDeliverKeepsOnlyOpenRecordsAndSendsNoTrimmedCopy(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"order=key", "")
		r := f.subscribe()
		cache := &f.group().sender.partitionLocked(onlyPartition).cache
		f.expect("copies", cache.Len(), 5)
		f.apply(trimTo(3))
		f.ack(r, 0)
		f.expect("delivered", r.got, offsets{0, 1, 3, 4})
		f.expect("copies after the trim", cache.Len(), 2)
		f.apply(seekTo(5))
		f.expect("copies after a seek", cache.Len(), 0)
	})
}

func TestDeliverRepeatsOnlyUnacknowledgedRecordsAfterAckWait(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"ack_wait=10s", "{}")
		r := f.subscribe()
		f.ack(r, 0, 2, 4)
		f.pass(8 * time.Second)
		f.report(Ack{Of: r.delivery(3), Kind: jetstream.InProgress})
		f.pass(3 * time.Second)
		f.expect("delivered", r.got, offsets{0, 1, 2, 3, 4, 1})
		f.expect("attempt", r.delivery(5).Attempt, 2)
	})
}

func TestDeliverCountsDelayedRecordsForTheLimitOfAConsumer(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"max_ack_pending=1", "{}")
		r := f.subscribe()
		f.report(Ack{Of: r.delivery(0), Kind: jetstream.Refused, Delay: time.Second})
		f.pass(time.Second)
		f.ack(r, 1)
		f.expect("delivered", r.got, offsets{0, 0, 1})
	})
}

func TestPassSkipsOnlyRecordsThatCannotBeReadLater(t *testing.T) {
	type row struct {
		err         error
		start, next record.Offset
	}
	runRows(t, map[string]row{
		"temporary failure": {errRefused, 0, 0},
		"damage":            {new(logio.CorruptError), 0, 1},
		"deleted":           {errRefused, 3, 3},
		"no record yet":     {nil, 0, 0},
	}, func(f *fixture, row row) {
		f.create(sharing, "")
		f.apply(seekTo(0), trimTo(row.start))
		s := f.group().sender
		p := s.partitionLocked(onlyPartition)
		s.openLocked(p, f.topic.log)
		f.expect("continues", s.passLocked(p, &p.fresh, 0, row.err), row.next > 0)
		f.expect("position", p.records.Position(), row.next)
		f.expect("skipped", p.records.Skipped(), row.next)
	})
}

func TestDeliverAwaitsARedeliveryThatItsViewOfTheLogLacks(t *testing.T) {
	runRows(t, map[string]record.Offset{"the log ends before it": 3, "the log ends at it": 4}, func(f *fixture, end record.Offset) {
		f.create(sharing, "{}")
		r := f.subscribe()
		f.ack(r, 0, 1, 2, 3)
		useLog := func(log *commitlog.Partition) {
			g := f.group()
			g.mu.Lock()
			defer g.mu.Unlock()
			g.sender.partitionLocked(onlyPartition).log = log
		}
		f.topic.records.locked(func() { f.topic.records.end = end })
		useLog(f.openLog("1", f.topic.records)) // as at a new coordinator whose replica lags
		f.report(Ack{Of: r.delivery(4), Kind: jetstream.Refused})
		f.pass(offlineRetry / 2)
		f.expectStored("4")
		f.topic.records.locked(func() { f.topic.records.end = 5 })
		useLog(f.topic.log)
		f.pass(offlineRetry)
		f.expect("delivered", r.got, offsets{0, 1, 2, 3, 4, 4})
	})
}
