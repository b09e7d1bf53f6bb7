package broker

import (
	"sync/atomic"
)

// changeLog records changes of the served topics. Guarded by Table.mu, except version.
type changeLog struct {
	version atomic.Uint64 // counts all changes
	changed chan struct{} // closed and replaced by each change

	createdOrDeleted, altered nameRing
}

// reportLocked is called after each change.
func (c *changeLog) reportLocked() {
	c.version.Add(1)
	close(c.changed)
	c.changed = make(chan struct{})
}

// namesKept is the number of names in a nameRing.
const namesKept = 1024

// nameRing keeps the names of the topics that have changed last, without the broker's own.
type nameRing struct {
	names []string
	count uint64 // number of all names so far
}

func (r *nameRing) add(name string) {
	if isInternal(name) {
		return
	}
	if len(r.names) < namesKept {
		r.names = append(r.names, name)
	} else {
		r.names[r.count%namesKept] = name
	}
	r.count++
}

// since returns the names after the first n, and the next n. It returns false if some were overwritten.
func (r *nameRing) since(n uint64) (names []string, next uint64, ok bool) {
	if r.count-n > uint64(len(r.names)) {
		return nil, r.count, false
	}
	for ; n < r.count; n++ {
		names = append(names, r.names[n%namesKept])
	}
	return names, r.count, true
}

// NextChange returns a channel that is closed by the next change of any topic.
func (tt *Table) NextChange() <-chan struct{} {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	return tt.changeLog.changed
}

// ChangeReader follows the changes of a Table. Its zero value is ready. It is not safe for concurrent use.
type ChangeReader struct {
	hasBegun               bool
	creations, alterations uint64 // the counts of the two rings at the last call
}

// Next returns the names of the topics that were created, altered or deleted since the last call. A name may be repeated.
// If isComplete is false, as in the first call, any topic may have changed. Call Table.NextChange before it to miss no change.
func (r *ChangeReader) Next(tt *Table) (names []string, isComplete bool) {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	created, creations, knowsCreated := tt.changeLog.createdOrDeleted.since(r.creations)
	altered, alterations, knowsAltered := tt.changeLog.altered.since(r.alterations)
	isComplete = r.hasBegun && knowsCreated && knowsAltered
	*r = ChangeReader{true, creations, alterations}
	if !isComplete {
		return nil, false
	}
	return append(created, altered...), true
}
