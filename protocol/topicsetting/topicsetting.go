// Package topicsetting describes the settings of a topic: the server's error messages, the command line's help and the
// documentation have their texts from here.
package topicsetting

import (
	"fmt"
	"strings"
)

const fixedNote = " Can be set only when the topic is created."

// PartitionerKeys stands for the keys of all settings that a topic gives to its partitioner.
const PartitionerKeys = "partitioner.NAME"

// Setting is one setting.
type Setting struct {
	Key     string
	Default string // as a value; empty: see Effect
	Range   string // values that are allowed
	Effect  string
	Fixed   bool // only TOPIC CREATE takes it
}

// All returns every setting in the order of the documentation.
func All() []Setting {
	return []Setting{
		{Key: "partitions", Range: "1 to 2048",
			Effect: "The number of partitions. You can add partitions later, but not remove them. " +
				"The default is the configuration option topics.defaults.partitions."},
		{Key: "replicas", Range: "1 to 7, and at most the number of brokers",
			Effect: "The replication factor, which you can raise or lower later. " +
				"The default is 3. With fewer than three brokers it is 1, and rises to 3 when the cluster has grown. " +
				"In a cluster, a store that cannot replicate, such as memory or archive, needs replicas=1."},
		{Key: "min.insync", Range: "1 to the topic's replication factor",
			Effect: "The minimum number of in-sync replicas required for a record to be acknowledged (acks=all) and become readable. " +
				"The default is 2, or 1 with a single replica."},
		{Key: "partitioner", Default: "murmur2", Range: "murmur2, crc32, fnv1a, jump, roundrobin, sticky, or a plugin's name",
			Effect: "How record keys map to partitions. murmur2 matches Kafka, crc32 matches librdkafka, " +
				"fnv1a matches NATS, and jump is a consistent hash. roundrobin and sticky ignore the key."},
		{Key: PartitionerKeys, Range: "text, up to 256 KiB for all names and values of a topic; an empty value removes the setting",
			Effect: "A setting for the topic's partitioner plugin, such as partitioner.separator. The plugin can refuse it. " +
				"If the topic has records, a change requires accept_reorder=true. Choosing another partitioner removes these settings."},
		{Key: "storage", Default: "filelog", Range: "filelog, memory, archive, or a plugin's name", Fixed: true,
			Effect: "Where records are stored: in segment files (filelog), " +
				"in memory until the server stops (memory), or as separate files in a directory (archive)."},
		{Key: "sync", Default: "batch", Range: "batch, interval:<time> (at least 50ms), or never",
			Effect: "When records are flushed to disk: with fsync before they are acknowledged (batch), " +
				"with fsync at a fixed interval (interval), or when the operating system decides (never)."},
		{Key: "retention.time", Default: "7d", Range: "at least 1s, or -1 for no limit",
			Effect: "How long records are kept after the server writes them. " +
				"Deletion can be late by a quarter of this time or by one minute, whichever is longer. " +
				"After you lower it, older records stay until the newest record of their segment expires."},
		{Key: "retention.bytes", Default: "-1", Range: "a size, or -1 for no limit",
			Effect: "The partition size above which the oldest records are deleted. " +
				"A partition can grow to 1.25 times this size or to 64 KiB, whichever is larger."},
		{Key: "tier", Default: "off", Range: "on or off",
			Effect: "Whether closed segments are uploaded to the object storage at the server's tier.url. " +
				"Retention then covers both local and uploaded records. Turning tiering off deletes the uploaded records, and requires accept_delete=true."},
		{Key: "local.time", Default: "-1", Range: "a time, 0, or -1 for no limit",
			Effect: "With tier=on, uploaded records are removed from local disks this long after the server wrote them, or earlier if disk space is low."},
		{Key: "local.bytes", Default: "-1", Range: "a size, 0, or -1 for no limit",
			Effect: "With tier=on, uploaded records are removed from local disks when the local size of a partition exceeds this value."},
		{Key: "cleanup", Default: "delete", Range: "delete, compact, or both (compact,delete)",
			Effect: "Whether old records are removed by retention (delete), by compaction (compact), or by both. " +
				"Compaction keeps the newest record of each key, so every record needs a key. The value compact turns retention off."},
		{Key: "compact.lag", Default: "0", Range: "a time, or 0",
			Effect: "The minimum time after a record is written before compaction can remove it."},
		{Key: "compact.lag.max", Default: "-1", Range: "at least 1s and at least compact.lag, or -1 for no limit",
			Effect: "Compaction starts when a record reaches this age, even if there is little to compact."},
		{Key: "compact.tombstones", Default: "1d", Range: "a time, or 0",
			Effect: "How long a tombstone (a record with a null value) is kept after compaction has removed the older records of its key."},
		{Key: "segment.bytes", Default: "1GiB", Range: "64KiB to 2147483647",
			Effect: "The maximum size of a segment file, unless a single batch is larger. " +
				"The server may start a new segment earlier to meet the retention limits."},
		{Key: "segment.time", Default: "7d", Range: "at least 1s",
			Effect: "The age at which a segment file is closed and a new segment starts. With tier=on, the default is 1h."},
		{Key: "message.bytes", Default: "1MiB", Range: "1 to 2147483647 bytes",
			Effect: "The maximum size of a record (key, value and headers), or of a batch that a client sends."},
		{Key: "timestamps", Default: "create", Range: "create or append",
			Effect: "Whether a record keeps the client's timestamp (create), or gets the time when the server wrote it (append)."},
		{Key: "duplicate.window", Default: "2m", Range: "at least 100ms, or 0 to disable",
			Effect: "The deduplication window. Records with the same Nats-Msg-Id are stored only once within this time."},
		{Key: "subjects", Range: "up to 2000 comma-separated subjects or patterns (128KiB in all) that do not overlap, such as sensors.>",
			Effect: "The topic stores the messages that are published to these subjects, like a JetStream stream. " +
				"Core NATS subscribers still receive the messages. Each record keeps its subject."},
		{Key: "kafka", Range: "name=value pairs joined by &, in at most 2000 bytes",
			Effect: "Stores the topic configurations that Kafka clients have set, so that the clients can read the same values back. " +
				"Changing this setting does not change any other setting."},
		{Key: "adopt", Default: "false", Range: "true or false", Fixed: true,
			Effect: "Whether the topic is created from existing log directories, " +
				"such as those of a Kafka broker. Put them under adopt/ in the data directory."},
	}
}

