// Package iolock has the locks whose holder may wait: for a disk, the network, a channel or a timer. All other locks
// are those of package sync.
//
// The difference matters under testing/synctest. Its clock stops while a goroutine waits for a lock of package sync, so
// a holder that waits for a timeout would never continue. The waiters of these locks wait on channels.
package iolock

import (
	"context"
	"math"
	"sync"

	"golang.org/x/sync/semaphore"
)

// exclusive is the weight of a writer. A reader has the weight 1.
const exclusive = math.MaxInt32

// Mutex is used like sync.Mutex. Waiters get it in the order of their arrival.
type Mutex struct {
	once    sync.Once
	weights *semaphore.Weighted
}

func (m *Mutex) semaphore() *semaphore.Weighted {
	m.once.Do(func() { m.weights = semaphore.NewWeighted(exclusive) })
	return m.weights
}

func (m *Mutex) acquire(weight int64) {
	_ = m.semaphore().Acquire(context.Background(), weight) // only an ended context is an error
}

// Lock waits until it has the lock.
func (m *Mutex) Lock() { m.acquire(exclusive) }

// TryLock takes the lock if it is free, and reports whether it was.
func (m *Mutex) TryLock() bool { return m.semaphore().TryAcquire(exclusive) }

// Unlock releases the lock. Any goroutine may call it.
func (m *Mutex) Unlock() { m.semaphore().Release(exclusive) }

// RWMutex is used like sync.RWMutex. A writer that waits keeps new readers out.
type RWMutex struct{ Mutex }

// RLock waits until it has the lock for reading.
func (m *RWMutex) RLock() { m.acquire(1) }

// RUnlock undoes one RLock.
func (m *RWMutex) RUnlock() { m.semaphore().Release(1) }
