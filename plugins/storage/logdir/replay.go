package logdir

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// replayer writes the entries of the journal's file to their segments, and remembers the logs for which that has failed.
// Only one replay runs at a time. The other methods are safe for concurrent use.
type replayer struct {
	fs      vfs.FS
	dir     string // has the journal and the directories of the logs
	log     *slog.Logger
	setFull func(cause error) // reports a full disk

	incomplete incompleteLogs // their entries are lost

	mu      sync.Mutex
	done    bool             // the journal of the previous process was replayed
	blocked map[string]error // directories of logs that are missing or could not be written; their entries stay
}

func newReplayer(fsys vfs.FS, dir string, log *slog.Logger, setFull func(error)) *replayer {
	return &replayer{fs: fsys, dir: dir, log: log, setFull: setFull, incomplete: incompleteLogs{fs: fsys, dir: dir}}
}

func (r *replayer) path(name string) string { return filepath.Join(r.dir, name) }

// hasRestored reports whether a replay has run, and has left no entries of the log in a directory.
func (r *replayer) hasRestored(dir string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.done && r.blocked[dir] == nil
}

// isComplete is hasRestored for all logs.
func (r *replayer) isComplete() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.done && len(r.blocked) == 0
}

// run replays the journal and remembers the result. marked is the last value of JournalOptions.Mark. discard reports
// whether to drop the entries of a log that cannot be restored.
func (r *replayer) run(marked bool, discard func(dir string, why error) bool) (blocked map[string]error, _ error) {
	blocked, err := r.replay(marked, discard)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.done = true
	r.blocked = blocked
	return blocked, nil
}

