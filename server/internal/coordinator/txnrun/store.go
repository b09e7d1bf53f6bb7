package txnrun

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// keyPrefix precedes the id in the key of an entry. The other keys of the state log are hexadecimal ids of groups.
const keyPrefix = "transaction:"

// entry is the value of a record in the state log. It replaces all earlier ones of its id. FORMAT.md of package
// coordinator describes it.
type entry struct {
	Version int `json:"v"`
	txn.State
}

const entryVersion = 1

// Stored has the states that were read from the state log, by id.
type Stored map[string]txn.State

// IsKey reports whether an entry of the state log belongs to this package.
func IsKey(key []byte) bool { return strings.HasPrefix(string(key), keyPrefix) }

// Apply applies the next entry.
func (s Stored) Apply(key, value []byte) error {
	var e entry
	if err := json.Unmarshal(value, &e); err != nil {
		return err
	}
	if e.Version != entryVersion {
		return fmt.Errorf("it has version %d, and this server knows %d", e.Version, entryVersion)
	}
	s[string(key[len(keyPrefix):])] = e.State
	return nil
}

// Load replaces all ids.
func (r *Runner) Load(stored Stored) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ids = make(map[string]*tracked, len(stored))
	r.active = make(map[*tracked]struct{})
	r.usage = make(map[string]*usage)
	now := time.Now()
	for name, state := range stored {
		if state.Updated.After(now) { // the clock was wrong, and the id would outlast txn.Lifetime
			state.Updated = now
		}
		t := &tracked{name: name, state: state}
		if state.Phase == txn.Open {
			t.opened.Store(int64(state.Serial))
		}
		r.ids[name] = t
		r.chargeLocked(t)
		if state.Phase != txn.Idle {
			r.active[t] = struct{}{}
		}
	}
}

// write is an entry on its way to the log. nil stands for one that is stored.
type write struct {
	done chan struct{}
	err  *errcode.Error // set before done is closed
}

var errUnconfirmed = errcode.New(errcode.StorageUnknown, "the state of the transaction is not stored yet", "the request may still take effect; try again")

func (w *write) await(ctx context.Context) *errcode.Error {
	if w == nil {
		return nil
	}
	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
		return errUnconfirmed
	}
}

func (w *write) hasFailed() bool {
	if w == nil {
		return false
	}
	select {
	case <-w.done:
		return w.err != nil
	default:
		return false
	}
}

// awaitStored waits for a write of an id, and for its repetition if that may use the reserve of a full disk.
func (r *Runner) awaitStored(ctx context.Context, name string, w *write) *errcode.Error {
	err := w.await(ctx)
	if err == nil || err.Code != errcode.StorageFull {
		return err
	}
	r.mu.Lock()
	if t := r.ids[name]; t != nil && t.hasDecidedRecords() {
		w = r.newestWriteLocked(t)
	}
	r.mu.Unlock()
	return w.await(ctx)
}

// hasDecidedRecords reports whether the last decision is about a transaction that may have records. None can be opened on a
// full disk, which bounds the use of its reserve.
func (t *tracked) hasDecidedRecords() bool {
	return t.opened.Load() == int64(t.state.Last.Marker.Serial)
}

func (r *Runner) appendLocked(t *tracked) *write {
	store := r.log.Append
	isFull := t.write.hasFailed() && t.write.err.Code == errcode.StorageFull
	if isFull && t.state.Phase == txn.Ending && t.hasDecidedRecords() { // no trim passes them until they have markers
		store = r.log.AppendUrgent
	}
	isOpen := t.state.Phase == txn.Open
	serial := t.state.Serial
	value, _ := json.Marshal(entry{entryVersion, t.state}) // texts, numbers and present times: this cannot fail
	w := &write{done: make(chan struct{})}
	store(keyPrefix+t.name, value, func(err *errcode.Error) {
		if err == nil && isOpen {
			t.opened.Store(int64(serial))
		}
		w.err = err
		close(w.done)
	})
	return w
}

// newestWriteLocked returns the write of the present revision, which it repeats after a failure.
func (r *Runner) newestWriteLocked(t *tracked) *write {
	if t.write.hasFailed() {
		t.write = r.appendLocked(t)
	}
	return t.write
}

// snapshotIDs is the number of entries of a snapshot that are in flight. Requests wait behind them.
const snapshotIDs = 1000

// Snapshot stores all ids again.
func (r *Runner) Snapshot() *errcode.Error {
	r.mu.Lock()
	names := slices.Collect(maps.Keys(r.ids))
	r.mu.Unlock()
	for some := range slices.Chunk(names, snapshotIDs) {
		var writes []*write
		r.mu.Lock()
		for _, name := range some {
			if t := r.ids[name]; t != nil {
				writes = append(writes, r.appendLocked(t))
			}
		}
		r.mu.Unlock()
		for _, w := range writes {
			if err := w.await(r.log.Context()); err != nil {
				return err
			}
		}
	}
	return nil
}
