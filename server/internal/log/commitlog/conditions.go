package commitlog

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// Conditions are the conditions under which a record is written. The writer checks them when the record gets its
// offset.
type Conditions struct {
	ID     msgid.ID      // if a recent record has the same id, the outcome is that record's position; zero: no id
	Next   record.Offset // the offset that the record must get; -1: any
	LastID msgid.ID      // the id of the record before it; zero: any
	// Atomic is the number of records in the atomic batch that begins with this record; 0: none begins here.
	Atomic uint16
	// SchedulesChecked: see Batches.
	SchedulesChecked bool

	// The leader sets these.
	bySubject bool           // the record has a header with an expectation about a subject
	marker    bool           // the record is written only if its subject has no message
	turn      *limits.Turn   // the record is written only if this turn of a schedule is open
	last      *lastOfSubject // with bySubject, in a tiered log
}

// isLeadersOwn reports whether the leader has made the record. c may be nil.
func (c *Conditions) isLeadersOwn() bool { return c != nil && (c.marker || c.turn != nil) }

// PublishIf is like Publish for a record with conditions. The record is always a run of its own.
func (p *Partition) PublishIf(stop <-chan struct{}, r *record.Record, c Conditions, completion Completion) *errcode.Error {
	if err := p.prepareChecks(stop, r, &c); err != nil {
		return err
	}
	return p.queue.addRecord(stop, r, &c, completion)
}

// prepareChecks completes c, and loads the state that its checks need. The publisher waits for that, so that the writer
// stays free for records without conditions.
func (p *Partition) prepareChecks(stop <-chan struct{}, r *record.Record, c *Conditions) *errcode.Error {
	subject, _ := jetstream.ExpectedOfSubject(r, p.Name.Topic)
	if expects := subject != nil || c.Next >= 0 || c.LastID != (msgid.ID{}); expects {
		if err := p.txns.awaitState(context.Background()); err != nil {
			return unavailable(p.Address(), err, "nothing was written; try again")
		}
	}
	needsIDs := c.ID != (msgid.ID{}) && p.cfg.settings().DuplicateWindow > 0
	if to := p.route.Load(); needsIDs && to.role == roleLeading && !p.derived.producers.IsReady() {
		if err := p.derived.producers.Await(scanner{to.log}, stop); err != nil {
			return p.dedup.idsUnknown(to.log, err)
		}
	}
	if subject != nil {
		c.bySubject = true
		if err := p.rules.requireSubjects(); err != nil {
			return appendError(&p.cfg, p.route.Load(), err)
		}
		c.last = p.tiering.findLastOf(p.rules.currentInventory(), subject)
	}
	return nil
}

// conditional is a record with conditions in a write group.
type conditional struct {
	Conditions
	record  int32 // number of the record in the write group
	waiter  int32 // number of its completion
	added   bool  // its id was added to the partition's ids
	removed bool  // the record is not written
}

// lastRecord is the id of the record before the offset next. The writer keeps it for the next record's conditions.
type lastRecord struct {
	next    record.Offset
	id      msgid.ID
	changes uint64 // the sum of truncations and resets at that time
}

// checkConditions removes the records from g that must not be written. Those that are refused, or that repeat a record
// in the log, get their outcome here. g begins at base. The result is the index to which ids were added, or nil.
//
// The writer checks, because only it knows the outcome of all earlier records. Checking when a record is queued was
// rejected: a condition may depend on records that are not written after all.
func (dd *Deduplicator) checkConditions(g *writeGroup, l Log, base record.Offset, stream admission) *msgid.Index {
	k := checker{dedup: dd, stream: stream, now: time.Now(), log: l, prior: dd.last, isLeader: sync.OnceValue(dd.route.isCertainLeader)}
	removed := 0
	if dd.cfg.settings().DuplicateWindow > 0 && slices.ContainsFunc(g.conditions, func(c conditional) bool { return c.ID != (msgid.ID{}) }) {
		if state, err := dd.derived.producers.Current(scanner{l}); err != nil {
			k.idsErr = dd.idsUnknown(l, err)
		} else {
			k.ids = &state.IDs
		}
	}
	if n := dd.watermark.truncations.Load() + dd.derived.resets.Load(); n != k.prior.changes {
		k.prior = lastRecord{next: -1, changes: n}
	}
	for rest := g.conditions; len(rest) > 0; {
		unit := rest[:max(rest[0].Atomic, 1)] // all of these records are written, or none
		rest = rest[len(unit):]
		off := base + record.Offset(int(unit[0].record)-removed)
		if off > base && k.prior.next != off {
			k.prior.next, k.prior.id = off, msgid.ID{} // a record without conditions has no id
		}
		o, waits := k.checkUnit(unit, off)
		for i := range unit {
			c := &unit[i]
			if o == nil {
				k.remember(c, off+record.Offset(i))
				continue
			}
			c.removed = true
			removed++
			w := &g.waiters[c.waiter]
			switch {
			case !waits:
				w.completion.Resolved(*o)
			case o.Base >= base:
				g.duplicates = append(g.duplicates, duplicate{w.completion, *o})
			default:
				dd.inFlight.awaitOriginal(g, l, duplicate{w.completion, *o})
			}
			w.completion = nil
		}
	}
	dd.last = k.prior
	var arrival time.Time
	if k.ids != nil && g.times.Oldest < k.now.Add(-min(k.ids.Window/16, time.Second)).UnixMilli() {
		arrival = k.now
	}
	if removed > 0 || !arrival.IsZero() {
		g.encodeAgain(arrival)
	}
	return k.ids
}

// checker checks the records of one write group.
type checker struct {
	dedup    *Deduplicator
	now      time.Time
	log      Log
	ids      *msgid.Index   // nil: not in use, or not available
	idsErr   *errcode.Error // why they are not available
	prior    lastRecord
	stream   admission
	isLeader func() bool // see isCertainLeader; the write group shares one answer
}

