package member

import (
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// state is what the application may do with an Assignment.
type state uint8

const (
	owned   state = iota // may receive records and commit them
	revoked              // may only commit records
	ended                // may do neither, because the partition may belong to another member
)

// Assignment is the ownership of one partition, from an ASSIGN of the server until the member loses the partition. A
// partition that is assigned again gets another Assignment.
type Assignment struct {
	key                 // immutable, as is Start
	Start record.Offset // offset of the first record

	// Guarded by tracker.mu. Invariants: committed <= processed, and pending <= handed.
	state     state
	handed    record.Offset // offset after the last record that the application got, or the target of a later seek
	pending   record.Offset // offset of the first record that the application holds; differs from processed only after a seek
	processed record.Offset // position to commit; it never decreases, because the server refuses a lower position
	committed record.Offset // position that the server has stored
	reached   record.Offset // highest value of handed before a seek
	seeks     int64         // number of seeks; records that were fetched before the last seek are not handed over
}

// process marks the records before next as processed.
func (a *Assignment) process(next record.Offset) {
	a.processed = max(a.processed, next)
	a.pending = max(a.pending, min(next, a.handed))
}

// hasPending reports whether the application holds records that do not count as processed yet.
func (a *Assignment) hasPending() bool { return a.pending < a.handed }

type key struct {
	Topic     string
	Partition partition.ID
}

// Position is the next offset to read in a partition.
type Position struct {
	Topic     string
	Partition partition.ID
	Offset    record.Offset
}

// mark is a position to commit.
type mark struct {
	of   *Assignment
	next record.Offset
}

// tracker stores which partitions are assigned, and how far the application has processed them. It does no I/O.
type tracker struct {
	manual bool // immutable: only commit and commitAll mark records as processed

	mu         sync.Mutex
	current    map[key]*Assignment // guarded by mu; the assignments that have not ended
	generation int64               // guarded by mu; generation of the newest event
	inHand     mark                // guarded by mu; the records that the application is processing; inHand.of is nil if there are none
	moved      chan struct{}       // guarded by mu; closed when inHand changes; nil: no goroutine waits

	inTransaction bool // guarded by mu
	isSuspect     bool // guarded by mu; see Member.SuspectDropped
	// hasUntracked is true if the application may hold records whose positions a transaction cannot store. Guarded by mu.
	hasUntracked bool
}

func (t *tracker) endLocked(a *Assignment) {
	a.state = ended
	t.hasUntracked = t.hasUntracked || a.hasPending()
}

// assign adds assignments. An earlier assignment of the same partition ends.
func (t *tracker) assign(generation int64, positions []Position) []*Assignment {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.generation = generation
	all := make([]*Assignment, len(positions))
	for i, p := range positions {
		a := &Assignment{key: key{p.Topic, p.Partition}, Start: p.Offset, handed: p.Offset, pending: p.Offset, processed: p.Offset, committed: p.Offset}
		if earlier := t.current[a.key]; earlier != nil {
			t.endLocked(earlier)
		}
		t.current[a.key], all[i] = a, a
	}
	return all
}

// revoke ends the delivery of partitions and returns their assignments.
func (t *tracker) revoke(generation int64, positions []Position) []*Assignment {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.generation = generation
	var all []*Assignment
	for _, p := range positions {
		if a := t.current[key{p.Topic, p.Partition}]; a != nil {
			a.state = revoked
			all = append(all, a)
		}
	}
	return all
}

// revokeAll ends the delivery of all partitions.
func (t *tracker) revokeAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.current {
		a.state = revoked
	}
}

// end ends assignments. It returns false if one of them had already ended.
func (t *tracker) end(all ...*Assignment) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	current := true
	for _, a := range all {
		if a.state == ended {
			current = false
			continue
		}
		t.endLocked(a)
		delete(t.current, a.key)
	}
	return current
}

// endAll ends all assignments. It returns true if some processed records were not committed.
func (t *tracker) endAll() (uncommitted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.current {
		t.endLocked(a)
		uncommitted = uncommitted || a.committed < a.processed
	}
	clear(t.current)
	return uncommitted
}

// handOver reports whether the application may get the records of an assignment below the offset next. The application
// asks for more records, so it has processed the earlier ones. seeks is the value of a.seeks at the time of the fetch.
func (t *tracker) handOver(a *Assignment, seeks int64, next record.Offset) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.finishLocked()
	if a.state != owned || a.seeks != seeks {
		return false
	}
	a.handed, t.inHand = next, mark{a, next}
	return true
}

