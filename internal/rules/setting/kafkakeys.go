package setting

import (
	"fmt"
	"math"
	"strconv"
	"time"
)

// KafkaType is the type of a configuration in Kafka, with the number that its protocol has for it.
type KafkaType int8

// The types.
const (
	KafkaBoolean KafkaType = 1
	KafkaString  KafkaType = 2
	KafkaInt     KafkaType = 3
	KafkaLong    KafkaType = 5
	KafkaDouble  KafkaType = 6
	KafkaList    KafkaType = 7
)

// kafkaKey is a configuration of Kafka's topics.
type kafkaKey struct {
	name   string
	broker string // of the broker's configuration with its default; may be empty
	kind   KafkaType
	min    int64    // of a number
	only   []string // the allowed values, or items of a list; nil: all of the type
	why    string   // the reason for only, if Kafka allows more

	// A key without a setting has a fixed default. It has no effect, except for TimeLimits.
	setting string
	get     func(*Topic) string
	set     func(t *Topic, value string) // takes the nearest value that the setting allows
	initial string
	retired bool // Kafka 4 lacks it, so it is shown only if it is set
}

const (
	noLimit = "9223372036854775807"
	// batchOverhead is the number of bytes by which Kafka's default of max.message.bytes exceeds 1 MiB.
	batchOverhead = 12
	// timeMax stands for all longer times, which could overflow.
	timeMax = 100 * 365 * 24 * time.Hour
)

// kafkaKeys has cleanup.policy first, because it resets retention. Likewise keyTier precedes the local limits.
var kafkaKeys = []kafkaKey{
	{name: "cleanup.policy", broker: "log.cleanup.policy", kind: KafkaList, only: []string{"compact", "delete"}, setting: "cleanup",
		get: func(t *Topic) string { return cleanupNames[t.Cleanup] }, set: func(t *Topic, v string) { readCleanup(t, v) }},
	{name: "retention.ms", broker: "log.retention.ms", kind: KafkaLong, min: -1, setting: "retention.time",
		get: func(t *Topic) string { return millisOr(t.RetentionTime, "-1") }, set: func(t *Topic, v string) { t.RetentionTime = limitOf(v) }},
	{name: "retention.bytes", broker: "log.retention.bytes", kind: KafkaLong, min: math.MinInt64, setting: "retention.bytes",
		get: func(t *Topic) string { return fmt.Sprint(t.RetentionBytes) }, set: func(t *Topic, v string) { t.RetentionBytes = max(number(v), -1) }},
	{name: "segment.ms", broker: "log.roll.ms", kind: KafkaLong, min: 1, setting: "segment.time",
		get: func(t *Topic) string { return millisOr(t.SegmentTime, "0") }, set: func(t *Topic, v string) { t.SegmentTime = max(timeOf(v), SegmentTimeMin) }},
	{name: "segment.bytes", broker: "log.segment.bytes", kind: KafkaInt, min: 14, setting: "segment.bytes",
		get: func(t *Topic) string { return fmt.Sprint(t.SegmentBytes) }, set: func(t *Topic, v string) { t.SegmentBytes = max(number(v), SegmentBytesMin) }},
	{name: "max.message.bytes", broker: "message.max.bytes", kind: KafkaInt, setting: "message.bytes", get: batchBytes, set: setBatchBytes},
	{name: "min.insync.replicas", broker: "min.insync.replicas", kind: KafkaInt, min: 1, setting: "min.insync", // Kafka also requires at most all replicas
		get: func(t *Topic) string {
			return fmt.Sprint(t.InSyncMin())
		}, set: func(t *Topic, v string) { t.MinInSync = min(int(number(v)), max(t.Replicas, 1)) }},
	{name: "message.timestamp.type", broker: "log.message.timestamp.type", kind: KafkaString,
		only: []string{"CreateTime", "LogAppendTime"}, setting: "timestamps",
		get: timestampType, set: func(t *Topic, v string) { t.AppendTime = v == "LogAppendTime" }},
	{name: "min.compaction.lag.ms", broker: "log.cleaner.min.compaction.lag.ms", kind: KafkaLong, setting: "compact.lag",
		get: func(t *Topic) string { return millisOr(t.CompactLag, "0") }, set: func(t *Topic, v string) { t.CompactLag = timeOf(v) }},
	{name: "max.compaction.lag.ms", broker: "log.cleaner.max.compaction.lag.ms", kind: KafkaLong, min: 1, setting: "compact.lag.max",
		get: func(t *Topic) string { return millisOr(t.CompactLagMax, noLimit) }, set: func(t *Topic, v string) { t.CompactLagMax = limitOf(v) }},
	{name: "delete.retention.ms", broker: "log.cleaner.delete.retention.ms", kind: KafkaLong, setting: "compact.tombstones",
		get: func(t *Topic) string { return millisOr(t.CompactTombstones, "0") }, set: func(t *Topic, v string) { t.CompactTombstones = timeOf(v) }},
	{name: keyTier, kind: KafkaBoolean, setting: "tier",
		get: func(t *Topic) string { return fmt.Sprint(t.Tier.IsOn) }, set: func(t *Topic, v string) { t.Tier.turn(v == "true") }},
	{name: "local.retention.ms", broker: "log.local.retention.ms", kind: KafkaLong, min: -2, initial: "-2", setting: "local.time",
		get: localMillis, set: func(t *Topic, v string) { t.Tier.LocalTime = max(timeOf(v), -1) }},
	{name: "local.retention.bytes", broker: "log.local.retention.bytes", kind: KafkaLong, min: -2, initial: "-2", setting: "local.bytes",
		get: localBytes, set: func(t *Topic, v string) { t.Tier.LocalBytes = max(number(v), -1) }},

	{name: "unclean.leader.election.enable", broker: "unclean.leader.election.enable", kind: KafkaBoolean, initial: "false", only: []string{"false"},
		why: "only an operator starts such an election, with trunkline cluster elect --unclean"},
	{name: keyTimeBefore, broker: "log." + keyTimeBefore, kind: KafkaLong, initial: noLimit},
	{name: keyTimeAfter, broker: "log." + keyTimeAfter, kind: KafkaLong, initial: noLimit},
	{name: keyTimeDifference, kind: KafkaLong, initial: noLimit, retired: true},

	{name: "compression.type", broker: "compression.type", kind: KafkaString, initial: "producer",
		only: []string{"uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"}},
	{name: "compression.gzip.level", broker: "compression.gzip.level", kind: KafkaInt, min: -1, initial: "-1"},
	{name: "compression.lz4.level", broker: "compression.lz4.level", kind: KafkaInt, min: 1, initial: "9"},
	{name: "compression.zstd.level", broker: "compression.zstd.level", kind: KafkaInt, min: -131072, initial: "3"},
	{name: "file.delete.delay.ms", broker: "log.segment.delete.delay.ms", kind: KafkaLong, initial: "60000"},
	{name: "flush.messages", broker: "log.flush.interval.messages", kind: KafkaLong, min: 1, initial: noLimit},
	{name: "flush.ms", kind: KafkaLong, initial: noLimit},
	{name: "follower.replication.throttled.replicas", kind: KafkaList},
	{name: "leader.replication.throttled.replicas", kind: KafkaList},
	{name: "index.interval.bytes", broker: "log.index.interval.bytes", kind: KafkaInt, initial: "4096"},
	{name: "min.cleanable.dirty.ratio", broker: "log.cleaner.min.cleanable.ratio", kind: KafkaDouble, initial: "0.5"},
	{name: "preallocate", broker: "log.preallocate", kind: KafkaBoolean, initial: "false"},
	{name: keyNoUploads, kind: KafkaBoolean, initial: "false"},
	{name: keyAcceptDelete, kind: KafkaBoolean, initial: "false"},
	{name: "segment.index.bytes", broker: "log.index.size.max.bytes", kind: KafkaInt, min: 4, initial: "10485760"},
	{name: "segment.jitter.ms", kind: KafkaLong, initial: "0"},
	{name: "message.downconversion.enable", kind: KafkaBoolean, initial: "true", retired: true},
	{name: "message.format.version", kind: KafkaString, initial: "3.0-IV1", retired: true},
}

