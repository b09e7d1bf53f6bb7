// Package memstore is a metadata store in memory, which takes the place of ZooKeeper or etcd in tests. A Backend is
// the server, and each broker has a Client. Sessions expire unless they are renewed.
package memstore

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/history"
)

// Backend holds the keys and the sessions. It is safe for concurrent use.
type Backend struct {
	history *history.History

	mu          sync.Mutex
	entries     map[string]metadata.Entry
	revision    metadata.Revision
	leases      map[metadata.SessionID]*lease
	lastSession metadata.SessionID
	restarted   chan struct{} // closed by Restart; nil while the backend runs
	unreadable  string        // see SetUnreadable
}

// lease is the backend's side of a session.
type lease struct {
	timeout time.Duration
	expires time.Time
	timer   *time.Timer
	ended   chan struct{}
}

func (l *lease) extend() {
	l.expires = time.Now().Add(l.timeout)
	l.timer.Reset(l.timeout)
}

// NewBackend returns an empty backend that runs.
func NewBackend() *Backend {
	return &Backend{history: history.New(0), entries: make(map[string]metadata.Entry), leases: make(map[metadata.SessionID]*lease)}
}

// Kill makes the backend stop answering. It keeps its keys and sessions.
func (b *Backend) Kill() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.restarted == nil {
		b.restarted = make(chan struct{})
	}
}

// SetUnreadable makes lists of a prefix fail, as if they took too long, and its watches with their next event. The empty
// prefix ends the fault.
func (b *Backend) SetUnreadable(prefix string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.unreadable = prefix
}

func (b *Backend) isUnreadable(prefix string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return prefix == b.unreadable
}

// Restart undoes Kill. As in ZooKeeper and etcd, each session gets its whole timeout again.
func (b *Backend) Restart() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.restarted == nil {
		return
	}
	close(b.restarted)
	b.restarted = nil
	for _, l := range b.leases {
		l.extend()
	}
}

// WaitReady returns when the backend runs.
func (b *Backend) WaitReady() {
	_ = b.awaitRunning(context.Background()) // only an ended context is an error
}

func (b *Backend) awaitRunning(ctx context.Context) error {
	b.mu.Lock()
	restarted := b.restarted
	b.mu.Unlock()
	if restarted != nil {
		select {
		case <-restarted:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

func (b *Backend) getLocked(key string) (metadata.Entry, error) {
	e, found := b.entries[key]
	if !found {
		return e, fmt.Errorf("%w: %s", metadata.ErrNotFound, key)
	}
	e.Value = slices.Clone(e.Value)
	return e, nil
}

func (b *Backend) listLocked(prefix string) metadata.Snapshot {
	all := metadata.Snapshot{Revision: b.revision}
	for key, e := range b.entries {
		if strings.HasPrefix(key, prefix) {
			e.Value = slices.Clone(e.Value)
			all.Entries = append(all.Entries, e)
		}
	}
	slices.SortFunc(all.Entries, func(x, y metadata.Entry) int { return cmp.Compare(x.Key, y.Key) })
	return all
}

func (b *Backend) commitLocked(t metadata.Txn) (metadata.Revision, error) {
	for _, p := range t.Puts {
		if p.Session != metadata.NoSession && b.leases[p.Session] == nil {
			return 0, fmt.Errorf("%w: %d, of %s", metadata.ErrSessionLost, p.Session, p.Key)
		}
	}
	for _, g := range t.Guards {
		if b.entries[g.Key].Version != g.Version {
			return 0, &metadata.ConflictError{Key: g.Key}
		}
	}
	for _, p := range t.Puts {
		if !p.Permits(b.entries[p.Key]) {
			return 0, &metadata.ConflictError{Key: p.Key}
		}
	}
	b.applyLocked(t)
	return b.revision, nil
}

func (b *Backend) applyLocked(t metadata.Txn) {
	revision := b.revision + 1
	var events []metadata.Event
	for _, p := range t.Puts {
		e := metadata.Entry{Key: p.Key, Value: slices.Clone(p.Value), Version: b.entries[p.Key].Version + 1, Revision: revision, Session: p.Session}
		b.entries[p.Key] = e
		events = append(events, metadata.Event{Entry: e})
	}
	for _, key := range t.Deletes {
		if e, found := b.entries[key]; found {
			delete(b.entries, key)
			events = append(events, metadata.Event{Entry: metadata.Entry{Key: key, Version: e.Version, Revision: revision}, Deleted: true})
		}
	}
	if len(events) == 0 {
		return
	}
	slices.SortFunc(events, func(x, y metadata.Event) int { return cmp.Compare(x.Key, y.Key) })
	b.revision = revision
	b.history.Add(revision, events)
}

func (b *Backend) beginSessionLocked(timeout time.Duration) (_ metadata.SessionID, ended <-chan struct{}) {
	b.lastSession++
	id := b.lastSession
	l := &lease{timeout: timeout, expires: time.Now().Add(timeout), ended: make(chan struct{})}
	l.timer = time.AfterFunc(timeout, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.restarted == nil && !time.Now().Before(l.expires) {
			b.endSessionLocked(id)
		}
	})
	b.leases[id] = l
	return id, l.ended
}

func (b *Backend) renewLocked(id metadata.SessionID) error {
	l := b.leases[id]
	if l == nil {
		return fmt.Errorf("%w: %d", metadata.ErrSessionLost, id)
	}
	l.extend()
	return nil
}

func (b *Backend) endSessionLocked(id metadata.SessionID) {
	l := b.leases[id]
	if l == nil {
		return
	}
	delete(b.leases, id)
	l.timer.Stop()
	close(l.ended)
	var t metadata.Txn
	for key, e := range b.entries {
		if e.Session == id {
			t.Deletes = append(t.Deletes, key)
		}
	}
	b.applyLocked(t)
}
