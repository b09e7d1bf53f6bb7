package commitlog

import (
	"context"
	"io"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// This file applies the rules of progress.go to the stored Progress of a replica.

func spanOf(l Log) Span { return Span{l.LogStart(), l.End()} }

// applyRule stores the result of a rule. If Cleaned falls, it ends the cleaner's pass.
func (p *Partition) applyRule(rule func(Progress) (Progress, error)) error {
	return p.changeProgress(func(progress *Progress) (changed bool, _ error) {
		next, err := rule(*progress)
		if err != nil {
			return false, err
		}
		if next.Cleaned < progress.Cleaned {
			p.cleaning.era.Add(1)
		}
		changed, *progress = !next.hasOffsetsOf(*progress), next
		return changed, nil
	})
}

// fitProgress ends the cleaner's pass, and corrects the progress of a log that was opened or cut.
func (p *Partition) fitProgress(l ReplicaLog, leads bool) error {
	p.cleaning.era.Add(1)
	p.cleaning.purgeLimit.Store(0)
	return p.applyRule(func(progress Progress) (Progress, error) { return progress.fitted(spanOf(l), leads), nil })
}

// ForgetProgress removes the progress of a log that was deleted.
func (p *Partition) ForgetProgress() error {
	p.cleaning.era.Add(1)
	p.cleaning.progress.Store(&Progress{})
	return p.changeProgress(func(*Progress) (bool, error) { return true, nil })
}

// Progress returns how far the log is cleaned. It does not block.
func (r *Replica) Progress() Progress { return *r.part.cleaning.progress.Load() }

// PrepareLead must succeed before the replica becomes the leader.
func (r *Replica) PrepareLead() error {
	if r.Progress().Reach <= r.log.End() {
		return nil
	}
	return r.part.fitProgress(r.files, true)
}

// PrepareCopy must succeed before a follower receives batches. After ErrTombstones, the log must be fetched again.
func (r *Replica) PrepareCopy(from Origin, epoch record.Epoch) error {
	if from == (Origin{}) && r.Progress().Copied == 0 {
		return nil
	}
	return r.part.applyRule(func(p Progress) (Progress, error) { return p.copying(from, spanOf(r.log), epoch) })
}

// PurgeLimit returns the lowest Progress.Cleaned of all replicas, as SetPurgeLimit has reported it.
func (r *Replica) PurgeLimit() record.Offset { return record.Offset(r.part.cleaning.purgeLimit.Load()) }

// SetPurgeLimit reports that every replica has cleaned its log up to an offset.
func (r *Replica) SetPurgeLimit(cleaned record.Offset) {
	r.part.cleaning.purgeLimit.Store(int64(cleaned))
}

// Repair replaces a sealed segment by one in which the damaged batches from an offset on are those of another log. write
// passes all batches, as for Replace, and then describes that log.
func (o *LocalReplica) Repair(ctx context.Context, at record.Offset, write func(io.Writer) (Origin, error)) error {
	base, next := o.log.SegmentOf(at)
	return o.Replace(ctx, base, next, func(w io.Writer) error {
		from, err := write(w)
		if err != nil {
			return err
		}
		o.part.cleaning.era.Add(1) // a pass may have counted on the records of the old segment
		return o.part.applyRule(func(p Progress) (Progress, error) { return p.repairing(from, max(base, o.log.LogStart())) })
	})
}
