package nats

import (
	"context"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/wake"
)

// ring holds the messages in flight, in their order. One goroutine adds messages, one removes the finished ones, and
// any may finish a message.
type ring[T any] struct {
	slots      []slot[T]
	head, tail atomic.Uint64 // the messages [tail, head) are in the ring
	finished   chan struct{} // one slot; wakes the goroutine that removes messages
	room       chan struct{} // one slot; wakes the goroutine that adds messages
}

// slot is a message in flight.
type slot[T any] struct {
	value T
	done  atomic.Bool
}

func newRing[T any](size int) *ring[T] {
	return &ring[T]{slots: make([]slot[T], size), finished: make(chan struct{}, 1), room: make(chan struct{}, 1)}
}

// add returns the index of the next free slot, and waits for one. After the caller has set the value, it calls publish.
func (r *ring[T]) add(ctx context.Context) (int, error) {
	for r.inFlight() == len(r.slots) {
		select {
		case <-r.room:
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		}
	}
	i := int(r.head.Load() % uint64(len(r.slots)))
	r.slots[i].done.Store(false)
	return i, nil
}

// publish makes the added message visible to the goroutine that removes messages.
func (r *ring[T]) publish() { r.head.Add(1) }

func (r *ring[T]) inFlight() int { return int(r.head.Load() - r.tail.Load()) }

// finish marks a message as done.
func (r *ring[T]) finish(i int) {
	r.slots[i].done.Store(true)
	wake.Raise(r.finished)
}

// remove calls f for each message at the beginning that is done, and removes them.
func (r *ring[T]) remove(f func(*T)) {
	head, tail := r.head.Load(), r.tail.Load()
	for ; tail < head; tail++ {
		s := &r.slots[tail%uint64(len(r.slots))]
		if !s.done.Load() {
			break
		}
		f(&s.value)
	}
	r.tail.Store(tail)
	wake.Raise(r.room)
}

// each calls f for each message in the ring. No message may be added or removed meanwhile.
func (r *ring[T]) each(f func(value *T, done bool)) {
	for n := r.tail.Load(); n < r.head.Load(); n++ {
		s := &r.slots[n%uint64(len(r.slots))]
		f(&s.value, s.done.Load())
	}
}
