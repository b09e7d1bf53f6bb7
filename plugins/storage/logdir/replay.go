package logdir

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
)

// replays is what the replays of the journal have left. The map has the directories of logs. Guarded by sharedJournal.mu.
type replays struct {
	done    bool             // for the journal of an earlier process
	blocked map[string]error // they are missing, or could not be written; the journal keeps their entries
}

// replay restores the entries, and removes them from the journal. It returns the logs whose entries stay.
func (j *sharedJournal) replay(discard func(dir string, why error) bool) (blocked map[string]error, _ error) {
	d, path := j.dir, j.path(journal.Name)
	if err := j.incomplete.load(); err != nil {
		return nil, err
	}
	content, err := vfs.ReadWhole(d.fs, path, journal.FileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		if j.marked {
			d.log.Error("the journal is missing; if the machine has crashed, the last acknowledged records may be lost. A copy of a data directory needs all files",
				"file", path)
			return nil, j.markAllIncomplete(errors.New("the journal is missing"))
		}
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	entries, fault := journal.Parse(content)
	switch {
	case !j.marked && (fault != nil || len(entries) > 0): // the logs may have other records in their place by now
		entries, fault = nil, errors.New("the directory was used without this journal")
	case errors.Is(fault, journal.ErrDamaged):
		err = j.markAllIncomplete(fault)
	case fault != nil:
		err = fault
	}
	if err != nil {
		return nil, err
	}
	blocked = j.restoreWithReserve(entries)
	maps.DeleteFunc(blocked, discard)
	for dir, err := range blocked {
		if errors.Is(err, errForeign) {
			j.markIncomplete(err, dir)
			fault = errors.Join(fault, fmt.Errorf("%s: %w", dir, err))
			delete(blocked, dir)
		}
	}
	if fault != nil {
		d.log.Error("records of the journal were not restored; if the machine has crashed, they may be lost",
			"err", fmt.Sprintf("%.1000q", fault), "kept", j.path(journal.KeptName))
		if len(blocked) == 0 { // this needs no free space
			return nil, errors.Join(d.fs.Replace(path, j.path(journal.KeptName)), d.fs.SyncDir(j.opt.Dir))
		}
		if err := vfs.WriteDurably(d.fs, j.path(journal.KeptName), content); err != nil {
			return nil, err
		}
	}
	if len(entries) == 0 { // a power loss may have torn the second half of the header, so the first must stay
		return nil, j.change(vfs.File.Sync)
	}
	return blocked, j.keepOnly(slices.DeleteFunc(entries, func(e journal.Entry) bool { return blocked[e.Dir] == nil }))
}

// keepOnly durably makes these the entries of the journal. Without entries it needs no free space.
func (j *sharedJournal) keepOnly(entries []journal.Entry) error {
	if len(entries) > 0 {
		g := newGeneration()
		content := make([]byte, journal.HeaderBytes)
		for _, e := range entries {
			content = e.Append(content, g, len(content))
		}
		copy(content, journal.Header(g, len(content)))
		return vfs.WriteDurably(j.dir.fs, j.path(journal.Name), content)
	}
	return j.change(func(file vfs.File) error {
		_, err := empty(file, vfs.File.Sync)
		return err
	})
}

func (j *sharedJournal) change(do func(file vfs.File) error) error {
	file, err := j.dir.fs.Open(j.path(journal.Name), vfs.Write)
	if err != nil {
		return err
	}
	return errors.Join(do(file), file.Close())
}

func (j *sharedJournal) markIncomplete(why error, dirs ...string) {
	if err := j.incomplete.add(why, dirs...); err != nil {
		j.dir.log.Error("the list of logs that may lack records was not stored; let the server open all partitions before you stop it", "err", err)
	}
}

func (j *sharedJournal) markAllIncomplete(why error) error {
	dirs, err := j.incomplete.allLogs()
	j.markIncomplete(why, dirs...)
	return err
}

// reportIncomplete makes the result of a recovery dirty if the log may lack records of the journal. So it gets a new leader
// epoch, and a replica is fetched again.
func (j *sharedJournal) reportIncomplete(r storage.OpenRequest, a storage.Opened) *storage.Cut {
	why := j.incomplete.clear(r.Partition.String())
	if why == nil || r.Lazy {
		return a.Cut
	}
	cut := storage.Cut{Offset: a.Lease.Next}
	if a.Cut != nil {
		cut = *a.Cut
	}
	cut.Dirty, cut.Reason = true, why.Error()
	return &cut
}

// restoreWithReserve is restoreAll. If the disk is full, it deletes the store's reserve and tries again. The store may
// just be allocating that file.
func (j *sharedJournal) restoreWithReserve(entries []journal.Entry) (failed map[string]error) {
	for try := 0; ; try++ {
		failed = j.restoreAll(entries)
		full := errors.Join(slices.Collect(maps.Values(failed))...)
		if !isFull(full) || try == 3 {
			return failed
		}
		j.dir.setFull(full) // the store gets its reserve back before records are accepted
		_ = j.dir.fs.Remove(j.path(".reserve"))
		<-time.After(time.Duration(try) * 100 * time.Millisecond)
	}
}

// restoreAll restores entries, and returns the errors by the directories of their logs.
func (j *sharedJournal) restoreAll(entries []journal.Entry) map[string]error {
	runs := map[string][]journal.Entry{} // by segment; each is one write
	for _, e := range entries {
		run := runs[e.Path()]
		if n := len(run) - 1; n >= 0 && run[n].Position+int64(len(run[n].Batches)) == e.Position {
			run[n].Batches = append(run[n].Batches, e.Batches...)
		} else {
			runs[e.Path()] = append(run, e)
		}
	}
	var all errgroup.Group
	var mu sync.Mutex
	failed := map[string]error{}
	all.SetLimit(checkpointParallel)
	for _, run := range runs {
		all.Go(func() error {
			err := j.restore(run)
			mu.Lock()
			defer mu.Unlock()
			if before := failed[run[0].Dir]; err != nil && (before == nil || errors.Is(before, errForeign)) {
				failed[run[0].Dir] = err
			}
			return nil
		})
	}
	if _ = all.Wait(); len(runs) > len(failed) {
		j.dir.log.Info("replayed the journal", "entries", len(entries), "segments", len(runs), "failed", len(failed))
	}
	return failed
}

// errForeign means that entries will never fit their segment.
var errForeign = errors.New("a segment with records in the journal was replaced, damaged or removed")

// errMoved means that the directory of a log is missing. An operator may put it back.
var errMoved = errors.New("the directory is missing")

// restore writes entries to their segment, and syncs it. It also writes what the segment seems to have, because after a
// failed sync the cache shows bytes that are not on disk.
func (j *sharedJournal) restore(entries []journal.Entry) (err error) {
	file, err := j.dir.fs.Open(j.path(entries[0].Path()), vfs.Write)
	if errors.Is(err, fs.ErrNotExist) {
		return j.checkTrimmed(entries[0])
	} else if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	// The store accepts a torn end only in a file that was not written since the machine has started.
	defer vfs.KeepTimes(file)()
	matches := true
	for _, e := range entries {
		if matches, err = e.Continues(file); err != nil || !matches {
			break
		}
		if _, err = file.WriteAt(e.Batches, e.Position); err != nil {
			break
		}
	}
	if err = errors.Join(err, file.Sync()); err == nil && !matches {
		return errForeign
	}
	return err
}

// checkTrimmed returns nil if a trim explains that the segment of an entry is missing: the log has a later one.
func (j *sharedJournal) checkTrimmed(e journal.Entry) error {
	files, err := j.dir.fs.ReadDir(filepath.Dir(j.path(e.Path())))
	if errors.Is(err, fs.ErrNotExist) {
		return errMoved
	} else if err != nil {
		return err
	}
	for _, f := range files {
		if base, ok := kafkalog.ParseSegmentName(f.Name()); ok && base > e.Segment {
			return nil
		}
	}
	return errForeign
}
