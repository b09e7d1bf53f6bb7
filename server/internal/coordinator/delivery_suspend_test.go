package coordinator

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

func stopCleanly(f *fixture) {
	f.c.Suspend()
	f.restart()
}

func TestJetStreamDeliveriesKeepTheirDeadlinesAcrossAPlannedStop(t *testing.T) {
	type row struct {
		settings string
		report   *Ack    // about offset 0, 20 s after its delivery
		atOnce   offsets // deliveries after the stop and the report
		in15s    offsets // also those up to 35 s after the first delivery
		stored   string
	}
	rest := offsets{1, 2, 3, 4}
	runRows(t, map[string]row{
		"no report":      {in15s: offsets{0, 1, 2, 3, 4}, stored: "0"},
		"order by key":   {settings: "order=key", in15s: offsets{0, 1}, stored: "0"},
		"ack":            {report: &Ack{}, in15s: rest, stored: "1"},
		"term":           {report: &Ack{Kind: jetstream.Terminated}, in15s: rest, stored: "1"},
		"in progress":    {report: &Ack{Kind: jetstream.InProgress}, in15s: rest, stored: "0"},
		"nak":            {report: &Ack{Kind: jetstream.Refused}, atOnce: offsets{0}, in15s: offsets{0, 1, 2, 3, 4}, stored: "0"},
		"delayed nak":    {report: &Ack{Kind: jetstream.Refused, Delay: time.Hour}, in15s: rest, stored: "0"},
		"last delivery":  {settings: "max_deliver=1", stored: "5"},
		"last, extended": {settings: "max_deliver=1", report: &Ack{Kind: jetstream.InProgress}, stored: "0 1-5"},
	}, func(f *fixture, row row) {
		f.create(sharing+row.settings, "{}")
		first := f.subscribe().delivery(0)
		f.pass(20 * time.Second)
		f.apply(stopCleanly, stopCleanly)
		if row.report != nil {
			row.report.Of = first
			f.expect("response", f.report(*row.report), "")
			f.apply(stopCleanly)
		}
		r := f.subscribe()
		f.expect("deliveries at once", r.got, row.atOnce)
		f.pass(15 * time.Second)
		f.expect("deliveries", r.got, row.in15s)
		for i := range r.got {
			f.expect("attempt", r.delivery(i).Attempt, 2)
		}
		f.expectStored(row.stored)
	})
}

func TestReportAfterAPlannedStopAppliesWhileTheLogIsOffline(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "{}")
		r := f.subscribe()
		f.apply(takeOffline, stopCleanly)
		f.expect("response", f.report(Ack{Of: r.delivery(0)}), "")
		f.report(Ack{Of: r.delivery(1), Kind: jetstream.Terminated})
		f.apply(stopCleanly, func(f *fixture) { f.topic.isOffline = false })
		f.pass(3 * offlineRetry)
		f.expectStored("2")
	})
}

func TestExportKeepsWhatLaterReportsNeed(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "{}")
		f.subscribeWithRoom(0).consumer.Leave()
		f.apply(seekTo(0))
		d := f.subscribeWithRoom(2).delivery(1)
		exported := f.c.export(f.group()).State.Positions[0]
		f.expect("generation", exported.Moves, d.Generation)
		f.expect("run", exported.Runs[0][0], d.Run)
	})
}

func TestExportReleasesDeliveriesExceptForTheLastOnes(t *testing.T) {
	type row struct {
		settings string
		want     group.Phase
	}
	runRows(t, map[string]row{
		"unlimited": {"", group.PhaseWaiting},
		"not last":  {"max_deliver=2", group.PhaseWaiting},
		"last":      {"max_deliver=1", group.PhaseWorking},
	}, func(f *fixture, row row) {
		f.create(sharing+row.settings, "{}")
		f.subscribe()
		f.apply(stopCleanly)
		tried := f.c.export(f.group()).State.Positions[0].Tried[0]
		f.expect("deliveries", tried[1], 1)
		f.expect("has a deadline", tried[2] != 0, row.want == group.PhaseWorking)
		f.expect("phase", group.Phase(tried[4]), row.want)
	})
}

