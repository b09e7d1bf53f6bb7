package coordinator

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// publish appends a record for each subject, one at a time.
func (f *fixture) publish(subjects ...string) {
	for _, subject := range subjects {
		r := record.Record{Value: []byte("v"), Timestamp: time.Now().UnixMilli()}
		jetstream.SetLibrarySubject(&r, []byte(subject))
		done := make(commitlog.Outcomes, 1)
		f.must(f.topic.log.Publish(nil, &r, done))
		f.must((<-done).Err)
		f.pass(time.Millisecond)
	}
}

// rest returns the member of a consumer of t.rare that is at rest at offset 5. The log has other records up to offset 8.
func (f *fixture) rest() *fakeReceiver {
	f.create(sharing+"filter=t.rare", "{}")
	r := f.subscribe()
	f.pass(2 * checkEvery)
	r.rounds = 0
	f.publish("t.other", "t.other", "t.other")
	return r
}

func (f *fixture) lagOffsetAndSkipped() []int64 {
	lag, fault := f.c.Lag(f.Context(), groupName)
	f.must(fault)
	return []int64{int64(lag.Partitions[0].Offset), lag.Partitions[0].Skipped}
}

func TestConsumerAtRestRunsOnlyToStoreItsPosition(t *testing.T) {
	withFixture(t, func(f *fixture) {
		r := f.rest()
		f.group().tick()
		f.pass(passTime / 2)
		f.expect("rounds", r.rounds, 0)
		f.expectStored("5")
		f.pass(passTime / 2)
		f.expectStored("8")
		r.rounds = 0
		f.pass(restTime / 2)
		f.expect("rounds without new records", r.rounds, 0)
	})
}

func TestConsumerWithoutStorageRestsWhileOtherSubjectsArePublished(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"filter=t.rare", `{"config":{"mem_storage":true}}`)
		r := f.subscribe()
		f.pass(2 * checkEvery)
		r.rounds = 0
		f.publish("t.other")
		f.pass(restTime / 2)
		f.expect("rounds", r.rounds, 0)
	})
}

func TestDeletedRecordsOfOtherSubjectsAreNotSkippedAfterACrash(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.rest()
		f.pass(passTime)
		f.apply(trimTo(7))
		f.restart()
		r := f.subscribe()
		f.expect("offset and skipped records", f.lagOffsetAndSkipped(), []int64{8, 0})
		f.expect("notices", r.notices, []string{})
	})
}

func TestConsumerAtRestReadsANewPartition(t *testing.T) {
	withFixture(t, func(f *fixture) {
		r := f.rest()
		f.publish("t.rare")
		f.ack(r, 0)
		f.pass(2 * checkEvery)
		f.expect("at rest", f.group().sender.saving.isAtRest, true)
		f.growTopic(2) // the new partition has the same records
		f.expect("delivered", r.got, offsets{8, 8})
	})
}

func TestConsumerReturnsToRestWhileOtherSubjectsArePublished(t *testing.T) {
	withFixture(t, func(f *fixture) {
		r := f.rest()
		f.publish("t.rare")
		f.must(f.c.Acknowledge(f.Context(), &Ack{Of: r.delivery(0)}))
		f.pass(time.Millisecond)
		r.rounds = 0
		for range 5 * saveDelay / time.Millisecond {
			f.publish("t.other")
		}
		f.expect("rounds", r.rounds, 0)
		f.expectStored("9")
	})
}

func TestConsumerWithAClientHasNoTickAtItsInactiveThreshold(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"inactive_threshold=5s", "{}")
		f.subscribe().consumer.Leave()
		f.settle()
		f.subscribe()
		f.expect("the next tick is later", time.Until(f.group().nextTick) > restTime/2, true)
	})
}

