package filelog

import (
	"context"
	"fmt"
	"sync"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// part is the directory of one partition, such as "orders-2". turn allows one call at a time to change its files and is
// held during I/O. mu guards the state and is never held during I/O.
type part struct {
	name  string
	turn  chan struct{} // one slot, taken by the call that works on the files
	users int           // calls that have the turn or wait for it; guarded by Store.mu

	mu     sync.Mutex
	state  state // guarded by mu
	untidy bool  // background work must be done when the turn is free; guarded by mu
}

// state describes an open partition. The zero value means that the partition is not open.
type state struct {
	which    storage.Partition
	instance string
	lease    storage.LeaseEpoch   // the newest lease
	held     bool                 // the core has the lease
	last     *storage.RollRequest // the newest Roll, to recognise a repeated one
	spare    bool                 // next.spare is ready
	failed   error                // why calls are refused until the next Open, or nil
	parked   bool                 // not held, and the core has synced everything

	epochs   kafkalog.Epochs // content of the epoch checkpoint
	logStart record.Offset
	// noted is the offset below which everything is synced, according to the core. point is the recovery point, below
	// which recovery does not scan. It follows noted, but does not pass a segment whose indexes are not on disk.
	// Invariant: point <= noted.
	noted, point record.Offset
	// segments are in ascending order, without gaps. The last one is active. Its size and end are those in the core's
	// last note. If segments is empty, the partition is not open.
	segments []*segment
	// sealing is the number of segments before the active one whose indexes are not complete yet.
	sealing   int
	unstamped bool // the file segment-times lacks a write time
	stamps    stampFile
}

// segment is one file of a partition. The core may have written more to the active segment than is recorded here.
type segment struct {
	storage.Segment
	dev, ino uint64 // only for the active segment
	x        indexes
	// When the first and the last record were written, in milliseconds of the retention clock. The core reports writes
	// with a delay of about a second, or later with their age. Retention decides by stamp.
	since, stamp int64
	replaced     bool // by a Swap, which may still be changing the files
}

// grow applies the core's report of how far it has written.
func (g *segment) grow(size int64, next record.Offset, now int64) {
	if size <= g.Size {
		return // an older note was repeated
	}
	if g.Size == 0 {
		g.since = now
	}
	g.Size, g.Next, g.stamp = size, next, now
}

// date applies the age that the core reports for copied records, and for records that it reports late.
func (st *state) date(age storage.Age, now int64) {
	if g := st.active(); age != (storage.Age{}) && g.Size > 0 {
		g.since, g.stamp, st.unstamped = now-max(0, age.First.Milliseconds()), now-max(0, age.Last.Milliseconds()), true
	}
}

func (st *state) active() *segment { return st.segments[len(st.segments)-1] }

// advance raises the recovery point as far as possible.
func (st *state) advance() {
	limit := st.noted
	if st.sealing > 0 {
		limit = min(limit, st.segments[len(st.segments)-1-st.sealing].Base)
	}
	st.point = max(st.point, limit)
}

// checkLease returns an error unless the call uses the newest lease.
func (st *state) checkLease(instance string, lease storage.LeaseEpoch) error {
	switch {
	case len(st.segments) == 0:
		return storage.ErrNotOpen
	case st.failed != nil:
		return st.failed
	case !st.held || st.instance != instance || st.lease != lease:
		return fmt.Errorf("%w: %d, not %d of %q", storage.ErrLeaseStale, st.lease, lease, instance)
	}
	return nil
}

// enter waits until no other call works on the partition's files. The caller must then call leave.
// A stopped store refuses, because its successor may already work on the files.
func (s *Store) enter(ctx context.Context, name string) (*part, error) {
	p, err := s.awaitTurn(ctx, name)
	if err == nil && s.stopped.Load() {
		s.leave(p)
		return nil, storage.ErrGone
	}
	return p, err
}

func (s *Store) awaitTurn(ctx context.Context, name string) (*part, error) {
	s.mu.Lock()
	p := s.parts[name]
	if p == nil {
		p = &part{name: name, turn: make(chan struct{}, 1)}
		s.parts[name] = p
	}
	p.users++
	s.mu.Unlock()
	select {
	case p.turn <- struct{}{}:
		return p, nil
	case <-ctx.Done():
		s.forget(p)
		return nil, fmt.Errorf("%s is busy: %w", name, context.Cause(ctx))
	}
}

// enterAtOnce works like enter but does not wait. If the partition is busy, it returns false, and the partition is
// tidied later.
func (s *Store) enterAtOnce(name string) (*part, bool) {
	s.mu.Lock()
	p := s.parts[name]
	if p == nil {
		s.mu.Unlock()
		return nil, false
	}
	p.users++
	s.mu.Unlock()
	// Try twice: the call that has the turn may end just before it would see untidy.
	for range 2 {
		select {
		case p.turn <- struct{}{}:
			return p, true
		default:
		}
		p.mu.Lock()
		p.untidy = true
		p.mu.Unlock()
	}
	s.forget(p)
	return nil, false
}

func (s *Store) leave(p *part) {
	<-p.turn
	p.mu.Lock()
	untidy := p.untidy
	p.untidy = false
	p.mu.Unlock()
	if untidy {
		s.tidying.push(p.name)
	}
	s.forget(p)
}

// forget drops a partition that is neither open nor in use.
func (s *Store) forget(p *part) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.users--
	if p.users == 0 && !p.isOpen() {
		delete(s.parts, p.name)
	}
}

func (p *part) isOpen() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.state.segments) > 0
}

// find returns an open partition without waiting for its turn.
func (s *Store) find(which storage.Partition) (*part, error) {
	s.mu.Lock()
	p := s.parts[which.String()]
	s.mu.Unlock()
	if p == nil || !p.isOpen() {
		return nil, fmt.Errorf("%s: %w", which, storage.ErrNotOpen)
	}
	return p, nil
}
