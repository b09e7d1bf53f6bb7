package coordinator

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// storedProgress is what the log has of the acknowledgements in a partition. It has its own lock, because the state log
// must not wait for the group.
type storedProgress struct {
	isRefused atomic.Bool // the last entry was not stored

	mu     sync.Mutex
	next   record.Offset
	done   group.Ranges // above next
	copies map[record.Offset]group.Copy
}

// note takes the outcome of an entry.
func (s *storedProgress) note(e *entry.Position, isStored bool) {
	s.isRefused.Store(!isStored)
	if !isStored {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.Reset {
		s.done = s.done[:0]
		s.copies = entry.CopiesIn(e.Copies)
	}
	for _, off := range e.Uncopied {
		delete(s.copies, off)
	}
	for _, r := range e.Done {
		s.done = s.done.Add(group.Range{From: r[0], To: r[1]})
	}
	s.next = e.Next
	s.done = s.done.From(e.Next)
}

func (s *storedProgress) position() record.Offset {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.next
}

// finished returns all offsets that are stored as done.
func (s *storedProgress) finished() group.Ranges {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.done).Add(group.Range{To: s.next})
}

// reportedLocked returns the position and the finished records above it, for lags and backups. These include the
// acknowledgements that are about to be stored, unless the log refuses them. The caller must not change the result.
func (p *sharedPartition) reportedLocked() (next record.Offset, done group.Ranges) {
	next = p.records.Position()
	done = p.records.DoneAbove()
	if !p.stored.isRefused.Load() {
		return next, done
	}
	stored := p.stored.finished()
	if p.log != nil { // a work queue deletes finished records even on a full disk
		stored = stored.Add(group.Range{To: p.log.Log().LogStart()})
	}
	finished := slices.Clone(done).Add(group.Range{To: next})
	refused := finished.Without(stored)
	if len(refused) > 0 {
		next = min(next, refused[0].From)
	}
	return next, finished.Without(refused).From(next)
}

// reportedCopiesLocked works like reportedLocked for the redriven records that are not finished.
func (p *sharedPartition) reportedCopiesLocked() map[record.Offset]group.Copy {
	if !p.stored.isRefused.Load() {
		return p.records.Copies()
	}
	p.stored.mu.Lock()
	defer p.stored.mu.Unlock()
	all := make(map[record.Offset]group.Copy)
	maps.Copy(all, p.stored.copies)
	maps.Copy(all, p.records.Copies())
	return all
}

// revivedLocked counts the redriven records that are not finished, although reportedLocked includes them.
func (p *sharedPartition) revivedLocked() (n int64) {
	if !p.stored.isRefused.Load() {
		return p.records.Revived()
	}
	next, done := p.reportedLocked()
	for off := range p.reportedCopiesLocked() {
		if off < next || done.Contains(off) || group.IsSpare(off) {
			n++
		}
	}
	return n
}
