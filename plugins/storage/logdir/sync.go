package logdir

import (
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/journal"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// SyncMode selects when appended records are made durable.
type SyncMode uint8

const (
	// SyncBatch syncs each write group before it is confirmed.
	SyncBatch SyncMode = iota
	// SyncInterval confirms a write group when it is in the page cache. The log is synced at the latest after
	// Sync.Interval.
	SyncInterval
	// SyncNever lets the kernel decide when to write to disk. A segment is still synced when it is sealed.
	SyncNever
)

// Sync is a log's durability setting.
type Sync struct {
	Mode     SyncMode
	Interval time.Duration // only for SyncInterval
}

// writebackBytes is the amount of unsynced data after which the kernel is asked to start writing to disk. A smaller
// value costs too many calls, and a larger one delays the fdatasync of other programs.
const writebackBytes = 4 << 20

// journaledWritebackBytes is the same for records in the journal. It leaves little for the checkpoint to write, whose
// bursts would delay the journal's own syncs.
const journaledWritebackBytes = 256 << 10

// syncer is a file, or a write together with its sync.
type syncer interface{ Sync() error }

// sync makes f durable and then checks the canary. Options.SyncParallel limits concurrent syncs. The canary is needed
// because fdatasync can return success although data is lost. This was measured after an abort of the file system's
// journal.
func (d *Dir) sync(f syncer) error {
	d.syncs.running <- struct{}{}
	begin := time.Now()
	err := f.Sync()
	took := time.Since(begin)
	<-d.syncs.running
	d.syncs.done.Add(1)
	if d.syncs.observe != nil {
		d.syncs.observe(took)
	}
	if err != nil {
		return fmt.Errorf("fdatasync: %w", err)
	}
	d.mu.Lock()
	fence := d.fence
	d.mu.Unlock()
	if fence != nil {
		return fmt.Errorf("fenced during the sync: %w", fence)
	}
	d.canary.mu.RLock() // held during the probe, so that the canary is not replaced and closed meanwhile
	defer d.canary.mu.RUnlock()
	if d.canary.file == nil {
		return errors.New("closed during the sync")
	}
	if err := d.fs.Probe(d.canary.file); err != nil {
		return fmt.Errorf("canary: %w", err)
	}
	return nil
}

// syncActive syncs the active segment. Linux reports a failed write to only one of the syncs of a descriptor. So they run
// one at a time, and a failure fences the directory before the next begins.
func (l *Log) syncActive(f vfs.File) error {
	l.use.syncMu.Lock()
	defer l.use.syncMu.Unlock()
	err := l.dir.sync(f)
	if err != nil {
		l.dir.Fence(fmt.Errorf("sync on %s: %w", l.part, err))
	}
	return err
}

// isSyncing reports whether any log of the directory waits for the disk.
func (d *Dir) isSyncing() bool { return len(d.syncs.running) > 0 }

// writesInPlace reports whether the file system overwrites data without needing free space.
func (d *Dir) writesInPlace() bool { return d.info.inPlace.Load() }

// Sync makes all appended records durable in their segments. It may run at the same time as Append. A failure fences the directory.
func (l *Log) Sync() error {
	l.mu.Lock()
	if err := l.refusalLocked(); err != nil {
		l.mu.Unlock()
		return err
	}
	return l.syncAndUnlock(l.confirmed)
}

// syncBelow syncs the records below next in their segment, also if the log is offline or their append has not returned.
func (l *Log) syncBelow(next record.Offset) error {
	l.mu.Lock()
	return l.syncAndUnlock(next)
}

// syncAndUnlock is syncBelow for a caller that holds the lock. It releases the lock.
func (l *Log) syncAndUnlock(next record.Offset) error {
	if l.durable.synced.next >= next {
		l.mu.Unlock()
		return nil
	}
	if l.file == nil {
		l.mu.Unlock()
		return l.fenceUnknown("sync", logio.ErrClosed)
	}
	active := l.activeLocked()
	end := mark{active.next, active.size}
	file := l.file
	l.durable.since = time.Time{}
	l.use.count++
	l.mu.Unlock()
	err := l.syncActive(file)
	if err != nil {
		err = l.fenceUnknown("sync", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil && end.next > l.durable.synced.next && l.activeLocked() == active {
		l.durable.synced = end
	}
	l.releaseLocked()
	return err
}

// isTimed reports whether the log is synced by interval.
func (l *Log) isTimed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.set.Sync.Mode == SyncInterval
}

// syncIfDue syncs the log if its interval is over. It returns at once while an earlier sync is running, so a disk that
// hangs blocks only one sync per log.
func (l *Log) syncIfDue(now time.Time, start func(sync func())) {
	l.mu.Lock()
	due := l.durable.beginTimedSync(l.set.Sync, now)
	l.mu.Unlock()
	if !due {
		return
	}
	start(func() {
		_ = l.Sync() // a failure has fenced the directory
		l.mu.Lock()
		defer l.mu.Unlock()
		l.durable.syncing = false
	})
}

// writeback asks the kernel to start writing to disk. Errors are ignored, because the next sync reports them.
func writeback(f vfs.File, s byteRange) {
	if f.Fd() >= 0 {
		sys.StartWriteback(f.Fd(), s.start, s.bytes)
	}
}

// Alter changes the log's settings. If the log will now be synced by batch, it is first synced completely, because an
// acknowledgement with "disk" includes all earlier records.
func (l *Log) Alter(s Settings) error {
	s = s.Bounded()
	l.mu.Lock()
	was := l.set.Sync.Mode
	l.set = s
	l.mu.Unlock()
	if s.Sync.Mode != was {
		l.dir.logs.noteChange()
	}
	if s.Sync.Mode != SyncBatch {
		return nil
	}
	err := l.Sync()
	if errors.Is(err, ErrTruncating) { // a truncation syncs the log first
		return nil
	}
	return err
}

// durability tracks how far the records of a log have come on their way to the disk. Guarded by Log.mu.
type durability struct {
	synced  mark      // end of the records that are durable in the segments
	since   time.Time // when the oldest unsynced record was appended; zero: there is none, or a sync has started
	written int64     // the kernel was asked to write the active segment up to this position
	syncing bool      // a periodic sync is running
	journal journaling
}

// end returns the end of the records that are synced, in a segment or in the journal.
func (d *durability) end() record.Offset { return max(d.synced.next, d.journal.next) }

// beginTimedSync reports whether a sync by interval is due, and then notes that it runs.
func (d *durability) beginTimedSync(s Sync, now time.Time) bool {
	overdue := !d.since.IsZero() && now.Sub(d.since) >= s.Interval
	if s.Mode != SyncInterval || d.syncing || !overdue {
		return false
	}
	d.syncing = true
	return true
}

// nextWriteback returns the range that the kernel should start to write, whenever the segment has grown by a step.
func (d *durability) nextWriteback(active *segment, step int64) byteRange {
	if d.written > active.size {
		d.written = 0 // of an older segment
	}
	from := max(d.synced.position, d.written)
	end := active.size - active.size%step // an incomplete page would be written again
	if end <= from {
		return byteRange{}
	}
	d.written = end
	return byteRange{start: from, bytes: end - from}
}

// journaling is what a log needs for its entries. Guarded by Log.mu.
type journaling struct {
	dir    string         // see journal.Entry; empty: the log does not use the journal
	anchor journal.Anchor // of the last batch; zero until the first append
	next   record.Offset  // end of the records that are durable in the journal
}
