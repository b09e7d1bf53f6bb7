package logdir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// An open file still accepts writes after it was deleted, and a frozen disk returns no error. This file notices both.

const (
	// watchEvery is the time between two checks of the files, and between two probes of the disk.
	watchEvery = 3 * time.Second
	// watchIdleMax is about how many logs without new records one check looks at. They take turns.
	watchIdleMax = 500
	// frozenAfter is how long the disk may complete no request before it counts as frozen.
	frozenAfter = 10 * time.Second
	// watchTime limits the calls of the plugin about one file that seems lost.
	watchTime = 10 * time.Second
)

// ErrFrozen means that the disk does not complete requests.
var ErrFrozen = errors.New("the disk is frozen: it has not completed a write or sync for " + frozenAfter.String())

// Frozen returns ErrFrozen or nil. Appends are not refused because of it, because the disk may continue.
func (d *Dir) Frozen() error {
	if d.syncs.frozen.Load() {
		return ErrFrozen
	}
	return nil
}

// probe touches the disk, so that an idle directory is noticed too if it is frozen. A failure shows with the next sync.
func (d *Dir) probe(time.Time) {
	d.canary.mu.RLock()
	defer d.canary.mu.RUnlock()
	if d.canary.file != nil {
		_ = d.fs.Probe(d.canary.file)
	}
	d.syncs.probes.Add(1)
}

// watchDisk updates Frozen until ctx ends. It counts rounds and not time, so that a pause of the process is none of the
// disk.
func (d *Dir) watchDisk(ctx context.Context) {
	var syncs, probes uint64
	var syncStill, probeStill time.Duration
	every(ctx, time.Second, func(time.Time) {
		syncStill = syncStill + time.Second
		probeStill = probeStill + time.Second
		if n := d.syncs.done.Load(); n != syncs || !d.isSyncing() {
			syncs = n
			syncStill = 0
		}
		if n := d.syncs.probes.Load(); n != probes {
			probes = n
			probeStill = 0
		}
		switch frozen := max(syncStill, probeStill) >= frozenAfter; {
		case d.syncs.frozen.Swap(frozen) == frozen:
		case frozen:
			d.log.Error("the disk is frozen", "for", frozenAfter.String())
		default:
			d.log.Info("the disk is responding again")
		}
	})
}

// watchFiles calls CheckFiles until ctx ends.
func (d *Dir) watchFiles(ctx context.Context) {
	round := 0
	last := time.Now()
	every(ctx, watchEvery, func(time.Time) {
		logs := d.all()
		since := last
		round = round + 1
		last = time.Now()
		turns := len(logs)/watchIdleMax + 1
		due := make(map[*Log]bool)
		for i := round % turns; i < len(logs); i += turns {
			due[logs[i]] = true
		}
		for _, l := range d.logs.busy.all() {
			if l.wasWritten(since) {
				due[l] = true
			}
			l.endBusy()
		}
		for l := range due {
			l.CheckFiles(ctx)
		}
	})
}

func (l *Log) wasWritten(since time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.segments) > 0 && l.activeLocked().written.After(since)
}

// pathOf returns the name of an open file, or "" if it has none.
func pathOf(f interface{ Fd() int }) string {
	if simulated, ok := f.(interface{ Path() string }); ok {
		return simulated.Path()
	}
	return sys.PathOf(f.Fd())
}

// expectedFile is a segment, and what its file must be.
type expectedFile struct {
	*segment
	path   string
	bytes  int64         // at least
	from   record.Offset // the first record that is not trimmed
	active bool
}

func (e expectedFile) isAt(size int64, in inode) bool {
	return size >= e.bytes && (!e.active || in == e.inode)
}

// expectedFiles returns the segments whose names are known. The closed ones are known if the store names them as Kafka
// does.
func (l *Log) expectedFiles() (all []expectedFile) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.refusalLocked() != nil || len(l.segments) == 0 || l.activeLocked().path == "" {
		return nil
	}
	active := l.activeLocked()
	all = append(all, expectedFile{active, active.path, active.size, max(active.base, l.start.offset), true})
	if dir, name := filepath.Split(active.path); name == kafkalog.SegmentName(active.base) {
		for _, s := range l.segments[:len(l.segments)-1] {
			if s.next > l.start.offset {
				all = append(all, expectedFile{s, dir + kafkalog.SegmentName(s.base), s.size, max(s.base, l.start.offset), false})
			}
		}
	}
	return all
}

