package group

import (
	"cmp"
	"math/bits"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Consumer identifies a member of a group that shares records.
type Consumer int64

// Rules say how the records of a group are delivered.
type Rules struct {
	Explicit bool            // members acknowledge each record; otherwise a record is done when it was sent
	AckWait  time.Duration   // time for the acknowledgement of a record; 0: no limit
	Backoff  []time.Duration // the same for the first deliveries of a record; the last one also counts for later ones
	// DeliverMax is how often a record is delivered before it is given up; 0: no limit.
	DeliverMax int
	KeyOrder   bool // a record waits until the earlier ones with its key are done
}

// wait returns how long the acknowledgement of a delivery may take.
func (r *Rules) wait(attempt int) time.Duration {
	if len(r.Backoff) > 0 {
		return r.Backoff[min(max(attempt, 1), len(r.Backoff))-1]
	}
	return r.AckWait
}

// RecordState is the state of one record in a group.
type RecordState uint8

// The states of a record.
const (
	Available RecordState = iota // will be delivered
	InFlight                     // is delivered and not acknowledged, or given up and not stored as a dead letter
	Delayed                      // will be delivered again later
	Done                         // is acknowledged, given up or skipped
)

// openRecord is a record that was read and is not done.
type openRecord struct {
	state     RecordState
	suspicion Suspicion
	doubtful  bool     // if this delivery is not acknowledged, another record may be the cause
	consumer  Consumer // that has it in flight; 0: none
	attempts  int      // deliveries so far
	due       int64    // nanoseconds since the epoch; 0: never. Without pointers the map costs the garbage collector nothing
	key       uint64   // 0: the record has no key
	number    uint64   // of the delivery among those of the group
	first     uint64   // number of its first delivery; 0: there was none since r was created
	sequence  int64    // of the delivery among those of the member
}

// Failure is a record that was given up.
type Failure struct {
	Offset   record.Offset
	Attempts int
	Cause    string
}

// HeldMax is how many records may wait for earlier ones with their key. With more, no new records are read.
const HeldMax = 10_000

// Records is the state of one partition in a group that shares records. The caller reads the log and sends the records.
// It has no clock and does no I/O. It is not safe for concurrent use.
type Records struct {
	rules    Rules
	members  *Consumers    // counts what each member has in flight
	position record.Offset // all records below are done
	next     record.Offset // no record from here on was read
	done     Ranges        // from position on
	unsaved  Ranges        // became done since the last TakeUnsaved
	open     openRecords
	ready    []record.Offset // open records that can be delivered again, ascending
	suspects []record.Offset // the same for those that are delivered alone
	keys     map[uint64][]record.Offset
	held     int       // records that wait for an earlier one with their key
	due      time.Time // no record is due earlier; zero: none is
	failures []Failure
	skipped  int64
	retries
	redriven
}

// NewRecords returns the state of a partition that continues at position. Records in done are not delivered.
func NewRecords(rules Rules, members *Consumers, position record.Offset, done Ranges) *Records {
	r := &Records{rules: rules, members: members, position: position, next: position, done: slices.Clone(done)}
	if rules.KeyOrder {
		r.keys = make(map[uint64][]record.Offset)
	}
	r.advance()
	return r
}

// SetRules changes the rules for later deliveries. Explicit and KeyOrder must stay.
func (r *Records) SetRules(rules Rules) {
	waiting := slices.Concat(r.ready, r.suspects)
	r.rules = rules
	r.ready = nil
	r.suspects = nil
	for _, off := range waiting { // DeliverMax decides which are suspects
		r.offer(off)
	}
}

// Changed reports whether there is something to store.
func (r *Records) Changed() bool {
	return len(r.unsaved) > 0 || len(r.retried) > 0 || len(r.uncopied) > 0
}

// Position returns the offset below which all records are done.
func (r *Records) Position() record.Offset { return r.position }

// Next returns the offset from which new records are read.
func (r *Records) Next() record.Offset { return max(r.next, r.position) }

// DoneAbove returns the records above the position that are done. The result is valid until the next change.
func (r *Records) DoneAbove() Ranges { return r.done }

// Skipped returns how many records were deleted before they were done.
func (r *Records) Skipped() int64 { return r.skipped }

// TakeUnsaved returns the records that became done since the last call.
func (r *Records) TakeUnsaved() Ranges {
	unsaved := r.unsaved
	r.unsaved = nil
	return unsaved
}

// Count returns how many records are in flight, and how many are delayed.
func (r *Records) Count() (inFlight, delayed int) {
	for _, off := range r.open.offsets() {
		switch o, _ := r.open.get(off); o.state {
		case InFlight:
			inFlight++
		case Delayed:
			delayed++
		}
	}
	for off, stored := range r.earlier {
		if !stored.Until.IsZero() && r.State(off) != Done {
			delayed++
		}
	}
	return inFlight, delayed
}

// Adopt makes a member responsible for the records in flight whose members have left. So they count for the limit of
// what may be in flight.
func (r *Records) Adopt(to Consumer) {
	for _, off := range r.open.offsets() {
		o, _ := r.open.get(off)
		if _, present := r.members.find(o.consumer); o.state != InFlight || o.consumer == 0 || present {
			continue
		}
		o.consumer = to
		r.open.set(off, o)
		r.members.Move(to, 1)
	}
}

// Deliveries describes the records that were read and are not done.
type Deliveries struct {
	Delivered   int           // records that were delivered at least once
	Undelivered int           // records that were not
	Next        record.Offset // no record from here on was delivered
	Since       uint64        // deliveries of the group from the first one of any of these records on
}

// Deliveries counts the records that were read and are not done.
func (r *Records) Deliveries() Deliveries {
	d := Deliveries{Next: r.Next()}
	for _, off := range r.open.offsets() {
		if o, _ := r.open.get(off); o.attempts > 0 {
			d.Delivered++
			if o.first > 0 {
				d.Since = max(d.Since, r.members.deliveries-o.first+1)
			}
			continue
		}
		d.Undelivered++
		d.Next = min(d.Next, off)
	}
	return d
}

// Redelivered returns how many records were delivered more than once and are not done.
func (r *Records) Redelivered() int {
	n := 0
	for _, off := range r.open.offsets() {
		if o, _ := r.open.get(off); o.attempts > 1 {
			n++
		}
	}
	return n
}

// State returns the state of a record.
func (r *Records) State(off record.Offset) RecordState {
	if r.isPassed(off) {
		if _, revived := r.copies[off]; !revived {
			return Done
		}
	}
	o, _ := r.open.get(off)
	return o.state // Available if it is not open
}

// Full reports that no new record may be read, because too many wait for earlier ones with their keys.
func (r *Records) Full() bool { return r.held >= HeldMax }

// Read reports the next new record of the log, which must not be below Next, and returns whether it can be delivered now.
// Offsets that were passed over hold no records. key is a hash of the record's key; 0: it has none.
func (r *Records) Read(off record.Offset, key uint64) (deliver bool) {
	if next := r.Next(); off > next {
		r.passOver(Range{next, off})
	}
	r.next = off + 1
	if r.isPassed(off) {
		return false
	}
	return r.resume(off, key)
}

// admit adds an open record and returns whether it can be delivered now.
func (r *Records) admit(off record.Offset, o openRecord, key uint64) (deliver bool) {
	if !r.rules.KeyOrder || key == 0 {
		r.open.set(off, o)
		return true
	}
	o.key = key
	r.open.set(off, o)
	r.keys[key] = append(r.keys[key], off)
	if len(r.keys[key]) == 1 {
		return true
	}
	r.held++
	return false
}

// Reopen makes a record that is done available again, as if it was never delivered. key is as in Read. It returns false if
// the record is not done. The caller must store the whole state, because TakeUnsaved reports only records that became done.
func (r *Records) Reopen(off record.Offset, key uint64) bool {
	if r.State(off) != Done {
		return false
	}
	if off < r.position {
		r.done = r.done.Add(Range{off + 1, r.position})
		r.position = off
	} else {
		r.done = r.done.Remove(off)
	}
	r.unsaved = r.unsaved.Remove(off)
	if off < r.next && r.admit(off, openRecord{}, key) {
		r.offer(off)
	}
	return true
}

// Again returns the first record that was read earlier and can be delivered now.
func (r *Records) Again() (off record.Offset, ok bool) {
	if len(r.suspects) > 0 {
		if _, ok := r.members.ChooseAlone(); ok {
			return r.suspects[0], true
		}
	}
	if len(r.ready) == 0 {
		return 0, false
	}
	return r.ready[0], true
}

// Deliver reports that a record is being sent to a member, and returns how often it was delivered, this time included.
// Read or Again must have returned the record.
func (r *Records) Deliver(now time.Time, off record.Offset, to Consumer) (attempt int) {
	r.unready(off)
	o, _ := r.open.get(off)
	o.state = InFlight
	o.consumer = to
	o.doubtful = false
	o.attempts++
	r.members.noteDelivery(now.UnixNano(), &o, r.holdFor(&o))
	o.first = cmp.Or(o.first, o.number)
	if r.stopping {
		r.retried = append(r.retried, off)
	}
	if wait := r.rules.wait(o.attempts); r.rules.Explicit && wait > 0 {
		o.due = r.expect(now.Add(wait))
	}
	r.open.set(off, o)
	return o.attempts
}

// Attempts returns how often a record that is not done was delivered.
func (r *Records) Attempts(off record.Offset) int {
	o, _ := r.open.get(off)
	return o.attempts
}

// Return makes Again return a record that Read has allowed to be delivered, because no member could take it.
func (r *Records) Return(off record.Offset) {
	if o, ok := r.open.get(off); ok && o.state == Available {
		r.offer(off)
	}
}

// Ack reports that a record is done. It returns false if it was done before.
func (r *Records) Ack(off record.Offset) bool {
	if r.State(off) == Done {
		return false
	}
	r.finish(off)
	return true
}

// AckRange reports that all records of a range are done. It is faster than many calls of Ack.
func (r *Records) AckRange(one Range) {
	for off := one.From; off < one.To; off++ {
		r.close(off)
	}
	r.finishRange(one)
}

// AckBelow reports that the delivered records below end are done, and returns whether there were any. With all, so are
// those that were not delivered, because that happened before r was created.
func (r *Records) AckBelow(end record.Offset, all bool) (changed bool) {
	ack := func(off record.Offset) {
		_, copied := r.copies[off]
		if o, ok := r.open.get(off); ok && off < end && (o.attempts > 0 || all && !copied) {
			r.finish(off)
			changed = true
		}
	}
	if int(end-r.position) <= r.open.count {
		for off := r.position; off < end; off++ {
			ack(off)
		}
	} else {
		for _, off := range r.open.offsets() {
			ack(off)
		}
	}
	if all && end > r.Next() {
		r.Pass(end, false)
		return true
	}
	return changed
}

// Nak makes a record available again after delay. It returns false if the record is not in flight with this attempt.
func (r *Records) Nak(now time.Time, off record.Offset, attempt int, delay time.Duration) bool {
	o, ok := r.delivery(off, attempt)
	if !ok {
		return false
	}
	o.suspicion = Unsuspected
	o.doubtful = false
	r.open.set(off, o)
	r.again(now, off, delay, "the last member refused it (-NAK)")
	return true
}

// IsInFlight reports whether a record is in flight with this attempt.
func (r *Records) IsInFlight(off record.Offset, attempt int) bool {
	_, ok := r.delivery(off, attempt)
	return ok
}

// Rewind makes all records in flight available again from an offset on.
func (r *Records) Rewind(now time.Time, from record.Offset) {
	for _, off := range r.open.offsets() {
		if off >= from && r.State(off) == InFlight {
			r.again(now, off, 0, "")
		}
	}
}

// Extend reports that a member still works on a record, which starts the time for the acknowledgement again.
func (r *Records) Extend(now time.Time, off record.Offset, attempt int) bool {
	o, ok := r.delivery(off, attempt)
	if !ok {
		return false
	}
	o.due = r.expect(now.Add(r.rules.wait(attempt)))
	r.open.set(off, o)
	if l := r.members.load(o.consumer); l != nil {
		l.activeAt = now.UnixNano()
		l.holdUntil = max(l.holdUntil, now.Add(l.hold).UnixNano())
	}
	return true
}

// Terminate gives a record up at the request of a member.
func (r *Records) Terminate(off record.Offset, attempt int, cause string) bool {
	o, ok := r.delivery(off, attempt)
	if !ok {
		return false
	}
	r.fail(off, o, cause)
	return true
}

// TerminateWaiting works like Terminate for a record that waits for its next delivery.
func (r *Records) TerminateWaiting(off record.Offset, cause string) bool {
	o, _ := r.open.get(off)
	if o.attempts == 0 || o.state == InFlight {
		return false
	}
	r.unready(off)
	r.fail(off, o, cause)
	return true
}

// IsGivenUp reports whether a record is given up, and is not done yet.
func (r *Records) IsGivenUp(off record.Offset) bool {
	o, _ := r.open.get(off)
	return o.state == InFlight && o.consumer == 0
}

// delivery returns a record that is in flight with this attempt.
func (r *Records) delivery(off record.Offset, attempt int) (openRecord, bool) {
	o, _ := r.open.get(off)
	return o, o.state == InFlight && o.consumer != 0 && o.attempts == attempt
}

// Tick makes the records available again whose acknowledgement or delay is due.
func (r *Records) Tick(now time.Time) {
	if r.due.IsZero() || now.Before(r.due) {
		return
	}
	r.due = time.Time{}
	for _, off := range r.open.offsets() {
		o, _ := r.open.get(off)
		switch {
		case o.state == Available || o.due == 0:
		case now.UnixNano() < o.due:
			r.expect(time.Unix(0, o.due))
		case o.state == Delayed:
			o.state = Available
			o.due = 0
			r.open.set(off, o)
			r.offer(off)
		default:
			r.expire(now, off, o)
		}
	}
}

// Deadline returns when Tick is needed next, or the zero time. It may be too early.
func (r *Records) Deadline() time.Time { return r.due }

// Leave makes the records available again that a member has in flight. Without explicit acknowledgements these were not
// sent, so their delivery does not count.
func (r *Records) Leave(now time.Time, member Consumer) {
	for _, off := range r.open.offsets() {
		o, _ := r.open.get(off)
		if o.state != InFlight || o.consumer != member {
			continue
		}
		if !r.rules.Explicit {
			o.attempts--
			r.open.set(off, o)
		}
		r.again(now, off, 0, "the member that had it has gone")
	}
}

// Trim reports that the records below start were deleted. Those with a Copy stay open.
func (r *Records) Trim(start record.Offset) {
	if start <= r.position {
		return
	}
	r.skipped += int64(start-r.position) - r.done.CountBelow(start)
	r.keepCopied(start)
	for _, off := range r.open.offsets() {
		if _, copied := r.copies[off]; off < start && !copied {
			r.close(off)
		}
	}
	r.finishRange(Range{r.position, start})
}

// Pass reports that the log holds no records from Next up to off. damaged says that there were some, which cannot be read.
func (r *Records) Pass(off record.Offset, damaged bool) {
	next := r.Next()
	if off <= next {
		return
	}
	if damaged {
		r.skipped += int64(off - next)
	}
	r.next = off
	r.passOver(Range{next, off})
}

// Remove reports that a record has left the middle of the log. It is done, unless it has a Copy.
func (r *Records) Remove(off record.Offset) {
	if _, copied := r.copies[off]; !copied {
		r.close(off)
	}
	if !r.isPassed(off) {
		r.passOver(Range{off, off + 1})
	}
}

// RemoveOpen calls Remove for each open record that is removed.
func (r *Records) RemoveOpen(isRemoved func(record.Offset) bool) {
	for at, c := range r.open.chunks {
		for used := c.used; used != 0; used &= used - 1 {
			if off := at*chunkRecords + record.Offset(bits.TrailingZeros32(used)); isRemoved(off) {
				r.Remove(off)
			}
		}
	}
}

// Abandon ends the use of r, because the group continues at another position. What is in flight counts no longer.
func (r *Records) Abandon() {
	for _, off := range r.open.offsets() {
		o, _ := r.open.get(off)
		r.members.Move(o.consumer, -1)
		r.open.remove(off)
	}
}

// Skip passes over a record that cannot be read.
func (r *Records) Skip(off record.Offset) {
	if r.State(off) != Done {
		r.skipped++
		r.finish(off)
	}
}

// TakeFailures returns the records that were given up since the last call. Each stays in flight until Ack.
func (r *Records) TakeFailures() []Failure {
	failures := r.failures
	r.failures = nil
	return failures
}

// again delivers a record again after delay, or gives it up.
func (r *Records) again(now time.Time, off record.Offset, delay time.Duration, cause string) {
	o, _ := r.open.get(off)
	if r.rules.DeliverMax > 0 && o.attempts >= r.rules.DeliverMax && !o.doubtful {
		r.fail(off, o, cause)
		return
	}
	r.members.Move(o.consumer, -1)
	if r.rules.Explicit {
		r.retried = append(r.retried, off)
	}
	o.state = Available
	o.consumer = 0
	o.due = 0
	if delay > 0 {
		o.state = Delayed
		o.due = r.expect(now.Add(delay))
	}
	r.open.set(off, o)
	if delay <= 0 {
		r.offer(off)
	}
}

func (r *Records) fail(off record.Offset, o openRecord, cause string) {
	r.members.Move(o.consumer, -1)
	o.state = InFlight
	o.consumer = 0
	o.due = 0
	r.open.set(off, o)
	r.failures = append(r.failures, Failure{off, o.attempts, cause})
}

// expect makes Deadline return t or an earlier time, and returns t in nanoseconds.
func (r *Records) expect(t time.Time) int64 {
	if r.due.IsZero() || t.Before(r.due) {
		r.due = t
	}
	return t.UnixNano()
}

// offer adds a record to those that can be delivered again.
func (r *Records) offer(off record.Offset) {
	list := &r.ready
	if r.IsSuspect(off) {
		list = &r.suspects
	}
	if i, found := slices.BinarySearch(*list, off); !found {
		*list = slices.Insert(*list, i, off)
	}
}

func (r *Records) unready(off record.Offset) {
	if len(r.ready) > 0 || len(r.suspects) > 0 {
		r.ready = without(r.ready, off)
		r.suspects = without(r.suspects, off)
	}
}

// without removes an offset from an ascending list.
func without(list []record.Offset, off record.Offset) []record.Offset {
	if i, found := slices.BinarySearch(list, off); found {
		return slices.Delete(list, i, i+1)
	}
	return list
}

// finish marks a record as done.
func (r *Records) finish(off record.Offset) {
	r.close(off)
	r.finishRange(Range{off, off + 1})
}

// close removes an open record, and makes the next one with its key available.
func (r *Records) close(off record.Offset) {
	r.dropCopy(off)
	o, ok := r.open.get(off)
	if !ok {
		return
	}
	r.open.remove(off)
	r.members.Move(o.consumer, -1)
	r.unready(off)
	if o.key == 0 || !r.rules.KeyOrder {
		return
	}
	same := r.keys[o.key]
	i := slices.Index(same, off)
	if len(same) > 1 {
		r.held--
	}
	same = slices.Delete(same, i, i+1)
	if len(same) == 0 {
		delete(r.keys, o.key)
		return
	}
	r.keys[o.key] = same
	if i == 0 {
		r.offer(same[0])
	}
}

func (r *Records) finishRange(one Range) {
	if IsSpare(one.From) {
		return
	}
	r.done = r.done.Add(one)
	r.unsaved = r.unsaved.Add(one)
	r.advance()
}

// advance moves the position up to the first record that is not done.
func (r *Records) advance() {
	for len(r.done) > 0 && r.done[0].From <= r.position {
		r.position = max(r.position, r.done[0].To)
		r.done = slices.Delete(r.done, 0, 1)
	}
	r.next = max(r.next, r.position)
}
