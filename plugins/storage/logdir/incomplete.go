package logdir

import (
	"errors"
	"io/fs"
	"path/filepath"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
)

// incompleteDir is a directory beside the logs, with an empty file for each incomplete log.
const incompleteDir = "journal.suspect"

// incompleteLogs are the logs whose records a replay could not restore, by the names of their directories. A mark stays
// until a recovery of the log has reported it, because the replay removes the journal. It is safe for concurrent use.
type incompleteLogs struct {
	fs  vfs.FS
	dir string // has the logs

	reasons sync.Map // of errors
}

// load reads the marks of earlier processes.
func (s *incompleteLogs) load() error {
	entries, err := s.fs.ReadDir(s.path(""))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		s.reasons.LoadOrStore(e.Name(), errors.New("an earlier start could not restore all records of the journal"))
	}
	return err
}

func (s *incompleteLogs) path(log string) string { return filepath.Join(s.dir, incompleteDir, log) }

// allLogs returns the names of all logs, marked or not.
func (s *incompleteLogs) allLogs() (logs []string, _ error) {
	entries, err := s.fs.ReadDir(s.dir)
	for _, e := range entries {
		if _, _, ok := kafkalog.ParsePartitionDir(e.Name()); ok {
			logs = append(logs, e.Name())
		}
	}
	return logs, err
}

// add marks logs. After an error, as on a full disk, the marks last only as long as the process.
func (s *incompleteLogs) add(why error, logs ...string) (failed error) {
	if len(logs) == 0 {
		return nil
	}
	_ = s.fs.Mkdir(s.path("")) // it may exist; other failures show below
	for _, log := range logs {
		s.reasons.Store(log, why)
		if file, err := s.fs.Open(s.path(log), vfs.Create); err == nil {
			_ = file.Close() // nothing was written
		} else if !errors.Is(err, fs.ErrExist) {
			failed = err
		}
	}
	return errors.Join(failed, s.fs.SyncDir(s.path("")), s.fs.SyncDir(s.dir))
}

// clear removes the mark of a log, and returns its reason or nil. If a crash brings the file back, the log is reported
// once more.
func (s *incompleteLogs) clear(log string) error {
	why, ok := s.reasons.LoadAndDelete(log)
	if !ok {
		return nil
	}
	_ = s.fs.Remove(s.path(log))
	_ = s.fs.Remove(s.path("")) // succeeds after the last mark
	return why.(error)
}
