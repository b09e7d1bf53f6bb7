package logdir

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
)

// roll syncs and seals the active segment and starts the next one. It waits for a plugin, and for other calls about the
// log, until the second context ends. After nil, the caller must check again whether a roll is needed, because the
// plugin may have died during the call.
//
// The request contains the index entries that were not sent yet, because they belong to the segment that it seals. A
// separate note before each roll was rejected, because it made writing small segments a seventh slower.
func (l *Log) roll(ctx, wait context.Context) error {
	if l.parked() {
		return l.unpark(wait, ctx)
	}
	failpoint.Hit("core.roll.begun")
	if err := l.Sync(); err != nil {
		return err
	}
	return l.runExclusive(wait, func() error {
		p, err := l.dir.waitForPlugin(wait)
		if err != nil {
			return err
		}
		l.mu.Lock()
		if l.state == stateParked {
			l.mu.Unlock()
			return nil
		}
		if err := l.refusalLocked(); err != nil {
			l.mu.Unlock()
			return err
		}
		active := l.activeLocked()
		if l.durable.synced.position != active.size || active.size == 0 {
			l.mu.Unlock()
			return nil // the log was written to or rolled in the meantime
		}
		req := storage.RollRequest{
			Partition: l.part, Instance: l.dir.instance, Lease: l.lease,
			Position: active.size, Next: active.next, MaxTimestamp: active.maxTimestamp, Age: active.ageForStore(),
			// With the entries, the plugin can complete the index without reading the end of the segment.
			Entries: slices.Clone(l.notes.entries),
		}
		l.mu.Unlock()
		if err := l.releaseBlocks(); err != nil {
			return err
		}
		release := l.dir.transit()
		defer release()
		failpoint.Hit("core.roll.asking")
		lease, err := p.Store.Roll(context.WithoutCancel(ctx), req) // an abandoned call would end the plugin's process
		failpoint.Hit("core.roll.answered")
		if err != nil {
			return l.callFailed(ctx, p, fmt.Errorf("roll %s: %w", l.part, err))
		}
		return l.applyRoll(p, active, lease, req)
	})
}

// applyRoll makes the next segment the active one.
func (l *Log) applyRoll(p *Plugin, active *segment, lease storage.Lease, req storage.RollRequest) error {
	file, err := l.acceptLease(lease)
	if err == nil && (lease.Base != req.Next || lease.Epoch <= req.Lease) {
		_ = file.Close()
		l.dir.releaseInode(inode{lease.Dev, lease.Ino})
		err = fmt.Errorf("%w: rolled to %d, got %d", storage.ErrBadAnswer, req.Next, lease.Base)
	}
	if err != nil {
		l.goOffline(err)
		return fmt.Errorf("roll %s: %w", l.part, err)
	}
	next := &segment{base: lease.Base, next: lease.Base, maxTimestamp: -1, inode: inode{lease.Dev, lease.Ino}, path: pathOf(file)}
	l.mu.Lock()
	down := l.refusalLocked()
	if down == nil && (l.lease != req.Lease || !l.dir.isPlugin(p)) {
		// The plugin died after its answer. Its successor takes over the old segment and may remove the new one, so the
		// answer is no longer valid.
		l.mu.Unlock()
		_ = file.Close()
		l.dir.releaseInode(next.inode)
		return nil
	}
	if down != nil || l.activeLocked() != active || l.durable.synced.position != active.size {
		// The log was fenced, closed or written to during the call. The new segment stays empty and is found when the
		// log is opened next.
		l.mu.Unlock()
		_ = file.Close()
		l.dir.releaseInode(next.inode)
		if down == nil {
			down = fmt.Errorf("roll %s: written to while it was sealed", l.part)
			l.goOffline(down)
		}
		return down
	}
	l.dir.files.reserve() // a roll does not wait for a descriptor, because it already holds one
	l.dir.files.pin(next, file, l)
	l.segments = append(l.segments, next)
	l.lease = lease.Epoch
	l.file = file
	l.durable.synced = mark{lease.Base, 0}
	l.notes = notes{} // the old notes belong to the sealed segment, for which the plugin now has all entries
	l.preallocated = preallocation{}
	l.mu.Unlock()
	l.dir.releaseInode(active.inode)
	l.dir.files.unpin(active)
	failpoint.Hit("core.roll.taken")
	return nil
}

// Roll ends the active segment unless it is empty. Only the log's writer may call it. It returns ErrNoStore if it finds
// no plugin until ctx ends.
func (l *Log) Roll(ctx context.Context) error {
	for {
		l.mu.Lock()
		err := l.refusalLocked()
		done := err != nil || l.activeLocked().size == 0
		l.mu.Unlock()
		if done {
			return err
		}
		if err := l.roll(ctx, ctx); err != nil {
			return err
		}
		l.expireRolled(ctx)
	}
}

// RollAged rolls the active segment if it is Aged. Only the log's writer may call it. If there is no plugin, or another
// call about the log does not end soon, it returns nil, and the next call of RollAged tries again.
func (l *Log) RollAged(ctx context.Context) error { return l.RollIf(ctx, l.Aged) }

// RollIf is RollAged with another condition.
func (l *Log) RollIf(ctx context.Context, isDue func() bool) error {
	wait, cancel := context.WithTimeout(ctx, briefWait)
	defer cancel()
	for range 2 { // for a parked log, the first roll only unparks it
		if !isDue() || l.dir.isPlugin(nil) {
			return nil
		}
		if err := l.roll(ctx, wait); err != nil && !errors.Is(err, logio.ErrNoStore) {
			return err
		}
	}
	return nil
}

// ActiveBytes returns the size of the active segment, and the size at which appends end it. Both are 0 for an offline log.
func (l *Log) ActiveBytes() (size, limit int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.refusalLocked() != nil || len(l.segments) == 0 {
		return 0, 0
	}
	return l.activeLocked().size, l.set.SegmentBytes
}
