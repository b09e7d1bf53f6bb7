package logdir

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

// failedOpen records that a plugin could not open a partition.
type failedOpen struct {
	plugin  *Plugin
	err     error
	pending bool // the call may still be running, or the plugin may hold a lease that the core does not know
}

// pluginCalls coordinates the calls that open partitions at the plugin.
type pluginCalls struct {
	transits  chan struct{}  // one element for each descriptor that the plugin is sending
	opens     iolock.RWMutex // read-locked during each open, and write-locked to kill the plugin
	kills     KillLimiter
	attaching bool                             // guarded by Dir.mu: Attach is running
	failed    map[storage.Partition]failedOpen // guarded by Dir.mu
}

// openTries is the number of attempts to open a partition if the plugin's process ends during each of them. After two
// such ends the plugin sets the partition aside, and then it can open the others.
const openTries = 4

// transits is the number of descriptors that the plugin may be sending at the same time. The Budget does not count
// them.
const transits = 16

// transit waits until the plugin may send another descriptor. The caller must call release afterwards.
func (d *Dir) transit() (release func()) {
	d.calls.transits <- struct{}{}
	return func() { <-d.calls.transits }
}

// waitForPlugin waits for an attached plugin. It returns ErrNoStore when ctx ends, or at once if the directory is
// offline.
func (d *Dir) waitForPlugin(ctx context.Context) (*Plugin, error) {
	for {
		d.mu.Lock()
		p := d.plugin
		changed := d.changed
		offline := d.offlineLocked()
		d.mu.Unlock()
		if offline {
			return nil, fmt.Errorf("%w: %w", logio.ErrNoStore, ErrOffline)
		}
		if p != nil {
			return p, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w", logio.ErrNoStore, context.Cause(ctx))
		}
	}
}

func (d *Dir) isPlugin(p *Plugin) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.plugin == p
}

// replacedWait is how long replaced waits for Detach after a failed call.
const replacedWait = time.Second

