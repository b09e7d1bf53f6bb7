package commitlog

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// ErrReleased returns the refusal of a change to a topic that is changing its owner.
func ErrReleased(topic string) *errcode.Error {
	return errcode.New(errcode.NotSupported, fmt.Sprintf("topic %s is read-only, because it is changing its owner", topic),
		"use the cluster that takes it over; to continue in this cluster, run trunkline tier takeover "+errcode.Quote(topic))
}

// checkOpenLocked refuses a write group during a release or a restore. The caller holds writeMu. t may be nil.
func (t *tieredLog) checkOpenLocked(g *writeGroup) *errcode.Error {
	if t == nil {
		return nil
	}
	set := t.cfg.settings()
	m := t.cold.Manifest()
	isClosed := set.Tier != nil && set.Tier.IsClosed
	t.isSealed = t.isSealed && isClosed // a release can be cancelled
	switch {
	case t.term.identity.IsAttached:
		return ErrAttached(t.cfg.name.Topic)
	case m != nil && m.Released, isClosed && (t.isSealed || !g.isUrgent()):
		return ErrReleased(t.cfg.name.Topic)
	case set.IsRestoring && !g.isUrgent() && !g.restored: // a publisher may have had the topic open before
		return errcode.New(errcode.StorageUnavailable, t.cfg.address+" is being restored from a backup", "nothing was written; try again")
	}
	return nil
}

// Release makes one attempt to complete the upload of a partition with tier.Settings.IsClosed, at its leader. The error says
// what it waits for.
func (tr *Tiering) Release(ctx context.Context, leader Asker) error {
	t, err := tr.lockDrained(ctx)
	if err != nil {
		return err
	}
	t.isSealed = true
	rolling, cancel := context.WithTimeout(context.WithoutCancel(ctx), tr.cfg.PublishTimeout) // a cancelled call would end the plugin
	defer cancel()
	err = tr.disk.write(func() error { return t.lent.Roll(rolling) })
	tr.writeMu.Unlock()
	if err != nil {
		return err
	}
	reply, fault := leader.Ask(ctx, Question{Action: AskPositions})
	if fault != nil {
		return fault
	}
	return t.cold.Release(ctx, reply.Positions)
}

// CheckDrained returns nil at the leader of a closed partition whose records are all committed and decided.
func (tr *Tiering) CheckDrained(ctx context.Context) error {
	_, err := tr.lockDrained(ctx)
	if err == nil {
		tr.writeMu.Unlock()
	}
	return err
}

// lockDrained works like CheckDrained, and holds writeMu unless it returns an error.
func (tr *Tiering) lockDrained(ctx context.Context) (t *tieredLog, err error) {
	select {
	case tr.writeMu.held <- struct{}{}:
	case <-ctx.Done():
		return nil, errDiskBusy
	}
	t = tr.leaderLog()
	switch set := tr.cfg.settings().Tier; {
	case t == nil || set == nil || !set.IsClosed:
		err = notLeader(tr.cfg.address)
	case tr.watermark.load() < t.lent.End():
		err = errors.New("the followers have not confirmed its last records")
	case tr.watermark.readBound() < t.lent.End():
		err = fmt.Errorf("a transaction is open at offset %d, see trunkline transaction ls", tr.watermark.readBound())
	default:
		return t, nil
	}
	tr.writeMu.Unlock()
	return nil, err
}
