package filelog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// errUnfinished means that a truncation has failed half-way, and the partition must be opened again.
var errUnfinished = errors.New("an earlier truncation was not finished")

// Truncate implements storage.Keeper.
func (s *Store) Truncate(ctx context.Context, r storage.TruncateRequest) (storage.Opened, error) {
	if err := check(r.Partition); err != nil {
		return storage.Opened{}, err
	}
	p, err := s.enter(ctx, r.Partition.String())
	if err != nil {
		return storage.Opened{}, err
	}
	defer s.leave(p)
	opened, err := s.truncate(ctx, p, r)
	if err != nil {
		return storage.Opened{}, fmt.Errorf("truncate %s: %w", p.name, withFull(err))
	}
	return opened, nil
}

func (s *Store) truncate(ctx context.Context, p *part, r storage.TruncateRequest) (storage.Opened, error) {
	st, err := s.truncatable(ctx, p, r)
	if err != nil {
		return storage.Opened{}, err
	}
	dir := s.disk.partition(p.name)
	at, position, err := s.boundary(ctx, dir, &st, r.Next)
	if err != nil {
		return storage.Opened{}, err
	}
	old, known, err := s.epochs(dir)
	if err == nil && !known {
		err = fmt.Errorf("%w: the leader epoch checkpoint is gone", ErrInvalid)
	}
	if latest, ok := old.ClipEnd(r.Next).Latest(); err == nil && ok && latest.Epoch > r.Epoch {
		err = fmt.Errorf("%w: leader epoch %d is older than %d, which stays in the log", ErrInvalid, r.Epoch, latest.Epoch)
	}
	if err != nil {
		return storage.Opened{}, err
	}
	// Until the truncation is complete, only recovery can find the end of the log. Remaining sealed segments can still
	// be read.
	p.mu.Lock()
	p.state.segments, p.state.sealing, p.state.failed = p.state.segments[:at+1:at+1], 0, errUnfinished
	p.mu.Unlock()
	failpoint.Hit("plugin.truncate.begun")
	if err := s.lowerRecoveryPoint(ctx, r.Partition, r.Next); err != nil {
		return storage.Opened{}, err
	}
	failpoint.Hit("plugin.truncate.lowered")
	if err := s.dropEnd(ctx, dir, &st, at, position); err != nil {
		return storage.Opened{}, err
	}
	failpoint.Hit("plugin.truncate.dropped")
	if st.epochs, err = s.beginEpoch(dir, old, old.ClipEnd(r.Next), kafkalog.EpochEntry{Epoch: r.Epoch, Start: r.Next}); err != nil {
		return storage.Opened{}, err
	}
	failpoint.Hit("plugin.truncate.clipped")
	opened, st, err := s.grant(storage.OpenRequest{Partition: r.Partition, Instance: r.Instance}, st)
	if err != nil {
		return storage.Opened{}, err
	}
	p.mu.Lock()
	p.state = st
	p.mu.Unlock()
	s.tidying.push(p.name)
	return opened, nil
}

// truncatable checks that the core has returned the partition's lease, completes the background work on the partition,
// and returns its state.
func (s *Store) truncatable(ctx context.Context, p *part, r storage.TruncateRequest) (state, error) {
	p.mu.Lock()
	st := p.state
	p.mu.Unlock()
	err := st.checkInstance(r.Partition, r.Instance)
	switch {
	case err != nil:
		return state{}, err
	case st.held:
		return state{}, storage.ErrLeaseHeld
	case st.lease != r.Lease:
		return state{}, fmt.Errorf("%w: %d, not %d", storage.ErrLeaseStale, st.lease, r.Lease)
	case !st.parked:
		return state{}, fmt.Errorf("%w: where the log ends was not told when it was closed", ErrInvalid)
	case r.Next < st.logStart || r.Next > st.active().Next:
		return state{}, fmt.Errorf("%w: truncate [%d, %d) to %d", storage.ErrOffsetOutOfRange, st.logStart, st.active().Next, r.Next)
	}
	if err := s.tidy(ctx, p); err != nil {
		return state{}, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	st = p.state
	st.segments = slices.Clone(st.segments)
	return st, nil
}

// boundary finds the place where the truncated log ends. It returns the index of the last segment, and a position
// between two batches in it.
func (s *Store) boundary(ctx context.Context, dir string, st *state, next record.Offset) (at int, position int64, err error) {
	at = len(st.segments) - 1
	for at > 0 && st.segments[at].Base > next {
		at--
	}
	g := st.segments[at]
	if next == g.Base {
		return at, 0, nil
	}
	if next == g.Next {
		return at, g.Size, nil
	}
	f, err := s.disk.fs.Open(segmentPath(dir, g.Base), vfs.Read)
	if err != nil {
		return 0, 0, err
	}
	defer func() { _ = f.Close() }() // only read
	from, _ := s.disk.floor(dir, g.Base, next, g.x.offsets)
	w := walk{file: f, segment: g.Segment}
	position, base, err := w.find(ctx, from, next)
	if err != nil && from.Position > 0 {
		position, base, err = w.find(ctx, kafkalog.IndexEntry{}, next)
	}
	if err == nil && base != next {
		err = fmt.Errorf("%w: offset %d lies inside the batch of %d", ErrInvalid, next, base)
	}
	return at, position, err
}

// dropEnd removes everything after a position in one segment, and all later segments. The old file is not changed,
// because readers may have it open.
func (s *Store) dropEnd(ctx context.Context, dir string, st *state, at int, position int64) error {
	var later []found
	for _, g := range st.segments[at+1:] {
		later = append(later, found{base: g.Base, size: g.Size})
	}
	if err := s.disk.removeHighest(dir, later); err != nil {
		return err
	}
	was := st.segments[at]
	st.segments = st.segments[:at+1]
	g := &segment{Segment: storage.Segment{Base: was.Base, Next: was.Base, MaxTimestamp: -1}, x: was.x, since: was.since, stamp: was.stamp}
	st.segments[at] = g
	st.sealing, st.unstamped, st.stamps = 0, true, stampFile{}
	if position == was.Size {
		g.Segment = was.Segment
	} else if err := s.disk.shortenByCopy(dir, was.Base, position); err != nil {
		return err
	}
	if position == 0 {
		g.x = noIndexes()
		st.noted, st.point = g.Next, min(st.point, g.Next)
		return s.disk.removeIndexes(dir, g.Base)
	}
	if position < was.Size {
		if err := s.measure(ctx, dir, g, position); err != nil {
			return err
		}
	}
	st.noted, st.point = g.Next, min(st.point, g.Next)
	return nil
}

// measure reads the remaining size bytes of a shortened segment, corrects its indexes, and updates g.
func (s *Store) measure(ctx context.Context, dir string, g *segment, size int64) error {
	end := g.Segment
	end.Size, end.Next = size, math.MaxInt64
	w := &indexer{disk: s.disk, dir: dir, base: g.Base, x: s.disk.loadIndexes(dir, g.Base, size, math.MaxInt64)}
	err := s.fill(ctx, w, end, true)
	if errors.Is(err, errIndexMismatch) {
		*w = indexer{disk: s.disk, dir: dir, base: g.Base, x: noIndexes()}
		err = s.fill(ctx, w, end, true)
	}
	if err == nil {
		err = s.withReserve(func() error {
			again := *w
			return again.flush(false)
		})
	}
	if err != nil {
		return err
	}
	g.Size, g.Next, g.MaxTimestamp, g.x = size, w.next, w.x.latest.MaxTimestamp, w.x
	return nil
}
