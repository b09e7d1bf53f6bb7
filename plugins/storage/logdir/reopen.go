package logdir

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/reopen"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// A log that could not be opened is retried after pauses that grow, and whenever a new plugin process is attached. Only
// a log in stateRejected is not retried.

// retryWait limits how long an attempt waits for a descriptor or for other calls about the log.
const retryWait = 5 * time.Second

// outage describes why a log is offline and when it is opened again. Guarded by Log.mu.
type outage struct {
	reason        error
	schedule      reopen.Schedule  // when to retry; empty: the next Dir.Attach or the end of a truncation opens the log
	attempting    bool             // an attempt to open the log is running, so Attach skips the log
	unanswered    bool             // the plugin did not answer the last attempt, so Attach skips the log
	epochAdvanced bool             // the log has already got a new leader epoch during this outage
	truncate      *pendingTruncate // failed truncation, which the store may have started
}

// retryLater takes the log offline because of err and schedules a retry. If keep is true, the log keeps its files.
// After ErrHeldMismatch there is no retry.
func (l *Log) retryLater(p *Plugin, keep bool, err error) {
	l.dir.recordFailedOpen(l.part, p, err)
	if !keep {
		l.goOffline(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state == stateClosed {
		return
	}
	l.state = stateOffline
	l.outage.reason = err
	l.reportChangeLocked()
	l.dir.logs.offline.Store(true)
	l.outage.unanswered = errors.Is(err, storage.ErrNoAnswer)
	l.outage.schedule.Fail(time.Now())
	if errors.Is(err, storage.ErrHeldMismatch) {
		l.state = stateRejected
		l.outage.schedule.Cancel()
	}
}

// recoverLater closes the log's files, schedules its recovery, logs err and returns it.
func (l *Log) recoverLater(p *Plugin, err error) error {
	l.retryLater(p, false, err)
	l.logOffline(err)
	return err
}

// logOffline logs that the log is offline, once for each reason.
func (l *Log) logOffline(err error) {
	l.mu.Lock()
	fresh := l.outage.schedule.IsNewReason(err)
	rejected := l.state == stateRejected
	l.mu.Unlock()
	switch {
	case !fresh:
	case rejected:
		l.dir.log.Error("partition stays offline until the server is restarted; check its files first", "partition", l.part.Address(), "err", err)
	default:
		l.dir.log.Error("partition is offline; will retry", "partition", l.part.Address(), "err", err)
	}
}

// retryAll retries offline logs when they are due, until ctx ends. Attempts run concurrently, up to a limit.
func (d *Dir) retryAll(ctx context.Context) {
	var attempts reopen.Runner
	attempts.Run(ctx, func(now time.Time) {
		if !d.logs.offline.Swap(false) {
			return
		}
		for _, l := range d.all() {
			if l.isRetryDue(now) && !attempts.TryGo(func() { l.retry(ctx) }) {
				return // no free attempt: the other logs follow at the next check
			}
		}
	})
}

func (l *Log) isRetryDue(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state != stateOffline {
		return false
	}
	l.dir.logs.offline.Store(true) // for the next check
	return !l.outage.attempting && l.outage.schedule.IsDue(now)
}

// retry tries to open the log at the current plugin. While Attach runs or the directory is fenced, it postpones the
// attempt.
func (l *Log) retry(ctx context.Context) {
	l.mu.Lock()
	if l.state != stateOffline || l.outage.attempting || !l.outage.schedule.IsSet() {
		l.mu.Unlock()
		return
	}
	l.outage.attempting = true
	l.mu.Unlock()
	d := l.dir
	d.mu.Lock()
	p := d.plugin
	if d.calls.attaching || d.fence != nil {
		p = nil
	}
	d.mu.Unlock()
	held := false
	err := logio.ErrNoStore
	if p != nil {
		held, err = l.retryAt(ctx, p)
	}
	l.mu.Lock()
	l.outage.attempting = false
	l.mu.Unlock()
	switch {
	case err == nil:
		d.log.Info("partition is online again", "partition", l.part.Address())
		l.reopened()
	case ctx.Err() != nil, errors.Is(err, logio.ErrClosed):
	case errors.Is(err, logio.ErrNoStore), errors.Is(err, errReplaced):
		l.mu.Lock()
		defer l.mu.Unlock()
		l.outage.schedule.Postpone(time.Now())
	default:
		err = fmt.Errorf("re-open %s: %w", l.part, err)
		l.retryLater(p, held && (errors.Is(err, storage.ErrNoAnswer) || l.pluginEnded(ctx, err)), err)
		l.logOffline(err)
	}
}

// retryAt opens the log at p. If the core still has the log's files, p takes them over, and held is true. Otherwise p
// recovers the log.
func (l *Log) retryAt(ctx context.Context, p *Plugin) (held bool, err error) {
	wait, cancel := context.WithTimeout(ctx, retryWait)
	defer cancel()
	err = l.runExclusive(wait, func() error {
		if err := l.dir.mayOpen(l.part, p); err != nil {
			return err
		}
		req, confirmed, release := l.reopenRequest()
		defer release()
		held = req.Held != nil
		if held {
			a, err := l.dir.callOpen(ctx, p, req)
			if err == nil {
				err = l.checkRecovered(ctx, p, a, 0)
			}
			if err != nil {
				return err
			}
			return l.confirmHeld(a, req.Held, p)
		}
		if err := l.dir.makeRoom(wait); err != nil {
			return err
		}
		letGo := l.dir.transit()
		defer letGo()
		a, err := l.recoverAt(ctx, p, req, confirmed)
		if err != nil {
			l.dir.files.unreserve()
			return err
		}
		return l.install(a, p)
	})
	return held, err
}

// reopen opens l at p, which is being attached. If the core still has the log's files, p takes them over. Otherwise p
// recovers the log. After a fence, reopen first closes the files.
func (l *Log) reopen(ctx context.Context, p *Plugin) error {
	l.forgetLease() // p does not know the parked logs
	if l.dir.fenceErr() != nil {
		if l.resetParked() {
			l.reopened() // readers may have got errors
			return nil
		}
		l.goOffline(ErrFenced)
	}
	if !l.joinAttach() {
		return nil
	}
	req, confirmed, release := l.reopenRequest()
	defer release()
	held := req.Held
	err := l.reopenWith(ctx, p, req, confirmed)
	if errors.Is(err, logio.ErrClosed) {
		return nil
	}
	if l.pluginEnded(ctx, err) {
		return fmt.Errorf("re-open %s: %w: %w", l.part, errReplaced, err)
	}
	if err != nil {
		err = fmt.Errorf("re-open %s: %w", l.part, err)
		l.retryLater(p, held != nil && errors.Is(err, storage.ErrNoAnswer), err)
		return err
	}
	if held == nil {
		l.reopened()
	}
	return nil
}

// joinAttach reports whether Dir.Attach must open the log. It returns false while an attempt of retry is running. It
// also returns false if the plugin did not answer the last attempt. Then the next attempt starts after Attach, so that
// the other logs do not wait for it.
func (l *Log) joinAttach() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state != stateOffline {
		return l.state == stateAttached
	}
	if l.outage.unanswered {
		l.outage.schedule.SetDue(time.Now())
	}
	return !l.outage.unanswered && !l.outage.attempting
}

func (l *Log) reopenWith(ctx context.Context, p *Plugin, req storage.OpenRequest, confirmed record.Offset) error {
	if req.Held != nil {
		failpoint.Hit("core.readopt.asking")
		a, err := l.dir.callOpen(ctx, p, req)
		if err == nil {
			err = l.checkRecovered(ctx, p, a, 0)
		}
		if err != nil {
			return err
		}
		failpoint.Hit("core.readopt.answered")
		return l.confirmHeld(a, req.Held, nil)
	}
	a, err := l.recoverAt(ctx, p, req, confirmed)
	if err != nil {
		return err
	}
	l.dir.files.reserve() // the log had a descriptor before, so it does not wait for one
	return l.install(a, nil)
}

// pluginEnded reports whether the log keeps its files because the plugin ended during the call. Then the next plugin
// takes them over. If openTries plugins in a row end over the same log, it returns false, and the log is recovered. If
// recovery ends the plugin's process repeatedly too, the plugin moves the partition to quarantine.
func (l *Log) pluginEnded(ctx context.Context, err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil || ctx.Err() == nil && !errors.Is(err, storage.ErrGone) {
		l.use.pluginEnds = 0
		return false
	}
	l.use.pluginEnds++
	return l.use.pluginEnds < openTries
}

func (l *Log) reopened() {
	if l.opt.Reopened != nil {
		l.opt.Reopened()
	}
}

// reopenRequest returns the request with which l is opened again, and the end of the confirmed records. The caller must
// call release when it no longer needs the files in the request.
func (l *Log) reopenRequest() (_ storage.OpenRequest, confirmed record.Offset, release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	held := l.heldLocked()
	release = func() {}
	if held != nil && l.dir.pinned() {
		release = l.addHeldFilesLocked(held)
	}
	return storage.OpenRequest{
		Partition: l.part, Instance: l.dir.instance, Epoch: l.epochs.current, SegmentBytes: l.set.SegmentBytes, Held: held,
		Lazy: l.set.Sync.Mode != SyncBatch, Ceiling: -1, KeepEpoch: true,
	}, l.confirmed, release
}

func (l *Log) heldLocked() *storage.Held {
	if l.file == nil {
		return nil
	}
	active := l.segments[len(l.segments)-1]
	return &storage.Held{
		Lease: l.lease, Base: active.base, Position: active.size, Next: active.next, Dev: active.inode.dev, Ino: active.inode.ino,
	}
}

// addHeldFilesLocked adds all open files of the log to h. The caller must call release when it no longer needs them.
//
// The core keeps all files of a store in memory open, so no record is lost when the store's process ends. The store
// must not make them read-only. If the answer to a roll was lost, the core still writes to the old segment.
func (l *Log) addHeldFilesLocked(h *storage.Held) (release func()) {
	h.LogStart = l.start.offset
	var used []*segment
	for _, s := range l.segments {
		f, ok := l.dir.files.acquire(s)
		if !ok {
			continue // the store reports the missing segment
		}
		used = append(used, s)
		if s == l.activeLocked() {
			h.File = heldFile{f}
			h.MaxTimestamp = s.maxTimestamp
			continue
		}
		held := storage.HeldSegment{
			Segment: storage.Segment{Base: s.base, Next: s.next, Size: s.size, MaxTimestamp: s.maxTimestamp}, File: heldFile{f},
		}
		if !s.written.IsZero() {
			held.Age = time.Since(s.written)
		}
		h.Sealed = append(h.Sealed, held)
	}
	return func() {
		for _, s := range used {
			l.dir.files.release(s)
		}
	}
}

// heldFile is one of the core's files that is sent to the store. The core still owns it.
type heldFile struct{ file vfs.File }

// Fd returns the descriptor.
func (h heldFile) Fd() uintptr { return uintptr(h.file.Fd()) }

// Close does nothing, because the core still uses the file.
func (h heldFile) Close() error { return nil }

// VFS returns the file itself, for a store in the same process.
func (h heldFile) VFS() vfs.File { return h.file }

// confirmHeld checks the answer of a plugin that has taken over the core's files. It must contain the same segment with
// a newer lease. Unless p is nil, p must still be the current plugin.
func (l *Log) confirmHeld(a storage.Opened, held *storage.Held, p *Plugin) error {
	if a.Lease.File != nil {
		_ = a.Lease.File.Close()
	}
	if a.Lease.Base != held.Base || a.Lease.Epoch <= held.Lease || a.Lease.Dev != held.Dev || a.Lease.Ino != held.Ino {
		return fmt.Errorf("%w: held segment %d under lease %d, got %d under %d", storage.ErrBadAnswer, held.Base, held.Lease, a.Lease.Base, a.Lease.Epoch)
	}
	if err := l.endTrim(a); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.state == stateClosed:
		return logio.ErrClosed
	case p != nil && (l.file == nil || !l.dir.isPlugin(p)):
		return errReplaced
	case l.file == nil:
		return errors.New("files were closed while the plugin took them over")
	}
	l.endSwapLocked(func(s *segment) bool { return s.isAmong(a.Sealed) })
	l.lease = a.Lease.Epoch
	l.state = stateAttached
	l.outage = outage{}
	l.notes.replay()
	l.setBusyLocked(true)
	return nil
}

