package metacopy

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// sharedReads lets concurrent readers of one key share a read. The topics of one request all read the brokers, and each
// read is followed by one of the mark. A reader joins only a read that has not begun, so it sees all earlier changes.
// The zero value is ready, and is safe for concurrent use.
type sharedReads[T any] struct {
	mu     sync.Mutex
	newest map[string]*sharedRead[T] // by key; it has not ended
}

type sharedRead[T any] struct {
	hasBegun bool          // guarded by sharedReads.mu
	done     chan struct{} // closed when the next two are set
	result   T
	err      error
}

// shareWait limits the wait for the read of another caller, which may hang until a later deadline.
const shareWait = 250 * time.Millisecond

// await reports whether the read has ended in time.
func (r *sharedRead[T]) await(ctx context.Context) bool {
	select {
	case <-r.done:
		return true
	case <-time.After(shareWait):
	case <-ctx.Done():
	}
	return false
}

// do returns a result of read, which other callers may have too. Failures are not shared.
func (s *sharedReads[T]) do(ctx context.Context, key string, read func(context.Context, string) (T, error)) (T, error) {
	other, own := s.join(key)
	hasEnded := other != nil && other.await(ctx)
	if own == nil {
		if hasEnded && (other.err == nil || errors.Is(other.err, metadata.ErrNotFound)) {
			return other.result, other.err
		}
		return read(ctx, key)
	}
	s.mu.Lock()
	own.hasBegun = true
	s.mu.Unlock()
	own.result, own.err = read(ctx, key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.newest[key] == own {
		delete(s.newest, key)
	}
	close(own.done)
	return own.result, own.err
}

// join returns the newest read of a key, which may be nil. Unless the caller can share that read, it gets the next one.
func (s *sharedReads[T]) join(key string) (other, own *sharedRead[T]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	other = s.newest[key]
	if other != nil && !other.hasBegun {
		return other, nil
	}
	if s.newest == nil {
		s.newest = make(map[string]*sharedRead[T])
	}
	own = &sharedRead[T]{done: make(chan struct{})}
	s.newest[key] = own
	return other, own
}

// sharing is a store with sharedReads.
type sharing struct {
	metadata.Store
	gets  sharedReads[metadata.Entry]
	lists sharedReads[metadata.Snapshot]
}

// Get implements metadata.Store.
func (s *sharing) Get(ctx context.Context, key string) (metadata.Entry, error) {
	return s.gets.do(ctx, key, s.Store.Get)
}

// List implements metadata.Store.
func (s *sharing) List(ctx context.Context, prefix string) (metadata.Snapshot, error) {
	snap, err := s.lists.do(ctx, prefix, s.Store.List)
	snap.Entries = slices.Clone(snap.Entries) // callers sort them
	return snap, err
}
