package logio

import (
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ErrEnd means that a reader has reached the given end. More records may follow later.
var ErrEnd = errors.New("end of what may be read")

// ErrMoved means that the log was opened again during the read, or that the segment was replaced.
// A new reader at the same offset can continue.
var ErrMoved = errors.New("log was re-opened; read again")

// ErrClosed is returned after Close or Delete.
var ErrClosed = errors.New("log is closed")

// ErrUnknown means that a write group may or may not be on disk. The directory is then fenced.
var ErrUnknown = errors.New("outcome of the write is unknown")

// ErrNoStore is returned by calls that need the plugin if none was attached until the deadline.
var ErrNoStore = errors.New("storage plugin is not available")

// ErrNoDescriptor means that no descriptor of the budget became free in time. The operation was not started.
var ErrNoDescriptor = errors.New("too many segments are in use at once")

// ErrNotReplicated is returned by calls that need a store with Description.Replicated.
var ErrNotReplicated = errors.New("store cannot hold replicas")

// CorruptError describes damaged bytes in a log. Reader.Skip continues after them.
type CorruptError struct {
	Partition storage.Partition
	Segment   record.Offset // base offset of the segment
	Position  int64
	Offset    record.Offset // the first record that cannot be read
	Err       error
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s@%d is damaged (segment %020d, position %d): %v", e.Partition, e.Offset, e.Segment, e.Position, e.Err)
}

// Unwrap returns the failed check.
func (e *CorruptError) Unwrap() error { return e.Err }

// FullError means that there is no space for a write group. If a part of it was written, it has been removed durably.
type FullError struct{ Err error }

func (e *FullError) Error() string { return fmt.Sprintf("no space for the group: %v", e.Err) }

// Unwrap returns the file system's error.
func (e *FullError) Unwrap() error { return e.Err }
