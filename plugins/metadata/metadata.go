// Package metadata is the contract of a metadata plugin: a small, versioned tree of keys with guarded transactions,
// watches, and sessions whose keys are deleted when they end. The server's core defines what the keys mean.
//
// Keys are absolute paths of one or more segments, such as "/topics/orders". A segment consists of [A-Za-z0-9._-]+ and
// is neither "." nor "..". A key may have other keys below it. Values are at most ValueBytesMax long and transactions
// at most TxnBytesMax. A store may also limit their operations; see Description.OperationsMax.
//
// Reads are as new as the backend allows, but a safe decision must not depend on a read alone: guard the transaction
// with the versions that were read.
package metadata

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	// ValueBytesMax bounds a value: ZooKeeper takes 1 MiB in a whole packet.
	ValueBytesMax = 512 << 10
	// TxnBytesMax bounds Txn.Size, for the same reason.
	TxnBytesMax = 704 << 10
	// OperationsMin is the lowest limit that a store may set in Description.OperationsMax.
	OperationsMin = 64
)

// Store is a metadata plugin. Calls may run concurrently.
type Store interface {
	// Describe describes the store. It needs no connection to a backend.
	Describe(ctx context.Context) (Description, error)
	// Get reads one key; ErrNotFound when it is not there. It sees every commit that had returned when it was called,
	// by whichever broker.
	Get(ctx context.Context, key string) (Entry, error)
	// List reads all keys below prefix ("/topics/" ends in a slash), in order, as of one revision, which is as new as
	// Get's.
	List(ctx context.Context, prefix string) (Snapshot, error)
	// Commit applies t completely or not at all. When it returns, the change is durable and visible to every later
	// read. It returns a *ConflictError if a guard does not hold or if a key belongs to another session (see Put),
	// ErrSessionLost if a put's session has ended, and ErrUnknown if the change may have happened or may still happen:
	// then read the keys to find out. Every other error means that nothing was changed.
	Commit(ctx context.Context, t Txn) (Revision, error)
	// Watch delivers every change below prefix with a revision above after, in order, without gaps: no state of a key
	// is skipped. ErrCompacted when the store no longer has them: list again. The caller closes the watcher. It
	// outlives the backend's absence.
	Watch(ctx context.Context, prefix string, after Revision) (Watcher, error)
	// Session begins a session, which lives until Close, until this store ends, or until the backend gives it up. The
	// caller closes it. If this store ends first, see Description.Successors.
	Session(ctx context.Context) (Session, error)
}

// Watcher delivers events until it is closed.
type Watcher interface {
	// Next waits for events and returns at least one. It fails when the store ends, ctx ends or the watcher is closed,
	// and with ErrCompacted if the next events are no longer available.
	Next(ctx context.Context) ([]Event, error)
	// Close ends the watch; it is safe to call twice.
	Close() error
}

// Session is an incarnation of a broker as the backend sees it. Keys put with its id are deleted when it ends, by
// commits like any other, soon after.
type Session interface {
	// ID returns the session's id, which is never used again.
	ID() SessionID
	// Lost is closed once when the session is known to have ended, also by Close or with the plugin process. While the
	// backend cannot be reached, a session that has ended may look alive. Renew returns how long it is guaranteed to
	// last.
	Lost() <-chan struct{}
	// Renew asks the backend and returns until when, by this process's clock, the session cannot be taken for dead.
	// ErrSessionLost when it is over, ErrUnavailable when the backend does not answer: then it may be either.
	//
	// A broker calls it several times within that time. A shared store should end a session that is not renewed for its
	// timeout, so that a broker which hangs is replaced.
	Renew(ctx context.Context) (time.Time, error)
	// Close ends the session; its keys are deleted soon, or else when the backend notices. It is safe to call twice.
	Close() error
}

// Revision orders the commits of the whole store: each has a greater one than all before it, and 0 is before the first.
type Revision int64

// Version counts the writes of one key since it was made: 1 for a new key. A key that was deleted and made again starts
// over, so put something unique into values whose key may come back.
type Version int64

