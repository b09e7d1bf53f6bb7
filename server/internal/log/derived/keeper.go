package derived

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// Keeper holds a state of type S, and owns the goroutines that rebuild it. It is safe for concurrent use, but does not
// guard the fields of the state. The zero value has no state.
type Keeper[S any] struct {
	// Changed is called with a new state before Load returns it, and with nil after Drop. It may be nil. It runs with the
	// Keeper's lock held, and must not take another lock.
	Changed func(s *S)

	state atomic.Pointer[S] // nil: to be rebuilt; changed with mu held
	tasks sync.WaitGroup

	mu      sync.Mutex
	rebuild *rebuild // the newest one since Drop, or nil
	stopped bool
}

// rebuild is one call of a Build.
type rebuild struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error // the last that was reported; set with Keeper.mu held, before done is closed
}

// Build reads a state from the log, and reports the result. It may try again after it has reported an error.
type Build[S any] func(ctx context.Context, report Report[S])

// Report passes a state or an error to the Keeper. It returns false if the result is ignored because of a Drop.
type Report[S any] func(s *S, err error) bool

// ErrReading means that a wait has ended before the rebuild.
var ErrReading = errors.New("the log is still being read")

// ErrStopped means that there will be no state, because Stop was called.
var ErrStopped = errors.New("the partition is being closed")

// Load returns the state, or nil.
func (k *Keeper[S]) Load() *S { return k.state.Load() }

// Failure returns why the last attempt to rebuild the state has failed, or nil.
func (k *Keeper[S]) Failure() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.rebuild == nil {
		return nil
	}
	return k.rebuild.err
}

// Start begins a rebuild if there has been none since Drop, or if retry is true and the last one has failed.
func (k *Keeper[S]) Start(build Build[S], retry bool) { k.start(build, retry) }

// start works like Start. It returns the current rebuild, or nil after Stop.
func (k *Keeper[S]) start(build Build[S], retry bool) *rebuild {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case k.stopped:
		return nil
	case k.rebuild != nil && (k.rebuild.err == nil || !retry):
		return k.rebuild
	}
	k.cancelLocked()
	ctx, cancel := context.WithCancel(context.Background())
	r := &rebuild{cancel: cancel, done: make(chan struct{})}
	k.rebuild = r
	k.tasks.Go(func() {
		defer close(r.done)
		defer cancel()
		build(ctx, func(s *S, err error) bool { return k.accept(r, s, err) })
	})
	return r
}

func (k *Keeper[S]) accept(r *rebuild, s *S, err error) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.rebuild != r { // the log was truncated meanwhile
		return false
	}
	r.err = err
	if err == nil {
		k.notifyLocked(s)
		k.state.Store(s)
	}
	return true
}

// Await starts a rebuild if necessary, and returns when there is a state or the rebuild has failed. It also fails after the
// timeout, or when stop is closed. The rebuild continues then.
func (k *Keeper[S]) Await(build Build[S], timeout time.Duration, stop <-chan struct{}) error {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for k.Load() == nil {
		r := k.start(build, true)
		if r == nil {
			return ErrStopped
		}
		select {
		case <-r.done:
			if r.err != nil {
				return r.err
			}
		case <-timer.C:
			return ErrReading
		case <-stop:
			return ErrReading
		}
	}
	return nil
}

// Drop discards the state and cancels its rebuild. Call it after the log was truncated, or may have been.
func (k *Keeper[S]) Drop() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.cancelLocked()
	k.rebuild = nil
	k.state.Store(nil)
	k.notifyLocked(nil)
}

// Stop ends all rebuilds and waits for them. An existing state remains usable.
func (k *Keeper[S]) Stop() {
	k.mu.Lock()
	k.stopped = true
	k.cancelLocked()
	k.mu.Unlock()
	k.tasks.Wait()
}

func (k *Keeper[S]) cancelLocked() {
	if k.rebuild != nil {
		k.rebuild.cancel()
	}
}

func (k *Keeper[S]) notifyLocked(s *S) {
	if k.Changed != nil {
		k.Changed(s)
	}
}
