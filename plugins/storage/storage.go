// Package storage is the contract of a storage plugin. The plugin creates, recovers and deletes a partition's segments
// and passes open files to the core, so that records never pass through the plugin.
//
// Only the core writes and syncs a lent segment, at explicit offsets. The plugin creates the next segment (Roll),
// recovers (Open), opens sealed segments for reading (Locate) and deletes. CONTRACT.md in this directory describes the
// rules in prose.
//
// Calls for different partitions may run concurrently. Calls for one partition are made one at a time, except Locate
// and Note, which may run together with any of them. If the context of a call ends, its outcome is unknown. Then the
// core kills the plugin's process, waits for its end, and opens the partitions at the next process with Held.
package storage

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Store is a storage plugin.
type Store interface {
	// Describe describes the store and lends its canary, a file that can be written as long as the log directory works.
	// The receiver owns the canary and closes it.
	Describe(ctx context.Context) (Description, error)
	// Open prepares the partition and lends its active segment. When it returns, all bytes below Lease.Position are on
	// disk and verified, and nothing is stored above. (Request.Epoch, Lease.Next) is durable in the epoch checkpoint if
	// it is newer than the last entry. With Held, Open neither scans nor cuts the log. Without Held, it returns
	// ErrLeaseHeld for a partition that this core already holds.
	Open(ctx context.Context, r OpenRequest) (Opened, error)
	// Roll seals the active segment at exactly r.Position and lends the next, empty one, whose base is r.Next. On
	// return the new name is durable. Repeating a Roll that has happened returns the same lease. The sealed segment
	// was synced by the core before. ErrLeaseStale if r.Lease is not the newest; ErrHeldMismatch if the size differs.
	Roll(ctx context.Context, r RollRequest) (Lease, error)
	// Locate lends the sealed or active segment that holds r.Offset, and the place to start reading from: a batch
	// boundary at or below the offset. ErrOffsetOutOfRange below the log start or beyond the active segment's base
	// when it is not lent. The receiver owns the file, may only read it, and closes it. A store may return ErrDamaged
	// if damage prevents the search.
	Locate(ctx context.Context, r LocateRequest) (Extent, error)
	// Note reports what the core has written and synced, so that the store can index it. Notes arrive in order per
	// partition and may be repeated. It returns ErrLeaseStale if the lease is not the newest. It returns ErrFull,
	// although the note was accepted, if the store needs the remaining space itself. The core then accepts no records
	// until Room succeeds.
	Note(ctx context.Context, n Note) error
	// Close returns a lease. The core has synced and closed the file before. Closing a partition that is not held is no
	// error.
	Close(ctx context.Context, r CloseRequest) error
	// Delete deletes the partition with this topic id, whether it is held or not, after moving it to the trash. When it
	// returns, the name is free, durably. Deleting a missing partition is no error.
	Delete(ctx context.Context, p Partition) error
}

// Partition identifies a partition. The id distinguishes topics of the same name.
type Partition struct {
	Topic   string
	TopicID string // 32 hex digits
	ID      partition.ID
}

// String is the directory's name, as in Kafka: "orders-2".
func (p Partition) String() string { return fmt.Sprintf("%s-%d", p.Topic, p.ID) }

// Address is the partition as clients and logs write it: "orders/2".
func (p Partition) Address() string { return fmt.Sprintf("%s/%d", p.Topic, p.ID) }

// LeaseEpoch counts the leases of a partition within a plugin instance and beyond: it only grows.
type LeaseEpoch uint64

// Description describes a store.
type Description struct {
	Name    string // "filelog"
	Version string
	// Durability is the word in acknowledgements after a sync: "disk", or "memory" if a sync makes nothing durable.
	Durability string
	Canary     File // nil where the store has no files
	// Streams means that the store has no files. It lends connected sockets: one for appends with a lease, and one for
	// reads as an extent. Package stream implements both sides.
	Streams bool
	// Pinned means that the store's files exist only while they are open. The core keeps every segment open and passes
	// all of them to the next process (Held).
	Pinned bool
	// SegmentRecords is the largest number of records in a segment; 0: 2^31-1.
	SegmentRecords int64
	// Replicated means that the store can hold replicas. It implements Replicator, returns Opened.Epochs, and supports
	// KeepEpoch, Replace and Restart in OpenRequest.
	Replicated bool
	// Compacts means that sealed segments can be replaced. The store implements Compactor, and returns Opened.Epochs.
	Compacts bool
}

