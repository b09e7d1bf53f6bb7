package filelog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/storage"
)

// Mend implements storage.Replicator.
func (s *Store) Mend(ctx context.Context, r storage.MendRequest) (storage.File, error) {
	if err := check(r.Partition); err != nil {
		return nil, err
	}
	p, err := s.enter(ctx, r.Partition.String())
	if err != nil {
		return nil, err
	}
	defer s.leave(p)
	f, err := s.lendDamaged(p, r)
	if err != nil {
		return nil, fmt.Errorf("repair segment %d of %s: %w", r.Segment.Base, p.name, withFull(err))
	}
	return f, nil
}

func (s *Store) lendDamaged(p *part, r storage.MendRequest) (*Lent, error) {
	sealed, err := p.restoreSegment(r, s.clock.now())
	if err != nil {
		return nil, err
	}
	dir := s.disk.partition(p.name)
	path := segmentPath(dir, r.Segment.Base)
	if sealed {
		if err := s.disk.create(path, nil); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
	}
	f, info, err := s.openLent(path)
	if err != nil || !sealed {
		return f, err
	}
	if info.Size != r.Segment.Size {
		err = f.file.Truncate(r.Segment.Size)
	}
	if err == nil {
		err = s.disk.fs.SyncDir(dir)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// restoreSegment checks r, and makes the state describe a sealed segment as r does. The two differ if this process
// took over the log after the file was shortened or deleted.
func (p *part) restoreSegment(r storage.MendRequest, now int64) (sealed bool, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	st, want := &p.state, r.Segment
	if err := st.checkInstance(r.Partition, r.Instance); err != nil {
		return false, err
	}
	if want.Base == st.active().Base {
		return false, nil
	}
	at := slices.IndexFunc(st.segments, func(g *segment) bool { return g.Base >= want.Base })
	if at < 0 || want.Base < 0 || want.Size <= 0 || want.Next <= max(want.Base, st.logStart) {
		return false, storage.ErrOffsetOutOfRange
	}
	switch g := st.segments[at]; {
	case g.Base == want.Base && g.Next >= want.Next:
		g.Size = want.Size
	case at > 0 && g.Base >= want.Next:
		missing := &segment{Segment: want, x: noIndexes(), stamp: now}
		missing.Next, missing.x.broken = g.Base, true
		if g.Size > 0 {
			missing.stamp = g.stamp
		}
		if at > len(st.segments)-1-st.sealing {
			st.sealing++
		}
		st.segments[at-1].Next = want.Base
		st.segments = slices.Insert(slices.Clone(st.segments), at, missing)
	default:
		return false, storage.ErrOffsetOutOfRange
	}
	return true, nil
}
