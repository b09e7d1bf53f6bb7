package logdir

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Mend repairs the segment in which a read has found damage, while appends and reads continue. fetch returns whole
// batches of another replica, beginning with the one that contains from. They have a record.Gap for each gap.
// When Mend returns nil, the repair is durable and new readers see it.
// It returns ErrMoved if the segment was deleted or the log was opened again.
//
// Mend checks the segment from its start, because damaged headers can lead a reader to a wrong position. It overwrites
// only damaged batches, so a crash cannot add damage.
func (l *Log) Mend(ctx context.Context, damage *logio.CorruptError, fetch func(ctx context.Context, from record.Offset) ([]byte, error)) error {
	l.use.rewriteMu.Lock()
	defer l.use.rewriteMu.Unlock()
	m := repairer{log: l, damage: damage, fetch: fetch}
	if err := m.run(ctx); err != nil {
		return fmt.Errorf("repair segment %d of %s: %w", damage.Segment, l.part, err)
	}
	return nil
}

// repairer is the state of one call of Mend.
type repairer struct {
	log    *Log
	damage *logio.CorruptError
	fetch  func(ctx context.Context, from record.Offset) ([]byte, error)

	segment *segment
	bounds  storage.Segment // the confirmed part of the segment when the repair began
	epochs  kafkalog.Epochs
	gaps    record.Offset // offset below which batches may be missing
	file    vfs.File
	inode   inode

	in      *bufio.Reader // reads file from inAt on
	inAt    int64         // negative: in must be positioned first
	buf     []byte
	fetched []byte        // unused batches of the last fetch
	skipped record.Offset // the end of the last gap among the fetched batches
}

func (m *repairer) run(ctx context.Context) error {
	l := m.log
	if err := l.dir.fenceErr(); err != nil {
		return err
	}
	l.dir.files.reserve() // repairs are rare, so they do not wait for a descriptor
	defer l.dir.files.unreserve()
	if err := l.callPlugin(ctx, func(p *Plugin) error { return m.open(ctx, p) }); err != nil {
		return err
	}
	defer func() { _ = m.file.Close() }() // the sync reports write errors
	m.in = bufio.NewReaderSize(nil, readBytes)
	m.inAt = -1
	scanErr := m.scan(ctx)
	if err := l.dir.sync(m.file); err != nil {
		return l.fenceUnknown("sync", err)
	}
	return errors.Join(scanErr, m.refreshSegment())
}

// open gets the segment's file from p.
func (m *repairer) open(ctx context.Context, p *Plugin) error {
	l := m.log
	store, err := l.dir.replicator(p)
	if err != nil {
		return err
	}
	active, err := m.findSegment()
	if err != nil {
		return err
	}
	lent, err := store.Mend(context.WithoutCancel(ctx), storage.MendRequest{Partition: l.part, Instance: l.dir.instance, Segment: m.bounds})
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
	m.file, err = l.dir.fs.Reopen(unwrap(lent))
	if err != nil {
		return err
	}
	info, err := m.file.Stat()
	m.inode = inode{info.Dev, info.Ino}
	if err == nil && (!info.Regular || active && m.inode != m.segment.inode || !active && info.Size != m.bounds.Size) {
		err = fmt.Errorf("%w: the lent file is not the segment", storage.ErrBadAnswer)
	}
	if err != nil {
		_ = m.file.Close()
	}
	return err
}

// findSegment copies the description of the damaged segment from the log.
func (m *repairer) findSegment() (active bool, _ error) {
	l := m.log
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.refusalLocked(); err != nil {
		return false, err
	}
	s := l.segmentAtLocked(m.damage.Segment)
	if s.base != m.damage.Segment {
		return false, logio.ErrMoved
	}
	m.segment = s
	m.epochs = l.epochs.checkpoint
	m.gaps = l.gaps
	m.bounds = storage.Segment{Base: s.base, Next: s.next, Size: s.size, MaxTimestamp: s.maxTimestamp}
	return s == l.activeLocked(), nil
}

// scan checks every batch and restores the damaged ones. If it cannot restore a batch, it continues after it where
// possible, and returns the error at the end. A batch below the log start counts only if it is the reported one,
// because other replicas no longer serve it.
func (m *repairer) scan(ctx context.Context) (failure error) {
	for at := (place{offset: m.bounds.Base}); at.position < m.bounds.Size; {
		if err := ctx.Err(); err != nil {
			return err
		}
		local := m.read(at.position)
		if m.belongsAt(local, at) {
			at = at.after(local)
			continue
		}
		b, err := m.restore(ctx, at)
		if err == nil {
			at = at.after(b)
			continue
		}
		if local == nil || errors.Is(err, logio.ErrUnknown) {
			return err
		}
		next := at.after(local)
		if next.offset <= at.offset || !m.belongsAt(m.read(next.position), next) {
			return err
		}
		if next.offset > m.log.LogStart() || at.position == m.damage.Position {
			failure = err
		}
		at = next
	}
	return failure
}

