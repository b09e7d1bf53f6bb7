package logdir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/internal/vfs"
	"github.com/trunkline-mq/trunkline/protocol/journal"
)

// replayIfDue restores the journal's entries to their segments, at the start and after a fence. It precedes every
// recovery by the store, which so finds each log as if it had synced all its groups itself.
func (j *sharedJournal) replayIfDue() error {
	if j.opt.Dir == "" || j.replayed.Load() && j.dir.fenceErr() == nil {
		return nil
	}
	j.turn.Lock()
	defer j.turn.Unlock()
	if j.replayed.Load() && (j.file == nil || j.dir.fenceErr() == nil) {
		return nil
	}
	j.pause()
	if err := j.replay(); err != nil {
		if isFull(err) {
			err = fmt.Errorf("%w; free %d MiB, for example by deleting %s", err, journal.FileBytes>>20, j.path(".reserve"))
		}
		return fmt.Errorf("restore the records of %s: %w", j.path(journal.Name), err)
	}
	j.remove()
	j.replayed.Store(true)
	return nil
}

// replay leaves the journal without entries.
func (j *sharedJournal) replay() error {
	d, path := j.dir, j.path(journal.Name)
	content, err := vfs.ReadWhole(d.fs, path, journal.FileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		if j.marked {
			d.log.Error("the journal is missing; if the machine has crashed, the last acknowledged records may be lost. A copy of a data directory needs all files",
				"file", path)
		}
		return nil
	}
	if err != nil {
		return err
	}
	entries, fault := journal.Parse(content)
	if fault != nil && !errors.Is(fault, journal.ErrDamaged) {
		return fault
	}
	foreign, err := j.restoreAll(entries)
	if err != nil {
		return err
	}
	failpoint.Hit("core.journal.replayed")
	if len(foreign) > 0 {
		fault = errors.Join(fault, fmt.Errorf("these segments were replaced, damaged or moved: %v", foreign[:min(len(foreign), 10)]))
	}
	if fault != nil {
		d.log.Error("records of the journal were not restored; if the machine has crashed, they may be lost", "err", fault, "kept", j.path(journal.KeptName))
		if err := d.fs.Replace(path, j.path(journal.KeptName)); err != nil {
			return err
		}
		return d.fs.SyncDir(j.opt.Dir)
	}
	file, err := d.fs.Open(path, vfs.Write)
	if err != nil {
		return err
	}
	_, err = empty(file, vfs.File.Sync)
	return errors.Join(err, file.Close())
}

// restoreAll restores entries, and returns the segments that did not match theirs.
func (j *sharedJournal) restoreAll(entries []journal.Entry) (foreign []string, _ error) {
	runs, paths := map[string][]journal.Entry{}, []string(nil)
	for _, e := range entries {
		path := e.Path()
		run := runs[path]
		if n := len(run) - 1; n >= 0 && run[n].Position+int64(len(run[n].Batches)) == e.Position {
			run[n].Batches = append(run[n].Batches, e.Batches...)
			continue
		}
		if runs[path] = append(run, e); run == nil {
			paths = append(paths, path)
		}
	}
	var all errgroup.Group
	all.SetLimit(checkpointParallel)
	for i, path := range paths {
		all.Go(func() error {
			matches, err := j.restore(j.path(path), runs[path])
			if matches {
				paths[i] = ""
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	if len(entries) > 0 {
		j.dir.log.Info("replayed the journal", "entries", len(entries), "segments", len(paths))
	}
	return slices.DeleteFunc(paths, func(path string) bool { return path == "" }), nil
}

// restore writes entries to their segment, and syncs it. It also writes what the segment seems to have, because after a
// failed sync the cache shows bytes that are not on disk. It stops at an entry that does not continue the segment.
func (j *sharedJournal) restore(path string, entries []journal.Entry) (matches bool, err error) {
	file, err := j.dir.fs.Open(path, vfs.Write)
	if errors.Is(err, fs.ErrNotExist) {
		_, err := j.dir.fs.Stat(filepath.Dir(path))
		return err == nil, nil // a trim has deleted the segment; otherwise the store notices the loss
	}
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	// The store accepts a torn end only in a file that was not written since the machine has started.
	defer vfs.KeepTimes(file)()
	for _, e := range entries {
		if matches, err = e.Continues(file); err != nil || !matches {
			break
		}
		if _, err = file.WriteAt(e.Batches, e.Position); err != nil {
			break
		}
	}
	return matches, errors.Join(err, file.Sync())
}