// File is a descriptor on loan. *os.File is one.
type File interface {
	Fd() uintptr
	Close() error
}

// OpenRequest asks for a partition.
type OpenRequest struct {
	Partition Partition
	Instance  string       // nonce of the core process; leases of other instances are void
	Create    bool         // metadata says `creating`: a missing directory is made; else it is ErrDataMissing
	Epoch     record.Epoch // leader epoch of new records
	// Lazy means that records are acknowledged before they are synced (sync=interval or never). Recovery may then cut
	// the end of the log without setting Dirty. It saves and reports what it cuts.
	Lazy bool
	// Adopt: metadata says `creating`, and the directory is moved in from <data>/adopt, with the topic id of Partition.
	// Repeating it after the move is no error.
	Adopt bool
	// SegmentBytes is the size at which the core rolls. The store may use it only to prepare segments.
	SegmentBytes int64
	// Held, if not nil, describes what this running core still holds.
	Held *Held
	// Ceiling, unless negative, is the offset after the last record that a running core saw synced before it fenced the
	// directory. Recovery must remove everything from there on. An end below it is damage and must be reported.
	Ceiling record.Offset

	// The remaining fields are for stores with Description.Replicated. Other stores ignore them.

	// KeepEpoch makes Epoch a lower bound. A log with a newer leader epoch continues in that one.
	KeepEpoch bool
	// Replace, together with Create, starts an empty log if the partition is quarantined or missing. Quarantined files
	// stay where they are.
	Replace bool
	// Restart removes all records and leader epochs. The empty log begins at Start, which may be below the old log
	// start. A crash leaves the old log or the empty one. Restart is never combined with Held.
	Restart bool
	Start   record.Offset
}

// Held describes a lease the core holds across a restart of the plugin.
type Held struct {
	Lease    LeaseEpoch
	Base     record.Offset
	Position int64
	Next     record.Offset
	Dev, Ino uint64
	// The remaining fields are for stores with pinned files and describe the whole log. The caller owns the files and
	// closes them after the call. The store must reopen the ones it keeps.
	LogStart     record.Offset
	MaxTimestamp int64 // of the segment so far; -1 when empty
	File         File
	Sealed       []HeldSegment // ascending, without gaps up to Base
}

// HeldSegment is a sealed segment that the core has open.
type HeldSegment struct {
	Segment
	File File
	Age  time.Duration // since its last record was written; retention continues from there
}

// Opened is the answer to Open.
type Opened struct {
	Lease    Lease
	LogStart record.Offset
	Sealed   []Segment // ascending, without gaps up to Lease.Base
	Cut      *Cut      // nil if recovery removed nothing
	// GapsBelow is the offset below which batches may be missing, because the log was compacted before it was adopted.
	// 0: no gaps.
	GapsBelow record.Offset
	// LostStart means that the first segments are missing, although no call has deleted them. LogStart is behind them.
	// The store reports this until the next Trim or Restart.
	LostStart bool
	// Epochs is the epoch checkpoint, if the store has Description.Replicated or Compacts. Epochs and offsets ascend
	// strictly. The last entry is the epoch of new records.
	Epochs []EpochStart
	// Ages is optional. It says for each of Sealed, and then for the active segment, how long ago its last record was
	// written, by the retention clock. The core passes this on to replicas that copy the segment.
	Ages []time.Duration
}

// Age says how long ago the first and the last record of a segment were written. The core reports it for a segment with
// records that it has copied from another replica. A store may ignore it; then retention counts from the copy. The zero
// value means that the records are new.
type Age struct{ First, Last time.Duration }

// Segment describes a sealed segment: offsets [Base, Next), bytes [0, Size).
type Segment struct {
	Base, Next   record.Offset
	Size         int64
	MaxTimestamp int64 // -1 when empty, or not known to the store (opened with Held)
}

// Lease is the right to write one segment from Position on.
type Lease struct {
	Epoch        LeaseEpoch
	Base         record.Offset // of the segment
	Next         record.Offset // of the next record
	Position     int64         // where its batch starts; the file's size
	MaxTimestamp int64         // of the segment so far; -1 when empty, or not known (opened with Held)
	Dev, Ino     uint64
	File         File // nil when opened with Held and the segment did not change
	// Age is how long ago the first record of the segment was written; 0 when empty, or not known. The core ends the segment by it.
	Age time.Duration
}

