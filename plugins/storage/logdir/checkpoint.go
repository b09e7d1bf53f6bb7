package logdir

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// While several logs write small write groups at the same time, they share one sync: each writes its segment, and a
// copy to the journal, and only the journal is synced. A checkpoint syncs the segments, and then empties the journal.
// After a crash, replay.go writes the entries to their segments again.
//
// An entry must never outlive the bytes that it copies, or it would bring back removed records. A store changes a log
// only when the core has closed it, apart from deleting whole segments. So a log with entries is closed only after a
// checkpoint. No append waits for the journal to have room: it syncs its own segment instead.

// pause ends the intake of entries, and waits until all have their outcome. It returns the logs with entries, which do
// not change until the journal accepts entries again.
func (j *sharedJournal) pause() map[journaledLog]record.Offset {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.accepts = false
	for j.flush.waiting > 0 {
		j.flush.done.Wait()
	}
	return j.logs
}

// begin starts a generation in a file whose header names it. A nil file ends the use of the journal.
func (j *sharedJournal) begin(file vfs.File, g journal.Generation) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.file = file
	j.generation = g
	j.accepts = file != nil
	j.changed = time.Now()
	j.flush = flushing{done: j.flush.done, size: journal.HeaderBytes, synced: journal.HeaderBytes}
	clear(j.logs)
}

func newGeneration() (g journal.Generation) {
	_, _ = rand.Read(g[:]) // never fails
	return g
}

// checkpoint syncs the segments with entries, and empties the journal. A failure fences the directory. The caller holds
// fileMu.
func (j *sharedJournal) checkpoint() error {
	var syncs errgroup.Group
	syncs.SetLimit(checkpointParallel)
	for l, next := range j.pause() {
		syncs.Go(func() error { return l.syncBelow(next) })
	}
	if err := errors.Join(syncs.Wait(), j.disk.fenceErr()); err != nil {
		return err
	}
	failpoint.Hit("core.journal.checkpoint")
	g, err := empty(j.file, j.disk.sync)
	if err != nil {
		return j.fence(err)
	}
	if j.isUnlinked() { // checked while it is paused, because remove closes the file
		j.log.Error("the journal was deleted or replaced; no record is lost, and it will be created again", "file", j.path(journal.Name))
		j.remove()
	} else {
		j.begin(j.file, g)
	}
	return nil
}

// isUnlinked reports whether a replay would not find the open file.
func (j *sharedJournal) isUnlinked() bool {
	open, err := j.file.Stat()
	named, _ := j.fs.Stat(j.path(journal.Name))
	return err == nil && (named.Dev != open.Dev || named.Ino != open.Ino)
}

// empty durably starts another generation in a journal's file.
func empty(file vfs.File, sync func(vfs.File) error) (journal.Generation, error) {
	g := newGeneration()
	size, err := file.Size()
	if err != nil {
		return g, err
	}
	half := journal.Header(g, int(size))[:journal.HeaderBytes/2]
	for _, at := range []int64{0, journal.HeaderBytes / 2} { // a power loss tears at most one
		if _, err := file.WriteAt(half, at); err != nil {
			return g, err
		}
		if err := sync(file); err != nil {
			return g, err
		}
	}
	return g, nil
}

// mustRetire reports whether a log has entries that a checkpoint can remove. In a fenced directory the replay does that,
// before the store changes any log.
func (j *sharedJournal) mustRetire(l journaledLog) bool {
	j.mu.Lock()
	_, has := j.logs[l]
	j.mu.Unlock()
	return has && j.disk.fenceErr() == nil
}

// retire removes the entries of a log, or fences the directory.
func (j *sharedJournal) retire(l journaledLog) {
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	if j.mustRetire(l) {
		_ = j.checkpoint()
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
	used := len(j.logs) > 0
	stopped := !j.accepts
	j.mu.Unlock()
	switch {
	case j.disk.fenceErr() != nil:
	case j.file == nil:
		return !asked || j.replayer.isComplete() && j.create()
	case stopped || used && !asked:
		_ = j.checkpoint()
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
	g := newGeneration()
	content := make([]byte, j.opt.Bytes)
	copy(content, journal.Header(g, len(content)))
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
	j.begin(file, g)
	return true
}

// close empties the journal and removes its file. After an error the file stays for a replay. The caller holds fileMu.
func (j *sharedJournal) close() error {
	if j.file == nil {
		return nil
	}
	if len(j.pause()) > 0 {
		if err := j.checkpoint(); err != nil {
			return err
		}
		return j.close()
	}
	j.remove()
	return nil
}

// remove closes the journal, and removes it unless a replay has left entries. If that fails, as on a full disk, the
// next start repeats it.
func (j *sharedJournal) remove() {
	if j.file != nil {
		_ = j.file.Close() // all of it is synced
	}
	j.begin(nil, journal.Generation{})
	if !j.replayer.isComplete() {
		return
	}
	if j.marked && j.opt.Mark(false) == nil {
		j.marked = false
	}
	if !j.marked {
		_ = j.fs.Remove(j.path(journal.Name))
	}
}

// stop closes the journal at the end of the process.
func (j *sharedJournal) stop() {
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	if j.close() != nil {
		_ = j.file.Close() // the fence was logged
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
