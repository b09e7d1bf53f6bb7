package setting

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"
)

func changes(op KafkaOp, pairs string) (all []KafkaChange) {
	for pair := range strings.FieldsSeq(pairs) {
		name, value, _ := strings.Cut(pair, "=")
		all = append(all, KafkaChange{op, name, value})
	}
	return all
}

func TestKafkaConfigsBecomeSettingsAndSurviveStorage(t *testing.T) {
	for _, row := range []struct{ name, configs, settings string }{
		{"Connect", "cleanup.policy=compact", "cleanup=compact retention.time=-1"},
		{"Streams repartition", "cleanup.policy=delete message.timestamp.type=CreateTime retention.ms=-1 segment.bytes=52428800",
			"retention.time=-1 segment.bytes=52428800"},
		{"Streams windows", "cleanup.policy=delete,compact min.compaction.lag.ms=60000 retention.ms=172800000",
			"cleanup=compact,delete compact.lag=1m retention.time=2d"},
		{"Debezium history", "retention.bytes=-1 retention.ms=9223372036854775807", "retention.time=-1"},
		{"retention without effect", "cleanup.policy=compact retention.bytes=5 retention.ms=5000", "retention.time=-1 retention.bytes=-1"},
		{"below the ranges", "max.compaction.lag.ms=1 max.message.bytes=0 retention.bytes=-7 retention.ms=0 segment.bytes=14 segment.ms=1",
			"compact.lag.max=1s message.bytes=1 retention.bytes=-1 retention.time=1s segment.bytes=65536 segment.time=1s"},
		{"above the ranges", "delete.retention.ms=9223372036854775807 min.insync.replicas=9 segment.ms=9223372036854775807",
			"compact.tombstones=36500d min.insync=3 segment.time=36500d"},
		{"Kafka's defaults", "max.message.bytes=1048588 message.timestamp.after.max.ms=3600000 min.insync.replicas=1", "message.bytes=1048576 min.insync=1"},
		{"no effect", "compression.type=lz4 leader.replication.throttled.replicas=0:1,1:2 message.format.version=2.8-IV1", ""},
	} {
		topic := Defaults()
		topic.Replicas = 3
		if err := cmp.Or(topic.ChangeKafka(changes(KafkaSet, row.configs), true, nil), topic.CheckCleanup()); err != nil {
			t.Fatalf("%s: %v", row.name, err)
		}
		stored, err := Parse(topic.Text())
		if err != nil || stored != topic {
			t.Errorf("%s: stored as %+v, %v", row.name, stored, err)
		}
		for _, want := range changes(KafkaSet, row.settings) {
			if got := fmt.Sprint(stored.Show()[want.Name]); got != want.Value {
				t.Errorf("%s: %s=%s", row.name, want.Name, got)
			}
		}
		var set []string
		for _, k := range stored.KafkaConfigs(nil) {
			if k.IsSet {
				set = append(set, k.Name+"="+k.Value)
			}
		}
		if got := strings.Join(set, " "); got != row.configs {
			t.Errorf("%s: shown as %s", row.name, got)
		}
	}
}

func TestAllShownKafkaConfigsCanBeSet(t *testing.T) {
	topic := Defaults()
	var all []KafkaChange
	for _, k := range topic.KafkaConfigs(nil) {
		all = append(all, KafkaChange{KafkaSet, k.Name, k.Value})
	}
	want := topic.Text()
	err := topic.ChangeKafka(all, true, nil)
	if want["kafka"] = topic.Kafka.Query; err != nil || !maps.Equal(topic.Text(), want) {
		t.Errorf("got %v, %v", topic.Text(), err)
	}
}

func TestChangeKafkaKeepsUnspecifiedSettings(t *testing.T) {
	topic := Defaults()
	topic.SegmentTime += time.Microsecond
	for _, step := range []struct {
		op        KafkaOp
		configs   string
		retention time.Duration
	}{
		{KafkaSet, "retention.ms=5000", 5 * time.Second},
		{KafkaAppend, "cleanup.policy=compact,delete", 5 * time.Second},
		{KafkaSubtract, "cleanup.policy=delete", 0},
		{KafkaDelete, "cleanup.policy", 5 * time.Second},
		{KafkaDelete, "retention.ms", Defaults().RetentionTime},
	} {
		if err := topic.ChangeKafka(changes(step.op, step.configs), false, nil); err != nil ||
			topic.RetentionTime != step.retention || topic.SegmentTime == Defaults().SegmentTime {
			t.Fatalf("after %s: %+v, %v", step.configs, topic, err)
		}
	}
	before := topic
	if err := topic.ChangeKafka(changes(KafkaSet, "retention.ms=1 message.format.version="+strings.Repeat("9", kafkaBytesMax)), false, nil); err == nil ||
		topic != before {
		t.Errorf("a long value gives %+v, %v", topic, err)
	}
	for _, text := range []string{"colour=red", "retention.ms=x", "retention.ms=01", "flush.ms=1&flush.ms=2", "%"} {
		if topic.Set("kafka", text) == nil {
			t.Errorf("kafka=%s is accepted", text)
		}
	}
}

func TestReplacedConfigurationsKeepTheRetentionOfAStream(t *testing.T) {
	type retention struct {
		cleanup Cleanup
		time    time.Duration
		bytes   int64
	}
	stream := Stream{Created: time.Unix(1, 0)}
	for name, row := range map[string]struct {
		stream       Stream
		configs      string
		before, want retention
	}{
		"topic":     {Stream{}, "segment.bytes=9999999", retention{CleanupDelete, 0, 1 << 30}, retention{CleanupDelete, Defaults().RetentionTime, -1}},
		"stream":    {stream, "segment.bytes=9999999", retention{CleanupDelete, 0, 1 << 30}, retention{CleanupDelete, 0, 1 << 30}},
		"compacted": {stream, "segment.bytes=9999999", retention{CleanupCompact, 0, -1}, retention{CleanupCompact, 0, -1}},
		"asked for": {stream, "retention.ms=5000", retention{CleanupDelete, 0, -1}, retention{CleanupDelete, 5 * time.Second, -1}},
	} {
		topic := Defaults()
		topic.Stream = row.stream
		topic.Cleanup, topic.RetentionTime, topic.RetentionBytes = row.before.cleanup, row.before.time, row.before.bytes
		err := topic.ChangeKafka(changes(KafkaSet, row.configs), true, nil)
		if got := (retention{topic.Cleanup, topic.RetentionTime, topic.RetentionBytes}); err != nil || got != row.want {
			t.Errorf("%s: got %+v, %v, want %+v", name, got, err, row.want)
		}
	}
}

func TestKafkaSettingIsLimitedInItsStoredForm(t *testing.T) {
	const name = "message.format.version="
	set := Defaults()
	if set.Set("kafka", name+strings.Repeat("/", 1900)) == nil {
		t.Errorf("a value is accepted whose stored form has %d bytes", len(set.Text()["kafka"]))
	}
	stored := name + strings.Repeat("%2F", 1900)
	if loaded, err := Parse(map[string]string{"kafka": stored}); err != nil || loaded.Text()["kafka"] != stored {
		t.Errorf("such a value of an earlier version does not load: %v", err)
	}
}
