package commitlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// beginWrite takes writeMu for the writer, and returns the view that applies to g, or nil. After an error, it does not hold writeMu.
func (p *Partition) beginWrite(g *writeGroup) (*leaderView, *errcode.Error) {
	needed := g.expectsOfSubjects()
	err := p.lockAsLeader(context.Background())
	if err != nil {
		return nil, p.notLeader()
	}
	if !needed && p.set.Load().Limits == nil && p.removals.view.Load() == nil {
		return nil, nil
	}
	p.writeMu.Unlock()
	ctx := &Deadline{Parent: p.removals.ctx, Limit: p.opt.PublishTimeout * 9 / 10}
	defer ctx.Cancel()
	v, err := p.lockView(ctx, needed)
	if v != nil {
		p.noteArrival(v, g)
		if v.mustStore {
			if err = p.store(ctx, v); err != nil {
				p.writeMu.Unlock()
			}
		}
	}
	switch {
	case err == nil:
		return v, nil
	case errors.Is(err, ErrNotLeader):
		return nil, p.notLeader()
	case errors.Is(err, syscall.ENOSPC):
		return nil, errcode.Wrap(errcode.StorageFull, err, "there is no room for "+p.Address(), "nothing was written; free space, or purge the stream")
	}
	return nil, p.failure(err)
}

func (g *writeGroup) expectsOfSubjects() bool {
	return slices.ContainsFunc(g.conditions, func(c conditional) bool { return c.bySubject || c.marker })
}

// eachRecord calls visit for the records of g until it returns false.
func (v *leaderView) eachRecord(g *writeGroup, visit func(record.Offset, *record.Record) bool) error {
	for b := range g.batches {
		if more, err := v.scanner.each(b, visit); !more || err != nil {
			return err
		}
	}
	return nil
}

// admitBatches returns why a stream refuses the whole batches of g, or nil. It takes all of them or none.
func (p *Partition) admitBatches(v *leaderView, g *writeGroup) error {
	if v == nil || !g.whole || !v.Rules().Refuses() {
		return nil
	}
	var refusal *errcode.Error
	v.trial.Begin(v.View)
	_ = v.eachRecord(g, func(_ record.Offset, r *record.Record) bool { // the batches were checked
		refusal = v.trial.Check(r)
		v.trial.Add(v.End(), r)
		return refusal == nil
	})
	if refusal != nil {
		return limitError{refusal}
	}
	return nil
}

// limitError is a refusal by the rules of a stream.
type limitError struct{ refusal *errcode.Error }

func (e limitError) Error() string { return e.refusal.Text() }

// admission passes the single records of a group to the trial of a view, in step with their conditions.
type admission struct {
	view    *leaderView // nil: no record depends on it
	records record.Iterator
	number  int32 // of the next record
}

func newAdmission(v *leaderView, g *writeGroup) admission {
	if v == nil || !v.Rules().Refuses() && !g.expectsOfSubjects() {
		return admission{}
	}
	v.trial.Begin(v.View)
	return admission{view: v, records: record.NewIterator(g.batch.Finish(0, 0))}
}

// seek moves to the record of a condition, which would get an offset. The records without conditions before it are written.
func (a *admission) seek(c *conditional, off record.Offset) {
	for ; a.view != nil && a.number <= c.record; a.number++ {
		if a.records.Next(&a.view.scanner.record); a.number < c.record {
			a.accept(off - record.Offset(c.record-a.number))
		}
	}
}

// checkSubject returns why the record's expectation about a subject does not hold, or nil.
func (a *admission) checkSubject(c *conditional, topic string) *errcode.Error {
	if !c.bySubject && !c.marker {
		return nil
	}
	r := &a.view.scanner.record
	subject, want := jetstream.ExpectedOfSubject(r, topic)
	if c.marker {
		subject, want = jetstream.Subject(r, topic), -1
	}
	if last := a.view.trial.Last(subject); last != want {
		return jetstream.WrongLastOfSubject(last)
	}
	return nil
}

// checkLimits returns why the stream has no room for the record, or nil.
func (a *admission) checkLimits(c *conditional) *errcode.Error {
	if a.view == nil || c.marker {
		return nil
	}
	return a.view.trial.Check(&a.view.scanner.record)
}

// accept notes that the record is written.
func (a *admission) accept(off record.Offset) {
	if a.view != nil {
		a.view.trial.Add(off, &a.view.scanner.record)
	}
}

// applyWritten adds the records that the writer has appended to the view, before they can be committed.
func (p *Partition) applyWritten(v *leaderView, g *writeGroup) {
	now := time.Now().UnixMilli()
	v.mu.Lock()
	err := v.eachRecord(g, func(off record.Offset, r *record.Record) bool {
		v.Add(off, r, now)
		return true
	})
	if err == nil {
		v.Skip(g.next)
	}
	v.mu.Unlock()
	ctx := &Deadline{Parent: context.Background(), Limit: p.opt.PublishTimeout}
	defer ctx.Cancel()
	_ = p.settle(ctx, v, now) // the keeper repeats both, and reports a failure
	p.wakeKeeper()
}

// viewFailed returns the error for a request that has found no usable view.
func (p *Partition) viewFailed(err error, hint string) *errcode.Error {
	return errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s is not available: %v", p.Address(), err), hint)
}
