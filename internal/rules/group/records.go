package group

import (
	"cmp"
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
	Backoff  []time.Duration // the same for the first deliveries of a record; the last one also counts for later ones. A first 0: no limit
	// DeliverMax is how often a record is delivered before it is given up; 0: no limit.
	DeliverMax int
	KeyOrder   bool // a record waits until the earlier ones with its key are done
}

// Forever is as good as any longer wait, and can be added to the present time without an overflow.
const Forever = 100 * 365 * 24 * time.Hour

// wait returns how long the acknowledgement of a delivery may take. Timers have a resolution of a millisecond.
func (r *Rules) wait(attempt int) time.Duration {
	first := r.AckWait
	wait := first
	if len(r.Backoff) > 0 {
		first = r.Backoff[0]
		wait = r.Backoff[min(max(attempt, 1), len(r.Backoff))-1]
	}
	if first == 0 {
		return Forever
	}
	return min(max(wait, time.Millisecond), Forever)
}

// RecordState is the state of one record in a group.
type RecordState uint8

// The states of a record.
const (
	Available RecordState = iota // will be delivered
	InFlight                     // is delivered and not acknowledged, or given up and not stored as a dead letter
	Delayed                      // will be delivered again later
	Done                         // is acknowledged, given up or skipped
	Reserved                     // is acknowledged in a transaction that has not ended
)

// openRecord is a record that was read and is not done.
type openRecord struct {
	state     RecordState
	suspicion Suspicion
	doubtful  bool // if this delivery is not acknowledged, another record may be the cause

	isJetStream bool // its newest delivery went to a JetStream client, see jetstream.go
	isStored    bool // the stored state counts the delivery that is in flight
	isPrepared  bool // the stored state counts the next delivery

	consumer Consumer // member that has the record in flight; 0: none
	attempts int      // deliveries so far
	due      int64    // nanoseconds since the epoch; 0: never. Without pointers the map costs the garbage collector nothing
	key      uint64   // 0: the record has no key
	number   uint64   // rank of the newest delivery among those of the group
	first    uint64   // number of its first delivery; 0: there was none since r was created
	sequence int64    // rank of the newest delivery among those of the member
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
	Partition Partition // needed only if members fetch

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
	reserved map[record.Offset]Holder
	retries
	redriven
}

// NewRecords returns the state of a partition that continues at position. Records in done are not delivered.
func NewRecords(rules Rules, members *Consumers, position record.Offset, done Ranges) *Records {
	r := &Records{rules: rules, members: members, position: position, next: position, done: slices.Clone(done)}
	if rules.KeyOrder {
		r.keys = make(map[uint64][]record.Offset)
	}
	if len(done) > 0 {
		r.reached = done[len(done)-1].To
	}
	r.advance()
	return r
}

// SetRules changes the rules for later deliveries, and for those to JetStream's clients. Explicit and KeyOrder must stay.
func (r *Records) SetRules(rules Rules) {
	waiting := slices.Concat(r.ready, r.suspects)
	before := r.rules
	r.rules = rules
	r.followRules(before)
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
	inFlight = r.open.byState[InFlight] + r.open.byState[Reserved]
	delayed = r.open.byState[Delayed]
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
	for _, off := range r.open.inFlightOffsets() {
		o, _ := r.open.get(off)
		if _, present := r.members.find(o.consumer); o.consumer == 0 || present {
			continue
		}
		o.consumer = to
		r.open.set(off, o)
		r.members.Move(to, 1)
	}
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

// IsCongested reports whether most open records wait for their keys, and several keys are in progress.
func (r *Records) IsCongested() bool { return len(r.keys) > 1 && 2*r.held > r.open.count }

// Read reports the next new record of the log, which must not be below Next, and returns whether it can be delivered now.
// Offsets that were passed over hold no records. key is a hash of the record's key; 0: it has none.
func (r *Records) Read(off record.Offset, key uint64) (deliver bool) {
	if next := r.Next(); off > next {
		r.passOver(Range{From: next, To: off})
	}
	r.next = off + 1
	if r.isPassed(off) {
		return false
	}
	if o, isOpen := r.open.get(off); isOpen { // see SetRetries
		r.admit(off, o, key)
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
		r.done = r.done.Add(Range{From: off + 1, To: r.position})
		r.position = off
	} else {
		r.done = r.done.Remove(off)
	}
	r.unsaved = r.unsaved.Remove(off)
	delete(r.earlier, off)
	if off < r.next && r.admit(off, openRecord{}, key) {
		r.offer(off)
	}
	return true
}

// Again returns the first record that was read earlier and can be delivered now.
func (r *Records) Again() (off record.Offset, ok bool) {
	if len(r.suspects) > 0 {
		if _, ok := r.members.ChooseAlone(r.Partition); ok {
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
	o.isStored = o.isPrepared
	o.isPrepared = false
	o.attempts++
	r.members.noteDelivery(r.members.timeline.nanos(now), &o, r.holdFor(&o))
	o.first = cmp.Or(o.first, o.number)
	if r.rules.Explicit {
		o.due = r.expect(now.Add(r.rules.wait(o.attempts)))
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
	if r.IsOpen(off) {
		r.offer(off)
	}
}

// offer adds an available record to those that can be delivered again, or gives it up.
func (r *Records) offer(off record.Offset) {
	o, _ := r.open.get(off)
	if r.reserved[off] != 0 || o.state != Available {
		return
	}
	if r.isExhausted(&o) {
		r.fail(off, o, "it has had max_deliver deliveries")
		return
	}
	list := &r.ready
	if r.isSuspect(&o) {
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
	switch i, found := slices.BinarySearch(list, off); {
	case !found:
		return list
	case i == 0: // the usual case must not move a long list
		return list[1:]
	default:
		return slices.Delete(list, i, i+1)
	}
}

// finish marks a record as done.
func (r *Records) finish(off record.Offset) {
	r.close(off)
	r.finishRange(Range{From: off, To: off + 1})
}

// close removes an open record, and makes the next one with its key available.
func (r *Records) close(off record.Offset) {
	r.dropCopy(off)
	if len(r.reserved) > 0 {
		delete(r.reserved, off)
	}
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
