// Package iolock has the locks whose holder may wait: for a disk, the network, a channel or a timer. All other locks
// are those of package sync.
//
// The difference matters under testing/synctest. Its clock stops while a goroutine waits for a lock of package sync, so
// a holder that waits for a timeout would never continue. The waiters of these locks wait on channels.
//
// Some are on the path of records. So a free lock costs one atomic operation, and only the first wait allocates.
package iolock

import (
	"sync"
	"sync/atomic"
)

// waitersMax is more than the number of goroutines that can wait for one lock.
const waitersMax = 1 << 30

// queue is a semaphore that starts at zero.
type queue struct {
	once   sync.Once
	tokens chan struct{} // its capacity takes no memory
}

func (q *queue) channel() chan struct{} {
	q.once.Do(func() { q.tokens = make(chan struct{}, waitersMax) })
	return q.tokens
}

func (q *queue) wait() { <-q.channel() }

func (q *queue) wake() { q.channel() <- struct{}{} }

// Mutex is used like sync.Mutex. Waiters get it in the order of their arrival.
type Mutex struct {
	users   atomic.Int32 // the holder and the waiters
	waiters queue
}

// Lock waits until it has the lock.
func (m *Mutex) Lock() {
	users := m.users.Add(1)
	if users > 1 {
		m.waiters.wait()
	}
}

// TryLock takes the lock if it is free, and reports whether it was.
func (m *Mutex) TryLock() bool { return m.users.CompareAndSwap(0, 1) }

// Unlock releases the lock. Any goroutine may call it.
func (m *Mutex) Unlock() {
	users := m.users.Add(-1)
	switch {
	case users > 0:
		m.waiters.wake()
	case users < 0:
		panic("iolock: unlock of a free lock")
	}
}

// RWMutex is used like sync.RWMutex, and has its algorithm. A writer that waits keeps new readers out.
type RWMutex struct {
	writers        Mutex
	readers        atomic.Int32 // holders and waiters; minus waitersMax while there is a writer
	leaving        atomic.Int32 // the readers that the writer waits for
	waitingWriter  queue
	waitingReaders queue
}

// Lock waits until it has the lock for writing.
func (m *RWMutex) Lock() {
	m.writers.Lock()
	readers := m.readers.Add(-waitersMax) + waitersMax
	leaving := m.leaving.Add(readers)
	if leaving > 0 {
		m.waitingWriter.wait()
	}
}

// TryLock takes the lock for writing if it is free, and reports whether it was.
func (m *RWMutex) TryLock() bool {
	taken := m.writers.TryLock()
	if !taken {
		return false
	}
	taken = m.readers.CompareAndSwap(0, -waitersMax)
	if !taken {
		m.writers.Unlock()
	}
	return taken
}

// Unlock undoes Lock.
func (m *RWMutex) Unlock() {
	readers := m.readers.Add(waitersMax)
	for range readers {
		m.waitingReaders.wake()
	}
	m.writers.Unlock()
}

// RLock waits until it has the lock for reading.
func (m *RWMutex) RLock() {
	readers := m.readers.Add(1)
	if readers < 0 {
		m.waitingReaders.wait()
	}
}

// RUnlock undoes one RLock.
func (m *RWMutex) RUnlock() {
	readers := m.readers.Add(-1)
	if readers >= 0 {
		return
	}
	leaving := m.leaving.Add(-1)
	if leaving == 0 {
		m.waitingWriter.wake()
	}
}

// Once is used like sync.Once, for a function that may wait.
type Once struct {
	mu   Mutex
	done bool
}

// Do calls f unless Do was called before. It returns when the first call has ended.
func (o *Once) Do(f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.done {
		o.done = true
		f()
	}
}
