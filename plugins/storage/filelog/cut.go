package filelog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// copyBytes is the size of one read and write of a copy. Pieces that contain only zeros become holes in the new file.
const copyBytes = 64 << 10

// cut shortens a segment to size bytes and removes the later segments. Before that, it saves copies of the removed
// data. After a crash at any point, the next recovery makes the same cut.
func (v *recovery) cut(ctx context.Context, c *storage.Cut, file found, size int64, later []found) error {
	if err := v.store.lowerRecoveryPoint(ctx, v.r.Partition, c.Offset); err != nil {
		return err
	}
	v.point = min(v.point, c.Offset)
	failpoint.Hit("plugin.cut.lowered")
	if err := v.saveAll(c, file, size, later); err != nil {
		return err
	}
	failpoint.Hit("plugin.cut.saved")
	if c.Dirty && !v.content.pending {
		// After the later segments are gone, the rest may look like an ordinary torn write. The file keeps the
		// information that acknowledged records were lost.
		if err := v.store.disk.create(filepath.Join(v.dir, pendingName), []byte(c.Reason+"\n")); err != nil {
			return err
		}
		v.content.pending = true
	}
	if err := v.store.disk.fs.SyncDir(v.dir); err != nil {
		return err
	}
	failpoint.Hit("plugin.cut.kept")
	if err := v.store.disk.removeHighest(v.dir, later); err != nil {
		return err
	}
	if file.size == size {
		return nil
	}
	return v.shorten(file, size)
}

// lowerRecoveryPoint lowers the partition's recovery point to offset if it is higher. It returns when that is durable.
// Only then records above offset may be removed.
func (s *Store) lowerRecoveryPoint(ctx context.Context, which storage.Partition, offset record.Offset) error {
	if point, ok := s.recoveryPoints.get(which); ok && point > offset {
		s.recoveryPoints.set(which, offset)
	}
	return s.recoveryPoints.flush(ctx) // also if the point is low enough, because an earlier call may have failed here
}