// newEpoch gets a new leader epoch, because recovery may lose records that readers have seen. It does so once per
// outage.
func (l *Log) newEpoch(ctx context.Context) (record.Epoch, error) {
	l.mu.Lock()
	epoch := l.epochs.current
	advanced := l.outage.epochAdvanced
	l.mu.Unlock()
	if advanced {
		return epoch, nil
	}
	epoch, err := l.opt.Advance(ctx)
	if err != nil {
		return 0, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.epochs.current = epoch
	l.outage.epochAdvanced = true
	return epoch, nil
}

// recoverAt lets p recover the log and checks that no acknowledged record is missing.
func (l *Log) recoverAt(ctx context.Context, p *Plugin, req storage.OpenRequest, confirmed record.Offset) (storage.Opened, error) {
	l.mu.Lock()
	c := l.outage.truncate
	l.mu.Unlock()
	if c != nil {
		return l.recoverTruncate(ctx, p, req, *c)
	}
	if (req.Lazy || l.dir.pinned()) && l.opt.Advance != nil {
		epoch, err := l.newEpoch(ctx)
		if err != nil {
			return storage.Opened{}, err
		}
		req.Epoch = epoch
	} else {
		req.Ceiling = confirmed // publishers of later records got an unknown outcome; recovery removes these records
	}
	a, err := l.dir.callOpen(ctx, p, req)
	if err != nil {
		return storage.Opened{}, err
	}
	if err := l.checkRecovered(ctx, p, a, req.Ceiling); err != nil {
		return storage.Opened{}, err
	}
	if a.Cut != nil {
		l.dir.log.Warn("recovery truncated the end of a partition", "partition", l.part.Address(), "offset", int64(a.Cut.Offset),
			"bytes", a.Cut.Bytes, "reason", a.Cut.Reason, "saved", a.Cut.SavedAs)
	}
	return a, nil
}

// checkRecovered returns the lease, and ErrLostRecords, if a log that was opened again lacks records below end.
func (l *Log) checkRecovered(ctx context.Context, p *Plugin, a storage.Opened, end record.Offset) error {
	err := l.checkStart(a)
	if a.Lease.Next < end {
		err = fmt.Errorf("%w: log ends at %d, acknowledged up to %d", ErrLostRecords, a.Lease.Next, end)
	}
	if err != nil {
		_ = l.returnLease(ctx, p, a.Lease) // after an error, the next open replaces the plugin
	}
	return err
}

// returnLease returns a lease that the core has not used.
func (l *Log) returnLease(ctx context.Context, p *Plugin, lease storage.Lease) error {
	if lease.File != nil { // the core has the file if the plugin has taken it over
		_ = lease.File.Close()
	}
	return p.Store.Close(ctx, storage.CloseRequest{
		Partition: l.part, Instance: l.dir.instance, Lease: lease.Epoch, Position: lease.Position, Next: lease.Next,
	})
}
