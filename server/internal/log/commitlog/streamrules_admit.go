package commitlog

import (
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func (g *writeGroup) expectsOfSubjects() bool {
	return slices.ContainsFunc(g.conditions, func(c conditional) bool { return c.bySubject || c.isLeadersOwn() })
}

// eachRecord calls visit for the records of g until it returns false.
func (inv *inventory) eachRecord(g *writeGroup, visit func(record.Offset, *record.Record) bool) error {
	for b := range g.batches {
		if more, err := inv.scanner.each(b, visit); !more || err != nil {
			return err
		}
	}
	return nil
}

// admitBatches returns why a stream refuses the whole batches of g, or nil. It takes all of them or none.
func (sr *streamRules) admitBatches(inv *inventory, g *writeGroup) error {
	if inv == nil || !g.whole || !inv.Rules().Refuses() {
		return nil
	}
	var refusal *errcode.Error
	isBehind := inv.isBehind()
	inv.trial.Begin(inv.Inventory)
	_ = inv.eachRecord(g, func(_ record.Offset, r *record.Record) bool { // the batches were checked
		refusal = inv.trial.Check(r)
		if refusal == nil && isBehind { // markers pass, because they have no records
			refusal = undecided(sr.cfg.address)
		}
		inv.trial.Add(inv.End(), r)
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

// admission passes the single records of a write group to the trial of an inventory, in step with their conditions.
type admission struct {
	inventory *inventory // nil: no record depends on it
	isBehind  bool       // see inventory.isBehind
	records   record.Iterator
	number    int32 // of the next record
}

func newAdmission(inv *inventory, g *writeGroup) admission {
	if inv == nil || !inv.Rules().Refuses() && !g.expectsOfSubjects() {
		return admission{}
	}
	inv.trial.Begin(inv.Inventory)
	return admission{inventory: inv, isBehind: inv.isBehind(), records: record.NewIterator(g.batch.Finish(0, 0))}
}

// seek moves to the record of a condition, which would get an offset. The records without conditions before it are
// written.
func (a *admission) seek(c *conditional, off record.Offset) {
	for ; a.inventory != nil && a.number <= c.record; a.number++ {
		a.records.Next(&a.inventory.scanner.record)
		if a.number < c.record {
			a.accept(off - record.Offset(c.record-a.number))
		}
	}
}

// checkSubject returns why the record's expectation about a subject does not hold, or nil.
func (a *admission) checkSubject(c *conditional, dd *Deduplicator) *errcode.Error {
	if a.isBehind && (c.bySubject || c.isLeadersOwn() || a.inventory.Rules().Refuses()) {
		return undecided(dd.cfg.address)
	}
	if c.turn != nil && !a.inventory.trial.IsOpen(*c.turn) {
		return errScheduleChanged
	}
	if !c.bySubject && !c.marker {
		return nil
	}
	r := &a.inventory.scanner.record
	topic := dd.cfg.name.Topic
	subject, want := jetstream.ExpectedOfSubject(r, topic)
	if c.marker {
		subject = jetstream.Subject(r, topic)
		want = -1
	}
	last := a.inventory.trial.Last(subject)
	if last < 0 {
		var unknown *errcode.Error
		last, unknown = dd.evictedLast(a.inventory, c.last)
		if unknown != nil {
			return unknown
		}
	}
	if last != want {
		return jetstream.WrongLastOfSubject(last)
	}
	return nil
}

// checkLimits returns why the stream has no room for the record, or nil.
func (a *admission) checkLimits(c *conditional) *errcode.Error {
	if a.inventory == nil || c.marker {
		return nil
	}
	return a.inventory.trial.Check(&a.inventory.scanner.record)
}

// save sets the state to which undo returns.
func (a *admission) save() {
	if a.inventory != nil {
		a.inventory.trial.Save()
	}
}

// undo takes back the records that were accepted since save.
func (a *admission) undo() {
	if a.inventory != nil {
		a.inventory.trial.Undo()
	}
}

// accept notes that the record is written.
func (a *admission) accept(off record.Offset) {
	if a.inventory != nil {
		a.inventory.trial.Add(off, &a.inventory.scanner.record)
	}
}