// after returns the place that follows the batch b, which starts at p.
func (p place) after(b record.Batch) place {
	return place{offset: b.NextOffset(), position: p.position + int64(len(b))}
}

// read returns the unchecked batch at a position, valid until the next call. It returns nil if the batch is unreadable
// or its length is not plausible.
func (m *repairer) read(position int64) record.Batch {
	left := m.bounds.Size - position
	if position != m.inAt {
		m.in.Reset(io.NewSectionReader(m.file, position, left))
	}
	m.inAt = -1
	header, _ := m.in.Peek(record.HeaderBytes) // SizeOf rejects a short header
	size, err := record.SizeOf(header)
	if err != nil || int64(size) > min(left, record.BatchBytesMax) {
		return nil
	}
	m.buf = slices.Grow(m.buf[:0], size)[:size]
	if _, err := io.ReadFull(m.in, m.buf); err != nil {
		return nil
	}
	m.inAt = position + int64(size)
	return m.buf
}

// belongsAt reports whether b is valid and has the offsets, the leader epoch and a size that fit the place.
func (m *repairer) belongsAt(b record.Batch, at place) bool {
	if b.Check() != nil {
		return false
	}
	base, end := b.BaseOffset(), at.after(b)
	if epoch, _ := m.epochs.EpochFor(base); epoch != b.Epoch() || end.position > m.bounds.Size || end.offset > m.bounds.Next {
		return false
	}
	if base < m.gaps {
		return base >= at.offset
	}
	return base == at.offset && (end.position == m.bounds.Size) == (end.offset == m.bounds.Next)
}

// restore overwrites the batch at a place with the other replica's copy, and returns the copy.
func (m *repairer) restore(ctx context.Context, at place) (b record.Batch, err error) {
	b = m.nextFetched(at)
	if !m.belongsAt(b, at) {
		// The log start may be inside the batch.
		for from := max(at.offset, m.log.LogStart()); ; from = m.skipped {
			m.fetched, err = m.fetch(ctx, from)
			if err != nil {
				return nil, fmt.Errorf("fetch offset %d: %w", at.offset, err)
			}
			b = m.nextFetched(at)
			if b != nil || m.skipped <= from {
				break
			}
		}
		if !m.belongsAt(b, at) {
			return nil, fmt.Errorf("the fetched batch does not fit offset %d at position %d", at.offset, at.position)
		}
	}
	_, err = m.file.WriteAt(b, at.position)
	switch {
	case isFull(err):
		return nil, &logio.FullError{Err: err}
	case err != nil:
		return nil, m.log.fenceUnknown("write", err)
	}
	return b, nil
}

// nextFetched consumes the fetched batches up to the first one that ends above a place. It returns that batch, or
// nil. It passes over the batches that stand for this log's gaps.
func (m *repairer) nextFetched(at place) record.Batch {
	for {
		size, err := record.SizeOf(m.fetched)
		if err != nil || size > len(m.fetched) {
			return nil
		}
		b := record.Batch(m.fetched[:size])
		m.fetched = m.fetched[size:]
		if b.NextOffset() <= at.offset {
			continue
		}
		if !b.IsGap() || b.BaseOffset() >= m.gaps {
			return b
		}
		// A log that was adopted from another replica has such batches itself.
		if next := at.after(b); next.position == m.bounds.Size || m.belongsAt(m.read(next.position), next) {
			return b
		}
		m.skipped = b.NextOffset()
	}
}

// refreshSegment drops the positions that readers have derived from damaged headers. If readers still use a deleted
// file, it replaces the segment, so that they get ErrMoved and open the repaired file.
func (m *repairer) refreshSegment() error {
	l := m.log
	s := m.segment
	stale := false
	if f, ok := l.dir.files.acquire(s); ok {
		info, err := f.Stat()
		stale = err != nil || m.inode != inode{info.Dev, info.Ino}
		l.dir.files.release(s)
	}
	l.mu.Lock()
	i := slices.Index(l.segments, s)
	if i < 0 {
		l.mu.Unlock()
		return logio.ErrMoved
	}
	clear(s.ends)
	s.missing = false
	stale = stale && s != l.activeLocked()
	if stale {
		l.segments[i] = &segment{base: s.base, next: s.next, size: s.size, maxTimestamp: s.maxTimestamp, times: s.times, written: s.written, index: s.index}
	}
	l.mu.Unlock()
	if stale {
		l.dir.files.forget(s)
	}
	return nil
}
