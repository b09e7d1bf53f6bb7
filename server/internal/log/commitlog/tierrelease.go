package commitlog

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ErrReleased returns the refusal of a change to a topic that is changing its owner.
func ErrReleased(topic string) *errcode.Error {
	return errcode.New(errcode.NotSupported, fmt.Sprintf("topic %s is read-only, because it is changing its owner", topic),
		"use the cluster that takes it over; to continue in this cluster, run trunkline tier takeover "+topic)
}

// checkOpenLocked refuses a write group during a release or a restore. The caller holds writeMu. t may be nil.
func (t *tieredLog) checkOpenLocked(g *writeGroup) *errcode.Error {
	if t == nil {
		return nil
	}
	set := t.part.cfg.settings()
	m := t.cold.Manifest()
	isClosed := set.Tier != nil && set.Tier.IsClosed
	switch {
	case t.term.identity.IsAttached:
		return ErrAttached(t.part.Name.Topic)
	case m != nil && m.Released, isClosed && (t.isSealed || !g.isUrgent()):
		return ErrReleased(t.part.Name.Topic)
	case set.IsRestoring && !g.isUrgent() && !g.isRestored(): // a publisher may have had the topic open before
		return errcode.New(errcode.StorageUnavailable, t.part.Address()+" is being restored from a backup", "nothing was written; try again")
	}
	return nil
}

func (g *writeGroup) isRestored() bool {
	for b := range g.batches {
		if b.Epoch() != record.KeepOffsets {
			return false
		}
	}
	return true
}

// Release makes one attempt to complete the upload of a partition with tier.Settings.IsClosed, at its leader. The error says
// what it waits for.
func Release(ctx context.Context, p *Partition) error {
	t := p.tiered()
	if set := p.cfg.settings().Tier; t == nil || set == nil || !set.IsClosed {
		return notLeader(p.Address())
	}
	if err := t.seal(ctx); err != nil {
		return err
	}
	reply, fault := p.Ask(ctx, Question{Action: AskPositions})
	if fault != nil {
		return fault
	}
	return t.cold.Release(ctx, reply.Positions)
}

// seal ends the writes and closes the active segment, once all records are committed and decided.
func (t *tieredLog) seal(ctx context.Context) error {
	p := t.part
	select {
	case p.writeMu.held <- struct{}{}:
		defer p.writeMu.Unlock()
	case <-ctx.Done():
		return errDiskBusy
	}
	if from, delayed := p.Delayed(); delayed > 0 {
		return fmt.Errorf("a transaction is open at offset %d, see trunkline transaction ls", from)
	}
	if p.tiered() != t || p.HighWatermark() < t.lent.End() {
		return errors.New("the followers have not confirmed its last records")
	}
	t.isSealed = true
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.cfg.PublishTimeout) // a cancelled call would end the plugin
	defer cancel()
	return p.disk.write(func() error { return t.lent.Roll(ctx) })
}
