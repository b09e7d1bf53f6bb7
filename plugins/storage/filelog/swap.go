package filelog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

var _ storage.Compactor = (*Store)(nil)

// Scratch implements storage.Compactor. On a full disk it releases the reserve.
func (s *Store) Scratch(ctx context.Context, r storage.ScratchRequest) (storage.File, error) {
	p, err := s.enterOpen(ctx, r.Partition, r.Instance)
	if err != nil {
		return nil, err
	}
	defer s.leave(p)
	path := filepath.Join(s.disk.partition(p.name), scratchName)
	s.lendReserve()
	var f vfs.File
	if err = s.disk.removeQuietly(path); err == nil {
		f, err = s.disk.fs.Open(path, vfs.Create)
	}
	if err != nil {
		return nil, fmt.Errorf("scratch file of %s: %w", p.name, withFull(err))
	}
	failpoint.Hit("plugin.swap.lent")
	return &Lent{file: f}, nil
}

// enterOpen is enter for a partition that a core has opened.
func (s *Store) enterOpen(ctx context.Context, which storage.Partition, instance string) (*part, error) {
	if err := check(which); err != nil {
		return nil, err
	}
	p, err := s.enter(ctx, which.String())
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	err = p.state.checkInstance(which, instance)
	p.mu.Unlock()
	if err != nil {
		s.leave(p)
		return nil, fmt.Errorf("%s: %w", p.name, err)
	}
	return p, nil
}

// Swap implements storage.Compactor. One rename commits it: the scratch file gets a name with the offsets that it
// replaces. While that name exists, every Open repeats the remaining steps.
func (s *Store) Swap(ctx context.Context, r storage.SwapRequest) error {
	p, err := s.enterOpen(ctx, r.Partition, r.Instance)
	if err != nil {
		return err
	}
	defer s.leave(p)
	if err := s.swap(ctx, p, r); err != nil {
		return fmt.Errorf("replace [%d, %d) of %s: %w", r.Segment.Base, r.Segment.Next, p.name, err)
	}
	return nil
}

func (s *Store) swap(ctx context.Context, p *part, r storage.SwapRequest) error {
	dir, want := s.disk.partition(p.name), r.Segment
	old := p.sealedRange(want.Base, want.Next)
	if len(old) == 0 {
		return storage.ErrOffsetOutOfRange
	}
	if err := checkEntries(r.Entries, want); err != nil || want.Size <= 0 {
		return errors.Join(ErrInvalid, err)
	}
	isNew := func(info vfs.Info, err error) bool {
		return err == nil && info.Dev == r.Dev && info.Ino == r.Ino && info.Size == want.Size
	}
	if isNew(s.disk.fs.Stat(segmentPath(dir, want.Base))) {
		return nil
	}
	scratch := filepath.Join(dir, scratchName)
	if info, err := s.disk.fs.Stat(scratch); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	} else if !isNew(info, err) {
		return fmt.Errorf("%w: the scratch file is gone, or is another one", storage.ErrHeldMismatch)
	}
	if err := s.rejuvenate(p, old); err != nil {
		return withFull(err)
	}
	failpoint.Hit("plugin.swap.stamped")
	if err := s.disk.fs.Rename(scratch, filepath.Join(dir, kafkalog.SwapName(want.Base, want.Next))); err != nil {
		return withFull(err)
	}
	failpoint.Hit("plugin.swap.committed")
	p.mu.Lock()
	for _, g := range old {
		g.replaced = true
	}
	p.mu.Unlock()
	if err := s.disk.finishSwap(dir, want.Base, want.Next); err != nil {
		p.reset()  // only Open can complete the swap
		return err // never ErrFull, which means that nothing has changed
	}
	g := p.replaceSegments(old, r)
	if err := s.index(ctx, p, g, indexSealed); err != nil {
		s.log.Warn("cannot write indexes; they are rebuilt later", "partition", p.name, "segment", g.Base, "err", err)
	}
	failpoint.Hit("plugin.swap.indexed")
	s.tidying.push(p.name)
	return nil
}

// sealedRange returns the sealed segments with exactly the offsets [base, next), or nil.
func (p *part) sealedRange(base, next record.Offset) []*segment {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.state.segments
	lo := slices.IndexFunc(all, func(g *segment) bool { return g.Base == base })
	hi := slices.IndexFunc(all, func(g *segment) bool { return g.Base == next })
	if lo < 0 || hi <= lo {
		return nil
	}
	return slices.Clone(all[lo:hi])
}

// rejuvenate durably gives the first of some segments the age of the youngest. If they are not merged after all, it is
// only kept longer.
func (s *Store) rejuvenate(p *part, merged []*segment) error {
	p.mu.Lock()
	for _, g := range merged {
		if g.stamp > merged[0].stamp {
			merged[0].stamp, p.state.stamps, p.state.unstamped = g.stamp, stampFile{}, true
		}
	}
	p.mu.Unlock()
	return s.saveStamps(p)
}

// replaceSegments changes the state after a swap, and returns the new segment.
func (p *part) replaceSegments(old []*segment, r storage.SwapRequest) *segment {
	p.mu.Lock()
	defer p.mu.Unlock()
	st := &p.state
	g := &segment{Segment: r.Segment, x: noIndexes(), since: old[0].since, stamp: old[0].stamp}
	g.x.pending = slices.Clone(r.Entries)
	at := slices.Index(st.segments, old[0])
	if after := len(st.segments) - 1 - at - len(old); st.sealing > after {
		st.sealing = max(after+1, st.sealing-len(old)+1)
	}
	st.segments = slices.Replace(slices.Clone(st.segments), at, at+len(old), g)
	return g
}

func (p *part) isReplaced(g *segment) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return g.replaced
}

// awaitSwap returns when a Swap in progress has ended.
func (s *Store) awaitSwap(ctx context.Context, p *part) error {
	p, err := s.awaitTurn(ctx, p.name)
	if err == nil {
		s.leave(p)
	}
	return err
}

// resumeSwap removes a scratch file, and completes a committed swap.
func (d disk) resumeSwap(dir string) error {
	entries, err := d.fs.ReadDir(dir)
	for _, e := range entries {
		if base, next, ok := kafkalog.ParseSwapName(e.Name()); ok {
			err = errors.Join(err, d.finishSwap(dir, base, next))
		} else if e.Name() == scratchName {
			err = errors.Join(err, d.fs.Remove(filepath.Join(dir, scratchName)))
		}
	}
	return err
}

// finishSwap makes the swap file the only segment of [base, next). Each step is durable before the next begins.
func (d disk) finishSwap(dir string, base, next record.Offset) error {
	c, err := d.list(dir)
	if err = errors.Join(err, d.fs.SyncDir(dir)); err != nil {
		return err
	}
	for _, f := range c.segments {
		if base < f.base && f.base < next {
			if err := errors.Join(d.removeIndexes(dir, f.base), d.fs.Remove(segmentPath(dir, f.base))); err != nil {
				return err
			}
			failpoint.Hit("plugin.swap.unlinked")
		}
	}
	if err := errors.Join(d.removeIndexes(dir, base), d.fs.SyncDir(dir)); err != nil {
		return err
	}
	failpoint.Hit("plugin.swap.cleared")
	if err := d.fs.Replace(filepath.Join(dir, kafkalog.SwapName(base, next)), segmentPath(dir, base)); err != nil {
		return err
	}
	failpoint.Hit("plugin.swap.renamed")
	return d.fs.SyncDir(dir)
}
