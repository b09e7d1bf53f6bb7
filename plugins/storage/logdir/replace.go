package logdir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ErrNotCompactor is returned by Replace if the store lacks Description.Compacts.
var ErrNotCompactor = errors.New("store cannot replace segments")

// SegmentInfo describes a segment with the offsets [Base, Next).
type SegmentInfo struct {
	Base, Next  record.Offset
	Bytes       int64
	First, Last time.Time // when its first and its last record were written, or later
}

// Compacts reports whether the store supports Replace.
func (l *Log) Compacts() bool { return l.dir.Description().Compacts }

// Segments returns all segments. The last is the active one. There are none while the log has no files.
func (l *Log) Segments() []SegmentInfo {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make([]SegmentInfo, len(l.segments))
	for i, s := range l.segments {
		all[i] = SegmentInfo{s.base, s.next, s.size, cmp.Or(s.first, s.last), s.last}
	}
	return all
}

// Replace durably replaces the adjacent sealed segments with the offsets [base, next) by one with the batches that write
// passes to its argument. Appends and reads continue. Readers of the old segments get ErrMoved afterwards.
//
// After an error the log has either the old segments or the new one. It has the old ones after *FullError, and after
// ErrMoved, which means that they were changed meanwhile. A failed write of the new file does not fence the directory.
func (l *Log) Replace(ctx context.Context, base, next record.Offset, write func(io.Writer) error) error {
	l.use.rewriteMu.Lock()
	defer l.use.rewriteMu.Unlock()
	err := l.replace(ctx, base, next, write)
	if isFull(err) || errors.Is(err, storage.ErrFull) {
		err = &logio.FullError{Err: err}
	}
	if err != nil {
		return fmt.Errorf("replace [%d, %d) of %s: %w", base, next, l.part, err)
	}
	return nil
}

func (l *Log) replace(ctx context.Context, base, next record.Offset, write func(io.Writer) error) error {
	l.mu.Lock()
	old := slices.Clone(l.sealedLocked(base, next))
	epochs := l.epochs.checkpoint
	l.mu.Unlock()
	switch {
	case len(old) == 0:
		return logio.ErrMoved
	case int64(next-base) > l.dir.recordsMax():
		return &TooManyError{Records: int64(next - base), Max: l.dir.recordsMax()}
	}
	file, err := l.openScratch(ctx) // outside the Budget, so that the caller's own reader cannot wait for it
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // the sync reports write errors
	w := newSegmentWriter(eagerFile{file}, base, next, epochs)
	var done writtenSegment
	err = write(w)
	if err == nil {
		done, err = w.finish()
	}
	failpoint.Hit("core.swap.written")
	if err == nil {
		l.dir.journal.retire(l) // a replay must not write to the new file
		err = l.dir.sync(file)
	}
	asked := false
	if err == nil {
		err = l.callPlugin(ctx, func(p *Plugin) (err error) {
			asked, err = l.swap(ctx, p, old, file, done)
			return err
		})
	}
	if !asked {
		_ = file.Truncate(0) // otherwise the next Scratch or Open frees the space
	}
	return err
}

// BorrowReserve prepares a write on a full disk. A store may release its reserved space when it lends a scratch file.
func (l *Log) BorrowReserve(ctx context.Context) error {
	l.use.rewriteMu.Lock()
	defer l.use.rewriteMu.Unlock()
	file, err := l.openScratch(ctx)
	if err != nil {
		return err
	}
	return file.Close()
}

// eagerFile starts to write to disk at once, so that its sync does not stall those of appends.
type eagerFile struct{ vfs.File }

func (f eagerFile) WriteAt(b []byte, at int64) (int, error) {
	defer writeback(f.File, byteRange{start: at, bytes: int64(len(b))})
	return f.File.WriteAt(b, at)
}

// sealedLocked returns the sealed segments with exactly the offsets [base, next), or nil.
func (l *Log) sealedLocked(base, next record.Offset) []*segment {
	lo := slices.IndexFunc(l.segments, func(s *segment) bool { return s.base == base })
	hi := slices.IndexFunc(l.segments, func(s *segment) bool { return s.base == next })
	if lo < 0 || hi <= lo {
		return nil
	}
	return l.segments[lo:hi]
}

func (l *Log) compactor(p *Plugin) (storage.Compactor, error) {
	store, ok := p.Store.(storage.Compactor)
	if !ok || !l.Compacts() {
		return nil, ErrNotCompactor
	}
	return store, l.dir.fenceErr()
}

