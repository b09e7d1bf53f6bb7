// Package history keeps recent changes of a metadata store in memory for watchers. It helps to implement the contract.
// The store calls Add with each durable commit, in the order of revisions. Watch returns watchers.
//
// The store must report every commit, or a gap with Reset. The package stores nothing on disk.
package history

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// The history is bounded both ways. A watcher that reads at all stays far within it; one that does not lists again.
const (
	historyEventsMax = 16 << 10
	historyBytesMax  = 8 << 20
	// nextEventsMax is the number of events after which Next returns, at the end of the current commit.
	nextEventsMax = 512
)

// ErrClosed says that the history or the watch was closed.
var ErrClosed = errors.New("metadata store or watch is closed")

// History holds recent changes. It is safe for concurrent use, but only one goroutine at a time may call Add and Reset.
type History struct {
	mu     sync.Mutex
	events []metadata.Event // ascending by revision, keys ascending within one
	bytes  int              // of keys and values in events
	// floor is the newest revision whose events are no longer (all) here.
	// Invariant: floor < events[0].Revision, and everything in (floor, current] is in events.
	floor   metadata.Revision
	current metadata.Revision
	changed chan struct{} // closed and replaced by each change
	closed  bool
}

// New returns a history that begins after revision.
func New(revision metadata.Revision) *History {
	return &History{floor: revision, current: revision, changed: make(chan struct{})}
}

// Add takes the events of one commit, which is durable, and wakes watchers. Calls come in the order of revisions.
func (h *History) Add(revision metadata.Revision, events []metadata.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, ev := range events {
		h.bytes += len(ev.Key) + len(ev.Value)
	}
	h.events = append(h.events, events...)
	h.current = revision
	h.trimLocked()
	h.wakeLocked()
}

// trimLocked drops the oldest commits, but never the newest one, which waiting watchers need.
func (h *History) trimLocked() {
	drop := 0
	for (len(h.events)-drop > historyEventsMax || h.bytes > historyBytesMax) && h.events[drop].Revision < h.current {
		h.floor = h.events[drop].Revision
		for h.events[drop].Revision == h.floor {
			h.bytes -= len(h.events[drop].Key) + len(h.events[drop].Value)
			drop++
		}
	}
	clear(h.events[:drop])
	h.events = h.events[drop:] // moving the rest would cost each commit the whole history
}

func (h *History) wakeLocked() {
	close(h.changed)
	h.changed = make(chan struct{})
}

// Reset starts after revision, because earlier commits are unknown. Watchers that need one of them are asked to list
// again.
func (h *History) Reset(revision metadata.Revision) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events, h.bytes = nil, 0
	h.floor, h.current = revision, revision
	h.wakeLocked()
}

// Close ends all watches. It is safe to call twice.
func (h *History) Close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.closed {
		h.closed = true
		h.wakeLocked()
	}
}

// Watch returns a watcher of changes below prefix after a revision. It returns ErrCompacted if some of them are no
// longer known.
func (h *History) Watch(prefix string, after metadata.Revision) (metadata.Watcher, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return nil, ErrClosed
	}
	if err := h.hasLocked(after); err != nil {
		return nil, err
	}
	return &watcher{history: h, prefix: prefix, after: after, done: make(chan struct{})}, nil
}

// hasLocked says whether everything above after is here. A revision that was never reached is of another store: that,
// too, is cured by listing again.
func (h *History) hasLocked(after metadata.Revision) error {
	if after < h.floor || after > h.current {
		return fmt.Errorf("%w: revision %d is not in [%d, %d]", metadata.ErrCompacted, after, h.floor, h.current)
	}
	return nil
}

// since returns events below prefix above after, and up to which revision they go; or a channel that is closed when
// there may be more.
func (h *History) since(prefix string, after metadata.Revision) ([]metadata.Event, metadata.Revision, <-chan struct{}, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return nil, 0, nil, ErrClosed
	}
	if err := h.hasLocked(after); err != nil {
		return nil, 0, nil, err
	}
	first, _ := slices.BinarySearchFunc(h.events, after+1, func(e metadata.Event, r metadata.Revision) int {
		return int(e.Revision - r)
	})
	var found []metadata.Event
	for _, ev := range h.events[first:] {
		if len(found) >= nextEventsMax && ev.Revision != after {
			return found, after, nil, nil
		}
		after = ev.Revision
		if strings.HasPrefix(ev.Key, prefix) {
			ev.Value = slices.Clone(ev.Value) // the caller may change it
			found = append(found, ev)
		}
	}
	return found, h.current, h.changed, nil
}

// watcher reads the history from a revision on.
type watcher struct {
	history *History
	prefix  string
	once    sync.Once
	done    chan struct{}

	mu    sync.Mutex
	after metadata.Revision // everything up to it was returned
}

var _ metadata.Watcher = (*watcher)(nil)

// Next waits for changes and returns those since the last call.
func (w *watcher) Next(ctx context.Context) ([]metadata.Event, error) {
	for {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		events, changed, err := w.advance()
		if err != nil || len(events) > 0 {
			return events, err
		}
		select {
		case <-changed:
		case <-w.done:
			return nil, ErrClosed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (w *watcher) advance() ([]metadata.Event, <-chan struct{}, error) {
	select {
	case <-w.done:
		return nil, nil, ErrClosed
	default:
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	events, upTo, changed, err := w.history.since(w.prefix, w.after)
	if err == nil {
		w.after = upTo
	}
	return events, changed, err
}

// Close ends the watch and wakes Next.
func (w *watcher) Close() error {
	w.once.Do(func() { close(w.done) })
	return nil
}
