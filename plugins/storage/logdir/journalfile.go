package logdir

import (
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/journal"
)

// The journal begins small, and grows when a half is full and its checkpoint is costly. Callers of the functions
// in this file hold fileMu, except for stop and DiscardJournal.

const (
	// growthMax is the factor by which the journal can grow.
	growthMax = journal.FileBytesMax / journal.FileBytes
	// The journal grows up to a sixteenth of the free space, and shrinks when it takes more than an eighth.
	growShare = 16
	keepShare = 8
	// A checkpoint is cheap if its half had at least flushesPerLogMin flushes for each log that it must sync.
	flushesPerLogMin = 16
	// growthRetryAfter is the pause after a failed growth, because each attempt interrupts the journal.
	growthRetryAfter = 10 * time.Minute
)

// isCheckpointCostlyLocked reports whether rarer checkpoints would save a noticeable part of all syncs. Otherwise
// the small journal is faster, because the first write to each block of a grown journal also changes the file's metadata.
func (j *sharedJournal) isCheckpointCostlyLocked() bool {
	return j.flush.flushes < flushesPerLogMin*len(j.active.logs)
}

func (j *sharedJournal) mayGrow() bool {
	return time.Since(j.growthFailedAt) >= growthRetryAfter && j.fileBytes() < j.bytesMax(growShare)
}

func (j *sharedJournal) fileBytes() int { return j.active.bytes + j.other.bytes }

// bytesMax returns the largest size that the journal may have now.
func (j *sharedJournal) bytesMax(share int64) int {
	bytes := j.opt.Bytes
	room, ok := j.fs.(vfs.Room)
	if !ok {
		return bytes
	}
	volume, _ := room.Volume(j.opt.Dir) // after an error, nothing is free
	limit := min(int64(j.opt.BytesMax()), (volume.Free+int64(j.fileBytes()))/share)
	for int64(2*bytes) <= limit {
		bytes *= 2
	}
	return bytes
}

// grow replaces the journal with a larger one. Meanwhile, each log syncs its own segment. The emptied file stays until it is
// replaced, because a marked journal must exist.
func (j *sharedJournal) grow() {
	bytes := j.bytesMax(growShare)
	if j.emptyAll() != nil {
		return
	}
	j.closeFile()
	if err := j.create(bytes); err != nil {
		j.log.Warn("the journal cannot grow, which slows down small writes; check the disk and its free space",
			"retry", growthRetryAfter, "err", err)
		j.growthFailedAt = time.Now()
		j.remove()
		return
	}
	j.log.Info("the journal has grown", "bytes", bytes)
}

// createSmall reports whether it has created a journal.
func (j *sharedJournal) createSmall() bool {
	if room, ok := j.fs.(vfs.Room); ok {
		if v, err := room.Volume(j.opt.Dir); err != nil || v.Free < 4*journal.FileBytes {
			return false
		}
	}
	if j.opt.BytesMax() < j.opt.Bytes {
		return false
	}
	if !j.disk.writesInPlace() { // elsewhere, overwriting can fail for lack of space
		return false
	}
	err := j.create(j.opt.Bytes)
	if err != nil {
		j.remove()
		j.log.Warn("the journal was not created, so each partition syncs its own file; will retry", "err", err)
	}
	return err == nil
}

