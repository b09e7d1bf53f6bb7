package logdir

import (
	"cmp"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// While several logs write small write groups at the same time, they share one sync: each writes its segment, and a
// copy to the journal, and only the journal is synced. The journal has two halves. A checkpoint directs new entries to
// the empty half, syncs the segments of the other one, and empties that. After a crash, replay.go
// writes the entries to their segments again.
//
// An entry must never outlive the bytes that it copies, or it would bring back removed records. A store changes a log
// only when the core has closed it, apart from deleting whole segments. So a log with entries is closed only after a
// checkpoint. No append waits for the journal to have room: it syncs its own segment instead.

// JournalOptions permit a journal. The store must name its files as Kafka does, and not rewrite those of an open log.
type JournalOptions struct {
	Dir string // has the directories of the partitions
	// GroupMax is the size of the largest write group in the journal. Each is written twice, which costs a large one
	// more than a sync.
	GroupMax int
	// Permitted reports whether a new journal may be created. One that exists is replayed in any case.
	Permitted func() bool
	// Mark durably records whether the journal may have entries, so that earlier versions refuse the directory.
	Mark func(inUse bool) error
	// Marked is what Mark has recorded before this start.
	Marked bool

	// For tests.
	Bytes int  // of the file; 0: journal.FileBytes
	Eager bool // a lone log uses the journal too
}

const (
	// contendedFor is how long logs use the journal after two of them have needed the disk at the same time.
	contendedFor = 100 * time.Millisecond
	// checkpointAfter limits the age of entries, and so how far the store's recovery point lags.
	checkpointAfter = 5 * time.Second
	// journalIdle is the time without entries after which the file is removed, and the pause after a failure to create it.
	journalIdle = time.Minute
	// checkpointParallel limits the segments that are synced at the same time. It leaves room for other syncs.
	checkpointParallel = 16
	// checkpointSteps is the number of steps over which a checkpoint spreads its segments, unless a caller waits for it.
	// Synced all at once, they would delay the journal's own sync.
	checkpointSteps = 64
	// gatherRounds limits how often a flush lets other appends run first.
	gatherRounds = 4
)

// journalDisk is what the journal needs of its log directory.
type journalDisk interface {
	sync(f vfs.File) error
	isSyncing() bool
	writesInPlace() bool
	Fence(cause error)
	fenceErr() error
	setFull(cause error)
}

// journaledLog is a log with entries in the journal.
type journaledLog interface {
	syncBelow(next record.Offset) error
}

// sharedJournal makes the small write groups of many logs durable with one sync. This file adds entries, and
// checkpoint.go creates, empties and removes the journal's file. It is safe for concurrent use.
type sharedJournal struct {
	disk     journalDisk
	fs       vfs.FS
	log      *slog.Logger
	replayer *replayer
	opt      JournalOptions // zero: there is no journal
	due      chan struct{}  // one slot; the journal is full, or needed and missing
	fileMu   iolock.Mutex   // held while the file is created, emptied, replayed or removed
	syncMu   iolock.Mutex   // held during a sync of the file
	waiters  atomic.Int32   // callers that wait for a checkpoint

	// Guarded by fileMu.
	marked  bool      // see JournalOptions.Mark
	changed time.Time // when the journal was last created or emptied

	mu        sync.Mutex
	file      vfs.File // nil: there is none; changed only with fileMu held, too
	state     journalState
	active    *journalHalf // takes the entries
	other     *journalHalf // has entries only during a checkpoint, or after a failed one; changed only with fileMu held, too
	contended time.Time
	flush     flushing
}

// journalState says what happens to a new entry.
type journalState uint8

const (
	journalStopped   journalState = iota // it is refused: there is no file, or the file is being closed or has failed
	journalOpen                          // it is taken
	journalFilling                       // it is taken if it fits, and a checkpoint is due
	journalSwitching                     // it waits for the last flush of the active half
)

// journalHalf is one half of the file.
type journalHalf struct {
	start      int64
	generation journal.Generation
	logs       map[journaledLog]record.Offset // the end of the entries of each log that has some
}

func newHalf(start int) *journalHalf {
	return &journalHalf{start: int64(start), logs: make(map[journaledLog]record.Offset)}
}

func (j *sharedJournal) halfBytes() int { return j.opt.Bytes / 2 }

// flushing writes many entries at once. The first append that finds no flush in progress does the next one for all.
type flushing struct {
	done           *sync.Cond
	pending, spare []byte
	size, synced   int // of the active half, with and without the entries that wait
	waiting        int // number of appends that wait for a flush
	running        bool
	err            error // why no entry above synced will be durable
}

func newSharedJournal(disk journalDisk, o Options) *sharedJournal {
	j := &sharedJournal{
		disk: disk, fs: o.FS, log: o.Logger, opt: o.Journal, marked: o.Journal.Marked,
		replayer: newReplayer(o.FS, o.Journal.Dir, o.Logger, disk.setFull),
		due:      make(chan struct{}, 1),
	}
	j.opt.Bytes = cmp.Or(j.opt.Bytes, journal.FileBytes)
	j.active = newHalf(0)
	j.other = newHalf(j.halfBytes())
	j.flush.done = sync.NewCond(&j.mu)
	return j
}

func (j *sharedJournal) path(name string) string { return filepath.Join(j.opt.Dir, name) }

// nameOf returns the directory of a log for its entries, or "" if a replay would not find the segment there.
func (j *sharedJournal) nameOf(part storage.Partition, base record.Offset, in inode) string {
	if j.opt.Dir == "" {
		return ""
	}
	e := journal.Entry{Dir: part.String(), Segment: base}
	segment, err := j.fs.Stat(j.path(e.Path()))
	parent, parentErr := j.fs.Stat(j.opt.Dir)
	if err != nil || parentErr != nil || (inode{segment.Dev, segment.Ino}) != in || parent.Dev != in.dev {
		return ""
	}
	return e.Dir
}

// isWorthwhile reports whether logs compete for the disk. A lone log is as fast with its own sync.
func (j *sharedJournal) isWorthwhile() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	now := time.Now()
	if j.flush.waiting > 0 || j.disk.isSyncing() || j.opt.Eager {
		j.contended = now
	}
	if now.Sub(j.contended) > contendedFor {
		return false
	}
	if j.file == nil {
		j.wake()
	}
	return j.state != journalStopped
}