// checkUnit is check for one record or an atomic batch. It adds the records that pass to the stream's trial.
func (k *checker) checkUnit(unit []conditional, off record.Offset) (o *Outcome, waits bool) {
	first := &unit[0]
	k.stream.seek(first, off)
	if first.Atomic > 0 {
		return k.checkAtomic(unit, off)
	}
	o, waits = k.check(first, off)
	if o == nil {
		k.stream.accept(off)
	}
	return o, waits
}

// remember notes the id of a record that is written at off.
func (k *checker) remember(c *conditional, off record.Offset) {
	c.added = k.ids != nil && c.ID != (msgid.ID{})
	if c.added {
		k.ids.Add(c.ID, off, k.now)
	}
	k.prior.next = off + 1
	k.prior.id = c.ID
}

// refuse returns the outcome of a record whose expectation does not hold in this log. It may hold in that of a later
// leader.
func (k *checker) refuse(why *errcode.Error) *Outcome {
	if !k.isLeader() {
		why = errcode.New(errcode.StorageUnavailable, "this leader of "+k.dedup.cfg.address+" may have been replaced, and cannot check the expectation",
			"nothing was written; try again")
	}
	return &Outcome{N: 1, Err: why}
}

// check returns the outcome of a record that must not be written at off, or nil. If waits is true, the outcome holds only
// when the record at its Base is committed. The checks have the order of JetStream's.
func (k *checker) check(c *conditional, off record.Offset) (_ *Outcome, waits bool) {
	why := k.stream.checkSubject(c, k.dedup)
	if why == nil {
		if o := k.checkLast(c, off); o != nil {
			return o, o.Duplicate
		}
		why = k.stream.checkLimits(c)
		if why == nil {
			return nil, false
		}
	}
	o := k.refuse(why)
	o.Base = off - 1
	return o, o.Err == why && off > 0
}

// lastEnd returns the end of the last record before off, apart from markers and aborted records. A client may expect the
// sequence of that record, which it has read, or a later one, which the state of the stream has shown.
func (k *checker) lastEnd(c *conditional, off record.Offset) (record.Offset, *errcode.Error) {
	expects := c.Next >= 0 || c.LastID != (msgid.ID{})
	if !expects || !k.dedup.watermark.hasStable.Load() {
		return off, nil
	}
	hidden := k.dedup.derived.txns.Settled()
	if hidden == nil {
		return 0, undecided(k.dedup.cfg.address)
	}
	start := min(k.dedup.wholeLog().LogStart(), off)
	if hidden.Live(start, off) == 0 {
		return start, nil
	}
	return hidden.Last(start, off, 1) + 1, nil
}

// checkLast checks the conditions on the last records of the log.
func (k *checker) checkLast(c *conditional, off record.Offset) *Outcome {
	lastEnd, fault := k.lastEnd(c, off)
	if fault != nil {
		return &Outcome{N: 1, Err: fault}
	}
	if c.Next >= 0 && (c.Next < lastEnd || c.Next > off) {
		return k.refuse(jetstream.WrongLastSequence(off))
	}
	if c.ID != (msgid.ID{}) && k.idsErr != nil {
		return &Outcome{N: 1, Err: k.idsErr}
	}
	if c.ID != (msgid.ID{}) && k.ids != nil {
		if original, ok := k.ids.Find(c.ID, k.now); ok {
			return &Outcome{N: 1, Base: original, Duplicate: true}
		}
	}
	if c.LastID == (msgid.ID{}) {
		return nil
	}
	if k.prior.next != off {
		ctx, cancel := context.WithTimeout(context.Background(), k.dedup.cfg.PublishTimeout)
		defer cancel()
		id, err := lastID(tier.WithPatience(ctx, expectationWait), k.dedup.wholeLog(), lastEnd)
		if err != nil {
			return &Outcome{N: 1, Err: k.dedup.idsUnknown(k.log, err)}
		}
		k.prior.next, k.prior.id = off, id
	}
	if c.LastID != k.prior.id {
		return k.refuse(jetstream.WrongLastID())
	}
	return nil
}

// encodeAgain encodes the write group without its removed records. An arrival that is not zero becomes the base
// timestamp of the batch. So every copy of the log shows how long the ids of records with old timestamps last.
func (g *writeGroup) encodeAgain(arrival time.Time) {
	old := g.batch.Finish(0, 0)
	pooled := buffers.Get().(*[]byte)
	g.buf = (*pooled)[:0]
	if arrival.IsZero() {
		g.batch.Reset(g.buf)
	} else {
		g.batch.ResetAt(g.buf, arrival.UnixMilli())
	}
	var r record.Record
	rest := g.conditions
	for it, n := record.NewIterator(old), int32(0); ; n++ {
		if _, ok := it.Next(&r); !ok {
			break
		}
		for len(rest) > 0 && (rest[0].record < n || !rest[0].removed) {
			rest = rest[1:]
		}
		if len(rest) == 0 || rest[0].record != n {
			g.batch.Append(&r)
		}
	}
	if cap(old) <= keepBytesMax {
		*g.pooled = old[:0]
		buffers.Put(g.pooled)
	}
	g.pooled = pooled
	g.waiters = slices.DeleteFunc(g.waiters, func(w waiter) bool { return w.completion == nil })
}

// forget removes the ids that checkConditions has added to an index, because g was not written.
func (dd *Deduplicator) forget(g *writeGroup, ids *msgid.Index) {
	dd.last.next = -1
	for i := range g.conditions {
		if c := &g.conditions[i]; c.added {
			ids.Forget(c.ID)
		}
	}
}
