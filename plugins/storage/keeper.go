package storage

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Plugin is a complete storage plugin.
type Plugin interface {
	Store
	Keeper
}

// Keeper deletes, truncates and adopts logs. Calls for one partition are made one at a time, and never together with
// Store's mutating calls for it.
type Keeper interface {
	// Expire proposes a log start according to the retention rules. It is at or above the current one, is always the
	// base of a segment, is never above r.Limit, and is never inside or after the active segment. A segment is as old
	// as its last record, counted from the time of the write and not from its timestamp. Expire changes nothing: the
	// core decides and calls Trim.
	Expire(ctx context.Context, r ExpireRequest) (record.Offset, error)
	// Trim raises the log start to r.LogStart, which may be inside a segment. The new start must be durable before any
	// file is deleted. When Trim returns, segments that are completely below it are deleted, except the active one.
	// Repeating a call, or asking for a lower start, is no error. On a full disk, a store should release its reserved
	// space when asked for the start 0, because the core saves some state before it raises the start.
	Trim(ctx context.Context, r TrimRequest) (Trimmed, error)
	// Truncate removes all records from r.Next on and lends the new end. The core has returned the lease before;
	// r.Lease is the last one. The old files must not change, because readers may have them open.
	Truncate(ctx context.Context, r TruncateRequest) (Opened, error)
	// Adoptable describes the directories in <data>/adopt that OpenRequest.Adopt would import for a topic. It returns
	// ErrDataMissing if there are none, and an error with the reason if they cannot be imported completely.
	Adoptable(ctx context.Context, topic string) (Adoption, error)
	// Room reports whether the disk takes records again after ErrFull or a write that met ENOSPC: it restores the
	// reserve and fails with ErrFull while it cannot.
	Room(ctx context.Context) error
}

// ExpireRequest asks which records retention would delete.
type ExpireRequest struct {
	Partition      Partition
	Instance       string
	RetentionTime  time.Duration // 0: no limit; counted on the retention clock
	RetentionBytes int64         // -1: no limit
	Limit          record.Offset // the high watermark
}

// TrimRequest moves the log start.
type TrimRequest struct {
	Partition Partition
	Instance  string
	LogStart  record.Offset
}

// Trimmed is the result of Trim.
type Trimmed struct {
	LogStart record.Offset
	First    record.Offset // base of the first segment that is left
}

// TruncateRequest shortens a log at its new end.
type TruncateRequest struct {
	Partition Partition
	Instance  string
	Lease     LeaseEpoch
	Next      record.Offset // the offset of the next record afterwards; a batch boundary
	Epoch     record.Epoch  // leader epoch of new records
}

// Adoption describes what can be adopted for a topic.
type Adoption struct {
	TopicID    string         // 32 hex digits; empty if the directories contain none
	Partitions int32          // directories 0 to Partitions-1 are there
	Epochs     []record.Epoch // the last leader epoch of each partition; -1: unknown
	// Transactions is true if a partition has transaction markers. Without it, counts and lag include them.
	Transactions bool
}