func (l *Log) openScratch(ctx context.Context) (file vfs.File, err error) {
	err = l.callPlugin(ctx, func(p *Plugin) error {
		store, err := l.compactor(p)
		if err != nil {
			return err
		}
		lent, err := store.Scratch(context.WithoutCancel(ctx), storage.ScratchRequest{Partition: l.part, Instance: l.dir.instance})
		if errors.Is(err, storage.ErrNoAnswer) {
			l.dir.kill(p, err)
		}
		if err != nil {
			return err
		}
		defer func() { _ = lent.Close() }() // the core uses the reopened file
		if err := checkLent(lent); err != nil {
			return err
		}
		if info, err := unwrap(lent).Stat(); err != nil || !info.Regular || info.Size != 0 {
			return errors.Join(fmt.Errorf("%w: the scratch file is not an empty file", storage.ErrBadAnswer), err)
		}
		file, err = l.dir.fs.Reopen(unwrap(lent))
		return err
	})
	return file, err
}

// swap asks p to replace the old segments by a file. It reports whether that may have happened. If the outcome is
// unknown, the old segments keep their successor until the next plugin has opened the log.
func (l *Log) swap(ctx context.Context, p *Plugin, old []*segment, file vfs.File, done writtenSegment) (bool, error) {
	store, err := l.compactor(p)
	info, statErr := file.Stat()
	err = errors.Join(err, statErr)
	if err != nil {
		return false, err
	}
	s := &segment{base: done.Base, next: done.Next, size: done.Size, maxTimestamp: done.MaxTimestamp, index: done.places}
	if !l.announce(old, s) {
		return false, logio.ErrMoved
	}
	failpoint.Hit("core.swap.asking")
	err = store.Swap(context.WithoutCancel(ctx), storage.SwapRequest{ // an abandoned call would end the plugin's process
		Partition: l.part, Instance: l.dir.instance, Segment: done.Segment, Dev: info.Dev, Ino: info.Ino, Entries: done.entries,
	})
	failpoint.Hit("core.swap.answered")
	if err != nil && !storage.IsAnswer(err) {
		l.dir.kill(p, err)
		return true, fmt.Errorf("%w: %w", logio.ErrNoStore, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.endSwapLocked(func(*segment) bool { return err == nil })
	if errors.Is(err, storage.ErrOffsetOutOfRange) || errors.Is(err, storage.ErrHeldMismatch) { // a trim, or another plugin
		return false, fmt.Errorf("%w: %w", logio.ErrMoved, err)
	}
	return err == nil, err
}

// announce makes s the successor of the old segments, unless the log has others by now.
func (l *Log) announce(old []*segment, s *segment) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(old, l.sealedLocked(s.base, s.next)) || slices.ContainsFunc(l.segments, (*segment).isLeaving) {
		return false
	}
	s.times = old[0].times
	for _, part := range old {
		part.successor = s
		if part.last.After(s.last) {
			s.last = part.last
		}
	}
	return true
}

func (s *segment) isLeaving() bool { return s.successor != nil }

// endSwapLocked applies the outcome of the pending swap, if there is one.
func (l *Log) endSwapLocked(happened func(successor *segment) bool) {
	at := slices.IndexFunc(l.segments, (*segment).isLeaving)
	if at < 0 {
		return
	}
	s := l.segments[at].successor
	end := at
	for l.segments[end].successor == s {
		end++
	}
	old := l.segments[at:end]
	if !happened(s) {
		for _, part := range old {
			part.successor = nil
		}
		return
	}
	l.segments = slices.Replace(slices.Clone(l.segments), at, end, s)
	l.reportChangeLocked()
	for _, part := range old {
		l.dir.files.forget(part)
	}
}

// isAmong reports whether a store has a segment like s. That may also be an old one of the same size, so s loses its index.
func (s *segment) isAmong(sealed []storage.Segment) bool {
	s.index = nil
	return slices.ContainsFunc(sealed, func(g storage.Segment) bool { return g.Base == s.base && g.Next == s.next && g.Size == s.size })
}

// awaitSwap waits for a swap of s, and reports whether there was one. Then an answer of the plugin about s may be about
// the new file.
func (l *Log) awaitSwap(ctx context.Context, s *segment) (bool, error) {
	l.mu.Lock()
	leaving := s.isLeaving()
	l.mu.Unlock()
	if !leaving {
		return false, nil
	}
	return true, l.runExclusive(ctx, ctx.Err)
}
