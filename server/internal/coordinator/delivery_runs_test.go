package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

func restart(f *fixture) { f.restart() }

// createAgain returns a step that replaces the group by a new one.
func createAgain(settings, consumer string) func(*fixture) {
	return func(f *fixture) {
		f.must(f.c.Delete(f.Context(), groupName, true))
		f.create(settings, consumer)
	}
}

func TestReportAppliesOnlyToTheRecordThatWasDelivered(t *testing.T) {
	type row struct {
		settings, consumer string
		steps              []func(*fixture)
		want               errcode.Code
		stored             string
	}
	type steps = []func(*fixture)
	refused := errForeign.Code
	runRows(t, map[string]row{
		"crash":                        {sharing, "{}", steps{restart}, "", "0 3-4"},
		"several crashes":              {sharing, "{}", steps{restart, addSubscription, restart, restart}, "", "0 3-4"},
		"crash of a queue":             {sharing, "", steps{restart}, "", "0 3-4"},
		"crash with ack all":           {sharing, acksAll, steps{restart}, "", "4"},
		"new consumer":                 {sharing, "{}", steps{createAgain(sharing, "{}")}, refused, "0"},
		"new consumer and restart":     {sharing, "{}", steps{createAgain(sharing, "{}"), addSubscription, restart}, refused, "0"},
		"new consumer with ack all":    {sharing, acksAll, steps{restart, createAgain(sharing, acksAll)}, refused, "0"},
		"new queue":                    {sharing, "", steps{createAgain(sharing, "")}, refused, "0"},
		"new ordered queue":            {ordered, "", steps{createAgain(ordered, "")}, refused, "0"},
		"lost in a crash":              {sharing, "{}", steps{shortenTo(3), restart, addSubscription, shortenTo(5), restart}, refused, "0"},
		"before those lost in a crash": {sharing, "{}", steps{shortenTo(4), restart, addSubscription, shortenTo(5), restart}, "", "0 3-4"},
	}, func(f *fixture, row row) {
		f.create(row.settings, row.consumer)
		late := f.subscribe().delivery(3)
		f.apply(row.steps...)
		f.subscribe()
		f.expect("response", f.report(Ack{Of: late}), row.want)
		f.expectStored(row.stored)
	})
}

func addSubscription(f *fixture) { f.subscribe() }

func TestRunListEndsEarlierRunsAtATruncation(t *testing.T) {
	l := runList{current: 7, known: []entry.Run{{5, 2}, {6, openEnd}}}
	l.use()
	f := fixture{T: t}
	f.expect("changed", l.cut(4), true)
	f.expect("runs", l.known, []entry.Run{{5, 2}, {6, 4}, {7, openEnd}})
	f.expect("changed again", l.cut(4), false)
	l.renew()
	l.cut(3)
	f.expect("runs after a truncation in this term", l.known, []entry.Run{{5, 2}, {6, 3}, {7, 3}})
	for range 2 * runsMax {
		l.use()
	}
	f.expect("number of runs", len(l.known), runsMax)
}

func TestWorkerOfAnEarlierReleaseFinishesItsLastDelivery(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create(sharing+"max_deliver=1", "{}")
		old := entry.Position{Place: entry.Place{Topic: "t"}, TopicID: "1", Tried: []entry.Retry{{0, 1}}}
		f.await(func(done func(*errcode.Error)) {
			f.group().store(entry.Entry{Snapshot: true, Positions: []entry.Position{old}}, done)
		})
		f.restart()
		f.expect("delivered", f.subscribe().got, offsets{1, 2, 3, 4})
		f.expect("response", f.report(Ack{Of: jetstream.Delivery{Stream: "t", Group: groupName, Attempt: 1, Run: 123}}), "")
		f.expectStored("1")
		f.expect("given up", f.stored().GivenUp, 0)
		f.expect("phase", f.stored().Unfinished(onlyPartition)[1].Phase, group.PhaseWorking)
	})
}
