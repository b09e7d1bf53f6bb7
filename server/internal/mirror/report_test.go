package mirror

import (
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func TestDescribeAllowsPromotionOnlyOfCompleteCopy(t *testing.T) {
	type row struct {
		change    func(*copiedLog)
		state     string
		lag       int64
		isPending bool
	}
	runRows(t, map[string]row{
		"complete":          {func(l *copiedLog) { l.topic.grown = l.topic.checked.Add(-stillTime) }, answer.MirrorSynced, 0, false},
		"recent records":    {func(l *copiedLog) { l.topic.grown = l.topic.checked.Add(1 - stillTime) }, answer.MirrorSynced, 0, true},
		"one record behind": {func(l *copiedLog) { l.end-- }, answer.MirrorCopying, 1, true},
		"behind the start":  {func(l *copiedLog) { l.end = 0 }, answer.MirrorCopying, 3, true},
		"withheld records":  {func(l *copiedLog) { l.source().withheld = 2 }, answer.MirrorCopying, 2, true},
		"incomplete groups": {func(l *copiedLog) { l.topic.delay("a consumer is missing") }, answer.MirrorSynced, 0, true},
		"failed log":        {func(l *copiedLog) { l.fail(errInjected) }, answer.MirrorWaiting, 0, false},
		"unknown end":       {func(l *copiedLog) { l.source().err = errInjected }, answer.MirrorCopying, -1, true},
		"another source":    {func(l *copiedLog) { l.topic.source.id = "other" }, answer.MirrorCopying, -1, true},
		"new partition":     {func(l *copiedLog) { l.topic.source.logs = []sourceLog{{end: 5}, {start: 1, end: 5}} }, answer.MirrorCopying, 4, true},
	}, func(t *testing.T, row row) {
		l, _ := newCopy(sourceLog{start: 2, end: 5}, 5)
		row.change(l)
		d := l.topic.describe()
		expect(t, "state", d.State, row.state)
		expect(t, "lag", d.Lag, row.lag)
		expect(t, "pending", d.Pending != "", row.isPending)
	})
}

func TestReportMatchesGroupPatternsWithTheNamesAtTheSource(t *testing.T) {
	type row struct {
		groups          []copiedGroup
		warnings, notes int
	}
	runRows(t, map[string]row{
		"match":                       {[]copiedGroup{{"t:g", "g"}}, 0, 0},
		"only the local name matches": {[]copiedGroup{{"g", "other"}}, 1, 0},
		"no group":                    {nil, 1, 1},
	}, func(t *testing.T, row row) {
		l, _ := newCopy(sourceLog{}, 0)
		l.topic.groups = row.groups
		c := &bridge.Mirror{User: "u", Groups: bridge.Patterns{"g"}}
		r := runner{config: c, source: &kafkaSource{config: c, topics: map[string]*kafkaTopic{"t": {}}}, target: l.topic.target, topics: []*topic{l.topic}}
		report := r.report()
		expect(t, "groups", report.Groups, len(row.groups))
		expect(t, "warnings", len(report.Warnings), row.warnings)
		expect(t, "notes of the topic", len(report.Topics[0].Notes), row.notes)
	})
}
