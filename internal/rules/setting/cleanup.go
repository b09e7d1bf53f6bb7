package setting

import (
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Cleanup says why records leave a topic.
type Cleanup uint8

// The values of the setting cleanup.
const (
	CleanupDelete  Cleanup = iota // by retention
	CleanupCompact                // when a later record has the same key
	CleanupBoth
)

var cleanupNames = []string{CleanupDelete: "delete", CleanupCompact: "compact", CleanupBoth: "compact,delete"}

// Compaction has the settings of the cleaner.
type Compaction struct {
	CompactLag        time.Duration // younger records are not compacted
	CompactTombstones time.Duration // how long a tombstone stays after the older records of its key have gone
	// UsesCompaction is true once one of these or Topic.Cleanup has differed from its default. The logs may be cleaned then.
	UsesCompaction bool
	CompactLagMax  time.Duration // a record of this age starts a pass of the cleaner; 0: no limit
}

const tombstonesDefault = 24 * time.Hour

// IsCompacted reports whether only the newest record of each key must stay.
func (t *Topic) IsCompacted() bool { return t.Cleanup != CleanupDelete }

func (t *Topic) noteCompaction() {
	t.UsesCompaction = t.UsesCompaction || t.IsCompacted() || t.CompactLag != 0 || t.CompactTombstones != tombstonesDefault
}

// CheckCleanup refuses limits that would have no effect.
func (t *Topic) CheckCleanup() *errcode.Error {
	if t.CompactLagMax != 0 && t.CompactLagMax < t.CompactLag {
		return errcode.New(errcode.BadSetting, "compact.lag.max is less than compact.lag", "raise it, or lower compact.lag")
	}
	if t.Cleanup == CleanupCompact && (t.RetentionTime != 0 || t.RetentionBytes >= 0) {
		return errcode.New(errcode.BadSetting, "a topic with cleanup=compact keeps the newest record of each key forever",
			"choose cleanup=compact,delete, or -1 for retention.time and retention.bytes")
	}
	return nil
}

// CompactsMore reports whether compaction may remove records that it would keep with the settings before.
func (t *Topic) CompactsMore(before *Topic) bool {
	return t.IsCompacted() && (!before.IsCompacted() || t.CompactLag < before.CompactLag || t.CompactTombstones < before.CompactTombstones)
}

// readCleanup also turns retention off for cleanup=compact, so that the settings show what applies.
func readCleanup(t *Topic, value string) bool {
	if value == "delete,compact" { // Kafka accepts both orders
		value = cleanupNames[CleanupBoth]
	}
	i := slices.Index(cleanupNames, value)
	if i < 0 {
		return false
	}
	if t.Cleanup = Cleanup(i); t.Cleanup == CleanupCompact {
		t.RetentionTime, t.RetentionBytes = 0, -1
	}
	return true
}

func readTime(field *time.Duration, value string) bool {
	d, err := address.ParseDuration(value)
	if value != "0" && (err != nil || d < 0) {
		return false
	}
	*field = d
	return true
}

// KeyRequired returns the error for a record without a key in a compacted topic.
func KeyRequired(topic string) *errcode.Error {
	return errcode.New(errcode.KeyRequired, "topic "+topic+" is compacted, so each record needs a key", "nothing was written; add a key, as in "+topic+"#key")
}
