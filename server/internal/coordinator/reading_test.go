package coordinator

import (
	"context"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestPrepareTrimWaitsUntilAcknowledgementsAreStored(t *testing.T) {
	c := stalledCoordinator(t)
	g := c.groups.newGroup(catalog.Group{Name: "jobs:workers", Settings: group.QueueSettings().Text()})
	c.groups.addLocked(g)
	at := group.Partition{Topic: "jobs"}
	if _, err := g.state.Step(time.Now(), group.Seek{Positions: []group.Position{{Partition: at}}, TopicIDs: map[string]string{"jobs": "1"}}); err != nil {
		t.Fatal(err)
	}
	p := g.sender.moveLocked(at)
	p.records.AckRange(group.Range{To: 3})
	g.sender.changedLocked(p, time.Now())

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	topic := &broker.Topic{}
	topic.Meta.Name, topic.Meta.ID = "jobs", "1"
	if c.PrepareTrim(ctx, topic, 0, 3) == nil {
		t.Error("the trim is allowed before the acknowledgements are stored")
	}
	if next, _ := g.state.Next(at); next != 3 || c.env.changes.Load() != 1 {
		t.Error("the position is not on its way to the log")
	}
}

func TestReadingsReportOnlyFinishedRecords(t *testing.T) {
	type steps = []func(*fixture)
	type row struct {
		steps       steps
		want        []group.Ranges
		isUncertain bool
	}
	acknowledge := func(f *fixture) { f.ack(f.subscribe(), 0, 3) }
	runRows(t, map[string]row{
		"offset":                   {steps: steps{commitAt(3)}, want: []group.Ranges{{{To: 3}}}},
		"pending commit":           {steps: steps{commitAt(3), func(f *fixture) { f.beginCommit(5) }}, want: []group.Ranges{{{To: 3}}}},
		"pending commit backwards": {steps: steps{commitAt(3), func(f *fixture) { f.beginCommit(1) }}, want: []group.Ranges{{{To: 1}}}},
		"lost records":             {steps: steps{commitAt(3), electUncleanly(2)}, want: []group.Ranges{{{To: 2}}}},
		"earlier topic":            {steps: steps{commitAt(3), recreateTopic}},
		"queue without an offset":  {steps: steps{createSharing}, want: []group.Ranges{nil}},
		"member without an offset": {steps: steps{addClassicMember}, want: []group.Ranges{nil}},
		"acknowledgements":         {steps: steps{createSharing, acknowledge}, want: []group.Ranges{{{To: 1}, {From: 3, To: 4}}}},
		"lost acknowledged record": {steps: steps{createSharing, acknowledge, shortenTo(3), (*fixture).restart}, want: []group.Ranges{{{To: 1}}}},
		"term has ended":           {steps: steps{commitAt(3), endTerm}, isUncertain: true},
		"damaged group": {want: []group.Ranges{nil}, steps: steps{createSharing, acknowledge, func(f *fixture) {
			f.beginTerm([]catalog.Group{{Name: groupName, ID: f.group().meta.ID, Settings: map[string]string{"share": "unknown"}}})
		}}},
	}, func(f *fixture, row row) {
		f.apply(row.steps...)
		all, ok := f.c.Readings(&f.topic.Topic, f.topic.log)
		var got []group.Ranges
		for _, r := range all {
			got = append(got, r.Done)
		}
		f.expect("finished", got, row.want)
		f.expect("certain", ok, !row.isUncertain)
		f.expect("may be read", f.c.Reads(&f.topic.Topic), row.want != nil || row.isUncertain)
	})
}

func TestPrepareTrimMovesQueueToTheFinishedOffset(t *testing.T) {
	type row struct {
		before func(*fixture)
		want   string
	}
	runRows(t, map[string]row{"behind": {nothing, "3"}, "ahead": {seekTo(4), "4"}, "full disk": {fillDisk, "1"}}, func(f *fixture, row row) {
		f.apply(createSharing, seekTo(1), row.before)
		f.must(f.c.PrepareTrim(f.Context(), &f.topic.Topic, 0, 3))
		f.expectStored(row.want)
	})
}