// removeHighest removes segments from the end of a log, highest first, and syncs after each one. Without the sync, a
// crash could leave a gap.
func (d disk) removeHighest(dir string, gone []found) error {
	for i := len(gone) - 1; i >= 0; i-- {
		if err := d.removeIndexes(dir, gone[i].base); err != nil {
			return err
		}
		if err := d.fs.Remove(segmentPath(dir, gone[i].base)); err != nil {
			return err
		}
		failpoint.Hit("plugin.truncate.unlinked")
		if err := d.fs.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// shorten removes the end of a segment. If the core is still running, it may have sent pages of this file to readers.
// Pages in a socket's queue change when the file is overwritten. So the segment gets a new file in that case.
func (v *recovery) shorten(file found, size int64) error {
	d := v.store.disk
	if v.r.Ceiling >= 0 {
		return d.shortenByCopy(v.dir, file.base, size)
	}
	path := segmentPath(v.dir, file.base)
	f, err := d.fs.Open(path, vfs.Write)
	if err != nil {
		return err
	}
	err = f.Truncate(size)
	failpoint.Hit("plugin.cut.shortened")
	if err == nil {
		err = f.Sync() // without the sync, a power loss can undo the truncation
	}
	return errors.Join(err, f.Close())
}

// shortenByCopy replaces a segment by a new file with its first size bytes. Readers keep the old file.
func (d disk) shortenByCopy(dir string, base record.Offset, size int64) error {
	path := segmentPath(dir, base)
	tmp := path + tmpSuffix
	if err := d.removeQuietly(tmp); err != nil {
		return err
	}
	if err := d.copyRange(path, tmp, 0, size); err != nil {
		return errors.Join(err, d.removeQuietly(tmp))
	}
	failpoint.Hit("plugin.truncate.copied")
	if err := d.fs.Replace(tmp, path); err != nil {
		return err
	}
	failpoint.Hit("plugin.truncate.replaced")
	return d.fs.SyncDir(dir)
}

// saveAll copies all data that a cut removes, and stores the name of the first copy in c.SavedAs.
func (v *recovery) saveAll(c *storage.Cut, file found, size int64, later []found) error {
	if file.size > size {
		name, err := v.save(file, size)
		if err != nil {
			return fmt.Errorf("save what is cut: %w", err)
		}
		c.SavedAs = name
	}
	for _, f := range later {
		if f.size == 0 {
			continue
		}
		name, err := v.save(f, 0)
		if err != nil {
			return fmt.Errorf("save what is cut: %w", err)
		}
		if c.SavedAs == "" {
			c.SavedAs = name
		}
	}
	return nil
}

// save copies the end of a segment to "<base>.cut-<position>". If an interrupted cut has left an identical copy, save
// uses that one. If a different copy exists, both are kept.
func (v *recovery) save(f found, from int64) (string, error) {
	d := v.store.disk
	stem := strings.TrimSuffix(kafkalog.SegmentName(f.base), kafkalog.LogSuffix)
	name := fmt.Sprintf("%s%s%d", stem, cutInfix, from)
	tmp := filepath.Join(v.dir, name+tmpSuffix)
	if err := d.fs.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if err := d.copyRange(segmentPath(v.dir, f.base), tmp, from, f.size); err != nil {
		return "", errors.Join(err, d.removeQuietly(tmp))
	}
	for n := 1; ; n++ {
		target := name
		if n > 1 {
			target = fmt.Sprintf("%s.%d", name, n)
		}
		path := filepath.Join(v.dir, target)
		err := d.fs.Rename(tmp, path)
		if err == nil {
			return target, nil
		}
		if !errors.Is(err, fs.ErrExist) {
			return "", err
		}
		same, err := d.sameContent(tmp, path)
		if err != nil {
			return "", err
		}
		if same {
			return target, d.fs.Remove(tmp)
		}
	}
}

// removeQuietly removes a file. It is no error if the file does not exist.
func (d disk) removeQuietly(path string) error {
	if err := d.fs.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// copyRange copies the bytes [lo, hi) of a file to a new file. The content is durable, but not the name.
func (d disk) copyRange(from, to string, lo, hi int64) error {
	src, err := d.fs.Open(from, vfs.Read)
	if err != nil {
		return err
	}
	defer func() { _ = src.Close() }() // only read
	dst, err := d.fs.Open(to, vfs.Create)
	if err != nil {
		return err
	}
	err = copyInto(dst, src, lo, hi)
	if err == nil {
		err = dst.Sync()
	}
	return errors.Join(err, dst.Close())
}

func copyInto(dst, src vfs.File, lo, hi int64) error {
	if err := dst.Truncate(hi - lo); err != nil {
		return err
	}
	buf := make([]byte, copyBytes)
	zeros := make([]byte, copyBytes)
	for at := lo; at < hi; {
		piece := buf[:min(copyBytes, hi-at)]
		if n, err := src.ReadAt(piece, at); n < len(piece) {
			return errors.Join(errUnexpectedEnd, err)
		}
		if !bytes.Equal(piece, zeros[:len(piece)]) {
			if _, err := dst.WriteAt(piece, at-lo); err != nil {
				return err
			}
		}
		at += int64(len(piece))
	}
	return nil
}

func (d disk) sameContent(a, b string) (bool, error) {
	fa, err := d.fs.Open(a, vfs.Read)
	if err != nil {
		return false, err
	}
	defer func() { _ = fa.Close() }() // only read
	fb, err := d.fs.Open(b, vfs.Read)
	if err != nil {
		return false, err
	}
	defer func() { _ = fb.Close() }() // only read
	ia, errA := fa.Stat()
	ib, errB := fb.Stat()
	if err := errors.Join(errA, errB); err != nil || ia.Size != ib.Size {
		return false, err
	}
	bufA, bufB := make([]byte, copyBytes), make([]byte, copyBytes)
	for at := int64(0); at < ia.Size; at += copyBytes {
		n := min(copyBytes, ia.Size-at)
		if k, err := fa.ReadAt(bufA[:n], at); int64(k) < n {
			return false, err
		}
		if k, err := fb.ReadAt(bufB[:n], at); int64(k) < n {
			return false, err
		}
		if !bytes.Equal(bufA[:n], bufB[:n]) {
			return false, nil
		}
	}
	return true, nil
}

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
