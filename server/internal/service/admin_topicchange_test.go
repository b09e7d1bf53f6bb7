package service

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestChangeOfSettingsNeedsDeleteIfItKeepsLess(t *testing.T) {
	f := withoutTopics(t)
	a := topicAdmin{&f.allow("alter topic:t").Caller}
	for _, row := range []struct {
		before, change string
		want           errcode.Code
	}{
		{"retention.time=2h", "retention.time=1h", errcode.NotAllowed},
		{"retention.time=-1", "retention.time=1h", errcode.NotAllowed},
		{"retention.time=2h", "retention.time=2h", ""},
		{"retention.time=2h", "retention.time=-1", ""},
		{"retention.bytes=9", "retention.bytes=8", errcode.NotAllowed},
		{"retention.bytes=-1", "retention.bytes=0", errcode.NotAllowed},
		{"retention.bytes=0", "retention.bytes=1", ""},
		{"cleanup=delete", "cleanup=compact", errcode.NotAllowed},
		{"tier=on", "tier=off", errcode.NotAllowed},
		{"subjects=a,b", "subjects=a", ""},
		{"subjects=a", "subjects=a,b", errcode.NotAllowed},
	} {
		key, value, _ := strings.Cut(row.change, "=")
		change := a.checked("t", nil, func(s *setting.Topic) *errcode.Error { return s.Set(key, value) })
		expectCode(t, row.before+" to "+row.change, change(&f.bareTopic("t "+row.before).Set), row.want)
	}
}

func TestDryRunsOfKafkaChangeNothing(t *testing.T) {
	for dryRun, want := range map[bool]string{true: "[[t] 1 -1]", false: "[[n t] 2 9]"} {
		f := withTopics(t, "t retention.bytes=-1")
		f.must(f.do(f.local, CreateKafkaTopic{Name: "n", Partitions: -1, Replicas: -1, DryRun: dryRun}))
		f.must(f.do(f.local, AddPartitions{Name: "t", Partitions: 2, DryRun: dryRun}))
		f.must(f.do(f.local, AlterConfigs{Name: "t", Changes: []setting.KafkaChange{{Name: "retention.bytes", Value: "9"}}, DryRun: dryRun}))
		topic := f.svc.StreamTopic("t")
		expect(t, "topics, partitions and retention", []any{f.local.TopicNames(), topic.Meta.Partitions, topic.Set.RetentionBytes}, want)
	}
}
