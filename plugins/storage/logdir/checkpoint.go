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

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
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
	j.flush.begin(j.active)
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
	err = h.writeHeader(j.file, j.sync)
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

// writeHeader durably begins the half's generation. The rest of the first block stays as it is, because the old entries
// count until then.
func (h *journalHalf) writeHeader(file vfs.File, sync func(syncer) error) error {
	first := blockWrite{file: file, blocks: vfs.GrowBlocks(nil, h.blockBytes())[:h.blockBytes()], position: h.start}
	if _, err := file.ReadAt(first.blocks, h.start); err != nil {
		return err
	}
	return first.replaceHeader(h.header(), sync)
}

// replaceHeader durably replaces the header with which the blocks begin. It syncs its two copies separately, so that a power
// loss tears at most one.
func (w *blockWrite) replaceHeader(header []byte, sync func(syncer) error) error {
	for _, end := range []int{len(header) / 2, len(header)} {
		copy(w.blocks, header[:end])
		if err := sync(w); err != nil {
			return err
		}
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
	tick := backoff.NextTick(tendEvery)
	for j.opt.Dir != "" {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			tick = backoff.NextTick(tendEvery)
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

// tend creates, grows, empties or removes the journal. It returns false if the journal was needed and could not be created.
func (j *sharedJournal) tend(asked bool) bool {
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	j.mu.Lock()
	used := len(j.active.logs) > 0
	filling := j.state == journalFilling
	tooSmall := filling && j.isCheckpointCostlyLocked()
	due := time.Since(j.flush.last) >= checkpointIdle || time.Since(j.changed) >= checkpointAfter
	j.mu.Unlock()
	switch {
	case j.disk.fenceErr() != nil:
	case j.file == nil:
		return !asked || j.replayer.isComplete() && j.createSmall()
	case tooSmall && j.mayGrow():
		j.grow()
	case j.fileBytes() > j.bytesMax(keepShare):
		_ = j.close() // the disk needs the space; appends create a smaller journal
	case filling || used && (due || j.isUnlinked()):
		j.checkpoint()
	case !used && time.Since(j.changed) > journalIdle:
		_ = j.close()
	}
	return true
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
