package filelog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Roll implements storage.Store.
func (s *Store) Roll(ctx context.Context, r storage.RollRequest) (storage.Lease, error) {
	if err := check(r.Partition); err != nil {
		return storage.Lease{}, err
	}
	p, err := s.enter(ctx, r.Partition.String())
	if err != nil {
		return storage.Lease{}, err
	}
	defer s.leave(p)
	l, err := s.roll(p, r)
	if err != nil {
		return storage.Lease{}, fmt.Errorf("roll %s: %w", p.name, withFull(err))
	}
	s.spares.push(p.name)
	s.tidying.push(p.name)
	failpoint.Hit("plugin.roll.leased")
	return l, nil
}

func (s *Store) roll(p *part, r storage.RollRequest) (storage.Lease, error) {
	p.mu.Lock()
	st := &p.state
	if st.last != nil && sameRoll(*st.last, r) && st.held && st.which.TopicID == r.Partition.TopicID {
		lease, base := st.lease, st.active().Base
		p.mu.Unlock()
		return s.rolledAlready(p, lease, base)
	}
	err := st.checkLease(r.Instance, r.Lease)
	if err == nil && st.which.TopicID != r.Partition.TopicID {
		err = storage.ErrNotOpen
	}
	var active segment
	if err == nil {
		active = *st.active()
	}
	spare := st.spare
	p.mu.Unlock()
	if err != nil {
		return storage.Lease{}, err
	}
	if r.Position <= 0 || r.Next <= active.Base {
		return storage.Lease{}, fmt.Errorf("%w: seal segment %d at position %d, next offset %d", ErrInvalid, active.Base, r.Position, r.Next)
	}
	if err := checkEntries(r.Entries, storage.Segment{Base: active.Base, Next: r.Next, Size: r.Position}); err != nil {
		return storage.Lease{}, err
	}
	dir := s.disk.partition(p.name)
	info, err := s.disk.fs.Stat(segmentPath(dir, active.Base))
	if err != nil {
		return storage.Lease{}, err
	}
	if info.Size != r.Position || info.Dev != active.dev || info.Ino != active.ino {
		return storage.Lease{}, fmt.Errorf("%w: segment %d has %d bytes, to be sealed at %d", storage.ErrHeldMismatch, active.Base, info.Size, r.Position)
	}
	return s.nextSegment(p, dir, r, spare)
}

// sameRoll reports whether a repeats b.
func sameRoll(a, b storage.RollRequest) bool {
	return a.Partition == b.Partition && a.Instance == b.Instance && a.Lease == b.Lease &&
		a.Position == b.Position && a.Next == b.Next && a.MaxTimestamp == b.MaxTimestamp
}

// rolledAlready answers a repeated Roll whose first answer was lost. It returns the same lease if the core has not used
// it yet.
func (s *Store) rolledAlready(p *part, epoch storage.LeaseEpoch, base record.Offset) (storage.Lease, error) {
	f, info, err := s.openLent(segmentPath(s.disk.partition(p.name), base))
	if err != nil {
		return storage.Lease{}, err
	}
	if info.Size != 0 {
		return storage.Lease{}, errors.Join(storage.ErrLeaseStale, f.Close())
	}
	return storage.Lease{Epoch: epoch, Base: base, Next: base, MaxTimestamp: -1, Dev: info.Dev, Ino: info.Ino, File: f}, nil
}

// nextSegment creates the next segment durably, from the spare file if there is one, and lends it.
func (s *Store) nextSegment(p *part, dir string, r storage.RollRequest, spare bool) (storage.Lease, error) {
	failpoint.Hit("plugin.roll.checked")
	path := segmentPath(dir, r.Next)
	err := error(fs.ErrNotExist)
	if spare {
		err = s.disk.fs.Rename(filepath.Join(dir, spareName), path)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = s.withReserve(func() error { return s.disk.create(path, nil) })
	}
	if errors.Is(err, fs.ErrExist) {
		err = s.mustBeEmpty(path) // an earlier Roll has created the segment and failed later
	}
	if err != nil {
		return storage.Lease{}, err
	}
	failpoint.Hit("plugin.roll.named")
	f, info, err := s.openLent(path)
	if err != nil {
		return storage.Lease{}, err
	}
	if err := s.disk.fs.SyncDir(dir); err != nil {
		// A second sync could succeed although the name is not on disk. So the partition refuses further calls until it
		// is opened again.
		p.mu.Lock()
		p.state.failed = fmt.Errorf("an earlier sync failed: %w", err)
		p.mu.Unlock()
		return storage.Lease{}, errors.Join(err, f.Close())
	}
	failpoint.Hit("plugin.roll.synced")
	p.mu.Lock()
	defer p.mu.Unlock()
	st := &p.state
	sealed := st.active()
	sealed.x.note(r.Entries)
	r.Entries = nil // stored to recognise a repeated request
	sealed.grow(r.Position, r.Next, s.clock.now())
	sealed.Next, sealed.Size = r.Next, r.Position
	st.date(r.Age, s.clock.now())
	sealed.MaxTimestamp, st.unstamped = max(sealed.MaxTimestamp, r.MaxTimestamp), true
	st.sealing++
	st.noted = max(st.noted, r.Next)
	st.segments = append(st.segments, &segment{
		Segment: storage.Segment{Base: r.Next, Next: r.Next, MaxTimestamp: -1}, dev: info.Dev, ino: info.Ino, x: noIndexes(),
	})
	st.lease, st.last, st.spare = s.nextLease(r.Lease), &r, false
	return storage.Lease{
		Epoch: st.lease, Base: r.Next, Next: r.Next, MaxTimestamp: -1, Dev: info.Dev, Ino: info.Ino, File: f,
	}, nil
}

