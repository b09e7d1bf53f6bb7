package commitlog

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// tierLeader implements tier.Leader for one leadership.
type tierLeader struct {
	part *Partition
	term tierTerm
}

// route returns the route, unless the leadership has ended.
func (l tierLeader) route() (*route, error) {
	r := l.part.route.Load()
	if l.part.tierTerm() != l.term || r.isReplicated() && r.driver == nil {
		return nil, ErrNotLeader
	}
	return r, nil
}

func (l tierLeader) Confirm(ctx context.Context) (record.Epoch, error) {
	r, err := l.route()
	if err != nil {
		return 0, err
	}
	if r.driver == nil {
		return l.term.files.Epoch(), nil
	}
	if !l.part.route.isCertainLeader() {
		return 0, ErrNotLeader
	}
	_, err = l.route()
	return r.epoch, errors.Join(err, ctx.Err())
}

func (l tierLeader) Decided() record.Offset {
	bound := l.part.ReadBound() // first, because a later leader's bound says nothing about this log
	if r, err := l.route(); err != nil || r.began.IsZero() || l.part.txns.lacksState() {
		return 0
	}
	return bound
}

func (l tierLeader) Aborts(from, end record.Offset) (txnstate.Aborts, error) {
	if !l.part.UsesTransactions() {
		return txnstate.Aborts{}, nil
	}
	return l.part.txns.tracker.Aborts(from, end)
}

func (l tierLeader) TrimLocal(ctx context.Context, to record.Offset) error {
	r, err := l.route()
	if err != nil {
		return err
	}
	trim := func() error { return l.part.disk.trim(ctx, l.term.files, to) }
	if err := l.part.KeepProducers(ctx, l.term.files, to, trim); err != nil {
		return err
	}
	if r.driver != nil {
		_ = r.driver.AwaitStart(cancelled, to) // only to pass the start on
	}
	l.Wake()
	return nil
}

func (l tierLeader) RestartLocal(ctx context.Context, end, start record.Offset) error {
	p := l.part
	r, err := l.route()
	if err != nil {
		return err
	}
	if r.driver != nil {
		return r.driver.Restart(ctx, end, start)
	}
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	if p.IsReplicated() {
		return ErrNotLeader
	}
	epoch := l.term.files.Epoch()
	if err := p.restartLocked(ctx, l.term.files, end, start); err != nil {
		return err
	}
	p.raiseHighWatermark(l.term.files, start)
	l.Wake()
	return l.term.files.BeginEpoch(ctx, epoch)
}

// restartLocked empties a log that has this end. It then begins at start. The caller holds writeMu.
func (p *Partition) restartLocked(ctx context.Context, files ReplicaLog, end, start record.Offset) error {
	if now := files.End(); now != end {
		return fmt.Errorf("the log ends at %d now, and not at %d", now, end)
	}
	p.derived.evicted.Store(derived.Summary{}) // the old summary may describe other records
	err := files.Restart(ctx, start)
	p.derived.reset(files)
	if err != nil {
		return err
	}
	return p.cleaning.fit(files, false)
}

// Restart empties a log that has this end, because the bucket has the records below start. Only the Driver may call it.
func (r *Replica) Restart(ctx context.Context, end, start record.Offset) error {
	r.part.writeMu.Lock()
	defer r.part.writeMu.Unlock()
	if err := r.part.restartLocked(ctx, r.files, end, start); err != nil {
		return err
	}
	_, err := r.Step(replica.Restarted{Start: start})
	return err
}

func (l tierLeader) ReadFailed(err error) {
	damage, isDamage := errors.AsType[*logio.CorruptError](err)
	if r, err := l.route(); isDamage && err == nil && r.driver != nil {
		r.driver.Damaged(damage)
	}
}

func (l tierLeader) Wake() { l.part.watchers.wake() }

func (l tierLeader) RecordsSubjects() bool { return l.part.cfg.settings().RecordsSubjects }
