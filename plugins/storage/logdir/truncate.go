package logdir

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/internal/failpoint"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Truncate removes all records from an offset on, which must be a batch boundary, and starts a new leader epoch.
// Appends wait until Truncate returns. A read in progress may still return removed records; the next one gets ErrMoved.
//
// After an error the log is either unchanged or truncated. It is opened again at once, or by a later retry.
func (l *Log) Truncate(ctx context.Context, next record.Offset, epoch record.Epoch) error {
	return l.truncate(ctx, next, func() (pendingTruncate, error) {
		return pendingTruncate{next: next, epoch: epoch}, l.truncatable(ctx, next, epoch)
	})
}

// truncate pauses appends, calls plan, and carries out the truncation that plan returns.
func (l *Log) truncate(ctx context.Context, next record.Offset, plan func() (pendingTruncate, error)) error {
	if err := l.truncatePaused(ctx, plan); err != nil {
		return fmt.Errorf("truncate %s to %d: %w", l.part, next, err)
	}
	failpoint.Hit("core.truncate.taken")
	l.reopened()
	return nil
}

func (l *Log) truncatePaused(ctx context.Context, plan func() (pendingTruncate, error)) error {
	if err := l.pauseAppends(ctx); err != nil {
		return err
	}
	defer l.resumeAppends()
	c, err := plan()
	if err != nil {
		return err
	}
	if err := errors.Join(l.Sync(), l.releaseBlocks()); err != nil {
		return err
	}
	req := l.closeRequest()
	l.goOffline(ErrTruncating)
	l.mu.Lock()
	l.outage.truncate = &c
	l.mu.Unlock()
	failpoint.Hit("core.truncate.surrendered")
	var asked *Plugin
	err = l.callPlugin(ctx, func(p *Plugin) error {
		asked = p
		ctx := context.WithoutCancel(ctx) // an abandoned call would end the plugin's process
		if err := p.Store.Close(ctx, req); err != nil {
			return err
		}
		failpoint.Hit("core.truncate.closed")
		a, err := l.callTruncate(ctx, p, req.Lease, c)
		if err != nil {
			return err
		}
		failpoint.Hit("core.truncate.answered")
		l.mu.Lock()
		l.epochs.current = c.epoch
		l.mu.Unlock()
		l.dir.files.reserve() // the log had a descriptor before, so it does not wait for one
		return l.install(a, p)
	})
	if err != nil {
		l.reopenAfterTruncate(ctx, asked, err)
	}
	return err
}

// callTruncate lets p truncate or restart the log, whose lease the core has returned.
func (l *Log) callTruncate(ctx context.Context, p *Plugin, lease storage.LeaseEpoch, c pendingTruncate) (a storage.Opened, err error) {
	if c.restart {
		req, _, release := l.reopenRequest()
		defer release()
		req.Epoch = c.epoch
		req.Restart = true
		req.Start = c.next
		a, err = l.dir.callOpen(ctx, p, req)
	} else if err = l.dir.journal.replayFor(l.part, toOpen); err == nil {
		a, err = p.Store.Truncate(ctx, storage.TruncateRequest{
			Partition: l.part, Instance: l.dir.instance, Lease: lease, Next: c.next, Epoch: c.epoch,
		})
	}
	if err == nil && (a.Lease.Next != c.next || c.restart && a.LogStart != c.next) {
		_ = a.Lease.File.Close()
		return storage.Opened{}, fmt.Errorf("%w: truncated to %d, got [%d, %d)", storage.ErrBadAnswer, c.next, a.LogStart, a.Lease.Next)
	}
	return a, err
}

// truncatable checks a request before the log is closed for it.
func (l *Log) truncatable(ctx context.Context, next record.Offset, epoch record.Epoch) error {
	if now := l.Epoch(); epoch < now {
		return fmt.Errorf("leader epoch %d is older than the log's, %d", epoch, now)
	}
	r, err := l.NewReader(ctx, next) // fails for an offset outside the log
	if err != nil {
		return err
	}
	defer r.Idle()
	b, err := r.Next(ctx, l.End())
	switch {
	case errors.Is(err, logio.ErrEnd):
		return nil
	case err != nil:
		return err
	case b.BaseOffset() < next:
		return fmt.Errorf("offset %d lies inside the batch of %d", next, b.BaseOffset())
	}
	return nil
}

// pendingTruncate is a requested truncation that has not succeeded yet. The store may have completed a part of it.
type pendingTruncate struct {
	next    record.Offset
	epoch   record.Epoch
	restart bool // the records below next are removed too
}

// reopenAfterTruncate opens a log again after p failed to truncate it. If that fails too, the log is retried like any
// other.
func (l *Log) reopenAfterTruncate(ctx context.Context, p *Plugin, cause error) {
	if p != nil {
		l.dir.recordFailedOpen(l.part, p, cause)
	}
	l.mu.Lock()
	down := errors.Is(l.refusalLocked(), ErrTruncating) // false: the next plugin has opened the log, or it was closed
	if down {
		l.outage.schedule.SetDue(time.Now())
	}
	l.mu.Unlock()
	if down {
		l.retry(ctx)
	}
}

// recoverTruncate opens a log after a failed truncation. If the store had not started to truncate, the log stays
// unchanged. Otherwise recoverTruncate completes the truncation. New records get the new leader epoch in both cases,
// unless the log has a newer one. A restart is always completed.
func (l *Log) recoverTruncate(ctx context.Context, p *Plugin, req storage.OpenRequest, c pendingTruncate) (storage.Opened, error) {
	if c.restart {
		return l.callTruncate(ctx, p, 0, c)
	}
	req.Epoch = c.epoch
	req.Ceiling = -1 // all records were synced before the truncation
	a, err := l.dir.callOpen(ctx, p, req)
	if err != nil {
		return storage.Opened{}, err
	}
	if a.Lease.Next > c.next && a.Lease.Next < l.End() {
		if err := l.returnLease(ctx, p, a.Lease); err != nil {
			return storage.Opened{}, err
		}
		req.Ceiling = c.next
		a, err = l.dir.callOpen(ctx, p, req)
		if err != nil {
			return storage.Opened{}, err
		}
	}
	if a.Lease.Next < c.next {
		_ = l.returnLease(ctx, p, a.Lease) // after an error, the next open replaces the plugin
		return storage.Opened{}, fmt.Errorf("%w: log ends at %d after a truncation to %d", ErrLostRecords, a.Lease.Next, c.next)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.epochs.current = c.epoch
	return a, nil
}

// ErrTruncating is returned by appends during a truncation. Nothing was written.
var ErrTruncating = errors.New("log is being truncated")
