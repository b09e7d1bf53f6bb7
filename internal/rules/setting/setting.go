// Package setting defines the settings of a topic: allowed values, defaults, and their text in the protocol and in the
// metadata. It has no I/O.
//
// # Kafka's configurations
//
// One table maps them to settings (internal/rules/setting/kafkakeys.go), and only the settings have an effect. The setting
// kafka also stores the values as clients gave them, because tools compare what they read back. An entry counts while
// its setting agrees with it, so TOPIC ALTER needs no rule for it.
package setting

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
)

// SyncMode says when a record is made durable.
type SyncMode string

// The modes of the setting sync.
const (
	SyncBatch    SyncMode = "batch"    // before it is acknowledged
	SyncInterval SyncMode = "interval" // at the latest after an interval
	SyncNever    SyncMode = "never"    // when the kernel likes
)

// Topic is the settings of a topic. The zero value is not legal; Defaults is.
type Topic struct {
	Sync           SyncMode
	SyncEvery      time.Duration // of SyncInterval
	RetentionTime  time.Duration // 0: for ever
	RetentionBytes int64         // of a partition; -1: no limit
	SegmentBytes   int64
	SegmentTime    time.Duration
	MessageBytes   int
	AppendTime     bool // records get the time at which they are appended
	// Subjects has the patterns of the subjects that the topic records, joined by commas; empty: none.
	Subjects string
	// DuplicateWindow is how long the id of a record is remembered, so that the record is not stored again; 0: not at all.
	DuplicateWindow time.Duration
	Replicas        int // 0: the broker chooses when it creates the topic
	MinInSync       int // 0: see InSyncMin
	Cleanup         Cleanup
	Compaction
	Tier  Tier
	Kafka Kafka
	// Partitioner has the settings for the topic's partitioner. Set does not change them, because they belong to its plan.
	Partitioner partitioning.Settings
	// Restoring hides the topic from clients while a backup is written into it. Clients cannot set it.
	Restoring bool
	// Stream is not stored with the settings. The broker derives it from the configuration of the stream.
	Stream Stream
	// The broker derives ReadOnly too.
	ReadOnly
}

// restoringKey stores Topic.Restoring. Earlier versions refuse the key, so they do not serve such a topic either.
const restoringKey = "restoring"

// PartitionerKey stores Topic.Partitioner. Earlier versions refuse this key too.
const PartitionerKey = "partitioner_settings"

// Defaults returns the settings of a topic without explicit ones.
func Defaults() Topic {
	return Topic{
		Sync: SyncBatch, RetentionTime: 7 * 24 * time.Hour, RetentionBytes: -1,
		SegmentBytes: 1 << 30, SegmentTime: 7 * 24 * time.Hour, MessageBytes: 1 << 20,
		DuplicateWindow: 2 * time.Minute, Compaction: Compaction{CompactTombstones: tombstonesDefault}, Tier: Untiered(),
	}
}

// Bounds of the settings; the tests and the documentation name them.
const (
	SegmentBytesMin    = 64 << 10
	SegmentBytesMax    = 1<<31 - 1 // positions and relative offsets of an index entry have 31 bits
	MessageBytesMin    = 1
	SyncEveryMin       = 50 * time.Millisecond
	SegmentTimeMin     = time.Second
	RetentionTimeMin   = time.Second
	DuplicateWindowMin = 100 * time.Millisecond
	ReplicasMax        = 7
)

// rule reads and writes one setting, which package topicsetting describes.
type rule struct {
	key   string
	read  func(t *Topic, value string) bool
	write func(t *Topic) any
}

