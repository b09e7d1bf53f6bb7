package commitlog

import (
	"context"
	"errors"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// tierLeader implements tier.Leader for one leadership.
type tierLeader struct {
	*core
	term     tierTerm
	txns     *Transactions
	derived  *derivedState
	segments *segmentKeeper
}

// ownRoute returns the route, unless the leadership has ended.
func (l tierLeader) ownRoute() (*route, error) {
	r := l.route.Load()
	if tierTermOf(l.core) != l.term || r.isReplicated() && r.driver == nil {
		return nil, ErrNotLeader
	}
	return r, nil
}

func (l tierLeader) Confirm(ctx context.Context) (record.Epoch, error) {
	r, err := l.ownRoute()
	if err != nil {
		return 0, err
	}
	if r.driver == nil {
		return l.term.files.Epoch(), nil
	}
	if !l.route.isCertainLeader() {
		return 0, ErrNotLeader
	}
	_, err = l.ownRoute()
	return r.epoch, errors.Join(err, ctx.Err())
}

func (l tierLeader) Decided() record.Offset {
	bound := l.watermark.readBound() // first, because a later leader's bound says nothing about this log
	if r, err := l.ownRoute(); err != nil || r.began.IsZero() || l.txns.lacksState() {
		return 0
	}
	return bound
}

func (l tierLeader) Aborts(from, end record.Offset) (txnstate.Aborts, error) {
	if !l.txns.inUse() {
		return txnstate.Aborts{}, nil
	}
	return l.txns.tracker.Aborts(from, end)
}

func (l tierLeader) TrimLocal(ctx context.Context, to record.Offset) error {
	r, err := l.ownRoute()
	if err != nil {
		return err
	}
	trim := func() error { return l.disk.trim(ctx, l.term.files, to) }
	if err := l.derived.evict(ctx, l.term.files, to, trim); err != nil {
		return err
	}
	if r.driver != nil {
		_ = r.driver.AwaitStart(cancelled, to) // only to pass the start on
	}
	l.Wake()
	return nil
}

func (l tierLeader) RestartLocal(ctx context.Context, end, start record.Offset) error {
	r, err := l.ownRoute()
	if err != nil {
		return err
	}
	if r.driver != nil {
		return r.driver.Restart(ctx, end, start)
	}
	return l.segments.restartSole(ctx, l.term.files, end, start)
}

func (l tierLeader) ReadFailed(err error) {
	damage, isDamage := errors.AsType[*logio.CorruptError](err)
	if r, err := l.ownRoute(); isDamage && err == nil && r.driver != nil {
		r.driver.Damaged(damage)
	}
}

func (l tierLeader) Wake() { l.watchers.wake() }

func (l tierLeader) RecordsSubjects() bool { return l.cfg.settings().RecordsSubjects }
