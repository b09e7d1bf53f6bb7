package stream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/reopen"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
)

// retryState schedules the next attempt for a log that is offline. Guarded by Log.mu.
type retryState struct {
	running  bool            // an attempt is running
	schedule reopen.Schedule // empty: the log is not offline, or a retry cannot help
	asked    *instance       // the process of the last failed attempt
	// unanswered means that the last attempt had no answer or left an unknown lease. The process must then end first.
	unanswered bool
	sameAnswer bool // the same process would give the same answer
}

// leavesOpen reports whether the outcome of a failed call is unknown. Then the process must not be asked again.
func leavesOpen(err error) bool {
	return errors.Is(err, storage.ErrNoAnswer) || errors.Is(err, storage.ErrLeaseHeld) || errors.Is(err, storage.ErrGone) || errors.Is(err, ErrBroken)
}

// unansweredOpen is an open without an answer, or one that left an unknown lease.
type unansweredOpen struct {
	at  *instance
	err error
}

// callOpen opens a partition at up and records the result.
func (d *Dir) callOpen(ctx context.Context, up *instance, r storage.OpenRequest) (storage.Opened, error) {
	o, err := up.client.Open(ctx, r)
	if !errors.Is(err, ErrBroken) {
		d.kills.Record(r.Partition, err)
	}
	if isUnanswered(err) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.unanswered[r.Partition] = unansweredOpen{up, err}
	}
	return o, err
}

func isUnanswered(err error) bool {
	return errors.Is(err, storage.ErrNoAnswer) || errors.Is(err, storage.ErrLeaseHeld)
}

// unansweredAt returns the error of an earlier open of the partition at up that is still unanswered, or nil.
func (d *Dir) unansweredAt(part storage.Partition, up *instance) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if known := d.unanswered[part]; known.at == up {
		return known.err
	}
	return nil
}

// killUnanswered kills up if it has not answered an earlier open of the partition, so that the next process can be
// asked. The pauses between such kills grow (logdir.KillLimiter). It returns nil if up may be asked, and otherwise the
// reason.
func (d *Dir) killUnanswered(part storage.Partition, up *instance) error {
	known := d.unansweredAt(part, up)
	switch {
	case known == nil:
		return nil
	case !d.kills.MayKill(part):
		return fmt.Errorf("%w: it was replaced for this reason before, and keeps running for now: %w", logio.ErrNoStore, known)
	}
	d.replace(up, known)
	return fmt.Errorf("%w: it is being replaced: %w", logio.ErrNoStore, known)
}

// beginAttempt reserves the log for an attempt at up. It returns false if no attempt should be made now. During Attach,
// this includes a log whose last attempt had no answer, so that the other logs do not wait for it.
func (l *Log) beginAttempt(up *instance, attaching bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := &l.retry
	if a.running || errors.Is(l.refusal, logio.ErrClosed) {
		return false
	}
	if attaching && a.unanswered {
		a.schedule.SetDue(time.Now())
		return false
	}
	if !attaching && (!a.schedule.IsDue(time.Now()) || a.sameAnswer && a.asked == up) {
		return false
	}
	a.running = true
	return true
}

// finishAttempt records the result of an attempt and logs each new reason once.
func (l *Log) finishAttempt(up *instance, err error) {
	if l.recordAttempt(up, err) {
		l.dir.log.Error("partition is offline; will retry", "partition", l.part.Address(), "err", err)
	}
}

// recordAttempt records the result of an attempt and reports whether the log is offline for a new reason.
func (l *Log) recordAttempt(up *instance, err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := &l.retry
	a.running = false
	switch {
	case err == nil:
		*a = retryState{}
		return false
	case errors.Is(err, errReplaced):
		a.schedule.Postpone(time.Now())
		return false
	}
	a.schedule.Fail(time.Now())
	a.asked = up
	a.unanswered = isUnanswered(err)
	a.sameAnswer = errors.Is(err, storage.ErrBadAnswer) || errors.Is(err, ErrBadAnswer) || errors.Is(err, logdir.ErrLostRecords)
	return a.schedule.IsNewReason(err)
}

// retryAll retries logs that are due.
func (d *Dir) retryAll(ctx context.Context, attempts *reopen.Runner) {
	d.mu.Lock()
	up := d.current
	var logs []*Log
	for l := range d.logs.All() {
		logs = append(logs, l)
	}
	d.mu.Unlock()
	if up == nil {
		return
	}
	for _, l := range logs {
		if !l.beginAttempt(up, false) {
			continue
		}
		if !attempts.TryGo(func() { l.tryReopen(ctx, up) }) {
			l.finishAttempt(up, errReplaced) // no free attempt: the log follows at the next check
			return
		}
	}
}

// tryReopen opens the log at up. It kills up first if an earlier open had no answer.
func (l *Log) tryReopen(ctx context.Context, up *instance) {
	if l.dir.killUnanswered(l.part, up) != nil {
		l.finishAttempt(up, errReplaced)
		return
	}
	err := l.reopen(ctx, up)
	if err == nil && !l.dir.isCurrent(up) {
		err = errReplaced // the next process opens the log
	}
	l.finishAttempt(up, err)
	if err == nil {
		l.dir.log.Info("partition is online again", "partition", l.part.Address())
		if l.opt.Reopened != nil {
			l.opt.Reopened()
		}
	}
}

func (d *Dir) isCurrent(up *instance) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.current == up
}