// replay restores the entries, and removes them from the journal. It returns the logs whose entries stay.
func (r *replayer) replay(marked bool, discard func(dir string, why error) bool) (blocked map[string]error, _ error) {
	path := r.path(journal.Name)
	if err := r.incomplete.load(); err != nil {
		return nil, err
	}
	// Another process may have filled the page cache while the journal's writes bypassed it. The read reports errors.
	_ = r.change(func(file vfs.File) error { return r.fs.DropCache(file, 0) })
	content, err := vfs.ReadWhole(r.fs, path, journal.FileBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		if marked {
			r.log.Error("the journal is missing; if the machine has crashed, "+
				"the last acknowledged records may be lost. A copy of a data directory needs all files",
				"file", path)
			return nil, r.markAllIncomplete(errors.New("the journal is missing"))
		}
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	entries, fault := journal.Parse(content)
	switch {
	case !marked && (fault != nil || len(entries) > 0): // the logs may have other records in their place by now
		entries = nil
		fault = errors.New("the directory was used without this journal")
	case errors.Is(fault, journal.ErrDamaged):
		err = r.markAllIncomplete(fault)
	case fault != nil:
		err = fault
	}
	if err != nil {
		return nil, err
	}
	blocked = r.restoreWithReserve(entries)
	maps.DeleteFunc(blocked, discard)
	for dir, err := range blocked {
		if errors.Is(err, errForeign) {
			r.markIncomplete(err, dir)
			fault = errors.Join(fault, fmt.Errorf("%s: %w", dir, err))
			delete(blocked, dir)
		}
	}
	if fault != nil {
		r.log.Error("records of the journal were not restored; if the machine has crashed, they may be lost",
			"err", fmt.Sprintf("%.1000q", fault), "kept", r.path(journal.KeptName))
		if len(blocked) == 0 { // this needs no free space
			return nil, errors.Join(r.fs.Replace(path, r.path(journal.KeptName)), r.fs.SyncDir(r.dir))
		}
		if err := vfs.WriteDurably(r.fs, r.path(journal.KeptName), content); err != nil {
			return nil, err
		}
	}
	if len(entries) == 0 {
		return nil, r.change(vfs.File.Sync)
	}
	return blocked, r.keepOnly(slices.DeleteFunc(entries, func(e journal.Entry) bool { return blocked[e.Dir] == nil }))
}

// keepOnly durably makes these the entries of the journal. Without entries it needs no free space.
func (r *replayer) keepOnly(entries []journal.Entry) error {
	if len(entries) > 0 {
		g := newGeneration()
		content := make([]byte, journal.HeaderBytes)
		for _, e := range entries {
			content = e.Append(content, g, len(content))
		}
		copy(content, journal.Header(g, len(content)))
		return vfs.WriteDurably(r.fs, r.path(journal.Name), content)
	}
	return r.change(emptyJournal)
}

// emptyJournal durably removes the entries of both halves. A power loss may have torn one copy of the header, so that is
// mended before the other one is overwritten.
func emptyJournal(file vfs.File) error {
	start := blockWrite{file: file, blocks: make([]byte, journal.HeaderBytes)}
	if _, err := file.ReadAt(start.blocks, 0); err != nil {
		return err
	}
	mended, err := journal.MendedHeader(start.blocks)
	if err != nil {
		return err
	}
	if err := start.replaceHeader(mended, syncer.Sync); err != nil {
		return err
	}
	return start.replaceHeader(journal.Header(newGeneration(), journal.HeaderBytes), syncer.Sync)
}

func (r *replayer) change(do func(file vfs.File) error) error {
	file, err := r.fs.Open(r.path(journal.Name), vfs.Write)
	if err != nil {
		return err
	}
	return errors.Join(do(file), file.Close())
}

func (r *replayer) markIncomplete(why error, dirs ...string) {
	if err := r.incomplete.add(why, dirs...); err != nil {
		r.log.Error("the list of logs that may lack records was not stored; let the server open all partitions before you stop it", "err", err)
	}
}

func (r *replayer) markAllIncomplete(why error) error {
	dirs, err := r.incomplete.allLogs()
	r.markIncomplete(why, dirs...)
	return err
}

// reportIncomplete makes the result of a recovery dirty if the log may lack records of the journal. So it gets a new
// leader epoch, and a replica is fetched again.
func (r *replayer) reportIncomplete(req storage.OpenRequest, a storage.Opened) *storage.Cut {
	why := r.incomplete.clear(req.Partition.String())
	if why == nil || req.Lazy {
		return a.Cut
	}
	cut := storage.Cut{Offset: a.Lease.Next}
	if a.Cut != nil {
		cut = *a.Cut
	}
	cut.Dirty = true
	cut.Reason = why.Error()
	return &cut
}

// forget removes the mark of a deleted log.
func (r *replayer) forget(part storage.Partition) { _ = r.incomplete.clear(part.String()) }

// restoreWithReserve is restoreAll. If the disk is full, it deletes the store's reserve and tries again. The store may
// just be allocating that file.
func (r *replayer) restoreWithReserve(entries []journal.Entry) (failed map[string]error) {
	for try := 0; ; try++ {
		failed = r.restoreAll(entries)
		full := errors.Join(slices.Collect(maps.Values(failed))...)
		if !isFull(full) || try == 3 {
			return failed
		}
		r.setFull(full) // the store gets its reserve back before records are accepted
		_ = r.fs.Remove(r.path(".reserve"))
		<-time.After(time.Duration(try) * 100 * time.Millisecond)
	}
}

// restoreAll restores entries, and returns the errors by the directories of their logs.
func (r *replayer) restoreAll(entries []journal.Entry) map[string]error {
	type segmentID struct {
		dir  string
		base record.Offset
	}
	runs := map[segmentID][]*journal.Entry{}
	for i, e := range entries {
		id := segmentID{e.Dir, e.Segment}
		runs[id] = append(runs[id], &entries[i])
	}
	var all errgroup.Group
	var mu sync.Mutex
	failed := map[string]error{}
	all.SetLimit(checkpointParallel)
	for _, run := range runs {
		all.Go(func() error {
			err := r.restore(run)
			mu.Lock()
			defer mu.Unlock()
			if before := failed[run[0].Dir]; err != nil && (before == nil || errors.Is(before, errForeign)) {
				failed[run[0].Dir] = err
			}
			return nil
		})
	}
	_ = all.Wait()
	if len(runs) > len(failed) {
		r.log.Info("replayed the journal", "entries", len(entries), "segments", len(runs), "failed", len(failed))
	}
	return failed
}

// errForeign means that entries will never fit their segment.
var errForeign = errors.New("a segment with records in the journal was replaced, damaged or removed")

// errMoved means that the directory of a log is missing. An operator may put it back.
var errMoved = errors.New("the directory is missing")

// restore writes entries to their segment, and syncs it. It also writes what the segment seems to have, because after a
// failed sync the cache shows bytes that are not on disk.
func (r *replayer) restore(entries []*journal.Entry) (err error) {
	file, err := r.fs.Open(r.path(entries[0].Path()), vfs.Write)
	if errors.Is(err, fs.ErrNotExist) {
		return r.checkTrimmed(entries[0])
	} else if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	// The store accepts a torn end only in a file that was not written since the machine has started.
	defer vfs.KeepTimes(file)()
	matches := true
	var batches []byte
	for len(entries) > 0 && matches && err == nil {
		first := entries[0]
		batches, entries = joinAdjacent(batches[:0], entries)
		matches, err = first.Continues(file)
		if matches && err == nil {
			_, err = file.WriteAt(batches, first.Position)
		}
	}
	err = errors.Join(err, file.Sync())
	if err == nil && !matches {
		return errForeign
	}
	return err
}

// joinAdjacent appends the batches of the first entries to an empty buffer, as far as one write should restore them.
func joinAdjacent(batches []byte, entries []*journal.Entry) (_ []byte, rest []*journal.Entry) {
	start := entries[0].Position
	for len(entries) > 0 && entries[0].Position == start+int64(len(batches)) && len(batches) < pieceBytes {
		batches = append(batches, entries[0].Batches...)
		entries = entries[1:]
	}
	return batches, entries
}

// checkTrimmed returns nil if a trim explains that the segment of an entry is missing: the log has a later one.
func (r *replayer) checkTrimmed(e *journal.Entry) error {
	files, err := r.fs.ReadDir(filepath.Dir(r.path(e.Path())))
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