func TestConsumerSequenceOutlastsAPlannedStopAndAnExport(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "{}")
		f.ack(f.subscribeWithRoom(3), 0, 1, 2)
		f.apply(stopCleanly)
		f.expect("exported", f.c.export(f.group()).State.Delivered, 3)
		f.expect("next sequence", f.subscribe().delivery(0).Count, 4)
	})
}

func TestLastDeliveryIsGivenUpAfterAStopWithoutAnyClient(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"max_deliver=1", "{}")
		f.subscribe()
		f.apply(stopCleanly)
		f.pass(time.Minute)
		f.expect("given up", f.stored().GivenUp, 5)
	})
}

// subscribePaced adds a queue subscription that is no client of JetStream.
func (f *fixture) subscribePaced() *fakeReceiver {
	r := &fakeReceiver{room: 5}
	m, fault := f.c.Subscribe(f.Context(), QueueRequest{Pattern: "t", Queue: "g", Existing: []string{"1"}}, struct{ Receiver }{r})
	f.must(fault)
	m.Start()
	f.settle()
	return r
}

func TestOtherMembersCanOnlyAcknowledgeAfterAPlannedStop(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "")
		r := f.subscribePaced()
		f.apply(stopCleanly)
		f.expect("response to +ACK", f.report(Ack{Of: r.delivery(0)}), "")
		f.expect("response to +TERM", f.report(Ack{Of: r.delivery(1), Kind: jetstream.Terminated}), ErrMoved.Code)
		f.expect("response to -NAK", f.report(Ack{Of: r.delivery(2), Kind: jetstream.Refused, Delay: time.Hour}), ErrMoved.Code)
		f.expect("delivered", f.subscribePaced().got, offsets{1, 2, 3, 4})
	})
}

func TestOtherMembersGetTheirRecordsAgainAfterAPlannedStop(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"max_deliver=1", "")
		for attempt := 1; attempt <= 2; attempt++ {
			r := f.subscribePaced()
			f.expect("delivered", r.got, offsets{0, 1, 2, 3, 4})
			f.expect("attempt", r.delivery(0).Attempt, attempt)
			f.apply(stopCleanly)
		}
	})
}

func TestConsumerSequenceOutlastsAPlannedStop(t *testing.T) {
	runRows(t, map[string]string{"last deliveries": "max_deliver=1", "other deliveries": ""}, func(f *fixture, settings string) {
		f.create(sharing+settings, "{}")
		f.subscribe()
		f.apply(stopCleanly)
		progress, _ := f.group().readProgress()
		f.expect("consumer sequence", progress.Delivered.Consumer, 5)
	})
}

func TestSuspendedGroupWaitsUntilItIsResumed(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing, "{}")
		r := f.subscribe()
		resume := f.c.Suspend()
		f.expect("response", f.c.Acknowledge(f.Context(), &Ack{Of: r.delivery(0)}), ErrMoved)
		f.pass(40 * time.Second)
		f.expect("deliveries", len(r.got), 5)
		resume()
		f.settle()
		f.expect("deliveries afterwards", len(r.got), 10)
	})
}

func TestReportAfterACrashRecoversItsDelivery(t *testing.T) {
	runRows(t, map[string]Ack{
		"in progress": {Kind: jetstream.InProgress},
		"delayed nak": {Kind: jetstream.Refused, Delay: time.Hour},
		"term":        {Kind: jetstream.Terminated},
	}, func(f *fixture, a Ack) {
		f.create(sharing, "{}")
		a.Of = f.subscribe().delivery(2)
		f.restart()
		f.expect("response", f.report(a), "")
		f.expect("delivered", f.subscribe().got, offsets{0, 1, 3, 4})
	})
}
