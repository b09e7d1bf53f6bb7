// Package retention decides which records a store deletes.
package retention

import (
	"math"
	"time"
)

// Rule limits what a partition keeps. All stores use it to delete records, and the core uses it to end segments.
//
// Retention deletes whole segments, oldest first. A segment is as old as its last record, so no record is deleted too
// early. The length of a segment limits how late its first record is deleted and how far a partition can exceed Bytes:
// see Segment.
type Rule struct {
	Time  time.Duration // since the store wrote the record; 0: no limit
	Bytes int64         // of a partition; -1: no limit
}

const (
	// keptBytes is how much a partition may hold whatever Bytes is.
	keptBytes = 64 << 10
	// lateMin is how late a record may go whatever Time is.
	lateMin = time.Minute
)

// BytesMax is the most that a partition may hold: a quarter more than Bytes, or 64 KiB.
func (r Rule) BytesMax() int64 {
	if r.Bytes < 0 || r.Bytes > math.MaxInt64/2 {
		return math.MaxInt64
	}
	return max(r.Bytes+r.Bytes/4, keptBytes)
}

// Segment reduces the size and age at which a segment ends to what the rule requires. Two segments fit between Bytes
// and BytesMax: the active one, and one that cannot be deleted yet because less than Bytes would remain. Three quarters
// of the permitted delay are for the segment's writer, and the rest is for restarts and for the time between checks.
func (r Rule) Segment(size int64, age time.Duration) (int64, time.Duration) {
	if r.Bytes >= 0 && r.Bytes <= math.MaxInt64/2 {
		size = min(size, (r.BytesMax()-r.Bytes)/2)
	}
	if r.Time > 0 {
		if late := max(r.Time/4, lateMin) / 4 * 3; age == 0 || late < age {
			age = late
		}
	}
	return size, age
}

// Expired reports whether to delete the oldest segment of a partition. total is the size of the partition, size that of
// the segment, and age the time since the segment's last record was written. It keeps the bound BytesMax, so
// for a log on disk the caller also asks Keeps.
func (r Rule) Expired(total, size int64, age time.Duration) bool {
	left := total - size
	switch {
	case r.Time > 0 && age >= r.Time:
		return true
	case r.Bytes < 0:
		return false
	}
	return total > r.BytesMax() || !r.Keeps(left)
}

// Keeps reports whether the size is no reason to delete a segment on disk, after which so many bytes follow. As in Kafka,
// a partition keeps at least Bytes, and its newest batch.
func (r Rule) Keeps(left int64) bool { return left == 0 || left < r.Bytes }
