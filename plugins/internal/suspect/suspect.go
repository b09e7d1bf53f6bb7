// Package suspect remembers the logs whose records a replay of the journal could not restore, until their next recovery
// has reported that. The replay ends the journal, so nothing else keeps the finding across a stop.
package suspect

import (
	"errors"
	"io/fs"
	"path/filepath"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
)

// name is that of a directory beside the logs, with an empty file for each suspect one.
const name = "journal.suspect"

// Logs are the suspect logs, by the names of their directories. It is safe for concurrent use.
type Logs struct {
	FS  vfs.FS
	Dir string // has the logs

	reasons sync.Map // of errors
}

// Load reads the marks of earlier processes.
func (s *Logs) Load() error {
	entries, err := s.FS.ReadDir(s.path(""))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		s.reasons.LoadOrStore(e.Name(), errors.New("an earlier start could not restore all records of the journal"))
	}
	return err
}

func (s *Logs) path(log string) string { return filepath.Join(s.Dir, name, log) }

// All returns the names of all logs, suspect or not.
func (s *Logs) All() (logs []string, _ error) {
	entries, err := s.FS.ReadDir(s.Dir)
	for _, e := range entries {
		if _, _, ok := kafkalog.ParsePartitionDir(e.Name()); ok {
			logs = append(logs, e.Name())
		}
	}
	return logs, err
}

// Add marks logs. After an error, as on a full disk, the marks last only as long as the process.
func (s *Logs) Add(why error, logs ...string) (failed error) {
	if len(logs) == 0 {
		return nil
	}
	_ = s.FS.Mkdir(s.path("")) // it may exist; other failures show below
	for _, log := range logs {
		s.reasons.Store(log, why)
		if file, err := s.FS.Open(s.path(log), vfs.Create); err == nil {
			_ = file.Close() // nothing was written
		} else if !errors.Is(err, fs.ErrExist) {
			failed = err
		}
	}
	return errors.Join(failed, s.FS.SyncDir(s.path("")), s.FS.SyncDir(s.Dir))
}

// Clear removes the mark of a log, and returns its reason or nil. If a crash brings the file back, the log is reported
// once more.
func (s *Logs) Clear(log string) error {
	why, ok := s.reasons.LoadAndDelete(log)
	if !ok {
		return nil
	}
	_ = s.FS.Remove(s.path(log))
	_ = s.FS.Remove(s.path("")) // succeeds after the last mark
	return why.(error)
}