func (s *Store) mustBeEmpty(path string) error {
	info, err := s.disk.fs.Stat(path)
	if err == nil && (!info.Regular || info.Size != 0) {
		err = fmt.Errorf("%w: %s is there already and not empty", storage.ErrHeldMismatch, path)
	}
	return err
}

// spareAfterBytes is the size from which a first segment gets a spare. Many partitions never grow that large, and a spare
// costs two syncs.
const spareAfterBytes = 16 << 10

// makeSpare prepares the segment that the next Roll of a partition will need.
func (s *Store) makeSpare(ctx context.Context, name string) {
	p, err := s.enter(ctx, name)
	if err != nil {
		return // the store is stopping
	}
	defer s.leave(p)
	p.mu.Lock()
	wanted := p.state.held && !p.state.spare && p.state.failed == nil
	p.mu.Unlock()
	if !wanted {
		return
	}
	dir := s.disk.partition(name)
	path := filepath.Join(dir, spareName)
	err = s.disk.create(path, nil)
	if errors.Is(err, fs.ErrExist) {
		err = s.mustBeEmpty(path)
	}
	failpoint.Hit("plugin.spare.made")
	if err == nil {
		err = s.disk.fs.SyncDir(dir)
	}
	if err != nil {
		// The next Roll creates its own segment or returns the error.
		s.workerFailed("make a spare segment for "+name, err)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state.spare = true
}

// Note implements storage.Store.
func (s *Store) Note(_ context.Context, n storage.Note) error {
	p, err := s.find(n.Partition)
	if err != nil {
		return err
	}
	failpoint.Hit("plugin.note.begun")
	wantsSpare, err := p.note(n, s.clock.now())
	if err != nil {
		return fmt.Errorf("note for %s: %w", p.name, err)
	}
	if wantsSpare {
		s.spares.push(p.name)
	}
	s.tidying.push(p.name)
	failpoint.Hit("plugin.note.taken")
	if s.reserve.spent.Load() { // otherwise records would use the space that the reserve needs
		return fmt.Errorf("%w: the reserve is used up", storage.ErrFull)
	}
	return nil
}

func (p *part) note(n storage.Note, now int64) (wantsSpare bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	st := &p.state
	if err := st.checkLease(n.Instance, n.Lease); err != nil {
		return false, err
	}
	g := st.active()
	if n.Position < 0 || n.Next < g.Base || (n.Position == 0) != (n.Next == g.Base) {
		return false, fmt.Errorf("%w: position %d, next offset %d", ErrInvalid, n.Position, n.Next)
	}
	if err := checkEntries(n.Entries, storage.Segment{Base: g.Base, Next: n.Next, Size: n.Position}); err != nil {
		return false, err
	}
	g.x.note(n.Entries)
	for _, e := range n.Entries {
		g.MaxTimestamp = max(g.MaxTimestamp, e.MaxTimestamp)
	}
	st.unstamped = st.unstamped || n.Position > g.Size
	if g.grow(n.Position, n.Next, now); n.Position == g.Size {
		st.date(n.Age, now)
	}
	st.noted = max(st.noted, n.Next)
	return !st.spare && g.Size >= spareAfterBytes, nil
}

// checkEntries returns an error unless the entries are in order and within the synced part of their segment.
func checkEntries(entries []storage.Entry, g storage.Segment) error {
	for i, e := range entries {
		inOrder := i == 0 || e.Position > entries[i-1].Position && e.Last > entries[i-1].Last
		if e.Position < 0 || e.Position >= g.Size || e.Last < g.Base || e.Last >= g.Next || !inOrder {
			return fmt.Errorf("%w: entry %d of offset %d at position %d", ErrInvalid, i, e.Last, e.Position)
		}
	}
	return nil
}

// Close implements storage.Store.
func (s *Store) Close(ctx context.Context, r storage.CloseRequest) error {
	if err := check(r.Partition); err != nil {
		return err
	}
	p, err := s.enter(ctx, r.Partition.String())
	if err != nil {
		return err
	}
	defer s.leave(p)
	p.mu.Lock()
	defer p.mu.Unlock()
	st := &p.state
	if !st.held || st.which.TopicID != r.Partition.TopicID {
		return nil
	}
	if st.instance != r.Instance || st.lease != r.Lease {
		return fmt.Errorf("close %s: %w: %d, not %d of %q", p.name, storage.ErrLeaseStale, st.lease, r.Lease, r.Instance)
	}
	st.held = false
	if g := st.active(); r.Position > g.Size && r.Next > g.Next {
		st.unstamped = true
		g.grow(r.Position, r.Next, s.clock.now())
	}
	st.date(r.Age, s.clock.now())
	// If the core has synced the whole log, its next Open needs no scan.
	st.parked = r.Position == st.active().Size && r.Next == st.active().Next
	if st.parked {
		st.noted = max(st.noted, r.Next)
	}
	s.tidying.push(p.name)
	return nil
}
