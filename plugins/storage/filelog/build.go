package filelog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
)

// build creates a new partition completely in tmp/ and then moves it to its final name.
func (s *Store) build(r storage.OpenRequest) error {
	name := r.Partition.String()
	// The path leaves out the topic's name, which may already have the maximum length.
	tmp := filepath.Join(s.disk.tmp(), fmt.Sprintf("%s-%d", r.Partition.TopicID, r.Partition.ID))
	if err := s.disk.makeEmptyDir(tmp); err != nil {
		return err
	}
	metadata, err := kafkalog.PartitionMetadata(r.Partition.TopicID)
	if err != nil {
		return err
	}
	err = s.disk.createAll(tmp, []newFile{
		{kafkalog.PartitionMetadataName, metadata},
		{kafkalog.EpochCheckpointName, firstEpochs(r).AppendText(nil)},
		{kafkalog.SegmentName(0), nil},
	})
	if err != nil {
		return err
	}
	failpoint.Hit("plugin.create.filled")
	if err := s.disk.fs.SyncDir(tmp); err != nil {
		return err
	}
	failpoint.Hit("plugin.create.built")
	if err := s.disk.fs.Rename(tmp, s.disk.partition(name)); err != nil {
		return err
	}
	return s.disk.builds.do(func() error { return s.disk.syncMove(s.disk.tmp(), s.disk.logs()) })
}

// makeEmptyDir creates a directory, in place of the rest of an earlier attempt if there is one.
func (d disk) makeEmptyDir(path string) error {
	if err := d.fs.Mkdir(path); !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := d.fs.RemoveAll(path); err != nil {
		return err
	}
	return d.fs.Mkdir(path)
}

func firstEpochs(r storage.OpenRequest) kafkalog.Epochs {
	epochs, _ := kafkalog.Epochs(nil).Assign(r.Epoch, 0)
	return epochs
}

// beginsAtZero reports whether a partition that was just built needs no recovery. The checkpoints can have offsets from a
// directory that was lost.
func (s *Store) beginsAtZero(r storage.OpenRequest) bool {
	point, _ := s.recoveryPoints.get(r.Partition)
	start, _ := s.logStarts.get(r.Partition)
	return point == 0 && start == 0 && r.Ceiling <= 0 && !r.Restart
}

// builtState returns the state of such a partition.
func builtState(r storage.OpenRequest) state {
	empty := &segment{Segment: storage.Segment{MaxTimestamp: -1}, x: noIndexes()}
	return state{epochs: firstEpochs(r), segments: []*segment{empty}}
}

type newFile struct {
	name    string
	content []byte
}

// createAll is create for several files of a directory. It writes all before it syncs the first, so that the file system
// writes their common blocks, or commits its journal, only once.
func (d disk) createAll(dir string, files []newFile) (err error) {
	var written []vfs.File
	defer func() {
		for _, f := range written {
			err = errors.Join(err, f.Close())
		}
	}()
	for _, file := range files {
		f, err := d.fs.Open(filepath.Join(dir, file.name), vfs.Create)
		if err != nil {
			return err
		}
		written = append(written, f)
		if len(file.content) == 0 {
			continue
		}
		if _, err := f.WriteAt(file.content, 0); err != nil {
			return err
		}
	}
	for _, f := range written {
		if err := f.Sync(); err != nil {
			return err
		}
	}
	return nil
}

// sharedSync lets concurrent callers share a sync of the same directories.
type sharedSync struct {
	running iolock.Mutex // held during a sync

	mu   sync.Mutex
	next *syncRound // has not begun; nil: no caller waits
}

type syncRound struct {
	once iolock.Once
	err  error
}

// do returns the result of a call of syncDirs that has begun after the call of do.
func (s *sharedSync) do(syncDirs func() error) error {
	s.mu.Lock()
	if s.next == nil {
		s.next = new(syncRound)
	}
	round := s.next
	s.mu.Unlock()
	round.once.Do(func() {
		s.running.Lock()
		defer s.running.Unlock()
		s.mu.Lock()
		s.next = nil
		s.mu.Unlock()
		round.err = syncDirs()
	})
	return round.err
}