// create begins an empty journal of this size. After an error, the caller must remove it.
func (j *sharedJournal) create(bytes int) error {
	first, second := newHalves(bytes)
	if err := j.writeFile(first, second); err != nil {
		return err
	}
	j.marked = true // also after an error, whose outcome is unknown
	if err := j.opt.Mark(true); err != nil {
		return err
	}
	file, err := j.fs.Open(j.path(journal.Name), vfs.Write)
	if err != nil {
		return err
	}
	if first.blockBytes() == vfs.BlockBytes {
		vfs.BypassCache(file)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.file = file
	j.active, j.other = first, second
	j.beginLocked()
	return nil
}

// writeFile durably replaces the journal with an empty one.
func (j *sharedJournal) writeFile(first, second *journalHalf) error {
	incomplete := j.path(journal.Name + vfs.TmpSuffix)
	_ = j.fs.Remove(incomplete) // it rarely exists
	file, err := j.fs.Open(incomplete, vfs.Create)
	if err != nil {
		return err
	}
	if err := errors.Join(j.format(file, first, second), file.Close()); err != nil {
		return err
	}
	if err := j.fs.Replace(incomplete, j.path(journal.Name)); err != nil {
		return err
	}
	return j.fs.SyncDir(j.opt.Dir)
}

// format writes all blocks of a small journal, so that later syncs change only its data. The additional blocks of a grown
// journal are only allocated, because writing them would occupy a disk that is already busy.
func (j *sharedJournal) format(file vfs.File, first, second *journalHalf) error {
	start := make([]byte, j.opt.Bytes/2)
	if room, ok := j.fs.(vfs.Room); ok && first.bytes > len(start) {
		if err := room.Allocate(file, int64(first.bytes+second.bytes)); err != nil {
			return err
		}
	}
	for _, h := range []*journalHalf{first, second} {
		copy(start, h.header())
		if _, err := file.WriteAt(start, h.start); err != nil {
			return err
		}
	}
	return file.Sync()
}

// close empties the journal and removes its file. After an error the file stays for a replay.
func (j *sharedJournal) close() error {
	err := j.emptyAll()
	if err == nil {
		j.remove()
	}
	return err
}

// emptyAll pauses the journal and removes all entries.
func (j *sharedJournal) emptyAll() error {
	j.waiters.Add(1)
	defer j.waiters.Add(-1)
	j.pause()
	for _, h := range []*journalHalf{j.other, j.active} {
		err := j.empty(h)
		if err != nil {
			return err
		}
	}
	return nil
}

func (j *sharedJournal) closeFile() {
	if j.file != nil {
		_ = j.file.Close() // all of it is synced
	}
	j.mu.Lock()
	j.file = nil
	j.active, j.other = newHalves(j.opt.Bytes)
	j.missed = 0
	j.flush = flushing{done: j.flush.done}
	j.mu.Unlock()
}

// remove closes a paused journal, and removes it unless a replay has left entries. If that fails, as on a full disk,
// stop and the next start repeat it.
func (j *sharedJournal) remove() {
	j.closeFile()
	_ = j.fs.Remove(j.path(journal.Name + vfs.TmpSuffix)) // left by a failure or crash during create
	if !j.replayer.isComplete() {
		return
	}
	if info, err := j.fs.Stat(j.path(journal.Name)); err == nil && info.Size > int64(j.opt.Bytes) {
		err := j.replayer.change(truncateJournal)
		if err != nil && !errors.Is(err, journal.ErrDamaged) {
			return // the mark stays with the file
		}
	}
	if j.marked && j.opt.Mark(false) == nil {
		j.marked = false
	}
	if !j.marked {
		_ = j.fs.Remove(j.path(journal.Name))
	}
}

// truncateJournal leaves only a header. This frees the space of a grown journal even on a full disk.
func truncateJournal(file vfs.File) error {
	if err := emptyJournal(file); err != nil {
		return err
	}
	return errors.Join(file.Truncate(journal.HeaderBytes), file.Sync())
}

// DiscardJournal deletes the journal of the log's directory, because a checkpoint leaves the bytes of old entries in the
// file. Later appends create another journal.
func (l *Log) DiscardJournal() error {
	j := l.dir.journal
	if j.opt.Dir == "" {
		return nil
	}
	j.waiters.Add(1)
	defer j.waiters.Add(-1)
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	if err := j.disk.fenceErr(); err != nil {
		return err
	}
	if err := j.close(); err != nil {
		return err
	}
	if _, err := j.fs.Stat(j.path(journal.Name)); err == nil {
		return fmt.Errorf("%s cannot be deleted; check the disk and the server's log", j.path(journal.Name))
	}
	return j.fs.SyncDir(j.opt.Dir)
}

// stop closes the journal at the end of the process.
func (j *sharedJournal) stop() {
	j.waiters.Add(1)
	defer j.waiters.Add(-1)
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	if j.close() != nil {
		_ = j.file.Close() // the fence was logged
	}
	if j.marked {
		j.log.Warn("the journal remains, and the next start replays it; check the disk and its free space", "file", j.path(journal.Name))
	}
}
