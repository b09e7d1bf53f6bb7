package service

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

func TestPendingOfWaitsForAFreshCheckOfCompleteCopies(t *testing.T) {
	for name, row := range map[string]struct {
		failure        string
		topic          answer.MirrorTopic
		isFresh, waits bool
	}{
		"complete":         {isFresh: true},
		"old check":        {waits: true},
		"source is down":   {failure: "down", isFresh: true, waits: true},
		"behind":           {topic: answer.MirrorTopic{Pending: "lag"}, isFresh: true, waits: true},
		"topic has failed": {topic: answer.MirrorTopic{Error: "timeout"}, isFresh: true, waits: true},
	} {
		for _, chosen := range [][]answer.MirrorTopic{{row.topic}, {{}, row.topic}} {
			expect(t, name, len(pendingOf(&answer.Mirror{Error: row.failure}, chosen, row.isFresh)) > 0, row.waits)
		}
	}
}

func TestChooseSelectsOnlyPermittedCopiesThatFollowTheirSource(t *testing.T) {
	for name, row := range map[string]struct {
		rules, state, topics string
		want                 any
	}{
		"all":               {"all", answer.MirrorSynced, "", 2},
		"one":               {"alter topic:a", answer.MirrorStopped, "a", 1},
		"denied":            {"all, deny alter topic:b", answer.MirrorSynced, "", errcode.NotAllowed},
		"stopped":           {"all", answer.MirrorStopped, "", errcode.TopicMirrored},
		"promoted":          {"all", answer.MirrorPromoted, "", 1},
		"refused":           {"all", answer.MirrorRefused, "", errcode.UnknownTopic},
		"refused, matched":  {"all", answer.MirrorRefused, "*", errcode.UnknownTopic},
		"refused, left out": {"all", answer.MirrorRefused, "a", 1},
		"refused and named": {"all", answer.MirrorRefused, "b", errcode.UnknownTopic},
		"unknown":           {"all", answer.MirrorSynced, "c", errcode.UnknownTopic},
	} {
		m := answer.Mirror{Topics: []answer.MirrorTopic{{Name: "a", State: answer.MirrorSynced}, {Name: "b", State: row.state}}}
		a := mirrorAdmin{&withoutTopics(t).allow(row.rules).Caller}
		chosen, err := a.choose(&m, request.Promote{Topics: strings.Fields(row.topics)}, new(answer.Promotion))
		expect(t, name, outcomeOf(len(chosen), err), row.want)
	}
}

func TestPromoteMakesOnlyACompleteAndFreshlyCheckedCopyWritable(t *testing.T) {
	for name, row := range map[string]struct {
		sourceEnd   record.Offset
		waited      time.Duration
		force, want bool
	}{
		"complete":                   {0, time.Hour, false, true},
		"checked before the request": {0, 0, false, false},
		"source has more":            {1, time.Hour, false, false},
		"forced":                     {1, 0, true, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := withTopics(t)
			f.svc.opt.Mirrors = func(context.Context) []bridge.Status {
				return []bridge.Status{{State: bridge.StateRunning, Flows: []bridge.Flow{{Direction: "kafka", To: "m"}}}}
			}
			f.restore(mirroring.StepTopic, mirroring.Topic{Name: "t", Partitions: 1, State: mirroring.State{Mirror: "m", Source: "id"}})
			expectCode(t, "trim", f.do(f.local, request.TrimTopic{To: *f.address("t/0")}), errcode.TopicMirrored)
			expectCode(t, "DeleteRecords", f.do(f.local, DeleteRecords{Name: "t"}), errcode.TopicMirrored)
			topics := []answer.MirrorTopic{{Name: "t", State: answer.MirrorSynced, SourceEnds: []record.Offset{row.sourceEnd}}}
			f.restore(mirroring.StepReport, mirroring.Report{Mirror: answer.Mirror{Name: "m", CheckedSeconds: 1, Topics: topics}})
			f.must(f.do(f.local, request.Promote{Name: "m", Waited: row.waited, Force: row.force}))
			expect(t, name, f.svc.StreamTopic("t").Set.Mirror == "", row.want)
		})
	}
}
