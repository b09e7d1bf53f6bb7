package logdir

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/internal/suspect"
	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// While several logs write small groups at the same time, they share one sync: each writes its segment, and a copy to
// the journal, and only the journal is synced. A checkpoint syncs the segments, and then empties the journal. After a
// crash, replay.go writes the entries to their segments again.
//
// An entry must never outlive the bytes that it copies, or it would bring back removed records. A store changes a log
// only when the core has closed it, apart from deleting whole segments. So a log with entries is closed only after a
// checkpoint. No append waits for the journal to have room: it syncs its own segment instead.

// JournalOptions permit a journal. The store must name its files as Kafka does, and not rewrite those of an open log.
type JournalOptions struct {
	Dir string // has the directories of the partitions
	// GroupMax is the size of the largest group in the journal. Each is written twice, which costs a large one more than a sync.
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
	// checkpointParallel is the number of segments that are synced at the same time. It leaves room for other syncs.
	checkpointParallel = 16
	// gatherRounds limits how often a flush lets other appends run first.
	gatherRounds = 4
)

// sharedJournal is the journal of a Dir.
type sharedJournal struct {
	dir    *Dir
	opt    JournalOptions // zero: there is no journal
	due    chan struct{}  // one slot; the journal is full, or needed and missing
	fileMu iolock.Mutex   // held while the file is created, emptied, replayed or removed

	suspects suspect.Logs

	// Guarded by fileMu.
	marked  bool      // see JournalOptions.Mark
	changed time.Time // when the journal was last created or emptied

	mu         sync.Mutex
	file       vfs.File // nil: there is none; changed only with fileMu held, too
	accepts    bool     // entries; false during a checkpoint and after a failure
	generation journal.Generation
	logs       map[*Log]record.Offset // the end of the entries of each log that has some
	contended  time.Time
	flush      flushing
	replays    replays
}

// flushing writes entries in groups. The first append that finds no flush in progress does the next one for all.
type flushing struct {
	done           *sync.Cond
	pending, spare []byte
	size, synced   int // of the journal, with and without the entries that wait
	waiting        int // appends
	running        bool
	err            error // why no entry above synced will be durable
}

func (j *sharedJournal) init(d *Dir, o JournalOptions) {
	o.Bytes = cmp.Or(o.Bytes, journal.FileBytes)
	j.dir, j.opt, j.marked = d, o, o.Marked
	j.due, j.logs, j.flush.done = make(chan struct{}, 1), make(map[*Log]record.Offset), sync.NewCond(&j.mu)
	j.suspects.FS, j.suspects.Dir = d.fs, o.Dir
}

func (j *sharedJournal) path(name string) string { return filepath.Join(j.opt.Dir, name) }

// journaling is what a log needs for its entries. Guarded by Log.mu.
type journaling struct {
	dir     string         // see journal.Entry; empty: the log does not use the journal
	anchor  journal.Anchor // of the last batch; zero until the first append
	durable record.Offset  // end of the records that are durable in the journal
}

// nameOf returns the directory of a log for its entries, or "" if a replay would not find the segment there.
func (j *sharedJournal) nameOf(l *Log, base record.Offset, in inode) string {
	if j.opt.Dir == "" {
		return ""
	}
	e := journal.Entry{Dir: l.part.String(), Segment: base}
	segment, err := j.dir.fs.Stat(j.path(e.Path()))
	parent, parentErr := j.dir.fs.Stat(j.opt.Dir)
	if err != nil || parentErr != nil || (inode{segment.Dev, segment.Ino}) != in || parent.Dev != in.dev {
		return ""
	}
	return e.Dir
}

// entryLocked returns the entry for a group that must be durable, without a Dir if the log syncs the group itself.
func (l *Log) entryLocked(g Group) journal.Entry {
	own, active := &l.unsynced.journal, l.activeLocked()
	if own.dir == "" || g.Size() > l.dir.journal.opt.GroupMax || active.size == 0 || own.anchor == (journal.Anchor{}) ||
		l.durableLocked() != g.Base || !l.dir.journal.isWorthwhile() {
		return journal.Entry{}
	}
	return journal.Entry{Dir: own.dir, Segment: active.base, Position: active.size, Anchor: own.anchor, Batches: g.Joined()}
}