var rules = []rule{
	{"sync", (*Topic).readSync, func(t *Topic) any { return t.syncText() }},
	{"retention.time", readForever(func(t *Topic) *time.Duration { return &t.RetentionTime }), func(t *Topic) any { return foreverText(t.RetentionTime) }},
	{"retention.bytes", func(t *Topic, v string) bool { return readSizeLimit(&t.RetentionBytes, v) }, func(t *Topic) any { return t.RetentionBytes }},
	{"segment.bytes", readSegmentBytes, func(t *Topic) any { return t.SegmentBytes }},
	{"segment.time", readSegmentTime, func(t *Topic) any { return address.FormatDuration(t.SegmentTime) }},
	{"message.bytes", readMessageBytes, func(t *Topic) any { return t.MessageBytes }},
	{"timestamps", readTimestamps, func(t *Topic) any { return t.timestamps() }},
	{"subjects", readSubjects, func(t *Topic) any { return t.Subjects }},
	{"duplicate.window", readDuplicateWindow, func(t *Topic) any { return t.DuplicateWindowText() }},
	{"replicas", func(t *Topic, v string) bool { return readCount(&t.Replicas, v) }, func(t *Topic) any { return max(t.Replicas, 1) }},
	{"min.insync", func(t *Topic, v string) bool { return readCount(&t.MinInSync, v) }, func(t *Topic) any { return t.InSyncMin() }},
	{"cleanup", readCleanup, func(t *Topic) any { return cleanupNames[t.Cleanup] }},
	{"compact.lag", func(t *Topic, v string) bool { return readTime(&t.CompactLag, v) }, func(t *Topic) any { return windowText(t.CompactLag) }},
	{"compact.tombstones", func(t *Topic, v string) bool {
		return readTime(&t.CompactTombstones, v)
	}, func(t *Topic) any { return windowText(t.CompactTombstones) }},
	{"compact.lag.max", readForever(func(t *Topic) *time.Duration { return &t.CompactLagMax }), func(t *Topic) any { return foreverText(t.CompactLagMax) }},
	{"tier", readTier, func(t *Topic) any { return t.Tier.text() }},
	{"local.time", readLocalTime, func(t *Topic) any { return t.Tier.localTimeText() }},
	{"local.bytes", func(t *Topic, v string) bool { return readSizeLimit(&t.Tier.LocalBytes, v) }, func(t *Topic) any { return t.Tier.LocalBytes }},
	{"kafka", readKafka, func(t *Topic) any { return t.kafkaText() }},
}

// elsewhere lists the settings that are not part of Topic, because they are fixed when a topic is created or have their
// own rules.
var elsewhere = []string{"partitioner", topicsetting.PartitionerKeys, "partitions", "storage"}

// Set changes one setting. A BAD_SETTING error lists the allowed values.
func (t *Topic) Set(key, value string) *errcode.Error {
	for _, r := range rules {
		if r.key != key {
			continue
		}
		if !r.read(t, value) {
			return address.SettingError(key, value, topicsetting.Range(key))
		}
		t.noteCompaction()
		return nil
	}
	keys := slices.Clone(elsewhere)
	for _, r := range rules {
		keys = append(keys, r.key)
	}
	sort.Strings(keys)
	fix := "there are " + strings.Join(keys, ", ")
	if k, err := findKafkaKey(key); err == nil && k.setting != "" {
		fix = "that is the Kafka name; use " + k.setting
	}
	return errcode.New(errcode.BadSetting, fmt.Sprintf("setting %q is unknown", errcode.Clip(key)), fix)
}

// Show is every setting as JSON shows it: sizes as numbers of bytes, times with units. Subjects are left out if there are none.
func (t *Topic) Show() map[string]any {
	shown := t.showRules()
	t.Partitioner.AddTo(shown)
	return shown
}

func (t *Topic) showRules() map[string]any {
	shown := map[string]any{}
	for _, r := range rules {
		shown[r.key] = r.write(t)
	}
	if t.Subjects == "" {
		delete(shown, "subjects")
	}
	if shown["kafka"] == "" {
		delete(shown, "kafka")
	}
	if t.CompactLagMax == 0 {
		delete(shown, "compact.lag.max")
	}
	if !t.UsesCompaction { // earlier versions refuse these keys
		delete(shown, "cleanup")
		delete(shown, "compact.lag")
		delete(shown, "compact.tombstones")
	}
	if !t.Tier.IsOn { // and these
		delete(shown, "tier")
		delete(shown, "local.time")
		delete(shown, "local.bytes")
	}
	return shown
}

// Text returns every setting in the form that Parse accepts. Metadata stores this form.
func (t *Topic) Text() map[string]string {
	texts := map[string]string{}
	for key, v := range t.showRules() {
		texts[key] = fmt.Sprint(v)
	}
	if t.Restoring {
		texts[restoringKey] = "true"
	}
	if !t.Partitioner.IsEmpty() {
		texts[PartitionerKey] = t.Partitioner.Stored()
	}
	// Earlier versions refuse these keys, and the default of min.insync depends on the replicas.
	if t.Replicas <= 1 {
		delete(texts, "replicas")
	}
	if t.Replicas <= 1 || t.MinInSync == 0 {
		delete(texts, "min.insync")
	}
	return texts
}

// DuplicateWindowText returns the setting duplicate.window as Text has it.
func (t *Topic) DuplicateWindowText() string { return windowText(t.DuplicateWindow) }

