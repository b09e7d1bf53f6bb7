package logdir

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/journal"
)

// activeUse tracks the users of the active file. Guarded by Log.mu.
type activeUse struct {
	count         int          // number of appends and syncs in progress
	idle          *sync.Cond   // signalled when count falls, when appends resume, and when the log goes offline
	paused        bool         // no append may begin, because the log is being parked, sealed or truncated
	busy          bool         // the log is among the busyLogs
	keepsLease    bool         // the log is parked, and the plugin still counts its lease as held
	appended      int64        // bytes of all appends so far
	syncMu        iolock.Mutex // held during a sync; see Log.syncActive
	rewriteMu     iolock.Mutex // held during Replace and Mend
	trims         atomic.Int32 // calls of Trim and Expire in progress
	isStartUnsure atomic.Bool  // the last trim has ended without an answer
	pluginEnds    int          // number of plugin processes in a row that ended while they opened this log
}

func (l *Log) parked() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state == stateParked
}

// park closes the file of an idle log, which frees a descriptor. If the log is in use or the plugin cannot be reached, it
// returns false.
//
// If the core knows the file's name, as it does for the journal, the log keeps its lease and later opens the file itself.
// The calls that return a lease and get it again cost several times as much as an append.
//
// The file is synced even if the journal has its records, because the kernel may forget a failed write of a closed file.
func (l *Log) park(ctx context.Context) bool {
	select {
	case l.callMu <- struct{}{}:
		defer func() { <-l.callMu }()
	default:
		return false
	}
	l.dir.mu.Lock()
	p := l.dir.plugin
	l.dir.mu.Unlock()
	l.mu.Lock()
	if p == nil || l.state != stateAttached || l.use.count > 0 || l.use.paused {
		l.mu.Unlock()
		return false
	}
	l.use.paused = true
	isNamed := l.durable.journal.dir != ""
	l.mu.Unlock()
	defer l.resumeAppends()
	if l.Sync() != nil || l.releaseBlocks() != nil || !l.detach(p) {
		return false
	}
	if !isNamed {
		l.endLease(ctx, p)
	}
	return true
}

// endLease returns the lease of a parked log to p. The caller holds callMu.
func (l *Log) endLease(ctx context.Context, p *Plugin) {
	// With these notes the plugin need not read the segment to build its index.
	l.sendNotes(context.WithoutCancel(ctx), p)
	req := l.closeRequest()
	if !l.forgetLease() {
		return
	}
	// The plugin must get this call even if the caller no longer needs the descriptor. If the call fails, the plugin is
	// replaced.
	if err := p.Store.Close(context.WithoutCancel(ctx), req); err != nil {
		l.dir.kill(p, fmt.Errorf("park %s: %w", l.part, err))
	}
}

// forgetLease drops the lease of a parked log, and the notes that need it. It reports whether the log had one.
func (l *Log) forgetLease() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.use.keepsLease {
		return false
	}
	l.use.keepsLease = false
	l.notes = notes{}
	return true
}

// detach closes the active file. It returns false if the log is in use again or p has been replaced.
func (l *Log) detach(p *Plugin) bool {
	l.mu.Lock()
	if l.state != stateAttached || l.use.count > 0 || l.durable.synced.next != l.confirmed || !l.dir.isPlugin(p) {
		l.mu.Unlock()
		return false
	}
	file, ok := l.dir.files.detach(l.activeLocked())
	if !ok {
		l.mu.Unlock()
		return false
	}
	l.file = nil
	l.state = stateParked
	l.use.keepsLease = true
	l.mu.Unlock()
	_ = file.Close() // all data in it is synced
	l.dir.files.unreserve()
	return true
}

// reopenLeased opens the file of a parked log that has kept its lease from p. The caller has reserved a descriptor, which
// is used if the result is true. It is false if the file is not as the log has left it.
func (l *Log) reopenLeased(p *Plugin) bool {
	l.mu.Lock()
	if !l.use.keepsLease {
		l.mu.Unlock()
		return false
	}
	active := l.activeLocked()
	name := journal.Entry{Dir: l.durable.journal.dir, Segment: active.base}
	l.mu.Unlock()
	file, err := l.dir.fs.Open(l.dir.journal.path(name.Path()), vfs.Write)
	if err != nil {
		return false
	}
	info, err := file.Stat()
	l.mu.Lock()
	isUnchanged := err == nil && info.Size == active.size && inode{info.Dev, info.Ino} == active.inode
	if !isUnchanged || !l.use.keepsLease || !l.dir.isPlugin(p) {
		l.mu.Unlock()
		_ = file.Close() // not used
		return false
	}
	l.dir.files.pin(active, file, l)
	l.file = file
	l.state = stateAttached
	l.use.keepsLease = false
	l.durable.journal.anchor = journal.Anchor{} // the next append syncs the segment, because the next parking would do so anyway
	l.mu.Unlock()
	return true
}