// number parses a value that normalize has returned.
func number(value string) int64 {
	n, _ := strconv.ParseInt(value, 10, 64)
	return n
}

func timeOf(millis string) time.Duration {
	return time.Duration(min(number(millis), timeMax.Milliseconds())) * time.Millisecond
}

// limitOf returns 0 for no limit.
func limitOf(millis string) time.Duration {
	if d := timeOf(millis); d >= 0 && d < timeMax {
		return max(d, RetentionTimeMin)
	}
	return 0
}

func millisOr(d time.Duration, zero string) string {
	if d == 0 {
		return zero
	}
	return fmt.Sprint(d.Milliseconds())
}

func timestampType(t *Topic) string {
	if t.AppendTime {
		return "LogAppendTime"
	}
	return "CreateTime"
}

// KafkaBatchBytes returns the size limit for a batch from one of Kafka's clients.
func (t *Topic) KafkaBatchBytes() int {
	if t.MessageBytes == Defaults().MessageBytes {
		return t.MessageBytes + batchOverhead
	}
	return t.MessageBytes
}

func batchBytes(t *Topic) string { return fmt.Sprint(t.KafkaBatchBytes()) }

func setBatchBytes(t *Topic, value string) {
	n, usual := int(number(value)), Defaults().MessageBytes
	if t.MessageBytes = max(n, MessageBytesMin); n > usual && n <= usual+batchOverhead {
		t.MessageBytes = usual
	}
}
