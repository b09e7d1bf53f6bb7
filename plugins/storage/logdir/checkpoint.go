package logdir

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// drainLocked sets a state in which the journal takes no entries, and waits until all have their outcome.
func (j *sharedJournal) drainLocked(state journalState) {
	j.state = state
	for j.flush.waiting > 0 {
		j.flush.done.Wait()
	}
}

// pause ends the intake of entries. The halves do not change until the journal begins again.
func (j *sharedJournal) pause() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.drainLocked(journalStopped)
}

// switchHalves directs new entries to the other half, unless the journal has failed.
func (j *sharedJournal) switchHalves() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.state != journalStopped {
		j.drainLocked(journalSwitching)
	}
	if j.state == journalStopped {
		return ErrFenced
	}
	j.active, j.other = j.other, j.active
	j.beginLocked()
	return nil
}

// beginLocked takes entries from the start of the active half on.
func (j *sharedJournal) beginLocked() {
	j.state = journalOpen
	j.changed = time.Now()
	j.flush = flushing{done: j.flush.done, size: journal.HeaderBytes, synced: journal.HeaderBytes}
	j.flush.done.Broadcast()
}

func newGeneration() (g journal.Generation) {
	_, _ = rand.Read(g[:]) // never fails
	return g
}

// checkpoint removes the present entries, while the journal takes new ones. A failure fences the directory.
// The caller holds fileMu.
func (j *sharedJournal) checkpoint() {
	if j.isUnlinked() {
		if j.close() == nil {
			j.log.Error("the journal was deleted or replaced; no record is lost, and it will be created again", "file", j.path(journal.Name))
		}
		return
	}
	err := j.switchHalves()
	if err == nil {
		err = j.empty(j.other)
	}
	if err != nil {
		j.pause() // both halves stay for the replay
	}
}

// empty syncs the segments with entries in a half that takes no new ones, and begins another generation there.
func (j *sharedJournal) empty(h *journalHalf) error {
	if len(h.logs) == 0 {
		return nil
	}
	err := errors.Join(j.syncSegments(h.logs), j.disk.fenceErr())
	if err != nil {
		return err
	}
	failpoint.Hit("core.journal.checkpoint")
	h.generation = newGeneration()
	err = writeHeader(j.file, journal.HalfHeader(h.generation, j.halfBytes()), h.start, j.sync)
	if err != nil {
		return j.fence(err)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	clear(h.logs)
	return nil
}

// syncSegments syncs logs up to the end of their entries, a few at a time unless a caller waits.
func (j *sharedJournal) syncSegments(ends map[journaledLog]record.Offset) error {
	rest := slices.Collect(maps.Keys(ends))
	for len(rest) > 0 {
		step := rest
		if j.waiters.Load() == 0 {
			step = rest[:min(1+len(ends)/checkpointSteps, len(rest))]
		}
		rest = rest[len(step):]
		var syncs errgroup.Group
		syncs.SetLimit(checkpointParallel)
		for _, l := range step {
			syncs.Go(func() error { return l.syncBelow(ends[l]) })
		}
		err := syncs.Wait()
		if err != nil {
			return err
		}
	}
	return nil
}

// isUnlinked reports whether a replay would not find the open file.
func (j *sharedJournal) isUnlinked() bool {
	open, err := j.file.Stat()
	named, _ := j.fs.Stat(j.path(journal.Name))
	return err == nil && (named.Dev != open.Dev || named.Ino != open.Ino)
}

// writeHeader durably replaces a header. It syncs its two copies separately, so that a power loss tears at most one.
func writeHeader(file vfs.File, header []byte, at int64, sync func(vfs.File) error) error {
	for part := range slices.Chunk(header, len(header)/2) {
		_, err := file.WriteAt(part, at)
		if err == nil {
			err = sync(file)
		}
		if err != nil {
			return err
		}
		at += int64(len(part))
	}
	return nil
}

// mustRetire reports whether a log has entries that a checkpoint can remove. In a fenced directory the replay does that,
// before the store changes any log.
func (j *sharedJournal) mustRetire(l journaledLog) bool {
	j.mu.Lock()
	_, inActive := j.active.logs[l]
	_, inOther := j.other.logs[l]
	j.mu.Unlock()
	return (inActive || inOther) && j.disk.fenceErr() == nil
}

// retire removes the entries of a log, or fences the directory.
func (j *sharedJournal) retire(l journaledLog) {
	j.waiters.Add(1)
	defer j.waiters.Add(-1)
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	if j.mustRetire(l) {
		j.checkpoint()
	}
}

// run creates, empties and removes the journal until ctx ends.
func (j *sharedJournal) run(ctx context.Context) {
	tick := time.NewTicker(checkpointAfter)
	defer tick.Stop()
	for j.opt.Dir != "" {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			j.tend(false)
		case <-j.due:
			if j.tend(true) {
				continue
			}
			select { // appends keep asking
			case <-ctx.Done():
			case <-time.After(journalIdle):
			}
		}
	}
}