func TestEventsEndTheRestOfAConsumer(t *testing.T) {
	type row struct {
		event  func(*fixture)
		want   offsets
		stored string
	}
	runRows(t, map[string]row{
		"own record":   {func(f *fixture) { f.publish("t.rare", "t.other", "t.rare") }, offsets{8, 10}, "8 9-10"},
		"lag":          {func(f *fixture) { f.expect("lag", f.lagOffsetAndSkipped(), []int64{8, 0}) }, nil, "8"},
		"planned stop": {func(f *fixture) { f.c.SaveDeliveries() }, nil, "8"},
		"new filter":   {func(f *fixture) { f.apply(alterTo("filter=t.other")); f.publish("t.other") }, offsets{8}, "8"},
		"seek":         {func(f *fixture) { f.apply(alterTo("filter=t.odd"), seekTo(2)) }, offsets{3}, "3 4-8"},
		"work queue":   {func(f *fixture) { f.apply(makeWorkQueue, alterTo("filter=t.other")) }, offsets{5, 6, 7}, "5"},
		"consumer info": {func(f *fixture) {
			progress, _ := f.group().readProgress()
			f.expect("ack floor", progress.AckFloor.Stream, 8)
		}, nil, "8"},
	}, func(f *fixture, row row) {
		r := f.rest()
		f.apply(row.event)
		f.expectStored(row.stored)
		f.expect("delivered", r.got, row.want)
	})
}

func TestDeletedRecordsOfOtherSubjectsAreNotSkipped(t *testing.T) {
	withFixture(t, func(f *fixture) {
		r := f.rest()
		f.apply(trimTo(7))
		f.publish("t.rare")
		f.expect("delivered", r.got, offsets{8})
		f.expect("offset and skipped records", f.lagOffsetAndSkipped(), []int64{8, 0})
		f.expect("notices", r.notices, []string{})
	})
}

func TestNewFilterSelectsTheRecordsThatNoClientHasAskedFor(t *testing.T) {
	withFixture(t, func(f *fixture) {
		r := f.rest()
		r.isAway = true
		f.apply(alterTo("filter=t.other"))
		f.settle()
		r.isAway = false
		r.consumer.Progress(0)
		f.settle()
		f.expect("delivered", r.got, offsets{5, 6, 7})
	})
}

func TestDeletionEndsTheGoroutineOfAConsumerAtRest(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.rest()
		s := f.group().sender
		f.must(f.c.Delete(f.Context(), groupName, true))
		f.settle()
		f.expect("running", s.running, false)
		f.expect("watches", len(f.c.env.watches.byLog), 0)
	})
}

func TestSubjectWatchReportsOnlyOffsetsWithoutARecordForTheWaiter(t *testing.T) {
	type scan struct {
		from, to    record.Offset
		truncations uint64
		subject     string
	}
	for name, row := range map[string]struct {
		scans       []scan
		truncations uint64 // the number of truncations that the sender has followed
		want        [2]group.Range
	}{
		"other subjects":     {[]scan{{0, 3, 0, "b"}}, 0, [2]group.Range{{}, {To: 3}}},
		"two own records":    {[]scan{{0, 3, 0, "b"}, {0, 4, 0, "a"}, {0, 6, 0, "a"}, {0, 8, 0, "b"}}, 0, [2]group.Range{{To: 3}, {From: 6, To: 8}}},
		"deleted unseen":     {[]scan{{3, 3, 0, "b"}, {3, 5, 0, "b"}}, 0, [2]group.Range{{}, {From: 3, To: 5}}},
		"truncation":         {[]scan{{0, 3, 0, "b"}, {0, 4, 0, "a"}, {2, 2, 1, ">"}, {2, 3, 1, "b"}}, 1, [2]group.Range{{}, {From: 2, To: 3}}},
		"the sender is late": {[]scan{{2, 2, 1, ">"}, {2, 3, 1, "b"}}, 0, [2]group.Range{}},
		"the watch is late":  {[]scan{{0, 3, 0, "b"}}, 1, [2]group.Range{}},
	} {
		var all subjectWatches
		waiter := &subjectWaiter{watch: new(subjectWatch)}
		waiter.watch.waiters.Add("a", waiter)
		for _, s := range row.scans {
			all.advance(waiter.watch, logScan{group.Range{From: s.from, To: s.to}, s.truncations}, []string{s.subject})
		}
		if got := all.takeUnselected(waiter, row.truncations); got != row.want {
			t.Errorf("%s: got %v, want %v", name, got, row.want)
		}
	}
}