// SessionID identifies a session. NoSession means none.
type SessionID uint64

// NoSession is the session of keys that stay until they are deleted.
const NoSession SessionID = 0

// Absent, in a guard, demands that the key is not there.
const Absent Version = 0

// Entry is a key with its value.
type Entry struct {
	Key      string
	Value    []byte
	Version  Version
	Revision Revision  // of its last write
	Session  SessionID // whose end deletes it
}

// Snapshot is the result of List.
type Snapshot struct {
	Entries  []Entry
	Revision Revision
}

// Txn is a set of writes that happen if every guard holds. A key appears at most once in Puts and Deletes together, and
// at most once in Guards.
type Txn struct {
	Guards  []Guard
	Puts    []Put
	Deletes []string
}

// Guard demands that a key has exactly this version.
type Guard struct {
	Key     string
	Version Version
}

// Put writes a key. A key belongs to one session, or to none. This does not change before its deletion, except by a put
// with From. A put with a different session is a conflict.
type Put struct {
	Key     string
	Value   []byte
	Session SessionID // must live when the transaction is applied, unless it is NoSession
	// From, unless it is NoSession, takes over a key from an earlier session, which may have ended. The key must exist
	// and belong to From, or already to Session, so that the put can be repeated. Otherwise the put is a conflict. Use
	// it only if the store has Description.Successors.
	From SessionID
}

// Permits reports whether the put may write its key, whose entry is now e. A missing key has the zero Entry.
func (p Put) Permits(e Entry) bool {
	if e.Version == Absent {
		return p.From == NoSession
	}
	return e.Session == p.Session || p.From != NoSession && e.Session == p.From
}

// Event is one changed key. Deleted events carry no value.
type Event struct {
	Entry
	Deleted bool
}

// Description describes a metadata store.
type Description struct {
	Name    string // "embedded"
	Version string
	// Shared: other brokers may write to it.
	Shared bool
	// Successors: a session can take over keys from an earlier one with Put.From. If the plugin process ends, in order
	// or not, while a session is open, the session's keys stay at least as long as Renew has promised. After a while
	// those that were not taken over are deleted.
	Successors bool
	// SessionTimeout is how long a silent session lasts, as far as the store knows it now. 0: not known.
	SessionTimeout time.Duration
	// OperationsMax limits Txn.Operations; a larger transaction is ErrTooLarge. A store never splits a transaction: its
	// caller forms smaller ones. 0: only TxnBytesMax counts. Otherwise it is at least OperationsMin.
	OperationsMax int
	// Warnings are what the store last found in its backend. A broker of a cluster reads them about once per second.
	Warnings Warnings
}

// Warnings are the most urgent findings; unused elements are zero. It is an array, so that descriptions are comparable.
type Warnings [4]Warning

// All returns the used elements.
func (w Warnings) All() []Warning {
	return slices.DeleteFunc(w[:], func(one Warning) bool { return one == Warning{} })
}

// Warning describes a state of the backend that needs an operator, such as a nearly full database.
type Warning struct {
	What string // names the backend
	Fix  string // what the operator can do
	// ReadOnly: the backend refuses changes, although sessions go on. The broker then counts it as away.
	ReadOnly bool
}

// ConflictError says which key was not as the transaction demands. It keeps its shape across the wire.
type ConflictError struct{ Key string }

func (e *ConflictError) Error() string { return fmt.Sprintf("CONFLICT: %s changed meanwhile", e.Key) }

// Errors of a Store. They keep their identity across the process boundary.
var (
	ErrNotFound    = errors.New("NOT_FOUND: no such key")
	ErrCompacted   = errors.New("COMPACTED: the changes asked for are no longer kept")
	ErrBadKey      = errors.New("BAD_KEY: not a legal key")
	ErrTooLarge    = errors.New("TOO_LARGE: the value or the transaction exceeds the limit")
	ErrUnknown     = errors.New("UNKNOWN: the transaction may have happened, or may yet")
	ErrUnavailable = errors.New("UNAVAILABLE: the metadata backend does not answer")
	ErrSessionLost = errors.New("SESSION_LOST: the session is over")
)