// Parse parses the result of Text. Missing settings get their defaults, except duplicate.window: it is missing for topics
// that are older than the setting, and they continue to store every record.
func Parse(texts map[string]string) (Topic, error) {
	t := Defaults()
	t.DuplicateWindow, t.Replicas, t.UsesCompaction = 0, 1, texts["cleanup"] != ""
	for _, key := range slices.Sorted(maps.Keys(texts)) { // cleanup comes before the retention that it resets
		if key == restoringKey {
			t.Restoring = true
			continue
		}
		if key == PartitionerKey || key == "kafka" && parseKafka(&t, texts[key]) {
			continue
		}
		if err := t.Set(key, texts[key]); err != nil {
			return t, err
		}
	}
	var err *errcode.Error
	t.Partitioner, err = partitioning.Parse(texts[PartitionerKey])
	if err != nil {
		return t, err
	}
	return t, nil
}

func (t *Topic) readSync(value string) bool {
	mode, every, timed := strings.Cut(value, ":")
	switch {
	case (mode == string(SyncBatch) || mode == string(SyncNever)) && !timed:
		t.Sync, t.SyncEvery = SyncMode(mode), 0
		return true
	case mode == string(SyncInterval) && timed:
		d, err := address.ParseDuration(every)
		if err != nil || d < SyncEveryMin {
			return false
		}
		t.Sync, t.SyncEvery = SyncInterval, d
		return true
	}
	return false
}

func (t *Topic) syncText() string {
	if t.Sync == SyncInterval {
		return string(t.Sync) + ":" + address.FormatDuration(t.SyncEvery)
	}
	return string(t.Sync)
}

// readForever parses a duration; -1 means no limit.
func readForever(field func(t *Topic) *time.Duration) func(t *Topic, value string) bool {
	return func(t *Topic, value string) bool {
		if value == "-1" {
			*field(t) = 0
			return true
		}
		d, err := address.ParseDuration(value)
		if err != nil || d < RetentionTimeMin {
			return false
		}
		*field(t) = d
		return true
	}
}

func foreverText(d time.Duration) any {
	if d == 0 {
		return "-1"
	}
	return address.FormatDuration(d)
}

func readSizeLimit(field *int64, value string) bool {
	if value == "-1" {
		*field = -1
		return true
	}
	n, ok := bytesOf(value)
	if !ok || n < 0 {
		return false
	}
	*field = n
	return true
}

func readSegmentBytes(t *Topic, value string) bool {
	n, ok := bytesOf(value)
	if !ok || n < SegmentBytesMin || n > SegmentBytesMax {
		return false
	}
	t.SegmentBytes = n
	return true
}

func readSegmentTime(t *Topic, value string) bool {
	d, err := address.ParseDuration(value)
	if err != nil || d < SegmentTimeMin {
		return false
	}
	t.SegmentTime = d
	return true
}

func readMessageBytes(t *Topic, value string) bool {
	n, ok := bytesOf(value)
	if !ok || n < MessageBytesMin || n > SegmentBytesMax {
		return false
	}
	t.MessageBytes = int(n)
	return true
}

func readTimestamps(t *Topic, value string) bool {
	t.AppendTime = value == "append"
	return t.AppendTime || value == "create"
}

func (t *Topic) timestamps() string {
	if t.AppendTime {
		return "append"
	}
	return "create"
}

// Patterns returns the patterns of Subjects.
func (t *Topic) Patterns() []string {
	if t.Subjects == "" {
		return nil
	}
	return strings.Split(t.Subjects, ",")
}

// SubjectsNeedLevel11 reports whether a value of the setting subjects is too large for release 0.7.0.
func SubjectsNeedLevel11(value string) bool {
	return strings.Count(value, ",") >= 100 || len(value) > 3000
}

func readSubjects(t *Topic, value string) bool {
	_, ok := address.ParseRecorded(value)
	t.Subjects = value
	return ok
}

func readDuplicateWindow(t *Topic, value string) bool {
	if value == "0" {
		t.DuplicateWindow = 0
		return true
	}
	d, err := address.ParseDuration(value)
	if err != nil || d < DuplicateWindowMin {
		return false
	}
	t.DuplicateWindow = d
	return true
}

func windowText(d time.Duration) string {
	if d == 0 {
		return "0"
	}
	return address.FormatDuration(d)
}

func readCount(field *int, value string) bool {
	n, err := strconv.ParseUint(value, 10, 8)
	if err != nil || n < 1 || n > ReplicasMax {
		return false
	}
	*field = int(n)
	return true
}

// InSyncMin returns how many replicas must have a record before it is committed. Without min.insync, one broker may
// fail. See CompleteInSync for topics with two replicas.
func (t *Topic) InSyncMin() int { return cmp.Or(t.MinInSync, max(1, min(2, t.Replicas-1))) }

// bytesOf reads a size with a unit, or a plain number of bytes.
func bytesOf(value string) (int64, bool) {
	if n, err := strconv.ParseInt(value, 10, 64); err == nil {
		return n, true
	}
	n, err := address.ParseBytes(value)
	return n, err == nil
}
