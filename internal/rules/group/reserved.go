package group

import (
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Holder identifies a transaction that has reserved records. 0 is none.
type Holder int64

// IsNewest reports whether this is the newest delivery of a record that is not done, given up or reserved.
func (r *Records) IsNewest(off record.Offset, attempt int) bool {
	o, ok := r.open.get(off)
	return ok && o.attempts == attempt && o.state != Reserved && !r.IsGivenUp(off)
}

// HolderOf returns the transaction that has reserved a record.
func (r *Records) HolderOf(off record.Offset) Holder { return r.reserved[off] }

// Reservations returns the holders of all reserved records. The result is valid until the next change.
func (r *Records) Reservations() map[record.Offset]Holder { return r.reserved }

// ReservedBy returns the records of a holder, ascending.
func (r *Records) ReservedBy(holder Holder) (all []record.Offset) {
	for off, h := range r.reserved {
		if h == holder {
			all = append(all, off)
		}
	}
	slices.Sort(all)
	return all
}

// Reserve keeps a record from being delivered or given up, until Ack or Release. It need not have been read.
func (r *Records) Reserve(off record.Offset, holder Holder) {
	if r.State(off) == Done {
		return
	}
	if r.reserved == nil {
		r.reserved = make(map[record.Offset]Holder)
	}
	r.reserved[off] = holder
	o, ok := r.open.get(off)
	if !ok {
		return
	}
	r.unready(off)
	r.members.Move(o.consumer, -1)
	o.state = Reserved
	o.consumer = 0
	o.due = 0
	o.suspicion = Unsuspected
	o.isJetStream = false // an abort leads to another delivery, even beyond DeliverMax
	o.isPrepared = false
	r.open.set(off, o)
}

// Release makes a reserved record available again. It is not given up, because its member has processed it.
func (r *Records) Release(off record.Offset) {
	delete(r.reserved, off)
	o, _ := r.open.get(off)
	if o.state != Reserved {
		return
	}
	o.state = Available
	r.open.set(off, o)
	r.retried = append(r.retried, off)
	if o.key == 0 || r.keys[o.key][0] == off {
		r.offer(off)
	}
}