// isWorthwhile reports whether logs compete for the disk. A lone log is as fast with its own sync.
func (j *sharedJournal) isWorthwhile() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	now := time.Now()
	if j.flush.waiting > 0 || j.dir.isSyncing() || j.opt.Eager {
		j.contended = now
	}
	if now.Sub(j.contended) > contendedFor {
		return false
	}
	if j.file == nil {
		j.wake()
	}
	return j.accepts
}

func (j *sharedJournal) wake() {
	select {
	case j.due <- struct{}{}:
	default:
	}
}

// commit makes an entry durable that ends at next. It returns false if the journal does not take the entry.
func (j *sharedJournal) commit(l *Log, e *journal.Entry, next record.Offset) (taken bool, _ error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	f := &j.flush
	if j.accepts && f.size+e.Size() > j.opt.Bytes {
		j.accepts = false
		j.wake()
	}
	if !j.accepts {
		return false, nil
	}
	j.logs[l] = next
	f.pending, f.size = e.Append(f.pending, j.generation, f.synced), f.size+e.Size()
	f.waiting++
	end := f.size
	for f.synced < end && f.err == nil {
		if f.running {
			f.done.Wait()
		} else {
			j.flushLocked()
		}
	}
	if f.waiting--; f.waiting == 0 && !j.accepts {
		f.done.Broadcast() // for pause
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
	file, entries, at := j.file, f.pending, f.synced
	f.pending, f.spare = f.spare[:0], nil
	j.mu.Unlock()
	_, err := file.WriteAt(entries, int64(at))
	if err == nil {
		err = j.dir.sync(file)
	}
	if err != nil {
		err = j.fence(err)
	}
	failpoint.Hit("core.journal.synced")
	j.mu.Lock()
	if f.running, f.spare, f.err = false, entries, err; err == nil {
		f.synced += len(entries)
	} else {
		j.accepts = false
	}
	f.done.Broadcast()
}

func (j *sharedJournal) fence(cause error) error {
	err := fmt.Errorf("journal: %w", cause)
	j.dir.Fence(err)
	return err
}

// pause ends the intake of entries, and waits until all have their outcome. It returns the logs with entries, which do
// not change until the journal accepts entries again.
func (j *sharedJournal) pause() map[*Log]record.Offset {
	j.mu.Lock()
	defer j.mu.Unlock()
	for j.accepts = false; j.flush.waiting > 0; {
		j.flush.done.Wait()
	}
	return j.logs
}

// begin starts a generation in a file whose header names it. A nil file ends the use of the journal.
func (j *sharedJournal) begin(file vfs.File, g journal.Generation) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.file, j.generation, j.accepts, j.changed = file, g, file != nil, time.Now()
	j.flush = flushing{done: j.flush.done, size: journal.HeaderBytes, synced: journal.HeaderBytes}
	clear(j.logs)
}

func newGeneration() (g journal.Generation) {
	_, _ = rand.Read(g[:]) // never fails
	return g
}

// checkpoint syncs the segments with entries, and empties the journal. A failure fences the directory. The caller holds fileMu.
func (j *sharedJournal) checkpoint() error {
	var syncs errgroup.Group
	syncs.SetLimit(checkpointParallel)
	for l, next := range j.pause() {
		syncs.Go(func() error { return l.syncBelow(next) })
	}
	if err := errors.Join(syncs.Wait(), j.dir.fenceErr()); err != nil {
		return err
	}
	failpoint.Hit("core.journal.checkpoint")
	g, err := empty(j.file, j.dir.sync)
	if err != nil {
		return j.fence(err)
	}
	if j.isUnlinked() { // checked while it is paused, because remove closes the file
		j.dir.log.Error("the journal was deleted or replaced; no record is lost, and it will be created again", "file", j.path(journal.Name))
		j.remove()
	} else {
		j.begin(j.file, g)
	}
	return nil
}

// isUnlinked reports whether a replay would not find the open file.
func (j *sharedJournal) isUnlinked() bool {
	open, err := j.file.Stat()
	named, _ := j.dir.fs.Stat(j.path(journal.Name))
	return err == nil && (named.Dev != open.Dev || named.Ino != open.Ino)
}

