package filelog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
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
