package filelog

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

// tidyPart does the background work of one partition. If another call uses the partition, the work is done after that
// call, so that other partitions do not wait.
func (s *Store) tidyPart(ctx context.Context, name string) {
	if p, ok := s.enterAtOnce(name); ok {
		defer s.leave(p)
		s.tidyAndReport(ctx, p)
	}
}

func (s *Store) tidyAndReport(ctx context.Context, p *part) {
	if err := s.tidy(ctx, p); err != nil && ctx.Err() == nil {
		s.workerFailed("indexes of "+p.name, err)
	}
}

// tidy writes the index entries from the core's notes. It also completes and syncs the indexes of sealed segments,
// saves the segments' write times, and raises the recovery point. The caller has the partition's turn.
func (s *Store) tidy(ctx context.Context, p *part) error {
	dir := s.disk.partition(p.name)
	for {
		p.mu.Lock()
		st := &p.state
		if len(st.segments) == 0 || st.failed != nil {
			p.mu.Unlock()
			return nil
		}
		sealing := st.sealing > 0
		g := st.segments[len(st.segments)-1-st.sealing]
		p.mu.Unlock()
		if !sealing {
			break
		}
		if err := s.index(ctx, p, g, indexSealed); err != nil {
			return fmt.Errorf("segment %d: %w", g.Base, err)
		}
		failpoint.Hit("plugin.seal.indexed")
		if err := s.withReserve(func() error { return s.disk.fs.SyncDir(dir) }); err != nil {
			return err
		}
		p.mu.Lock()
		p.state.sealing--
		p.mu.Unlock()
	}
	failpoint.Hit("plugin.seal.synced")
	if err := s.repairIndexes(ctx, p); err != nil {
		return err
	}
	failpoint.Hit("plugin.note.indexed")
	if err := s.saveStamps(p); err != nil {
		return err
	}
	failpoint.Hit("plugin.seal.stamped")
	s.raiseRecoveryPoint(p)
	return nil
}

// raiseRecoveryPoint sets the partition's recovery point in the checkpoint.
func (s *Store) raiseRecoveryPoint(p *part) {
	p.mu.Lock()
	st := &p.state
	st.advance()
	which, point, changed := st.which, st.point, st.point > 0
	p.mu.Unlock()
	if changed {
		s.recoveryPoints.set(which, point)
	}
}

// repairIndexes writes the pending index entries of the active segment and rebuilds wrong indexes.
func (s *Store) repairIndexes(ctx context.Context, p *part) error {
	p.mu.Lock()
	var todo []*segment
	active, parked := p.state.active(), p.state.parked
	for _, g := range p.state.segments {
		if g.x.broken || g == active && (len(g.x.pending) > 0 || parked && g.Size > 0) {
			todo = append(todo, g)
		}
	}
	p.mu.Unlock()
	for _, g := range todo {
		reach := indexSealed
		switch {
		case g == active && parked:
			reach = indexWhole
		case g == active:
			reach = indexNoted
		}
		if err := s.index(ctx, p, g, reach); err != nil {
			return fmt.Errorf("segment %d: %w", g.Base, err)
		}
	}
	return nil
}

// indexExtent says how much of a segment's indexes to write.
type indexExtent int

const (
	indexNoted  indexExtent = iota // only the entries from the core's notes
	indexWhole                     // all entries and the latest timestamp, which a core that opens the log needs
	indexSealed                    // the same, and sync the files
)

// index writes the index files of g as far as the last parameter requires. For a sealed segment it syncs the files, but
// not the directory. After an error the files are built again later.
func (s *Store) index(ctx context.Context, p *part, g *segment, to indexExtent) error {
	dir := s.disk.partition(p.name)
	p.mu.Lock()
	known, x := g.Segment, g.x
	p.mu.Unlock()
	noted, lied := len(x.pending), x.broken
	if lied {
		x = noIndexes()
	}
	sealed, whole := to == indexSealed, to != indexNoted || lied
	err := s.withReserve(func() error {
		w := &indexer{disk: s.disk, dir: dir, base: known.Base, x: x}
		err := s.fill(ctx, w, known, whole)
		if errors.Is(err, errIndexMismatch) || errors.Is(err, errIndexShort) {
			*w = indexer{disk: s.disk, dir: dir, base: known.Base, x: noIndexes()}
			err = s.fill(ctx, w, known, true)
		}
		if err == nil {
			if sealed {
				w.stamp()
			}
			err = w.flush(sealed)
		}
		if err == nil {
			x = w.x
		}
		return err
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	waiting := g.x.pending
	if err != nil {
		g.x = noIndexes()
		g.x.broken = true
		return err
	}
	again := g.x.broken && !lied // a lookup has found an error in the index in the meantime
	g.x = x
	g.x.pending, g.x.broken = slices.Clone(waiting[min(noted, len(waiting)):]), again
	g.MaxTimestamp = max(g.MaxTimestamp, x.latest.MaxTimestamp)
	return nil
}

// fill adds the pending entries to w. If whole is true, it also reads all batches after the last entry.
func (s *Store) fill(ctx context.Context, w *indexer, g storage.Segment, whole bool) error {
	for _, e := range w.x.pending {
		w.entry(e)
	}
	w.x.pending = nil
	if !whole || g.Size == 0 {
		return nil
	}
	f, err := s.disk.fs.Open(segmentPath(w.dir, g.Base), vfs.Read)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // only read
	from, next := int64(0), g.Base
	if w.x.offsets > 0 {
		from = w.x.last.Position
	}
	k := walk{file: f, segment: g}
	for at := from; at < g.Size; {
		if err := ctx.Err(); err != nil {
			return err
		}
		b, err := k.header(at)
		if err == nil && (b.LastDelta() < 0 || b.BaseOffset() < next || b.LastOffset() >= g.Next) {
			err = fmt.Errorf("batch of [%d, %d) where %d is next", b.BaseOffset(), b.NextOffset(), next)
		}
		if from > 0 && at == from && (err != nil || b.LastOffset() != w.x.last.Last) || err == nil && w.x.contradicts(b) {
			return fmt.Errorf("%w at position %d", errIndexMismatch, at)
		}
		if err != nil {
			return fmt.Errorf("position %d: %w", at, err)
		}
		if at == from {
			w.bytes = 0
		}
		w.batch(b, at)
		at, next = at+int64(b.Size()), b.NextOffset()
	}
	w.next = next
	return nil
}