// Cut describes what recovery removed from the end of a log. The bytes were first saved as SavedAs.
type Cut struct {
	Offset  record.Offset // the first offset that is gone
	Bytes   int64
	Reason  string
	SavedAs string
	// Dirty: more than one group was lost, or the end is below the core's Ceiling: records that were acknowledged may
	// be missing.
	Dirty bool
}

// RollRequest seals a lent segment.
type RollRequest struct {
	Partition    Partition
	Instance     string
	Lease        LeaseEpoch
	Position     int64         // the segment's final size
	Next         record.Offset // base of the segment to come
	MaxTimestamp int64
	// Entries are index entries of the sealed segment that no note has contained. The store may ignore them.
	Entries []Entry
	Age     Age // of the sealed segment
}

// LocateRequest asks for the position of an offset.
type LocateRequest struct {
	Partition Partition
	Offset    record.Offset
	// Since, unless 0, is a time in milliseconds. The caller looks for the first record from Offset on that is not
	// older. The answer may then be above Offset in the same segment if every record in between is older. A store
	// without a time index ignores the field.
	Since int64
}

// Extent is a readable piece of a segment.
type Extent struct {
	Segment
	Position int64         // a batch boundary
	Offset   record.Offset // base offset of the batch there, at or below the one asked for
	File     File
}

// Note describes what has become durable since the previous note.
type Note struct {
	Partition Partition
	Instance  string
	Lease     LeaseEpoch
	Position  int64 // everything below is written and synced
	Next      record.Offset
	Entries   []Entry
	Age       Age // of the active segment
}

// Entry is a sparse index entry: a batch that starts at Position and ends with offset Last.
type Entry struct {
	Last         record.Offset
	Position     int64
	MaxTimestamp int64         // of the segment up to and with this batch
	MaxOffset    record.Offset // the last offset of the first batch that holds it
}

// CloseRequest returns a lease.
type CloseRequest struct {
	Partition Partition
	Instance  string
	Lease     LeaseEpoch
	Position  int64
	Next      record.Offset
	Age       Age // of the active segment
}

// Errors of a Store, in addition to I/O errors. They keep their identity across the process boundary.
var (
	ErrDataMissing      = errors.New("DATA_MISSING: the partition's directory is not there")
	ErrHeldMismatch     = errors.New("HELD_MISMATCH: what the core holds is not what lies on disk")
	ErrLeaseHeld        = errors.New("LEASE_HELD: this core instance holds the partition")
	ErrLeaseStale       = errors.New("LEASE_STALE: a newer lease exists")
	ErrOffsetOutOfRange = errors.New("OFFSET_OUT_OF_RANGE: no segment holds the offset")
	ErrQuarantined      = errors.New("QUARANTINED: the partition's log is damaged and was set aside")
	ErrNotOpen          = errors.New("NOT_OPEN: the partition is not open")
	ErrFull             = errors.New("STORAGE_FULL: no space left")
	ErrFormat           = errors.New("FORMAT: this store cannot read the data; it is damaged or from a newer version")
	ErrDamaged          = errors.New("DAMAGED: the segment's file is missing or has an invalid batch header")
)

// IsAnswer reports whether the store itself returned err. Then it is alive, and the outcome is known.
func IsAnswer(err error) bool {
	for _, known := range []error{
		ErrDataMissing, ErrHeldMismatch, ErrLeaseHeld, ErrLeaseStale, ErrOffsetOutOfRange, ErrQuarantined, ErrNotOpen, ErrFull, ErrFormat,
		ErrDamaged,
	} {
		if errors.Is(err, known) {
			return true
		}
	}
	return false
}

// ErrGone means that the store's process or the connection to it has ended. The core returns it, not the store. A call
// in progress may have been carried out; opening the partition again shows it.
var ErrGone = errors.New("storage plugin is gone")

// ErrNoAnswer means that the store did not answer in time or the caller gave up. The core returns it, not the store.
// The call may still be carried out, so the process must end before the next call about the partition.
var ErrNoAnswer = errors.New("storage plugin did not answer in time")

// ErrBadAnswer means that a store's answer is impossible. No part of the answer was used.
var ErrBadAnswer = errors.New("storage plugin gave an answer that cannot be right")
