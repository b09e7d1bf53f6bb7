package group

import (
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Retry is the stored state of a record that was delivered and is not done.
type Retry struct {
	Attempts  int
	Until     time.Time // end of its delay, or with PhaseWorking its deadline; zero: it has none
	Suspicion Suspicion
	Phase     Phase
}

// retries is the part of Records that outlasts a restart, beside the records that are done.
type retries struct {
	earlier  map[record.Offset]Retry // of records that were delivered before r was created, and not read since
	retried  []record.Offset         // records whose Retry has changed since the last call of Retried
	reached  record.Offset           // end of the records that were done or delivered before r was created
	prepared []record.Offset         // includes all records with isPrepared
}

// SetRetries sets the records that were delivered before r was created. Those with a phase are opened at once, so that
// their deadlines and the reports of their clients apply before they are read.
func (r *Records) SetRetries(all map[record.Offset]Retry) {
	r.earlier = all
	for _, off := range slices.Sorted(maps.Keys(all)) {
		r.reach(off)
		if all[off].Phase != NoPhase && !r.isPassed(off) && !r.IsOpen(off) {
			r.revive(off, 0)
		}
	}
}

// reach notes that a record was delivered before r was created.
func (r *Records) reach(off record.Offset) {
	if !IsSpare(off) {
		r.reached = max(r.reached, off+1)
	}
}

// End returns the offset from which r has no state of any record.
func (r *Records) End() record.Offset {
	end := max(r.Next(), r.reached)
	if len(r.done) > 0 {
		return max(end, r.done[len(r.done)-1].To)
	}
	return end
}

// DeliveredBefore returns an offset below which all records were delivered before r was created. That follows from the
// stored state only if first deliveries are in the order of their offsets.
func (r *Records) DeliveredBefore() record.Offset {
	if r.rules.KeyOrder || !r.rules.Explicit {
		return 0
	}
	return r.reached
}

// NextNew returns the offset from which no record was read, or is known to have been delivered.
func (r *Records) NextNew() record.Offset { return max(r.Next(), r.DeliveredBefore()) }

// Retried returns the records that were delivered in vain and are not done: all of them, or those that have changed
// since the last call.
func (r *Records) Retried(all bool) map[record.Offset]Retry {
	found := make(map[record.Offset]Retry)
	if all {
		maps.DeleteFunc(r.earlier, func(off record.Offset, _ Retry) bool { return r.State(off) == Done })
		maps.Copy(found, r.earlier)
		r.retried = r.open.offsets()
	}
	for _, off := range r.retried {
		o, isOpen := r.open.get(off)
		if one := r.retryOf(&o); one.Attempts > 0 || isOpen && !all { // a change to 0 withdraws a prepared delivery
			found[off] = one
		}
	}
	r.retried = nil
	return found
}

func (r *Records) retryOf(o *openRecord) Retry {
	one := Retry{Attempts: o.attempts, Suspicion: o.suspicion}
	if o.isJetStream {
		one.Phase = PhaseWaiting
	}
	switch {
	case o.isPrepared:
		return Retry{Attempts: o.attempts + 1, Until: r.members.timeline.timeAt(o.due), Phase: PhaseWorking}
	case o.state == Delayed:
		one.Until = r.members.timeline.timeAt(o.due)
	case o.state != InFlight:
	case o.isJetStream && o.consumer == 0:
		one.Phase = PhaseGivenUp
	case !o.isStored:
		one.Attempts--
	case o.isJetStream:
		one.Phase = PhaseWorking
		one.Until = r.members.timeline.timeAt(o.due)
	}
	return one
}

// Retries returns what Retried(true) does, but leaves the changes for the next call of Retried.
func (r *Records) Retries() map[record.Offset]Retry {
	changed := r.retried
	defer func() { r.retried = changed }()
	return r.Retried(true)
}

// CountInFlight makes Retried count the deliveries that are in flight now. Call it before a planned stop. At other times it
// would cost an entry for each delivery. Deliveries to fetchers are never counted.
func (r *Records) CountInFlight() {
	for _, off := range r.open.offsets() {
		o, _ := r.open.get(off)
		if r.rules.Explicit && o.state == InFlight && !o.isStored && !r.members.isFetcher(o.consumer) {
			o.isStored = true
			r.open.set(off, o)
			r.retried = append(r.retried, off)
		}
	}
}

// resume adds an open record with its stored state, and returns whether it can be delivered now.
func (r *Records) resume(off record.Offset, key uint64) (deliver bool) {
	if len(r.earlier) == 0 && len(r.reserved) == 0 {
		return r.admit(off, openRecord{}, key)
	}
	stored := r.earlier[off]
	delete(r.earlier, off)
	if r.reserved[off] != 0 {
		r.admit(off, openRecord{state: Reserved, attempts: max(stored.Attempts, 1)}, key)
		return false
	}
	return r.restore(off, stored, key)
}

// restore gives an open record a stored state, and returns whether it can be delivered now.
func (r *Records) restore(off record.Offset, stored Retry, key uint64) (deliver bool) {
	if !r.admit(off, openRecord{attempts: stored.Attempts, suspicion: stored.Suspicion, isJetStream: stored.Phase != NoPhase}, key) {
		return false
	}
	switch o, _ := r.open.get(off); {
	case stored.Phase == PhaseGivenUp:
		r.fail(off, o, CauseStored)
	case stored.Phase == PhaseWorking:
		o.state = InFlight
		o.consumer = formerMember
		o.isStored = true
		o.due = r.expect(stored.Until)
		r.open.set(off, o)
	case !stored.Until.IsZero():
		o.state = Delayed
		o.due = r.expect(stored.Until)
		r.open.set(off, o)
	case r.isSuspect(&o):
		r.offer(off)
	default:
		return true
	}
	return false
}

// IsBusy reports whether a record is in flight, or has a delay that has not ended.
func (r *Records) IsBusy(now time.Time) bool {
	for off, stored := range r.earlier {
		if stored.Until.After(now) && r.State(off) != Done {
			return true
		}
	}
	return r.open.count > r.open.byState[Available]
}

// Deliveries describes the records that were read and are not done.
type Deliveries struct {
	Delivered   int           // records that were delivered at least once
	Undelivered int           // records that were not
	Next        record.Offset // no record from here on was delivered
	Since       uint64        // deliveries of the group from the first one of any of these records on
}

// Deliveries counts the records that were read and are not done. It visits single records only while some wait that an earlier
// term may have delivered.
func (r *Records) Deliveries() Deliveries {
	all := r.open.summarize()
	d := Deliveries{Undelivered: r.open.unsent, Next: r.NextNew()}
	if all.first != emptySummary.first {
		d.Since = r.deliveriesSince(0, all.first)
	}
	if all.unnumbered != emptySummary.unnumbered {
		d.Since = max(d.Since, r.deliveriesSince(all.unnumbered, 0))
	}
	if all.unsent >= r.DeliveredBefore() {
		d.Next = min(d.Next, all.unsent)
	} else {
		r.countEarlierDeliveries(&d)
	}
	d.Delivered = r.open.count - d.Undelivered
	return d
}

// countEarlierDeliveries corrects d for the records that have no delivery in r, but are below DeliveredBefore.
func (r *Records) countEarlierDeliveries(d *Deliveries) {
	for _, off := range r.open.unsentOffsets() {
		if off >= r.DeliveredBefore() {
			d.Next = min(d.Next, off)
			return
		}
		o, _ := r.open.get(off)
		d.Since = max(d.Since, r.deliveriesSince(off, o.first))
		d.Undelivered--
	}
}

// UnsentRanges returns the records that Deliveries counts as undelivered, except redriven ones, to which no filter applies.
func (r *Records) UnsentRanges() (all Ranges) {
	for _, off := range r.open.unsentOffsets() {
		if _, isRedriven := r.copies[off]; !isRedriven && off >= r.DeliveredBefore() {
			all = all.Add(Range{From: off, To: off + 1})
		}
	}
	return all
}

// deliveriesSince returns the deliveries of the group from the first delivery of a record on, which has the number first. That
// number is not stored, so it can be 0. The result then assumes one delivery for each later offset.
func (r *Records) deliveriesSince(off record.Offset, first uint64) uint64 {
	if first == 0 {
		return r.members.deliveries + uint64(max(r.reached-off, 0))
	}
	return r.members.deliveries - first + 1
}

// Redelivered returns how many records were delivered more than once and are not done.
func (r *Records) Redelivered() int { return r.open.repeated }
