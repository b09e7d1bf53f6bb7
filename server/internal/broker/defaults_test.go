package broker

import (
	"maps"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
)

func TestDefaultsForDeleteNoExistingRecords(t *testing.T) {
	for name, row := range map[string]struct {
		name  string
		topic NewTopic
		want  string
	}{
		"plain":         {"t", NewTopic{}, "[cleanup min.insync replicas retention.bytes retention.time sync]"},
		"with subjects": {"t", NewTopic{Set: setting.Topic{Subjects: "a"}}, "[min.insync replicas retention.bytes retention.time sync]"},
		"adopted":       {"t", NewTopic{Adopt: true}, "[min.insync replicas sync]"},
		"dead letters":  {"t", NewTopic{DeadLetters: true}, "[min.insync replicas]"},
		"stream":        {"t", NewTopic{Stream: []byte("{}")}, "[min.insync replicas]"},
		"restored":      {"t", NewTopic{restored: testBackup()}, "[]"},
		"attached":      {"t", NewTopic{attached: &tiercatalog.Description{}}, "[]"},
		"internal":      {GroupsTopic, NewTopic{}, "[]"},
	} {
		var b Broker
		b.Tune(Creation{Defaults: setting.Preset{
			"cleanup": "compact", "min.insync": "2", "replicas": "3", "retention.bytes": "1GiB", "retention.time": "1h", "sync": "never",
		}})
		equal(t, name, slices.Sorted(maps.Keys(b.defaultsFor(row.name, &row.topic))), row.want)
	}
}