// seek sets the next record to hand over in partitions, and returns their assignments. After an error, none has moved.
func (t *tracker) seek(positions []Position) ([]*Assignment, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make([]*Assignment, len(positions))
	for i, p := range positions {
		a := t.current[key{p.Topic, p.Partition}]
		switch {
		case a == nil || a.state != owned:
			return nil, errNotOwner(p.Topic, p.Partition)
		case t.inTransaction && a.hasPending():
			return nil, fault.Invalid("%s/%d has records in an open transaction; seek after Transact has returned", p.Topic, p.Partition)
		}
		all[i] = a
	}
	for i, a := range all {
		t.seekLocked(a, positions[i].Offset)
	}
	return all, nil
}

func (t *tracker) seekLocked(a *Assignment, to record.Offset) {
	if !a.hasPending() || to < a.pending {
		a.pending = to
	}
	a.reached = max(a.reached, a.handed)
	a.handed = to
	a.seeks++
	switch {
	case t.inHand.of == a: // no commit may pass these records before the application has finished them
		t.inHand.next = to
	case !t.manual:
		a.process(to)
	}
}

// next returns the offset of the next record to hand over, and the number of seeks.
func (t *tracker) next(a *Assignment) (_ record.Offset, seeks int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return a.handed, a.seeks
}

// finish marks the records that the application got last as processed.
func (t *tracker) finish() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.finishLocked()
}

func (t *tracker) finishLocked() {
	done := t.inHand
	if done.of == nil {
		return
	}
	t.inHand = mark{}
	if !t.manual {
		done.of.process(done.next)
	}
	if t.moved != nil {
		close(t.moved)
		t.moved = nil
	}
}

// processing returns a channel that is closed when the application has processed its current records. It returns nil if
// these records belong to other partitions.
func (t *tracker) processing(all []*Assignment) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.inHand.of == nil || !slices.Contains(all, t.inHand.of) {
		return nil
	}
	if t.moved == nil {
		t.moved = make(chan struct{})
	}
	return t.moved
}

// process marks the records before the given positions as processed, because the application has called Commit. It
// returns the positions to commit. It leaves out partitions that are not assigned any more, and returns the first of
// these as stale.
func (t *tracker) process(positions []Position) (marks []mark, stale *Position) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, p := range positions {
		a := t.current[key{p.Topic, p.Partition}]
		if a == nil || p.Offset > max(a.handed, a.reached) { // the position is from an earlier assignment
			if stale == nil {
				stale = &positions[i]
			}
			continue
		}
		a.process(p.Offset)
		marks = append(marks, mark{a, p.Offset})
	}
	return marks, stale
}

// processAll marks all records that the application got as processed. It returns the positions to commit.
func (t *tracker) processAll() []mark {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.current {
		a.process(a.handed)
	}
	return t.uncommittedLocked()
}

// uncommitted returns the positions to commit, and the generation for the COMMIT.
func (t *tracker) uncommitted() ([]mark, int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.uncommittedLocked(), t.generation
}

func (t *tracker) uncommittedLocked() []mark {
	var marks []mark
	for _, a := range t.current {
		if a.committed < a.processed {
			marks = append(marks, mark{a, a.processed})
		}
	}
	return marks
}

// commit marks positions as stored by the server.
func (t *tracker) commit(marks []mark) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range marks {
		m.of.committed = max(m.of.committed, m.next)
	}
}

// progress reports whether all positions are stored. lost is an assignment that has ended before its position was
// stored.
func (t *tracker) progress(marks []mark) (stored bool, lost *Assignment) {
	t.mu.Lock()
	defer t.mu.Unlock()
	stored = true
	for _, m := range marks {
		if m.of.committed < m.next {
			stored = false
			if m.of.state == ended {
				return false, m.of
			}
		}
	}
	return stored, nil
}

// processed returns the offset after the last processed record.
func (t *tracker) processed(a *Assignment) record.Offset {
	t.mu.Lock()
	defer t.mu.Unlock()
	return a.processed
}

// positions returns the offset after the last record that the application got, for each partition that it owns.
func (t *tracker) positions() []Position {
	t.mu.Lock()
	defer t.mu.Unlock()
	var list []Position
	for _, a := range t.current {
		if a.state == owned {
			list = append(list, Position{a.Topic, a.Partition, a.handed})
		}
	}
	return list
}
