package mirror

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

type startOffset = kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition

func expectText(t *testing.T, what string, got []string, want string) {
	t.Helper()
	if text := strings.Join(got, "\n"); !strings.Contains(text, want) || want == "" && text != "" {
		t.Errorf("%s: got %q, want %q", what, text, want)
	}
}

// groupConfigs takes NAME=VALUE. A leading * marks a default of the broker.
func groupConfigs(text string) (all []kafkaConfig) {
	for word := range strings.FieldsSeq(text) {
		word, isDefault := strings.CutPrefix(word, "*")
		name, value, _ := strings.Cut(word, "=")
		c := kafkaConfig{Name: name, Value: &value, Source: kmsg.ConfigSourceGroupConfig}
		if isDefault {
			c.Source = kmsg.ConfigSourceDefaultConfig
		}
		all = append(all, c)
	}
	return all
}

func TestKafkaFollowCopiesStartOffsetsOrNamesTheShareGroup(t *testing.T) {
	type row struct {
		start                 startOffset
		name, configs         string
		groupCode, configCode int16
		isOld, isUnlisted     bool
		wasStarted            bool
		want                  offsets
		warning               string
		waits                 bool
	}
	denied := kerr.GroupAuthorizationFailed.Code
	mirrortest.RunRows(t, map[string]row{
		"within the copy":       {start: startOffset{StartOffset: 4}, want: offsets{4}},
		"after the copy":        {start: startOffset{StartOffset: 6}, want: offsets{5}},
		"name of a queue":       {name: "t:workers", want: offsets{0}},
		"name of another queue": {name: "u:workers", warning: "u:workers is not copied", waits: true},
		"not listed any more":   {isUnlisted: true, want: offsets{0}},
		"not begun":             {start: startOffset{StartOffset: -1}, warning: "share group g has no start offset in t"},
		"not begun, earliest":   {start: startOffset{StartOffset: -1}, configs: "share.auto.offset.reset=earliest", want: offsets{0}},
		"vanished offset":       {start: startOffset{StartOffset: -1}, wasStarted: true, warning: "COORDINATOR_NOT_AVAILABLE", waits: true},
		"vanished, earliest": {
			start: startOffset{StartOffset: -1}, wasStarted: true, configs: "share.auto.offset.reset=earliest", warning: "group g", waits: true,
		},
		"old source":            {isOld: true, warning: "share groups g are not copied for any topic: the source does not reveal"},
		"denied group":          {groupCode: denied, warning: "share groups g are not copied for any topic: the mirror's user needs"},
		"deleted group":         {groupCode: kerr.GroupIDNotFound.Code},
		"failed group":          {groupCode: kerr.UnknownServerError.Code, warning: "share group g", waits: true},
		"failed partition":      {start: startOffset{ErrorCode: kerr.UnknownServerError.Code}, warning: "group g", waits: true},
		"denied configurations": {configCode: denied, want: offsets{0}, warning: "share group g gets the default settings"},
		"failed configurations": {configCode: kerr.UnknownServerError.Code, warning: "share group g", waits: true},
	}, func(t *testing.T, row row) {
		name := cmp.Or(row.name, "g")
		k := openFakeKafka(t, bridge.Mirror{Kafka: "up:1"}, func(_ kmsg.Request, response kmsg.Response) {
			switch r := response.(type) {
			case *kmsg.ApiVersionsResponse:
				r.ApiKeys = append(r.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: kmsg.ApiVersions.Int16(), MaxVersion: 3})
				if !row.isOld {
					r.ApiKeys = append(r.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: kmsg.DescribeShareGroupOffsets.Int16(), MaxVersion: 1})
				}
			case *kmsg.FindCoordinatorResponse:
				r.Host, r.Port = "up", 1
			case *kmsg.ListGroupsResponse:
				if !row.isUnlisted {
					r.Groups = []kmsg.ListGroupsResponseGroup{{Group: name, ProtocolType: shareType}}
				}
			case *kmsg.DescribeShareGroupOffsetsResponse:
				topics := []kmsg.DescribeShareGroupOffsetsResponseGroupTopic{{Topic: "t", Partitions: []startOffset{row.start}}}
				r.Groups = []kmsg.DescribeShareGroupOffsetsResponseGroup{{GroupID: name, ErrorCode: row.groupCode, Topics: topics}}
			case *kmsg.DescribeConfigsResponse:
				r.Resources = []kmsg.DescribeConfigsResponseResource{{ErrorCode: row.configCode, Configs: groupConfigs(row.configs)}}
			}
		})
		if row.isUnlisted {
			k.committing[name] = shareType
		}
		if row.wasStarted {
			vanished := row.start
			for _, row.start = range []startOffset{{StartOffset: 4}, vanished} {
				_, err := k.listGroups(t.Context())
				mirrortest.Expect(t, "error", err, nil)
			}
		}
		l, server := newCopy(SourceLog{End: 9}, 5)
		k.Follow(t.Context(), []*Topic{l.Topic})
		mirrortest.Expect(t, "start offsets", server.Committed(), row.want)
		mirrortest.Expect(t, "promotion waits", l.Topic.Pending != "", row.waits)
		expectText(t, "warnings", l.Topic.Warnings, row.warning)
		for _, g := range server.Groups.Groups {
			mirrortest.Expect(t, "settings", []string{g.Settings["share"], g.Settings["ack"]}, "[records explicit]")
		}
		if row.isOld || row.groupCode == denied {
			expectText(t, "omissions", k.Omissions(nil, 0), row.warning)
			var s Survey
			mirrortest.Expect(t, "survey", k.surveyGroups(t.Context(), k.topics, &s), nil)
			mirrortest.Expect(t, "check fails", s.HasErrors(), true)
		}
	})
}

