package logdir

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/plugins/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
)

// A log is suspect if a replay could not restore all its records, until its next recovery has reported that.

// suspectsName is a directory beside the logs with an empty file for each suspect one. The replay ends the journal, so
// only these files keep the finding if the server stops before the logs are open.
const suspectsName = "journal.suspect"

func (j *sharedJournal) suspectPath(dir string) string {
	return filepath.Join(j.path(suspectsName), dir)
}

// suspect marks logs. A mark that cannot be stored, as on a full disk, lasts as long as the process.
func (j *sharedJournal) suspect(why error, dirs ...string) {
	disk := j.dir.fs
	_ = disk.Mkdir(j.path(suspectsName)) // it may exist; other failures show below
	var failed error
	for _, dir := range dirs {
		j.setSuspect(dir, why)
		if file, err := disk.Open(j.suspectPath(dir), vfs.Create); err == nil {
			_ = file.Close() // nothing was written
		} else if !errors.Is(err, fs.ErrExist) {
			failed = err
		}
	}
	if err := errors.Join(failed, disk.SyncDir(j.path(suspectsName)), disk.SyncDir(j.opt.Dir)); err != nil {
		j.dir.log.Error("the list of logs that may lack records was not stored; let the server open all partitions before you stop it", "err", err)
	}
}

func (j *sharedJournal) setSuspect(dir string, why error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.replays.suspect[dir] = why
}

func (j *sharedJournal) suspectAll(why error) error {
	entries, err := j.dir.fs.ReadDir(j.opt.Dir)
	var dirs []string
	for _, e := range entries {
		if _, _, ok := kafkalog.ParsePartitionDir(e.Name()); ok {
			dirs = append(dirs, e.Name())
		}
	}
	if len(dirs) > 0 {
		j.suspect(why, dirs...)
	}
	return err
}

// loadSuspects reads the marks of earlier processes.
func (j *sharedJournal) loadSuspects() error {
	entries, err := j.dir.fs.ReadDir(j.path(suspectsName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		j.setSuspect(e.Name(), errors.New("an earlier start could not restore all records of the journal"))
	}
	return err
}

// clearSuspect removes the mark of a log, and returns its reason or nil. If a crash brings the file back, the log is
// reported once more.
func (j *sharedJournal) clearSuspect(part storage.Partition) error {
	dir := part.String()
	j.mu.Lock()
	why := j.replays.suspect[dir]
	delete(j.replays.suspect, dir)
	j.mu.Unlock()
	if why != nil {
		_ = j.dir.fs.Remove(j.suspectPath(dir))
		_ = j.dir.fs.Remove(j.path(suspectsName)) // succeeds after the last mark
	}
	return why
}

// reportSuspect makes the result of a recovery dirty if the log may lack records of the journal. So it gets a new leader
// epoch, and a replica is fetched again.
func (j *sharedJournal) reportSuspect(r storage.OpenRequest, a storage.Opened) *storage.Cut {
	why := j.clearSuspect(r.Partition)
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
