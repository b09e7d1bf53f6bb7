package mirror

import (
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestDescribeAllowsPromotionOnlyOfCompleteCopy(t *testing.T) {
	type row struct {
		change    func(*CopiedLog)
		state     string
		lag       int64
		isPending bool
	}
	mirrortest.RunRows(t, map[string]row{
		"complete":          {func(l *CopiedLog) { l.Topic.grown = l.Topic.Checked.Add(-stillTime) }, answer.MirrorSynced, 0, false},
		"recent records":    {func(l *CopiedLog) { l.Topic.grown = l.Topic.Checked.Add(1 - stillTime) }, answer.MirrorSynced, 0, true},
		"one record behind": {func(l *CopiedLog) { l.End-- }, answer.MirrorCopying, 1, true},
		"behind the start":  {func(l *CopiedLog) { l.End = 0 }, answer.MirrorCopying, 3, true},
		"withheld records":  {func(l *CopiedLog) { l.Source().Withheld = 2 }, answer.MirrorCopying, 2, true},
		"incomplete groups": {func(l *CopiedLog) { l.Topic.delay("a consumer is missing") }, answer.MirrorSynced, 0, true},
		"failed log":        {func(l *CopiedLog) { l.Fail(mirrortest.ErrInjected) }, answer.MirrorWaiting, 0, false},
		"unknown end":       {func(l *CopiedLog) { l.Source().Err = mirrortest.ErrInjected }, answer.MirrorCopying, -1, true},
		"another source":    {func(l *CopiedLog) { l.Topic.Source.ID = "other" }, answer.MirrorCopying, -1, true},
		"new partition":     {func(l *CopiedLog) { l.Topic.Source.Logs = []SourceLog{{End: 5}, {Start: 1, End: 5}} }, answer.MirrorCopying, 4, true},
	}, func(t *testing.T, row row) {
		l, _ := newCopy(SourceLog{Start: 2, End: 5}, 5)
		row.change(l)
		d := l.Topic.describe()
		mirrortest.Expect(t, "state", d.State, row.state)
		mirrortest.Expect(t, "lag", d.Lag, row.lag)
		mirrortest.Expect(t, "pending", d.Pending != "", row.isPending)
	})
}

func TestReportMatchesGroupPatternsWithTheNamesAtTheSource(t *testing.T) {
	type row struct {
		groups          []CopiedGroup
		warnings, notes int
	}
	mirrortest.RunRows(t, map[string]row{
		"match":                       {[]CopiedGroup{{"t:g", "g"}}, 0, 0},
		"only the local name matches": {[]CopiedGroup{{"g", "other"}}, 1, 0},
		"no group":                    {nil, 1, 1},
	}, func(t *testing.T, row row) {
		l, _ := newCopy(SourceLog{}, 0)
		l.Topic.Groups = row.groups
		c := &bridge.Mirror{User: "u", Groups: bridge.Patterns{"g"}}
		r := Runner{config: c, source: &kafkaSource{config: c, topics: map[string]*kafkaTopic{"t": {}}}, Target: l.Topic.Target, Topics: []*Topic{l.Topic}}
		report := r.Report()
		mirrortest.Expect(t, "groups", report.Groups, len(row.groups))
		mirrortest.Expect(t, "warnings", len(report.Warnings), row.warnings)
		mirrortest.Expect(t, "notes of the topic", len(report.Topics[0].Notes), row.notes)
	})
}