// replaced reports whether p is no longer the current plugin. It waits for a short time, because the end of a process
// is noticed later than the failure of a call.
func (d *Dir) replaced(ctx context.Context, p *Plugin) bool {
	deadline := time.NewTimer(replacedWait)
	defer deadline.Stop()
	for {
		d.mu.Lock()
		gone := d.plugin != p
		changed := d.changed
		d.mu.Unlock()
		if gone {
			return true
		}
		select {
		case <-changed:
		case <-deadline.C:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// errReplaced means that a plugin answered after it had been replaced.
var errReplaced = errors.New("storage plugin was replaced meanwhile")

// callOpen opens a partition at p. During the call, mayOpen does not kill p because of another partition.
func (d *Dir) callOpen(ctx context.Context, p *Plugin, r storage.OpenRequest) (storage.Opened, error) {
	to := toOpen
	if r.Create || r.Adopt {
		to = toCreate
	}
	if err := d.journal.replayFor(r.Partition, to); err != nil {
		return storage.Opened{}, err
	}
	d.calls.opens.RLock()
	defer d.calls.opens.RUnlock()
	a, err := p.Store.Open(ctx, r)
	d.calls.kills.Record(r.Partition, err)
	return a, err
}

// recordFailedOpen records err if p must not be asked to open the partition again. It ignores other errors.
func (d *Dir) recordFailedOpen(part storage.Partition, p *Plugin, err error) {
	pending := errors.Is(err, storage.ErrNoAnswer) || errors.Is(err, storage.ErrLeaseHeld)
	if !pending && !errors.Is(err, storage.ErrBadAnswer) && !errors.Is(err, ErrLostRecords) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls.failed[part] = failedOpen{p, err, pending}
}

// failedOpenAt returns the recorded failure of p to open the partition. It deletes the record of an earlier plugin.
func (d *Dir) failedOpenAt(part storage.Partition, p *Plugin) (failedOpen, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	known, ok := d.calls.failed[part]
	if ok && known.plugin != p {
		delete(d.calls.failed, part)
		ok = false
	}
	return known, ok
}

// mayOpen returns an error if p must not be asked to open a partition. If p's last answer was invalid, the next one
// would be the same. If p did not answer, mayOpen kills it, so that the next process can be asked.
//
// It does not kill p while other partitions are being opened, because the store would blame them for the end of its
// process. KillLimiter adds a growing pause between kills.
func (d *Dir) mayOpen(part storage.Partition, p *Plugin) error {
	known, ok := d.failedOpenAt(part, p)
	if !ok {
		return nil
	}
	if !known.pending {
		return known.err
	}
	if !d.calls.opens.TryLock() {
		return fmt.Errorf("%w: it will be replaced when no other partition is being opened: %w", logio.ErrNoStore, known.err)
	}
	defer d.calls.opens.Unlock()
	if !d.calls.kills.MayKill(part) {
		return fmt.Errorf("%w: it was replaced for this reason before, and keeps running for now: %w", logio.ErrNoStore, known.err)
	}
	d.kill(p, known.err)
	return fmt.Errorf("%w: it is being replaced: %w", logio.ErrNoStore, known.err)
}

// kill ends p's process. Calls then wait for the next plugin.
func (d *Dir) kill(p *Plugin, cause error) {
	p.Kill(cause)
	d.forget(p)
}

// forget removes p if it is still the current plugin, so that calls wait for the next one.
func (d *Dir) forget(p *Plugin) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.plugin == p {
		d.plugin = nil
		d.signalLocked()
	}
}

// briefWait is how long periodic work waits for another call about its log. Without a wait it could fail every time,
// because all periodic tasks start at the same tick.
const briefWait = 250 * time.Millisecond

// runExclusive runs f when no other call about this partition is in progress, as the contract requires. If ctx has
// already ended, it runs f only if that is possible at once.
func (l *Log) runExclusive(ctx context.Context, f func() error) error {
	select {
	case l.callMu <- struct{}{}:
	default:
		select {
		case l.callMu <- struct{}{}:
		case <-ctx.Done():
			return fmt.Errorf("%w: another call for %s is still in progress: %w", logio.ErrNoStore, l.part, context.Cause(ctx))
		}
	}
	defer func() { <-l.callMu }()
	return f()
}

// callPlugin runs f with the current plugin, one call about this partition at a time. A plugin that was restarted does
// not know the parked logs. If this log is one of them, callPlugin opens it and runs f again.
func (l *Log) callPlugin(ctx context.Context, f func(p *Plugin) error) error {
	err := l.callOnce(ctx, f)
	if errors.Is(err, storage.ErrNotOpen) { // another caller may have opened it since
		err = l.unpark(ctx, ctx)
		if err == nil {
			err = l.callOnce(ctx, f)
		}
	}
	return err
}

func (l *Log) callOnce(ctx context.Context, f func(p *Plugin) error) error {
	return l.runExclusive(ctx, func() error {
		p, err := l.dir.waitForPlugin(ctx)
		if err != nil {
			return err
		}
		return f(p)
	})
}

// callFailed handles a failed roll or trim. A full disk is reported to the caller. If the plugin's files do not match
// the core's, the log goes offline. After any other error the outcome is unknown. Then the plugin is killed, and the
// next one takes over the core's files. callFailed returns nil in this case, and the call is repeated when it is needed
// again.
func (l *Log) callFailed(ctx context.Context, p *Plugin, err error) error {
	switch {
	case errors.Is(err, storage.ErrFull) && l.dir.pinned():
		return &logio.FullError{Err: err} // other partitions can still write to their open files
	case errors.Is(err, storage.ErrFull):
		l.dir.setFull(err)
		return &logio.FullError{Err: err}
	case errors.Is(err, storage.ErrHeldMismatch):
		return l.recoverLater(p, err)
	}
	l.dir.kill(p, err)
	if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", logio.ErrNoStore, err)
	}
	l.dir.log.Warn("storage plugin is replaced after a failed call; will retry", "partition", l.part.Address(), "err", err)
	return nil
}

// KillLimiter limits how often a store's process is killed because it does not open a partition. Each kill affects all
// partitions. After the first open without an answer, the process may be killed at once. If the next process does not
// answer either, it keeps running for a pause, which doubles with each kill. The pause is reset when every partition
// has an answer. The zero value is ready for use. Methods may be called concurrently.
//
// Kills are counted per store and not per partition, because many partitions may hang for one reason. PLUGIN RELOAD
// replaces the process without waiting for the pause.
type KillLimiter struct {
	mu         sync.Mutex
	unanswered map[storage.Partition]bool // partitions without an answer to their last open; true: killed since then
	kills      int                        // kills since every partition has last answered
	due        time.Time                  // end of the pause
}

// Record records the result of opening a partition. It ignores storage.ErrGone, because a process that has ended gives
// no result.
func (k *KillLimiter) Record(part storage.Partition, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, known := k.unanswered[part]
	switch {
	case errors.Is(err, storage.ErrGone):
	// After both errors the caller kills the process.
	case !errors.Is(err, storage.ErrNoAnswer) && !errors.Is(err, storage.ErrLeaseHeld):
		delete(k.unanswered, part)
		if len(k.unanswered) == 0 {
			k.kills = 0
		}
	case !known:
		if k.unanswered == nil {
			k.unanswered = make(map[storage.Partition]bool)
		}
		k.unanswered[part] = false
	}
}

// MayKill reports whether the caller may kill the process because it did not open the partition. If so, the caller must
// kill it, because the next pause has started.
func (k *KillLimiter) MayKill(part storage.Partition) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	if k.unanswered[part] && now.Before(k.due) {
		return false
	}
	for p := range k.unanswered { // this kill counts for all of them
		k.unanswered[p] = true
	}
	k.kills++
	k.due = now.Add(killPauses.Pause(k.kills))
	return true
}

// killPauses separate the kills. The shortest pause is longer than the timeout of an open, which is half a minute.
var killPauses = backoff.Backoff{Min: time.Minute, Max: 15 * time.Minute}
