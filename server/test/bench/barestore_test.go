package bench

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// syncMode is the way in which the bare server makes batches durable.
type syncMode string

const (
	syncFiles   syncMode = "files"   // an fsync for each segment that has changed
	syncJournal syncMode = "journal" // a second write to one shared file, and an fsync of that file
	syncDirect  syncMode = "direct"  // the same journal with O_DIRECT and O_DSYNC
)

var syncModes = []syncMode{syncFiles, syncJournal, syncDirect}

// bareBlockBytes is the alignment that O_DIRECT needs.
const bareBlockBytes = 4096

type fileSet map[*os.File]bool

// bareGroup has the writes that one commit makes durable.
type bareGroup struct {
	segments fileSet
	entries  []byte // batches for the journal; starts at a page boundary, and never grows beyond its capacity
}

// bareStore appends batches to one file per partition. Its files and buffers last until the process exits.
type bareStore struct {
	segments []*os.File
	journal  *bareJournal // nil with syncFiles; only the committing goroutine uses it

	mu              sync.Mutex // guards the fields below
	committed       sync.Cond
	pending, spare  bareGroup
	written, synced int // numbers of batches
	committing      bool
	err             error // of the first commit that failed
}

func openBareStore(c bareConfig) (*bareStore, error) {
	s := &bareStore{}
	s.committed.L = &s.mu
	for partition := range c.Partitions {
		file, err := os.OpenFile(c.segmentPath(partition), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
		if err != nil {
			return nil, err
		}
		s.segments = append(s.segments, file)
	}
	var err error
	for _, group := range []*bareGroup{&s.pending, &s.spare} {
		group.segments = fileSet{}
		group.entries, err = unix.Mmap(-1, 0, c.JournalBytes/2, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
		if err != nil {
			return nil, err
		}
		group.entries = group.entries[:0]
	}
	if c.Mode != syncFiles {
		s.journal, err = createBareJournal(c)
	}
	return s, err
}

// write appends a batch, and returns its number for awaitDurable.
func (s *bareStore) write(partition int32, batch []byte) (int, error) {
	segment := s.segments[partition]
	if _, err := segment.Write(batch); err != nil {
		return 0, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.journal != nil {
		if len(s.pending.entries)+len(batch) > cap(s.pending.entries) {
			return 0, errors.New("the batches in flight exceed half of the journal")
		}
		s.pending.entries = append(s.pending.entries, batch...)
	}
	s.pending.segments[segment] = true
	s.written++
	return s.written, nil
}

// awaitDurable returns when all batches up to a number are durable. One caller commits the pending batches of all
// connections, while the other connections write the next group.
func (s *bareStore) awaitDurable(number int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.synced < number && s.err == nil {
		if s.committing {
			s.committed.Wait()
		} else {
			s.commitLocked()
		}
	}
	return s.err
}

// commitLocked releases the mutex while it waits for the disk.
func (s *bareStore) commitLocked() {
	group := s.pending
	last := s.written
	s.pending = s.spare
	s.committing = true
	s.mu.Unlock()
	err := s.makeDurable(group)
	clear(group.segments)
	group.entries = group.entries[:0]
	s.mu.Lock()
	s.spare = group
	s.synced = last
	s.err = err
	s.committing = false
	s.committed.Broadcast()
}

func (s *bareStore) makeDurable(group bareGroup) error {
	if s.journal != nil {
		return s.journal.commit(group)
	}
	var all errgroup.Group
	for file := range group.segments {
		if len(group.segments) == 1 { // saves the handoff to another goroutine
			return syncData(file)
		}
		all.Go(func() error { return syncData(file) })
	}
	return all.Wait()
}

func syncData(file *os.File) error {
	return os.NewSyscallError("fdatasync", unix.Fdatasync(int(file.Fd())))
}

// bareJournal is a file of a fixed size. While one half fills, a checkpoint syncs the segments of the other half.
type bareJournal struct {
	file       *os.File
	direct     bool
	halfBytes  int
	start      int     // position of the current half
	used       int     // bytes in the current half
	unsynced   fileSet // segments with batches in the current half
	checkpoint errgroup.Group
}

// createBareJournal writes all blocks once, so that a commit changes no metadata of the file system.
func createBareJournal(c bareConfig) (*bareJournal, error) {
	j := &bareJournal{direct: c.Mode == syncDirect, halfBytes: c.JournalBytes / 2, unsynced: fileSet{}}
	path := filepath.Join(c.Dir, "journal")
	err := os.WriteFile(path, make([]byte, c.JournalBytes), 0o600)
	if err != nil {
		return nil, err
	}
	flags := os.O_WRONLY
	if j.direct {
		flags |= unix.O_DIRECT | unix.O_DSYNC
	}
	j.file, err = os.OpenFile(path, flags, 0)
	if err != nil {
		return nil, err
	}
	// The cached zeros are dropped, because small writes to their large folios would be slower.
	return j, errors.Join(j.file.Sync(), unix.Fadvise(int(j.file.Fd()), 0, 0, unix.FADV_DONTNEED))
}

func (j *bareJournal) commit(group bareGroup) error {
	blocks := group.entries[:(len(group.entries)+bareBlockBytes-1)&^(bareBlockBytes-1)]
	if j.used+len(blocks) > j.halfBytes {
		if err := j.switchHalves(); err != nil {
			return err
		}
	}
	if _, err := j.file.WriteAt(blocks, int64(j.start+j.used)); err != nil {
		return err
	}
	j.used += len(blocks)
	maps.Copy(j.unsynced, group.segments)
	if j.direct {
		return nil
	}
	return syncData(j.file)
}

// switchHalves waits until the other half is free, and starts the checkpoint of the current half.
func (j *bareJournal) switchHalves() error {
	if err := j.checkpoint.Wait(); err != nil {
		return err
	}
	segments := j.unsynced
	j.checkpoint.Go(func() (err error) {
		for file := range segments {
			err = errors.Join(err, syncData(file))
		}
		return err
	})
	j.unsynced = fileSet{}
	j.start = j.halfBytes - j.start
	j.used = 0
	return nil
}
