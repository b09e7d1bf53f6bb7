package logdir

import (
	"cmp"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// All small write groups that are waiting share one write and one sync: each log writes its segment and adds a copy to the
// journal, and only the journal is synced. The journal has two halves. A checkpoint directs new entries to the empty half,
// syncs the segments of the other half, and empties it. After a crash, replay.go writes the entries to their segments again.
//
// An entry must never outlive the bytes that it copies, or it would bring back removed records. A store changes a log
// only when the core has closed it, apart from deleting whole segments. So a log with entries is closed only after a
// checkpoint. No append waits for a checkpoint: if the journal is full, it syncs its own segment instead.

// JournalOptions permit a journal. The store must name its files as Kafka does, and not rewrite those of an open log.
type JournalOptions struct {
	Dir string // has the directories of the partitions
	// GroupMax is the size of the largest write group in the journal. Each is written twice, which costs a large one
	// more than a sync.
	GroupMax int
	// Mark durably records whether the journal may have entries, so that a start notices a missing journal.
	Mark func(inUse bool) error
	// Marked is what Mark has recorded before this start.
	Marked bool

	// For tests.
	Bytes int // of the file until it grows; 0: journal.FileBytes
	// BytesMax returns the largest size that the file may have now. Below Bytes, none is created. nil: growthMax times Bytes.
	BytesMax func() int
	Eager    bool // the first small write group creates the journal
}

const (
	// createAfter is the number of small write groups after which the journal is created. Fewer would not repay its cost.
	createAfter = 16
	// checkpointAfter limits the age of entries, and so how far the store's recovery point lags.
	checkpointAfter = 30 * time.Second
	// checkpointIdle is the time without new entries after which a checkpoint begins, because it then delays no append.
	checkpointIdle = 5 * time.Second
	// tendEvery is the interval at which these times and the free space are checked.
	tendEvery = time.Second
	// journalIdle is the time without entries after which the file is removed, and the pause after a failure to create it.
	journalIdle = time.Minute
	// checkpointParallel limits the segments that are synced at the same time. It leaves room for other syncs.
	checkpointParallel = 16
	// checkpointSteps is the number of steps over which a checkpoint spreads its segments, unless a caller waits for it.
	// Synced all at once, they would delay the journal's own sync.
	checkpointSteps = 64
)

// journalDisk is what the journal needs of its log directory.
type journalDisk interface {
	sync(f syncer) error
	writesInPlace() bool
	Fence(cause error)
	fenceErr() error
	setFull(cause error)
}

// journaledLog is a log with entries in the journal.
type journaledLog interface {
	syncBelow(next record.Offset) error
}

// sharedJournal makes the small write groups of many logs durable with one sync. This file adds entries, flush.go
// writes them, checkpoint.go removes them, and journalfile.go manages the file. It is safe for concurrent use.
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
	marked         bool      // see JournalOptions.Mark
	changed        time.Time // when the journal was last created or emptied
	growthFailedAt time.Time

	mu     sync.Mutex
	file   vfs.File // nil: there is none; changed only with fileMu held, too
	state  journalState
	active *journalHalf // takes the entries
	other  *journalHalf // has entries only during a checkpoint, or after a failed one; changed only with fileMu held, too
	missed int          // write groups that have found no file
	flush  flushing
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
	bytes      int
	generation journal.Generation
	logs       map[journaledLog]record.Offset // the end of the entries of each log that has some
}

func newHalves(fileBytes int) (first, second *journalHalf) {
	at := func(start int) *journalHalf {
		return &journalHalf{start: int64(start), bytes: fileBytes / 2, generation: newGeneration(), logs: make(map[journaledLog]record.Offset)}
	}
	return at(0), at(fileBytes / 2)
}

func (h *journalHalf) header() []byte { return journal.HalfHeader(h.generation, h.bytes) }

// blockBytes is the unit in which the half is written: a power of two that divides its size.
func (h *journalHalf) blockBytes() int { return min(vfs.BlockBytes, h.bytes&-h.bytes) }

func newSharedJournal(disk journalDisk, o Options) *sharedJournal {
	j := &sharedJournal{
		disk: disk, fs: o.FS, log: o.Logger, opt: o.Journal, marked: o.Journal.Marked,
		replayer: newReplayer(o.FS, o.Journal.Dir, o.Logger, disk.setFull),
		due:      make(chan struct{}, 1),
	}
	j.opt.Bytes = cmp.Or(j.opt.Bytes, journal.FileBytes)
	if j.opt.BytesMax == nil {
		j.opt.BytesMax = func() int { return growthMax * j.opt.Bytes }
	}
	j.active, j.other = newHalves(j.opt.Bytes)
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

func (j *sharedJournal) wake() {
	select {
	case j.due <- struct{}{}:
	default:
	}
}

// admitLocked reports whether the journal takes an entry of this size. It requests a file or a checkpoint if one is due. It may
// wait for flushes, but never for a checkpoint.
func (j *sharedJournal) admitLocked(bytes int) bool {
	for j.state == journalSwitching || j.state != journalStopped && len(j.flush.pending) >= flushBytesMax {
		j.flush.done.Wait()
	}
	if j.file == nil {
		j.missed++
		if j.missed >= createAfter || j.opt.Eager {
			j.wake()
		}
	}
	room := j.active.bytes - j.flush.size - bytes
	if j.state == journalOpen && room < j.active.bytes/8 {
		j.state = journalFilling
		j.wake()
	}
	return j.state != journalStopped && room >= 0
}

// commit makes an entry durable that ends at next. It returns false if the journal does not take the entry.
func (j *sharedJournal) commit(l journaledLog, e *journal.Entry, next record.Offset) (taken bool, _ error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.admitLocked(e.Size()) {
		return false, nil
	}
	f := &j.flush
	j.active.logs[l] = next
	f.pending = e.Append(vfs.GrowBlocks(f.pending, e.Size()), j.active.generation, f.synced)
	f.size += e.Size()
	f.entries++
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

// sync syncs the file for a flush or a checkpoint. These run one at a time, for the same reason as in Log.syncActive.
func (j *sharedJournal) sync(file syncer) error {
	j.syncMu.Lock()
	defer j.syncMu.Unlock()
	err := j.disk.sync(file)
	if err != nil {
		return j.fence(err)
	}
	return nil
}

func (j *sharedJournal) fence(cause error) error {
	err := fmt.Errorf("journal: %w", cause)
	j.disk.Fence(err)
	return err
}