func TestQueueRestsOnlyWhileItsMembersNeedNoChecks(t *testing.T) {
	type row struct {
		settings    string
		unconfirmed int64
		isSilent    bool
		want        bool
	}
	runRows(t, map[string]row{
		"confirmed":   {settings: sharing, want: true},
		"unconfirmed": {settings: sharing, unconfirmed: 1},
		"silent":      {settings: sharing, isSilent: true},

		"owner":             {settings: ordered, want: true},
		"unconfirmed owner": {settings: ordered, unconfirmed: 1},
	}, func(f *fixture, row row) {
		f.create(row.settings, "")
		r := f.subscribePaced()
		r.room = 6
		r.unconfirmed = row.unconfirmed
		r.isSilent = row.isSilent
		f.ack(r, 0, 1, 2, 3, 4)
		f.pass(5 * checkEvery)
		f.expect("at rest", f.group().sender.saving.isAtRest, row.want)
		if row.want {
			f.publish("t.even")
			f.expect("delivered", r.got, offsets{0, 1, 2, 3, 4, 5})
		}
	})
}

func TestConsumerWithOpenRecordsSleepsUntilTheirDeadlines(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"ack_wait=20s", "{}")
		r := f.subscribe()
		f.report(Ack{Of: r.delivery(3), Kind: jetstream.Refused, Delay: 10 * time.Second})
		f.ack(r, 0, 1, 2)
		f.expectStored("3")
		r.rounds = 0
		f.pass(9 * time.Second)
		f.expect("rounds", r.rounds, 0)
		f.pass(time.Second)
		f.expect("delivered after the delay", r.got[5:], offsets{3})
		f.ack(r, 5)
		r.rounds = 0
		f.pass(8 * time.Second)
		f.expect("rounds before the end of the ack wait", r.rounds, 0)
		f.pass(2 * time.Second)
		f.expect("delivered after the ack wait", r.got[5:], offsets{3, 4})
	})
}

func TestOpenRecordsPreventTheRestOnlyIfTheyNeedChecks(t *testing.T) {
	type row struct {
		settings, consumer string
		subscribe          func(*fixture) *fakeReceiver
		want               bool
	}
	runRows(t, map[string]row{
		"in flight":          {sharing, "{}", (*fixture).subscribe, true},
		"at the limit":       {sharing + "max_ack_pending=5", "{}", (*fixture).subscribe, true},
		"new records wait":   {sharing + "max_ack_pending=4", "{}", (*fixture).subscribe, true},
		"keys wait":          {sharing + "order=key", "{}", (*fixture).subscribe, false},
		"the window adapts":  {sharing, "", (*fixture).subscribePaced, false},
		"in flight in order": {ordered, "", (*fixture).subscribePaced, true},
	}, func(f *fixture, row row) {
		f.create(row.settings, row.consumer)
		row.subscribe(f)
		f.pass(5 * checkEvery)
		f.expect("at rest", f.group().sender.saving.isAtRest, row.want)
	})
}

func TestEventsEndTheRestOfASenderWithOpenRecords(t *testing.T) {
	type row struct {
		settings, consumer string
		event              func(*fixture, *fakeReceiver)
		want               offsets
	}
	publish := func(f *fixture, _ *fakeReceiver) { f.publish("t.even") }
	refuse := func(f *fixture, r *fakeReceiver) { f.report(Ack{Of: r.delivery(3), Kind: jetstream.Refused}) }
	seek := func(f *fixture, _ *fakeReceiver) { f.apply(seekTo(4)) }
	shortenWait := func(f *fixture, _ *fakeReceiver) { f.apply(alterTo("ack_wait=2s")) }
	suspend := func(f *fixture, r *fakeReceiver) {
		resume := f.c.Suspend()
		publish(f, r)
		resume()
	}
	runRows(t, map[string]row{
		"new record":              {sharing, "{}", publish, offsets{5}},
		"refusal":                 {sharing, "{}", refuse, offsets{3}},
		"seek":                    {sharing, "{}", seek, offsets{4}},
		"shorter ack wait":        {sharing, "{}", shortenWait, offsets{0, 1, 2, 3, 4}},
		"suspension":              {sharing, "{}", suspend, offsets{5}},
		"new record for an owner": {ordered, "", publish, offsets{5}},
		"refusal by an owner":     {ordered, "", refuse, offsets{3, 4}},
		"seek of an owner":        {ordered, "", seek, offsets{4}},
	}, func(f *fixture, row row) {
		f.create(row.settings, row.consumer)
		r := f.subscribe()
		f.pass(3 * checkEvery)
		f.expect("at rest", f.group().sender.saving.isAtRest, true)
		row.event(f, r)
		f.settle()
		f.expect("delivered", r.got[5:], row.want)
	})
}

