package memory

import (
	"context"
	"errors"
	"fmt"
	"sort"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Roll implements storage.Store. ErrFull where the next segment does not fit into the cap; the active one stays as it is.
func (s *Store) Roll(_ context.Context, r storage.RollRequest) (storage.Lease, error) {
	p, err := s.lockOpen(r.Partition)
	if err != nil {
		return storage.Lease{}, err
	}
	defer p.mu.Unlock()
	if p.held && p.rolled.lease == p.lease && p.rolled.is(r) {
		return p.lend()
	}
	if p.instance != r.Instance || p.lease != r.Lease || !p.held {
		return storage.Lease{}, storage.ErrLeaseStale
	}
	a := p.active()
	info, err := a.file.Stat()
	switch {
	case err != nil:
		return storage.Lease{}, err
	case r.Position <= 0 || r.Next <= a.base || r.Next > a.base+segmentRecords:
		return storage.Lease{}, fmt.Errorf("%w: roll of segment %d at %d to %d", storage.ErrInvalid, a.base, r.Position, r.Next)
	case info.Size != r.Position:
		return storage.Lease{}, fmt.Errorf("%w: segment %d has %d bytes, not %d", storage.ErrHeldMismatch, a.base, info.Size, r.Position)
	}
	if err := s.checkBacklog(p); err != nil {
		return storage.Lease{}, err
	}
	counted := a.counted
	_ = s.charge(a, r.Position, true)
	if r.Position > a.size {
		a.written = s.now()
	}
	if err := s.add(p, r.Next, p.size, s.frees(p, r)); err != nil {
		_ = s.charge(a, counted, true)
		return storage.Lease{}, err
	}
	a.next, a.size, a.maxTimestamp = r.Next, r.Position, r.MaxTimestamp
	p.lease++
	p.rolled = rolled{request: r, lease: p.lease}
	return p.lend()
}

// checkBacklog limits a partition whose old segments retention cannot delete, as during an open transaction. It may use
// only the lower half of the cap, so that the other partitions can still roll.
func (s *Store) checkBacklog(p *part) error {
	var sealed int64
	for i := 1; i < len(p.segments)-1; i++ { // the core can keep an oversized first segment until later ones replace it
		sealed += p.segments[i].size
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.rule == nil || sealed <= p.rule.BytesMax() || s.used+p.size <= s.cap/2 {
		return nil
	}
	return fmt.Errorf("%w: the partition exceeds retention.bytes, probably because of an open transaction, and half of the cap of %d bytes is in use",
		storage.ErrFull, s.cap)
}

// frees reports whether the segment that r seals will be deleted next. Then the roll must succeed although the memory
// is used up, because only this deletion frees some.
func (s *Store) frees(p *part, r storage.RollRequest) bool {
	total := r.Position - p.active().size
	for _, seg := range p.segments {
		total += seg.size
	}
	return r.Next <= p.start || p.rule != nil && p.rule.Expired(total, r.Position, s.now().Sub(p.active().written))
}

// is reports whether r asks for the same again.
func (done rolled) is(r storage.RollRequest) bool {
	d := done.request
	return d.Instance == r.Instance && d.Lease == r.Lease && d.Position == r.Position && d.Next == r.Next
}

// Locate implements storage.Store.
func (s *Store) Locate(_ context.Context, r storage.LocateRequest) (storage.Extent, error) {
	p, err := s.lockOpen(r.Partition)
	if err != nil {
		return storage.Extent{}, err
	}
	defer p.mu.Unlock()
	i := sort.Search(len(p.segments), func(i int) bool { return p.segments[i].base > r.Offset }) - 1
	if i < 0 || r.Offset < p.start {
		return storage.Extent{}, storage.ErrOffsetOutOfRange
	}
	seg := p.segments[i]
	if seg == p.active() && !p.held {
		return storage.Extent{}, storage.ErrOffsetOutOfRange
	}
	at, err := seg.walk(seg.size, func(b record.Batch) bool { return b.NextOffset() > r.Offset })
	if err == nil && at.offset > r.Offset {
		err = storage.ErrOffsetOutOfRange
	}
	if err != nil {
		return storage.Extent{}, fmt.Errorf("segment %d at %d: %w", seg.base, at.position, err)
	}
	f, err := vfs.OS().Reopen(seg.file)
	if err != nil {
		return storage.Extent{}, err
	}
	return storage.Extent{
		Segment:  storage.Segment{Base: seg.base, Next: seg.next, Size: seg.size, MaxTimestamp: seg.maxTimestamp},
		Position: at.position, Offset: at.offset, File: lentFile{f},
	}, nil
}

// Note implements storage.Store: it learns where the active segment ends.
func (s *Store) Note(_ context.Context, n storage.Note) error {
	p, err := s.lockLeased(n.Partition, n.Instance, n.Lease)
	if err != nil {
		return err
	}
	defer p.mu.Unlock()
	a := p.active()
	for _, e := range n.Entries {
		if e.Position >= n.Position || e.Last >= n.Next || e.Last < a.base {
			return fmt.Errorf("%w: entry for offset %d at %d in a note up to %d at %d", storage.ErrInvalid, e.Last, e.Position, n.Next, n.Position)
		}
		a.maxTimestamp = max(a.maxTimestamp, e.MaxTimestamp)
	}
	if n.Position <= a.size {
		return nil
	}
	a.size, a.next, a.written = n.Position, n.Next, s.now()
	if a.size > a.counted { // a record larger than a segment
		return s.charge(a, a.size, true)
	}
	return nil
}

// Close implements storage.Store. It sets the floor to the end of the log, so that the next server leaves no gap.
func (s *Store) Close(_ context.Context, r storage.CloseRequest) error {
	p, err := s.lockOpen(r.Partition)
	if errors.Is(err, storage.ErrNotOpen) {
		return nil
	}
	if err != nil {
		return err
	}
	defer p.mu.Unlock()
	if p.instance != r.Instance || p.lease != r.Lease {
		return storage.ErrLeaseStale
	}
	if !p.held {
		return nil
	}
	p.held = false
	a := p.active()
	info, err := a.file.Stat()
	if err != nil {
		return err
	}
	if info.Size != r.Position || r.Next < a.base || r.Next > a.base+segmentRecords {
		return nil // the core's description does not match: the next open will check the log
	}
	a.size, a.next = r.Position, r.Next
	if err := s.floors.write(p.name, r.Next); err != nil {
		return err
	}
	p.floor = r.Next
	return nil
}

// Delete implements storage.Store.
func (s *Store) Delete(_ context.Context, name storage.Partition) error {
	if err := name.Valid(); err != nil {
		return err
	}
	p := s.lockOrCreate(name)
	defer p.mu.Unlock()
	if len(p.segments) > 0 && p.name != name {
		return nil // another topic's
	}
	if err := s.floors.remove(name); err != nil {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	s.dropSegmentsLocked(p, len(p.segments))
	p.gone = true
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.parts, name.String())
	return nil
}