// CheckFiles looks for segments whose files were deleted, moved, replaced or shortened. Run calls it regularly. If the
// active segment is lost, the log goes offline with ErrLostRecords. MissingFile reports a closed one.
//
// Looking at the names needs no call of the plugin. Only a suspicion does, because the store may have renamed the file.
func (l *Log) CheckFiles(ctx context.Context) {
	for _, e := range l.expectedFiles() {
		info, err := l.dir.fs.Stat(e.path)
		seemsLost := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || err == nil && !e.isAt(info.Size, inode{info.Dev, info.Ino})
		l.mu.Lock()
		known := e.missing
		e.missing = known && seemsLost
		l.mu.Unlock()
		if !seemsLost || known || !l.isLost(ctx, e) {
			continue
		}
		l.mu.Lock()
		e.missing = true
		canRepair := !e.active && (l.retentionLimit == nil || e.from == e.base) // other replicas lack the trimmed batches
		l.mu.Unlock()
		if !canRepair {
			l.lose(ctx, fmt.Errorf("%w: %s was deleted, replaced or shortened", ErrLostRecords, e.path))
			return
		}
		l.dir.log.Error("a segment was deleted or shortened", "partition", l.part.Address(), "file", e.path)
	}
}

// isLost asks the plugin for a segment, and reports whether it certainly does not have it whole.
func (l *Log) isLost(ctx context.Context, e expectedFile) (lost bool) {
	ctx, cancel := context.WithTimeout(ctx, watchTime)
	defer cancel()
	if l.unpark(ctx, ctx) != nil {
		return false // if that is because of the file, the log is offline
	}
	_ = l.callOnce(ctx, func(p *Plugin) error { // no roll, trim or truncation runs meanwhile
		defer l.dir.transit()()
		found, err := p.Store.Locate(ctx, storage.LocateRequest{Partition: l.part, Offset: e.from})
		lost = errors.Is(err, storage.ErrDamaged) || errors.Is(err, storage.ErrDataMissing)
		if err == nil {
			file := unwrap(found.File)
			info, err := file.Stat()
			lost = err == nil && (found.Base != e.base || !e.isAt(info.Size, inode{info.Dev, info.Ino}))
			_ = file.Close() // only read
		}
		lost = lost && l.has(e.segment)
		return nil
	})
	return lost
}

// lose closes a log whose files were deleted or changed, and returns the lease. The store then recovers the rest.
// Unlike a fence, this leaves the other logs alone.
func (l *Log) lose(ctx context.Context, cause error) {
	if l.pauseAppends(ctx) != nil {
		return // it is offline already
	}
	defer l.resumeAppends()
	l.mu.Lock()
	req := storage.CloseRequest{Partition: l.part, Instance: l.dir.instance, Lease: l.lease, Position: l.durable.synced.position, Next: l.durable.synced.next}
	l.mu.Unlock()
	wait, cancel := context.WithTimeout(ctx, briefWait)
	defer cancel()
	// After an error, the next open replaces the plugin.
	_ = l.callOnce(wait, func(p *Plugin) error { return p.Store.Close(context.WithoutCancel(ctx), req) })
	_ = l.recoverLater(nil, cause)
}

// MissingFile returns the first closed segment whose file is gone or too short, or nil. Mend restores it.
func (l *Log) MissingFile() *logio.CorruptError {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		if s.missing {
			return &logio.CorruptError{
				Partition: l.part, Segment: s.base, Offset: max(s.base, l.start.offset), Err: errors.New("its file was deleted or shortened"),
			}
		}
	}
	return nil
}

// checkStart returns an error if a replica's store has opened it without its first segments. Its followers would take
// the new start for a trim.
func (l *Log) checkStart(a storage.Opened) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a.LostStart && a.LogStart > l.start.offset && l.retentionLimit != nil {
		return fmt.Errorf("%w: the log begins at %d, and not at %d", ErrLostRecords, a.LogStart, l.start.offset)
	}
	return nil
}