func (j *sharedJournal) wake() {
	select {
	case j.due <- struct{}{}:
	default:
	}
}

// commit makes an entry durable that ends at next. It returns false if the journal does not take the entry.
func (j *sharedJournal) commit(l journaledLog, e *journal.Entry, next record.Offset) (taken bool, _ error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	f := &j.flush
	for j.state == journalSwitching {
		f.done.Wait()
	}
	room := j.halfBytes() - f.size - e.Size()
	if j.state == journalOpen && room < j.halfBytes()/8 {
		j.state = journalFilling
		j.wake()
	}
	if j.state == journalStopped || room < 0 {
		return false, nil
	}
	j.active.logs[l] = next
	f.pending = e.Append(f.pending, j.active.generation, f.synced)
	f.size = f.size + e.Size()
	f.waiting++
	end := f.size
	for f.synced < end && f.err == nil {
		if f.running {
			f.done.Wait()
		} else {
			j.flushLocked()
		}
	}
	f.waiting--
	if f.waiting == 0 {
		f.done.Broadcast() // for drainLocked
	}
	if f.synced < end {
		return true, f.err
	}
	return true, nil
}

// flushLocked writes and syncs the pending entries. It releases the lock meanwhile.
func (j *sharedJournal) flushLocked() {
	f := &j.flush
	f.running = true
	// The other appends of the same burst join. On a busy machine their threads first need this processor, and an idle one
	// returns at once. A timer would delay every append.
	for size, round := 0, 0; size < f.size && round < gatherRounds; round++ {
		size = f.size
		j.mu.Unlock()
		runtime.Gosched()
		_, _, _ = unix.RawSyscall(unix.SYS_SCHED_YIELD, 0, 0, 0)
		j.mu.Lock()
	}
	file := j.file
	entries := f.pending
	at := j.active.start + int64(f.synced)
	f.pending = f.spare[:0]
	f.spare = nil
	j.mu.Unlock()
	_, err := file.WriteAt(entries, at)
	if err == nil {
		err = j.sync(file)
	}
	if err != nil {
		err = j.fence(err)
	}
	failpoint.Hit("core.journal.synced")
	j.mu.Lock()
	f.running = false
	f.spare = entries
	f.err = err
	if err == nil {
		f.synced += len(entries)
	} else {
		j.state = journalStopped
	}
	f.done.Broadcast()
}

// sync syncs the file for a flush or a checkpoint. These run one at a time, for the same reason as in Log.syncActive.
func (j *sharedJournal) sync(file vfs.File) error {
	j.syncMu.Lock()
	defer j.syncMu.Unlock()
	err := j.disk.sync(file)
	if err != nil {
		_ = j.fence(err) // the caller reports it
	}
	return err
}

func (j *sharedJournal) fence(cause error) error {
	err := fmt.Errorf("journal: %w", cause)
	j.disk.Fence(err)
	return err
}
