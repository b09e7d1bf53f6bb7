// Package runningsum adds up the counts of many members, such as topics or connections, and measures only the members
// that have changed since the last total.
//
// Members report no amounts, which could drift from their state. They only fire a Trigger after a change, and the next
// total measures them again. Between two totals, each further change costs only one atomic load.
//
// Lock order: Trigger.mu → Sum.mu. Neither is held during a callback, so both may be taken under any other lock.
package runningsum

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// Counts are the numbers of one member, or their sums. The user of a Sum names the indexes.
type Counts [8]int64

// Add adds other counts.
func (c *Counts) Add(other Counts) {
	for i, n := range other {
		c[i] += n
	}
}

func (c *Counts) subtract(other Counts) {
	for i, n := range other {
		c[i] -= n
	}
}

// Sum has the counts of members, which it identifies by keys. Its zero value is empty, and is safe for concurrent use.
type Sum[Key comparable] struct {
	mu    sync.Mutex
	known map[Key]Counts // the unchanged members whose counts are not all zero
	total Counts         // sum of known
	stale map[Key]uint64 // the members to measure, each with the number of its newest mark
	marks uint64
}

// Mark adds a member, or reports that it has changed.
func (s *Sum[Key]) Mark(key Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.markLocked(key)
}

// MarkAll marks all members whose counts are not zero.
func (s *Sum[Key]) MarkAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key := range s.known {
		s.markLocked(key)
	}
	for key := range s.stale {
		s.markLocked(key)
	}
}

func (s *Sum[Key]) markLocked(key Key) {
	s.removeLocked(key)
	if s.stale == nil {
		s.stale = make(map[Key]uint64)
	}
	s.marks++
	s.stale[key] = s.marks
}

// Remove removes a member. A Trigger that it has armed can add it again.
func (s *Sum[Key]) Remove(key Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removeLocked(key)
}

func (s *Sum[Key]) removeLocked(key Key) {
	s.total.subtract(s.known[key])
	delete(s.known, key)
	delete(s.stale, key)
}

// Total returns the sum of all members. It calls measure for the marked ones, without a lock, so concurrent calls do not
// wait for each other.
//
// measure must arm the member's triggers with m before it reads the counts. It returns false if the counts can change
// without a mark, and is then called again for each total.
func (s *Sum[Key]) Total(measure func(key Key, m Marker) (_ Counts, isLasting bool)) Counts {
	s.mu.Lock()
	total, stale := s.total, s.stale
	s.stale = maps.Collect(maps.All(stale)) // a clone would keep the room of the members that were measured
	s.mu.Unlock()
	for key, mark := range stale {
		counts, isLasting := measure(key, member[Key]{s, key})
		total.Add(counts)
		if isLasting {
			s.keep(key, mark, counts)
		}
	}
	return total
}

// keep stores the counts of a member, unless it has got a newer mark.
func (s *Sum[Key]) keep(key Key, mark uint64, counts Counts) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stale[key] != mark {
		return
	}
	delete(s.stale, key)
	if counts == (Counts{}) {
		return
	}
	if s.known == nil {
		s.known = make(map[Key]Counts)
	}
	s.known[key] = counts
	s.total.Add(counts)
}

// Marker marks one member of one Sum.
type Marker interface{ mark() }

type member[Key comparable] struct {
	sum *Sum[Key]
	key Key
}

func (m member[Key]) mark() { m.sum.Mark(m.key) }

// Trigger reports the next change of its owner to the sums that have measured the owner. Its zero value is ready, and is
// safe for concurrent use.
type Trigger struct {
	isArmed atomic.Bool // markers is not empty
	mu      sync.Mutex
	markers []Marker
}

// Arm makes the next Fire mark a member.
func (t *Trigger) Arm(m Marker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !slices.Contains(t.markers, m) {
		t.markers = append(t.markers, m)
	}
	t.isArmed.Store(true)
}

// Fire must be called after each change, or under the lock with which the counts are read. On return, the members are
// marked.
func (t *Trigger) Fire() {
	if t.isArmed.Load() {
		t.markArmed()
	}
}

func (t *Trigger) markArmed() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range t.markers {
		m.mark()
	}
	t.markers = nil
	t.isArmed.Store(false) // last, so that a concurrent Fire waits for the marks
}