// Range returns the allowed values of a setting; empty for a key that does not exist.
func Range(key string) string {
	for _, s := range All() {
		if s.Key == key {
			return s.Range
		}
	}
	return ""
}

// Help lists the settings for a terminal, with lines of at most width columns.
func Help(width int) string {
	var b strings.Builder
	const indent = 21
	for _, s := range All() {
		text := s.Effect + " Values: " + s.Range + "."
		if s.Default != "" {
			text += " Default: " + s.Default + "."
		}
		if s.Fixed {
			text += fixedNote
		}
		fmt.Fprintf(&b, "  %-*s", indent-2, s.Key)
		column := indent
		for i, word := range strings.Fields(text) {
			if i > 0 && column+1+len(word) > width {
				fmt.Fprintf(&b, "\n%*s", indent, "")
				column, i = indent, 0
			}
			if i > 0 {
				b.WriteByte(' ')
				column++
			}
			b.WriteString(word)
			column += len(word)
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// Markdown is the table of the documentation.
func Markdown() string {
	var b strings.Builder
	b.WriteString("| Setting | Default | Values | Effect |\n|---|---|---|---|\n")
	for _, s := range All() {
		value := "`" + s.Default + "`"
		if s.Default == "" {
			value = ""
		}
		effect := s.Effect
		if s.Fixed {
			effect += fixedNote
		}
		values := strings.ReplaceAll(s.Range, "<", "&lt;") // a browser would hide <time> as an HTML tag
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", s.Key, value, values, effect)
	}
	return b.String()
}
