package mirror

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestApplyKafkaConfigsKeepsRecordsAsLongAsTheSource(t *testing.T) {
	type row struct {
		name, value string
		isInherited bool
		change      func(*setting.Topic)
	}
	mirrortest.RunRows(t, map[string]row{
		"topic's retention":             {"retention.ms", "3600000", false, func(s *setting.Topic) { s.RetentionTime = time.Hour }},
		"broker's retention":            {"retention.ms", "-1", true, func(s *setting.Topic) { s.RetentionTime = 0 }},
		"no cleanup policy":             {"cleanup.policy", "", true, func(s *setting.Topic) { s.RetentionTime, s.RetentionBytes = 0, -1 }},
		"unused default for compaction": {"delete.retention.ms", "5000", true, func(*setting.Topic) {}},
		"replication":                   {"min.insync.replicas", "3", false, func(*setting.Topic) {}},
	}, func(t *testing.T, row row) {
		c := kafkaConfig{Name: row.name, Value: &row.value, Source: kmsg.ConfigSourceDynamicTopicConfig}
		if row.isInherited {
			c.Source = kmsg.ConfigSourceStaticBrokerConfig
		}
		var found kafkaTopic
		found.applyKafkaConfigs([]kafkaConfig{c})
		want := setting.Defaults()
		row.change(&want)
		got := found.Settings.Text()
		delete(got, "kafka") // it repeats the values under Kafka's names
		mirrortest.Expect(t, "settings", got, want.Text())
	})
}

func TestApplyTrunklineConfigsRefusesOnlyStreams(t *testing.T) {
	for value, want := range map[string]effect{"true": refuses, "false": proceeds} {
		expectEffect(t, new(kafkaTopic).applyTrunklineConfigs("KV_a", []kafkaConfig{{Name: mirroring.ConfigStream, Value: &value}}), want)
	}
}
