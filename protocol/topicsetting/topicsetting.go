// Package topicsetting describes the settings of a topic: the server's error messages, the command line's help and the
// documentation have their texts from here.
package topicsetting

import (
	"fmt"
	"strings"
)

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
			Effect: "Number of partitions. TOPIC ALTER can only add some. The default is the server's topics.defaults.partitions."},
		{Key: "replicas", Range: "1 to 7, and at most the number of brokers",
			Effect: "Copies of each partition; more than one need storage=filelog. TOPIC ALTER adds or removes some. The default is 3 from three brokers on, else 1."},
		{Key: "min.insync", Range: "1 to the topic's replicas",
			Effect: "Fewest copies with which a record is acknowledged (acks=all) and can be read. The default is 2 from three replicas on, else 1."},
		{Key: "partitioner", Default: "murmur2", Range: "murmur2, crc32, fnv1a, jump, roundrobin, sticky, or a plugin's name",
			Effect: "How a record's key chooses its partition: as in Kafka, librdkafka or NATS, by jump hash, or regardless of the key."},
		{Key: "storage", Default: "filelog", Range: "filelog, memory, archive, or a plugin's name", Fixed: true,
			Effect: "Where records are stored: in segment files, in memory until the server ends, or as objects in a directory."},
		{Key: "sync", Default: "batch", Range: "batch, interval:<time> from 50ms, or never",
			Effect: "When records are synced to disk: before they are acknowledged, at this interval, or when the operating system decides."},
		{Key: "retention.time", Default: "7d", Range: "a time from 1s, or -1 for ever",
			Effect: "Records are deleted this long after the server wrote them, at most a quarter of that time (or a minute) later."},
		{Key: "retention.bytes", Default: "-1", Range: "a size, or -1 for no limit",
			Effect: "Maximum size of a partition; the oldest records are deleted beyond it. A partition may exceed it by a quarter, or hold 64 KiB."},
		{Key: "tier", Default: "off", Range: "on or off",
			Effect: "Whether closed segments are uploaded to the bucket of the server's tier.url. Retention then covers both places. Turning it off deletes the uploaded records, and needs accept_delete=true."},
		{Key: "local.time", Default: "-1", Range: "a time, 0, or -1 for no limit",
			Effect: "With tier=on, uploaded records leave the disks this long after the server wrote them, or earlier if space is short."},
		{Key: "local.bytes", Default: "-1", Range: "a size, 0, or -1 for no limit",
			Effect: "With tier=on, uploaded records leave the disks when a partition has more than this there."},
		{Key: "cleanup", Default: "delete", Range: "delete, compact, or compact,delete",
			Effect: "Whether records are deleted by retention, when a later one has the same key, or both. compact turns retention off. With compaction, each record needs a key."},
		{Key: "compact.lag", Default: "0", Range: "a time, or 0",
			Effect: "Records stay at least this long after the server wrote them, even if a later one has the same key."},
		{Key: "compact.lag.max", Default: "-1", Range: "a time from 1s and from compact.lag, or -1 for no limit",
			Effect: "A record of this age starts compaction, however little there is to do."},
		{Key: "compact.tombstones", Default: "1d", Range: "a time, or 0",
			Effect: "How long a record with a null value stays after compaction has removed the older records of its key."},
		{Key: "segment.bytes", Default: "1GiB", Range: "64KiB to 2147483647",
			Effect: "Maximum size of a segment file, unless a single batch is larger. Retention may end a segment earlier."},
		{Key: "segment.time", Default: "7d", Range: "a time from 1s",
			Effect: "Maximum age of a segment file. With tier=on, the default is 1h."},
		{Key: "message.bytes", Default: "1MiB", Range: "1 byte to 2147483647",
			Effect: "Maximum size of a record (key, value and headers), or of a batch that a client sends."},
		{Key: "timestamps", Default: "create", Range: "create or append",
			Effect: "Whether a record keeps the client's time, or gets the time at which the server wrote it."},
		{Key: "duplicate.window", Default: "2m", Range: "a time from 100ms, or 0 for off",
			Effect: "How long a record is not stored again if it is published with the same Nats-Msg-Id. Off for topics of earlier versions."},
		{Key: "subjects", Range: "up to 100 subjects or patterns that do not overlap, joined by commas, such as sensors.>",
			Effect: "The topic records what is published to these subjects, which stay live as in NATS. Each record keeps its subject."},
		{Key: "kafka", Range: "name=value pairs joined by &, in at most 2000 bytes",
			Effect: "The configurations that Kafka's clients have set, which are shown to them again. It changes no other setting."},
		{Key: "adopt", Default: "false", Range: "true or false", Fixed: true,
			Effect: "Whether the topic is made from directories below adopt in the data directory, such as those of a Kafka broker."},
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
			text += " Only for create."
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
	b.WriteString("| setting | default | values | effect |\n|---|---|---|---|\n")
	for _, s := range All() {
		value := "`" + s.Default + "`"
		if s.Default == "" {
			value = ""
		}
		effect := strings.TrimSuffix(s.Effect, " Off for topics of earlier versions.") // the manual has that among the upgrade steps
		if s.Fixed {
			effect += " Only for `TOPIC CREATE`."
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", s.Key, value, s.Range, effect)
	}
	return b.String()
}