// empty durably starts another generation in a journal's file.
func empty(file vfs.File, sync func(vfs.File) error) (journal.Generation, error) {
	g := newGeneration()
	size, err := file.Size()
	if err != nil {
		return g, err
	}
	half := journal.Header(g, int(size))[:journal.HeaderBytes/2]
	for _, at := range []int64{0, journal.HeaderBytes / 2} { // a power loss tears at most one
		if _, err := file.WriteAt(half, at); err != nil {
			return g, err
		}
		if err := sync(file); err != nil {
			return g, err
		}
	}
	return g, nil
}

// mustRetire reports whether a log has entries that a checkpoint can remove. In a fenced directory the replay does that,
// before the store changes any log.
func (j *sharedJournal) mustRetire(l *Log) bool {
	j.mu.Lock()
	_, has := j.logs[l]
	j.mu.Unlock()
	return has && j.dir.fenceErr() == nil
}

// retire removes the entries of a log, or fences the directory.
func (j *sharedJournal) retire(l *Log) {
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	if j.mustRetire(l) {
		_ = j.checkpoint()
	}
}

// run creates, empties and removes the journal until ctx ends.
func (j *sharedJournal) run(ctx context.Context) {
	tick := time.NewTicker(checkpointAfter)
	defer tick.Stop()
	for j.opt.Dir != "" {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			j.tend(false)
		case <-j.due:
			if j.tend(true) {
				continue
			}
			select { // appends keep asking
			case <-ctx.Done():
			case <-time.After(journalIdle):
			}
		}
	}
}

// tend creates, empties or removes the journal. It returns false if the journal was needed and could not be created.
func (j *sharedJournal) tend(asked bool) bool {
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	j.mu.Lock()
	used, stopped := len(j.logs) > 0, !j.accepts
	j.mu.Unlock()
	switch {
	case j.dir.fenceErr() != nil:
	case j.file == nil:
		return !asked || j.isReplayed() && j.create()
	case stopped || used && !asked:
		_ = j.checkpoint()
	case !used && time.Since(j.changed) > journalIdle:
		_ = j.close()
	}
	return true
}

// isReplayed reports whether a file of the journal has only entries of this generation.
func (j *sharedJournal) isReplayed() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.replays.done && len(j.replays.blocked) == 0
}

// create writes the whole file, so that later syncs change only its data. It reports whether there is a journal now.
func (j *sharedJournal) create() bool {
	fs, path := j.dir.fs, j.path(journal.Name)
	if room, ok := fs.(vfs.Room); ok {
		if v, err := room.Volume(j.opt.Dir); err != nil || v.Free < 4*journal.FileBytes {
			return false
		}
	}
	if !j.dir.info.inPlace.Load() || !j.opt.Permitted() { // elsewhere, overwriting can fail for lack of space
		return false
	}
	g, content := newGeneration(), make([]byte, j.opt.Bytes)
	copy(content, journal.Header(g, len(content)))
	err := vfs.WriteDurably(fs, path, content)
	if err == nil {
		j.marked = true // also after an error, whose outcome is unknown
		err = j.opt.Mark(true)
	}
	var file vfs.File
	if err == nil {
		file, err = fs.Open(path, vfs.Write)
	}
	if err != nil {
		_ = fs.Remove(path + vfs.TmpSuffix) // it may not exist
		j.remove()
		j.dir.log.Warn("the journal was not created, so each partition syncs its own file; will retry", "err", err)
		return false
	}
	j.begin(file, g)
	return true
}

// close empties the journal and removes its file. After an error the file stays for a replay. The caller holds fileMu.
func (j *sharedJournal) close() error {
	if j.file == nil {
		return nil
	}
	if len(j.pause()) > 0 {
		if err := j.checkpoint(); err != nil {
			return err
		}
		return j.close()
	}
	j.remove()
	return nil
}

// remove closes the journal, and removes it unless a replay has left entries. If that fails, as on a full disk, the next start repeats it.
func (j *sharedJournal) remove() {
	if j.file != nil {
		_ = j.file.Close() // all of it is synced
	}
	j.begin(nil, journal.Generation{})
	if !j.isReplayed() {
		return
	}
	if j.marked && j.opt.Mark(false) == nil {
		j.marked = false
	}
	if !j.marked {
		_ = j.dir.fs.Remove(j.path(journal.Name))
	}
}

// stop closes the journal at the end of the process.
func (j *sharedJournal) stop() {
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	if j.close() != nil {
		_ = j.file.Close() // the fence was logged
	}
}