func TestApplyConfigsCopiesOrNamesEachOwnConfiguration(t *testing.T) {
	type row struct{ configs, changed, warning string }
	mirrortest.RunRows(t, map[string]row{
		"own values": {configs: "share.auto.offset.reset=earliest share.record.lock.duration.ms=20000", changed: "ack_wait=20s start=earliest"},
		"own times":  {configs: "share.session.timeout.ms=50000 share.heartbeat.interval.ms=6000", changed: "heartbeat_interval=6s session_timeout=50s"},
		"defaults of the broker": {
			configs: "*share.delivery.count.limit=7 *share.heartbeat.interval.ms=5000 *share.isolation.level=read_uncommitted", changed: "max_deliver=7",
		},
		"other kind of group": {configs: "consumer.session.timeout.ms=50000 streams.num.standby.replicas=1"},
		"dead letters":        {configs: "errors.deadletterqueue.topic.name=dead", warning: "set dead_letter=dead"},
		"refused value":       {configs: "share.auto.offset.reset=by_duration:PT1H", warning: "without share.auto.offset.reset=by_duration:PT1H"},
		"unknown name":        {configs: "share.partition.max.record.locks=100", warning: "without share.partition.max.record.locks=100"},
		"contradictory times": {configs: "share.heartbeat.interval.ms=50000", warning: "without its session timeout"},
	}, func(t *testing.T, row row) {
		s := kafkaShare{settings: group.ShareSettings()}
		s.applyConfigs(groupConfigs(row.configs))
		var changed []string
		for key, value := range s.settings.Text() {
			if value != group.ShareSettings().Text()[key] {
				changed = append(changed, key+"="+value)
			}
		}
		slices.Sort(changed)
		mirrortest.Expect(t, "settings", strings.Join(changed, " "), row.changed)
		expectText(t, "warnings", s.warnings, row.warning)
	})
}

func TestFinishedCountsTheRecordsThatAreDeliveredAgain(t *testing.T) {
	type row struct {
		start  startOffset // in a log with the offsets [4, 10)
		hasLag bool
		want   int64
	}
	mirrortest.RunRows(t, map[string]row{
		"none":                  {startOffset{StartOffset: 5, Lag: 5}, true, 0},
		"some":                  {startOffset{StartOffset: 5, Lag: 2}, true, 3},
		"lag of a longer log":   {startOffset{StartOffset: 5, Lag: 8}, true, 0},
		"partly deleted":        {startOffset{StartOffset: 0, Lag: 1}, true, 6},
		"not begun":             {startOffset{StartOffset: -1, Lag: -1}, true, 0},
		"unknown lag":           {startOffset{StartOffset: 5, Lag: -1}, true, -1},
		"version without lag":   {startOffset{StartOffset: 5}, false, -1},
		"at the end":            {startOffset{StartOffset: 10}, false, 0},
		"partition that is new": {startOffset{Partition: 1}, true, -1},
	}, func(t *testing.T, row row) {
		g := kafkaGroup{share: &kafkaShare{lags: make(map[group.Partition]int64)}}
		g.setStartOffsets([]kmsg.DescribeShareGroupOffsetsResponseGroupTopic{{Topic: "t", Partitions: []startOffset{row.start}}}, row.hasLag)
		source := &kafkaTopic{SourceTopic: SourceTopic{Logs: []SourceLog{{Start: 4, End: 10}}}}
		mirrortest.Expect(t, "finished records", g.share.finished(g.offsets[0], source), row.want)
	})
}

func TestShareWarningsNamePartitionsWithoutStartOffset(t *testing.T) {
	type row struct {
		starts           [2]int64 // in two logs with the offsets [4, 10)
		configs, warning string
	}
	mirrortest.RunRows(t, map[string]row{
		"both begun":     {starts: [2]int64{5, 5}},
		"one begun":      {starts: [2]int64{5, -1}, warning: "gets all their records (6)"},
		"none, earliest": {starts: [2]int64{-1, -1}, configs: "share.auto.offset.reset=earliest", warning: "gets all their records (12)"},
		"none, latest":   {starts: [2]int64{-1, -1}, warning: "joins here\nis not copied until it has a start offset"},
	}, func(t *testing.T, row row) {
		g := kafkaGroup{share: &kafkaShare{settings: group.ShareSettings()}}
		g.share.applyConfigs(groupConfigs(row.configs))
		starts := []startOffset{{StartOffset: row.starts[0]}, {Partition: 1, StartOffset: row.starts[1]}}
		g.setStartOffsets([]kmsg.DescribeShareGroupOffsetsResponseGroupTopic{{Topic: "t", Partitions: starts}}, false)
		source := &kafkaTopic{SourceTopic: SourceTopic{Logs: slices.Repeat([]SourceLog{{Start: 4, End: 10}}, 2)}}
		expectText(t, "warnings", g.shareWarnings(g.offsets[0], source), row.warning)
	})
}
