// Package carry lets the reader of a connection carry out a request itself, because waking another goroutine takes longer
// than a small write. If the work takes long, another goroutine replaces the reader, so that a slow disk does not delay
// the connection's other requests.
package carry

import (
	"sync"
	"time"
)

// Patience is the longest time for which work interrupts the reading.
const Patience = 5 * time.Millisecond

// Work does not use the reader's state. Its owner must wait for it, because Run does not.
type Work interface {
	Carry()
}

// Run carries out work, and then each result of read, until that is nil. Other goroutines call read, one at a time, so
// that work which hangs does not delay the return. Without work, Run returns at once.
func Run(work Work, read func() Work) {
	if work == nil {
		return
	}
	r := &relay{read: read, done: make(chan struct{})}
	go r.serve(work)
	<-r.done
}

// relay is the state of a Run.
type relay struct {
	read func() Work
	done chan struct{} // closed when read has returned nil

	mu           sync.Mutex
	replacements int       // identifies the current reader
	began        time.Time // when the reader began its work; zero while it reads
	// isWatched is set until the next call of watch. The timer is not stopped after each work, because setting it again
	// wakes a thread.
	isWatched bool
}

// serve returns when the input has ended, or when another goroutine has replaced this one.
func (r *relay) serve(work Work) {
	for ; work != nil; work = r.read() {
		reader := r.begin()
		work.Carry()
		if !r.end(reader) {
			return
		}
	}
	close(r.done)
}

func (r *relay) begin() (reader int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.began = time.Now()
	if !r.isWatched {
		r.isWatched = true
		time.AfterFunc(Patience, r.watch)
	}
	return r.replacements
}

// end reports whether the caller is still the reader.
func (r *relay) end(reader int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if reader != r.replacements {
		return false
	}
	r.began = time.Time{}
	return true
}

// watch runs in the goroutine of a timer.
func (r *relay) watch() {
	if r.replace() {
		r.serve(r.read())
	}
}

// replace makes the caller the reader if the current work is overdue.
func (r *relay) replace() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.began.IsZero() {
		r.isWatched = false
		return false
	}
	if left := Patience - time.Since(r.began); left > 0 {
		time.AfterFunc(left, r.watch)
		return false
	}
	r.isWatched = false
	r.began = time.Time{}
	r.replacements++
	return true
}