// unpark opens the file of a parked log again, so that the log can be used as before. It waits for a plugin until ctx
// ends, and for a descriptor until the second context ends. After an invalid answer of the plugin, the log goes
// offline. If the log is not parked, unpark does nothing, but returns an error if the log refuses appends.
func (l *Log) unpark(ctx, room context.Context) error {
	return l.runExclusive(ctx, func() error {
		for try := 1; ; try++ {
			l.mu.Lock()
			parked := l.state == stateParked
			refusal := l.refusalLocked()
			l.mu.Unlock()
			if !parked {
				return refusal
			}
			retry, err := l.unparkOnce(ctx, room)
			if !retry || err == nil {
				return err
			}
			if errors.Is(err, errReplaced) {
				try-- // the plugin was replaced for another reason: do not count this attempt
				continue
			}
			if try >= openTries {
				return l.recoverLater(nil, err)
			}
			l.dir.log.Warn("opening of a parked partition failed; retrying", "partition", l.part.Address(), "err", err)
		}
	})
}

// unparkOnce opens a parked log, at the plugin if necessary. If the plugin was replaced during the call, it reports that a
// retry may help.
func (l *Log) unparkOnce(ctx, room context.Context) (retry bool, err error) {
	p, err := l.dir.waitForPlugin(ctx)
	if err != nil {
		return false, err
	}
	if err := l.dir.fenceErr(); err != nil {
		return false, err
	}
	if err := l.dir.makeRoom(room); err != nil {
		return false, fmt.Errorf("lend %s again: %w", l.part, err)
	}
	if l.reopenLeased(p) {
		return false, nil
	}
	l.endLease(ctx, p) // so that the plugin checks the file when it opens the log
	if !l.dir.isPlugin(p) {
		l.dir.files.unreserve()
		return true, errReplaced
	}
	release := l.dir.transit()
	defer release()
	l.mu.Lock()
	req := storage.OpenRequest{
		Partition: l.part, Instance: l.dir.instance, Epoch: l.epochs.current, SegmentBytes: l.set.SegmentBytes,
		Lazy: l.set.Sync.Mode != SyncBatch, Ceiling: l.confirmed, KeepEpoch: true,
	}
	l.mu.Unlock()
	// The call must complete even if the caller gives up. Otherwise the plugin could hold a lease that the core does
	// not know.
	a, err := l.dir.callOpen(context.WithoutCancel(ctx), p, req)
	if err != nil {
		l.dir.files.unreserve()
		return l.unparkFailed(p, err)
	}
	if err := l.checkRecovered(ctx, p, a, req.Ceiling); err != nil {
		l.dir.files.unreserve()
		return false, l.recoverLater(p, err)
	}
	err = l.install(a, p)
	if errors.Is(err, errReplaced) {
		return true, err
	}
	if err != nil {
		return false, l.recoverLater(p, err)
	}
	return false, nil
}

// unparkFailed handles a failure to open a parked log. If the plugin refused to open it, the log goes offline. After
// any other error the log stays parked. If the plugin may have opened it, the plugin is replaced.
func (l *Log) unparkFailed(p *Plugin, err error) (retry bool, _ error) {
	err = fmt.Errorf("open parked %s: %w", l.part, err)
	switch {
	case errors.Is(err, storage.ErrFull):
		l.dir.setFull(err)
		return false, &logio.FullError{Err: err}
	case storage.IsAnswer(err) && !errors.Is(err, storage.ErrLeaseHeld):
		return false, l.recoverLater(p, err)
	}
	l.dir.kill(p, err)
	return true, fmt.Errorf("%w: %w", logio.ErrNoStore, err)
}

// resetParked prepares a parked log for use after a fence. It closes the descriptors, so that later reads get new ones
// from the plugin. The segments stay valid, because a parked log is durable. It returns false if the log has open files
// and must be recovered instead.
func (l *Log) resetParked() bool {
	l.mu.Lock()
	if l.state != stateParked {
		defer l.mu.Unlock()
		return l.state == stateOpening || l.outage.attempting && l.file == nil // such a log has no files to close
	}
	old := l.segments
	l.segments = make([]*segment, len(old))
	for i, s := range old {
		l.segments[i] = &segment{
			base: s.base, next: s.next, size: s.size, maxTimestamp: s.maxTimestamp, maxOffset: s.maxOffset,
			times: s.times, written: s.written, index: s.index, inode: s.inode, path: s.path, successor: s.successor, parked: i == len(old)-1,
		}
	}
	l.mu.Unlock()
	for _, s := range old {
		l.dir.files.forget(s)
	}
	return true
}

// pauseAppends unparks the log, waits for the append in progress, and prevents appends and parking until resumeAppends.
func (l *Log) pauseAppends(ctx context.Context) error {
	for {
		if err := l.unpark(ctx, ctx); err != nil {
			return err
		}
		isPaused, err := l.pauseUnlessParked(ctx)
		if isPaused || err != nil {
			return err
		}
	}
}

// pauseUnlessParked first waits for the end of another pause, which may last as long as a disk hangs.
func (l *Log) pauseUnlessParked(ctx context.Context) (isPaused bool, _ error) {
	stop := context.AfterFunc(ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.use.idle.Broadcast()
	})
	defer stop()
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.use.paused {
		if ctx.Err() != nil {
			return false, fmt.Errorf("%w: another change of %s is still in progress: %w", logio.ErrNoStore, l.part, context.Cause(ctx))
		}
		l.use.idle.Wait()
	}
	if l.state == stateParked {
		return false, nil
	}
	l.use.paused = true
	for l.use.count > 0 {
		l.use.idle.Wait()
	}
	return true, nil
}

func (l *Log) resumeAppends() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.use.paused = false
	l.use.idle.Broadcast()
}