func TestConsumerWithAnOpenRecordStoresThatItHasPassedOtherSubjects(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.rest()
		f.publish("t.rare")
		f.pass(2 * checkEvery)
		f.expect("at rest", f.group().sender.saving.isAtRest, true)
		f.publish("t.other")
		f.expectStored("8 9-10")
	})
}

func TestSenderAtRestEmptiesItsCacheInTime(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"ack_wait=1h", "{}")
		r := f.subscribe()
		f.report(Ack{Of: r.delivery(4), Kind: jetstream.Refused})
		cache := &f.group().sender.partitionLocked(onlyPartition).cache
		f.pass(cacheTime - time.Second)
		f.expect("at rest", f.group().sender.saving.isAtRest, true)
		f.expect("cached records", cache.Len(), 1)
		f.pass(time.Second)
		f.expect("cached records after cacheTime", cache.Len(), 0)
	})
}

func TestEventsEndTheRestOfAConsumerAtItsLimit(t *testing.T) {
	type row struct {
		event func(*fixture, *fakeReceiver)
		want  offsets
	}
	report := func(kind jetstream.AckKind) func(*fixture, *fakeReceiver) {
		return func(f *fixture, r *fakeReceiver) { f.report(Ack{Of: r.delivery(1), Kind: kind}) }
	}
	trim := func(f *fixture, _ *fakeReceiver) {
		f.apply(trimTo(1))
		f.topic.log.Wake()
	}
	runRows(t, map[string]row{
		"new record":      {func(f *fixture, _ *fakeReceiver) { f.publish("t.even") }, nil},
		"acknowledgement": {func(f *fixture, r *fakeReceiver) { f.ack(r, 1) }, offsets{2}},
		"termination":     {report(jetstream.Terminated), offsets{2}},
		"refusal":         {report(jetstream.Refused), offsets{1}},
		"higher limit":    {func(f *fixture, _ *fakeReceiver) { f.apply(alterTo("max_ack_pending=4")) }, offsets{2, 3}},
		"trim":            {trim, offsets{2}},
		"ack wait":        {func(f *fixture, _ *fakeReceiver) { f.pass(5 * time.Second) }, offsets{0, 1}},
	}, func(f *fixture, row row) {
		f.create(sharing+"max_ack_pending=2 ack_wait=20s", "{}")
		r := f.subscribe()
		r.rounds = 0
		f.pass(15 * time.Second)
		f.expect("rounds", r.rounds, 0)
		row.event(f, r)
		f.settle()
		f.expect("delivered", r.got[2:], row.want)
	})
}

func TestTrimOfOpenRecordsMakesRoomForTheRecordsOfAnotherPartition(t *testing.T) {
	type row struct {
		place    func(*fixture)
		isAtRest bool
	}
	runRows(t, map[string]row{"local log": {nothing, true}, "remote log": {leadElsewhere, false}}, func(f *fixture, row row) {
		f.apply(row.place)
		f.create(sharing+"max_ack_pending=5", "{}")
		r := f.subscribe()
		f.pass(2 * checkEvery)
		f.expect("at rest without waiting records", f.group().sender.saving.isAtRest, true)
		f.growTopic(2) // the first partition has only open records, and the second only waiting ones
		f.pass(2 * checkEvery)
		f.expect("at rest", f.group().sender.saving.isAtRest, row.isAtRest)
		f.apply(trimTo(2))
		if !f.topic.log.IsRemote() {
			f.topic.log.Wake()
		}
		f.pass(checkEvery)
		f.expect("delivered", r.got[5:], offsets{2, 3})
	})
}
