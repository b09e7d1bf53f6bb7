// Package taskset owns the goroutines of a component that is closed while other goroutines still call it. A
// sync.WaitGroup does not allow that: it must not get new tasks while its owner waits.
package taskset

import "sync"

// Set is a set of goroutines. It is safe for concurrent use, and the zero value is ready.
type Set struct {
	tasks sync.WaitGroup

	mu     sync.Mutex
	closed bool
}

// Go runs f in a goroutine. After Close has begun, it does nothing.
func (s *Set) Go(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.tasks.Go(f)
	}
}

// Close refuses new tasks and waits for the running ones.
func (s *Set) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.tasks.Wait()
}
