package settings

import (
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// times returns values for a time, in addition to those at the limits of the setting.
func times(limits ...any) trial {
	return try(append(limits, "", -1, 0, "-1s", "1ns", "1.0000005s", "106751d", "2562047h47m16.854775807s", "106752d", "soon")...)
}

// sizes is like times for a size.
func sizes(limits ...any) trial {
	return try(append(limits, "", -2, -1, 0, 1, "1.5KiB", math.MaxInt64, "9223372036854775808", "8388608TiB", "big")...)
}

func topicTrials() map[string]trial {
	compacted := object{"cleanup": "compact"}
	tiered := object{"tier": "on"}
	return map[string]trial{
		"partitions":         try(-1, 0, 1, 3, 2049, 1<<32+1, "").with(object{"partitions": 1, "partitioner": "roundrobin"}),
		"replicas":           try(-1, 0, 1, 2, 3, 4, 8, 1<<32+1, ""),
		"min.insync":         try(-1, 0, 1, 2, 3, 4, 8, 1<<32+1, ""),
		"partitioner":        try("murmur2", "crc32", "fnv1a", "jump", "roundrobin", "sticky", "missing", "../x", strings.Repeat("x", 300)),
		"storage":            try("filelog", "memory", "missing", "../x").with(object{"retention.bytes": "64KiB"}),
		"sync":               try("batch", "never", "interval:50ms", "interval:49ms", "interval:106751d", "interval:", "batch:1s", ""),
		"retention.time":     times("1s", "999ms"),
		"retention.bytes":    sizes(),
		"tier":               try("on", "off", "", "true"),
		"local.time":         times().with(tiered),
		"local.bytes":        sizes().with(tiered),
		"cleanup":            try("delete", "compact", "compact,delete", "compact,compact", ""),
		"compact.lag":        times().with(compacted),
		"compact.lag.max":    times("1s", "999ms").with(compacted),
		"compact.tombstones": times().with(compacted),
		"segment.bytes":      sizes("64KiB", 64<<10-1, math.MaxInt32, math.MaxInt32+1),
		"segment.time":       times("1s", "999ms"),
		"message.bytes":      sizes(math.MaxInt32, math.MaxInt32+1),
		"timestamps":         try("create", "append", ""),
		"duplicate.window":   times("100ms", "99ms"),
		"subjects": try("NAME.>", "NAME.é/+=%", "NAME.a,NAME.a", "NAME.*,NAME.a", "NAME..a", "NAME.a,", "$JS.API.>", "NAME."+strings.Repeat("x", 3000),
			joined("NAME.%d", 101), joined("NAME.%036d", 1000), joined("NAME.%d", 2000), joined("NAME.%d", 2001)).with(object{"subjects": "NAME.first"}),
		"kafka": try("", "flush.ms=1", "flush.ms=x", "other=1", "%", "message.format.version="+strings.Repeat("x", 1977),
			"message.format.version="+strings.Repeat("x", 1978), "message.format.version="+strings.Repeat("/", 1900)),
		"adopt": try(false, true, "maybe"),
	}
}

func topicSuite() suite {
	return suite{
		known: func(*server) (all []string) {
			for _, s := range topicsetting.All() {
				if s.Key != topicsetting.PartitionerKeys { // it needs a plugin; see server/test/system/plugins
					all = append(all, s.Key)
				}
			}
			return all
		},
		trials: topicTrials(),
		create: func(s *server, name string, set object) error { return s.command("TOPIC CREATE "+name, set) },
		alter:  func(s *server, name string, set object) error { return s.command("TOPIC ALTER "+name, set) },
		read:   readTopic,
		applied: func(st state, key string, _ any) any {
			if key != "kafka" && st[key] != nil {
				return st[key]
			}
			return at(st["settings"], key)
		},
	}
}

// overHTTP returns the suite for a collection of the HTTP API.
func (s suite) overHTTP(collection, prefix string) suite {
	s.create = func(s *server, name string, set object) error {
		return s.http(http.MethodPost, collection, prefix+name, object{"settings": set})
	}
	s.alter = func(s *server, name string, set object) error {
		return s.http(http.MethodPatch, collection, prefix+name, object{"settings": set})
	}
	return s
}

// replicated returns the suite for some of the settings, on three brokers.
func (s suite) replicated(keys ...string) suite {
	s.inCluster = true
	s.known = func(*server) []string { return keys }
	s.trials = maps.Clone(s.trials)
	maps.DeleteFunc(s.trials, func(key string, _ trial) bool { return !slices.Contains(keys, key) })
	return s
}

func TestTopicSettingsLast(t *testing.T) {
	t.Run("text", topicSuite().run)
	t.Run("HTTP", topicSuite().overHTTP("topics", "").run)
	t.Run("cluster", topicSuite().replicated("replicas", "min.insync").run)
}

// numbers returns values for a number of Kafka, in addition to those at the limits of the configuration.
func numbers(limits ...any) trial {
	return try(append(limits, math.MinInt64, -2, -1, 0, 1, math.MaxInt32, math.MaxInt64, "9223372036854775808", "")...)
}

func kafkaTopicTrials() map[string]trial {
	compacted := object{"cleanup.policy": "compact"}
	tiered := object{"remote.storage.enable": true}
	switches := try(true, false, "maybe")
	replicas := try("", "*", strings.Repeat("0:1,", 200), strings.Repeat("0:1,", 499), strings.Repeat("0:1,", 5000))
	all := map[string]trial{
		"cleanup.policy":                          try("delete", "compact", "delete, compact", "", "other"),
		"retention.ms":                            numbers(999, 1000),
		"retention.bytes":                         numbers(),
		"segment.ms":                              numbers(999, 1000),
		"segment.bytes":                           numbers(13, 14),
		"max.message.bytes":                       numbers(12, 13),
		"min.insync.replicas":                     numbers(2, 3, 4, 8),
		"message.timestamp.type":                  try("CreateTime", "LogAppendTime", ""),
		"min.compaction.lag.ms":                   numbers().with(compacted),
		"max.compaction.lag.ms":                   numbers(999, 1000).with(compacted),
		"delete.retention.ms":                     numbers().with(compacted),
		"local.retention.ms":                      numbers().with(tiered),
		"local.retention.bytes":                   numbers().with(tiered),
		"message.timestamp.before.max.ms":         numbers(),
		"message.timestamp.after.max.ms":          numbers(),
		"compression.type":                        try("zstd", "other"),
		"min.cleanable.dirty.ratio":               try(0, 1, -1, "NaN", "1e999", "0."+strings.Repeat("1", 3000)),
		"follower.replication.throttled.replicas": replicas,
		"leader.replication.throttled.replicas":   replicas,
	}
	for _, name := range []string{
		"remote.storage.enable", "unclean.leader.election.enable", "preallocate", "remote.log.copy.disable", "remote.log.delete.on.disable",
	} {
		all[name] = switches
	}
	for _, name := range []string{ // these have no effect
		"compression.gzip.level", "compression.lz4.level", "compression.zstd.level", "file.delete.delay.ms", "flush.messages", "flush.ms",
		"index.interval.bytes", "segment.index.bytes", "segment.jitter.ms",
	} {
		all[name] = try(math.MinInt64, math.MaxInt32, "9223372036854775808")
	}
	return all
}

func TestKafkaTopicConfigurationsLast(t *testing.T) {
	incremental := suite{
		prepare: func(s *server) { scenario.Must(s.t, s.command("TOPIC CREATE plain", nil)) },
		known: func(s *server) []string {
			return slices.Collect(maps.Keys(s.kafkaConfigs(kmsg.ConfigResourceTypeTopic, "plain")))
		},
		trials: kafkaTopicTrials(),
		create: func(s *server, name string, set object) error {
			return s.askKafka(kafkaconn.CreateTopic(name, 1, -1, words(set)...))
		},
		alter: func(s *server, name string, set object) error {
			return s.askKafka(kafkaconn.ChangeConfigs(name, kmsg.IncrementalAlterConfigOpSet, words(set)...))
		},
		read: readTopic,
	}
	t.Run("IncrementalAlterConfigs", incremental.run)
	t.Run("cluster", incremental.replicated("min.insync.replicas").run)
	replacing := incremental
	replacing.alter = func(s *server, name string, set object) error {
		return s.askKafka(kafkaconn.AlterConfigs(name, words(set)...))
	}
	t.Run("AlterConfigs", replacing.run)
}
