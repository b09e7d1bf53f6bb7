// Package waitlist waits for new records on behalf of many readers, with one goroutine per topic instead of one per
// reader.
//
// A reader that has read everything adds itself and ends its goroutine. When the topic changes, all its readers are
// resumed.
package waitlist

import (
	"sync"

	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// Reader is resumed once after each Add, unless it was removed before. Resume must not block.
type Reader interface{ Resume() }

// Topic holds the changes that a reader waits for.
type Topic struct {
	ID         string
	Partitions []*commitlog.Partition
	Altered    <-chan struct{} // closed when the topic has changed
	Gone       <-chan struct{} // closed when it was deleted
}

// List is safe for concurrent use. The zero value is ready.
type List struct {
	mu     sync.Mutex
	topics map[string]*waiters // by id
	tasks  sync.WaitGroup
}

// waiters are the waiting readers of one topic.
type waiters struct {
	readers map[Reader]struct{}
	stop    chan struct{} // closed when there are no readers left
}

// Add resumes r when one of the partitions or the topic changes. If busy returns true after the watch has started, Add
// does nothing and returns false. After true, the caller must not use r, which may already be running.
func (l *List) Add(t Topic, r Reader, busy func() bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if w := l.topics[t.ID]; w != nil {
		if busy() {
			return false
		}
		w.readers[r] = struct{}{}
		return true
	}
	wake := make(chan struct{}, 1)
	for _, part := range t.Partitions {
		part.Watch(wake)
	}
	if busy() {
		t.unwatch(wake)
		return false
	}
	w := &waiters{readers: map[Reader]struct{}{r: {}}, stop: make(chan struct{})}
	if l.topics == nil {
		l.topics = make(map[string]*waiters)
	}
	l.topics[t.ID] = w
	l.tasks.Go(func() { l.watch(w, t, wake) })
	return true
}

func (t *Topic) unwatch(wake chan struct{}) {
	for _, part := range t.Partitions {
		part.Unwatch(wake)
	}
}

// Remove undoes an Add. It returns false if r was already resumed, or is not in the list.
func (l *List) Remove(topicID string, r Reader) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := l.topics[topicID]
	if w == nil {
		return false
	}
	if _, waits := w.readers[r]; !waits {
		return false
	}
	if delete(w.readers, r); len(w.readers) == 0 {
		delete(l.topics, topicID)
		close(w.stop)
	}
	return true
}

// Wait returns when the list is empty.
func (l *List) Wait() { l.tasks.Wait() }

// watch waits for a change of the topic and resumes its readers.
func (l *List) watch(w *waiters, t Topic, wake chan struct{}) {
	select {
	case <-wake:
	case <-t.Altered:
	case <-t.Gone:
	case <-w.stop:
	}
	t.unwatch(wake)
	for r := range l.dequeue(w, t.ID) {
		r.Resume()
	}
}

// dequeue removes w and returns the readers that are left.
func (l *List) dequeue(w *waiters, topicID string) map[Reader]struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.topics[topicID] == w {
		delete(l.topics, topicID)
	}
	readers := w.readers
	w.readers = nil
	return readers
}