// tend creates, empties or removes the journal. It returns false if the journal was needed and could not be created.
func (j *sharedJournal) tend(asked bool) bool {
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	j.mu.Lock()
	used := len(j.active.logs) > 0
	filling := j.state == journalFilling
	j.mu.Unlock()
	switch {
	case j.disk.fenceErr() != nil:
	case j.file == nil:
		return !asked || j.replayer.isComplete() && j.create()
	case filling || used && !asked:
		j.checkpoint()
	case !used && time.Since(j.changed) > journalIdle:
		_ = j.close()
	}
	return true
}

// create writes the whole file, so that later syncs change only its data. It reports whether there is a journal now.
func (j *sharedJournal) create() bool {
	fs := j.fs
	path := j.path(journal.Name)
	if room, ok := fs.(vfs.Room); ok {
		if v, err := room.Volume(j.opt.Dir); err != nil || v.Free < 4*journal.FileBytes {
			return false
		}
	}
	if !j.disk.writesInPlace() || !j.opt.Permitted() { // elsewhere, overwriting can fail for lack of space
		return false
	}
	content := make([]byte, j.opt.Bytes)
	for _, h := range []*journalHalf{j.active, j.other} {
		h.generation = newGeneration()
		copy(content[h.start:], journal.HalfHeader(h.generation, j.halfBytes()))
	}
	err := vfs.WriteDurably(fs, path, content)
	if err == nil {
		j.marked = true // also after an error, whose outcome is unknown
		err = j.opt.Mark(true)
	}
	var file vfs.File
	if err == nil {
		file, err = fs.Open(path, vfs.Write)
	}
	if err != nil {
		j.remove()
		j.log.Warn("the journal was not created, so each partition syncs its own file; will retry", "err", err)
		return false
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.file = file
	j.beginLocked()
	return true
}

// close empties the journal and removes its file. After an error the file stays for a replay. The caller holds fileMu.
func (j *sharedJournal) close() error {
	j.pause()
	for _, h := range []*journalHalf{j.other, j.active} {
		err := j.empty(h)
		if err != nil {
			return err
		}
	}
	j.remove()
	return nil
}

// remove closes a paused journal, and removes it unless a replay has left entries. If that fails, as on a full disk,
// stop and the next start repeat it.
func (j *sharedJournal) remove() {
	if j.file != nil {
		_ = j.file.Close() // all of it is synced
	}
	j.mu.Lock()
	j.file = nil
	j.active = newHalf(0)
	j.other = newHalf(j.halfBytes())
	j.mu.Unlock()
	if !j.replayer.isComplete() {
		return
	}
	if j.marked && j.opt.Mark(false) == nil {
		j.marked = false
	}
	if !j.marked {
		_ = j.fs.Remove(j.path(journal.Name))
		_ = j.fs.Remove(j.path(journal.Name + vfs.TmpSuffix)) // left by a crash during create
	}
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
		j.log.Warn("the journal remains, so earlier versions refuse this directory; to downgrade, check the disk and its free space, then start and stop this version",
			"file", j.path(journal.Name))
	}
}

// purpose is what the store will do with a partition.
type purpose uint8

const (
	toOpen purpose = iota
	toCreate
	toDelete
)

// replayFor returns nil when the store may recover or change a partition. At the start and after a fence, it first
// restores the journal's entries, so that the store finds each log as if it had synced all its write groups itself.
// Entries that cannot be restored stay, unless their log is to be deleted, or is missing and to be created.
func (j *sharedJournal) replayFor(part storage.Partition, to purpose) error {
	dir := part.String()
	if !j.needsReplay(dir) {
		return nil
	}
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	if !j.needsReplay(dir) {
		return nil
	}
	j.pause()
	blocked, err := j.replayer.run(j.marked, func(other string, why error) bool {
		return other == dir && (to == toDelete || to == toCreate && errors.Is(why, errMoved))
	})
	if err != nil {
		return fmt.Errorf("restore the records of %s: %w", j.path(journal.Name), err)
	}
	j.remove()
	if err := blocked[dir]; err != nil && !errors.Is(err, errMoved) { // the store reports a missing directory
		return fmt.Errorf("%w: records of %s cannot be restored: %w", storage.ErrDamaged, j.path(journal.Name), err)
	}
	return nil
}

// needsReplay reports whether the journal may have records that the segments of a log lack on disk.
func (j *sharedJournal) needsReplay(dir string) bool {
	if j.opt.Dir == "" {
		return false
	}
	j.mu.Lock()
	open := j.file != nil // first, because a concurrent replay stores its result before it closes the file
	j.mu.Unlock()
	return !j.replayer.hasRestored(dir) || open && j.disk.fenceErr() != nil
}
