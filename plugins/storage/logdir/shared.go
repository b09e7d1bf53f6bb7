package logdir

import "github.com/trunkline-mq/trunkline/internal/logio"

// All kinds of logs share these types and errors.

// Group is a write group, the input of one append: whole batches in order, whose offsets continue the log.
type Group = logio.WriteGroup

// Stats describes the offsets and the size of a log at one moment.
type Stats = logio.Stats

// CorruptError describes damaged bytes in a log. Reader.Skip continues after them.
type CorruptError = logio.CorruptError

// FullError means that there is no space for a write group. If a part of it was written, it has been removed durably.
type FullError = logio.FullError

// ErrEnd means that a reader has reached the given end. More records may follow later.
var ErrEnd = logio.ErrEnd

// ErrMoved means that the log was opened again during the read, or that the segment was replaced.
// A new reader at the same offset can continue.
var ErrMoved = logio.ErrMoved

// ErrClosed is returned after Close or Delete.
var ErrClosed = logio.ErrClosed

// ErrUnknown means that a write group may or may not be on disk. The directory is then fenced.
var ErrUnknown = logio.ErrUnknown

// ErrNoStore is returned by calls that need the plugin if none was attached until the deadline.
var ErrNoStore = logio.ErrNoStore

// ErrNoDescriptor means that no descriptor of the budget became free in time. The operation was not started.
var ErrNoDescriptor = logio.ErrNoDescriptor

// ErrNotReplicated is returned by calls that need a store with Description.Replicated.
var ErrNotReplicated = logio.ErrNotReplicated
