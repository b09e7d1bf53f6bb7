package settings

import (
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// stream is the stream that all groups and consumers read.
const stream = "S"

func createStream(s *server) {
	_, err := s.jetStream("STREAM.CREATE."+stream, object{"name": stream, "subjects": []string{"s.>"}})
	scenario.Must(s.t, err)
}

func readQueue(s *server, name string) state { return readGroup(s, stream+":"+name) }

func groupTrials() map[string]trial {
	queue := object{"share": "records", "ack": "explicit"}
	return map[string]trial{
		"share": try("partitions", "records", "").with(object{"ack": "none"}),
		"start": try("earliest", "latest", ""),
		// With a short time, the group would be deleted during the test.
		"inactive_threshold": try(-1, 0, "-1s", "1d", "24h0.0000005s", "106751d", "2562047h47m16.854775807s", "106752d", ""),
		"session_timeout":    times("999ms", "1s", "1001ms", "1h", "1h1ms", "default"),
		"heartbeat_interval": times("99ms", "100ms", "45s", "1m", "1m1ms", "default"),
		"ack":                try("none", "explicit", ""),
		"ack_wait":           times("9ms", "10ms", "24h", "25h").with(queue),
		"backoff": times("none", "10ms,24h", "1s,", "1s,0", joined("%d1s", 101), strings.Repeat("1s,", 9999)+"1s",
			strings.Repeat("1s,", 10_000)+"1s").with(queue),
		"max_deliver":     numbers(1_000_000, 1_000_001).with(queue),
		"max_ack_pending": numbers(100_000, 100_001).with(queue),
		"dead_letter":     try("", "failed", stream, "__groups", "a/b", "*", strings.Repeat("x", 200), strings.Repeat("x", 300)).with(queue),
		"order":           try("none", "key", "").with(queue),
		"filter": try("", "s.a", "s.é/+=%", "s.a,s.a", "s..a", "s.a,", joined("s.%036d", 60), joined("s.%d", 101), joined("s.%d", 10_000),
			joined("s.%d", 10_001), "s."+strings.Repeat("x", 200<<10-2), "s."+strings.Repeat("x", 200<<10)).with(queue),
	}
}

func TestGroupSettingsLast(t *testing.T) {
	text := suite{
		prepare: createStream,
		known: func(*server) []string {
			_, list, _ := strings.Cut(new(group.Settings).Set("unknown", "").Error(), "there are ")
			return strings.Split(list, ", ")
		},
		trials: groupTrials(),
		create: func(s *server, name string, set object) error { return s.command("GROUP CREATE "+stream+":"+name, set) },
		alter:  func(s *server, name string, set object) error { return s.command("GROUP ALTER "+stream+":"+name, set) },
		read:   readQueue,
		applied: func(st state, key string, given any) any {
			if key == "max_ack_pending" && given == math.MaxInt64 { // it is shown as -1, which means no limit too
				return nil
			}
			return at(st["settings"], key)
		},
	}
	t.Run("text", choosingAck(text).run)
	t.Run("HTTP", choosingAck(text.overHTTP("groups", stream+":")).run)
}

// choosingAck adds the setting that a new queue needs to the creations of a suite.
func choosingAck(queues suite) suite {
	create := queues.create
	queues.create = func(s *server, name string, set object) error {
		withAck := object{"ack": "none"}
		maps.Copy(withAck, set)
		return create(s, name, withAck)
	}
	return queues
}

func TestKafkaGroupConfigurationsLast(t *testing.T) {
	// Kafka has no request that creates a group, so the first change does that.
	change := func(s *server, name string, set object) error {
		if len(set) == 0 {
			return nil
		}
		return s.askKafka(kafkaconn.ChangeGroupConfigs(name, kmsg.IncrementalAlterConfigOpSet, words(set)...))
	}
	shared := object{"share.delivery.count.limit": 3}
	sessions := numbers(999, 1000, 1001, 3_600_000, 3_600_001)
	heartbeats := numbers(99, 100, 45_000, 60_000, 60_001)
	suite{
		known: func(s *server) []string {
			return slices.Collect(maps.Keys(s.kafkaConfigs(kmsg.ConfigResourceTypeGroupConfig, "missing")))
		},
		trials: map[string]trial{
			"consumer.heartbeat.interval.ms":    heartbeats.with(object{"consumer.session.timeout.ms": 50_000}),
			"consumer.session.timeout.ms":       sessions.with(object{"consumer.heartbeat.interval.ms": 500}),
			"share.heartbeat.interval.ms":       heartbeats.with(shared),
			"share.session.timeout.ms":          sessions.with(shared),
			"errors.deadletterqueue.topic.name": try("", "failed", "__groups", "a/b", strings.Repeat("x", 300)).with(shared),
			"share.auto.offset.reset":           try("earliest", "latest", "by_duration:PT1H", "").with(shared),
			"share.delivery.count.limit":        numbers(1_000_000, 1_000_001).with(shared),
			"share.isolation.level":             try("read_committed", "read_uncommitted", "").with(shared),
			"share.record.lock.duration.ms":     numbers(9, 10, 86_400_001, math.MaxInt64/1_000_000+1).with(shared),
			"share.renew.acknowledge.enable":    try(true, false, "").with(shared),
		},
		create: change,
		alter:  change,
		read:   readGroup,
	}.run(t)
}
