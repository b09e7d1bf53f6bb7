package outbox

import "github.com/trunkline-mq/trunkline/server/internal/service/handle"

// order holds the requests that are not answered, oldest first. Final answers leave it at the head.
//
// A publish leaves it from any place if it has no final answer, so a stalled partition neither delays the publishes to
// others nor fills the queue with them. Acknowledgements on reply subjects keep their order within a partition.
type order struct {
	head, tail *Answer
	queue      int  // answers between head and tail
	isExpiring bool // a call of Expire was requested and has not come yet

	// newest has the last publish with a reply subject of each partition, until its acknowledgement is queued.
	newest map[*handle.Partition]*Answer
	// early has the settled publishes whose acknowledgement is the next one of their partition.
	early []*Answer
}

// place is the place of an Answer in the order.
type place struct {
	prev, next *Answer
	nextAck    *Answer // the next publish with a reply subject to the same partition
	ackWaits   bool    // the acknowledgement of an earlier such publish is not queued yet
}

func (o *order) push(a *Answer) {
	if a.prev = o.tail; o.tail == nil {
		o.head = a
	} else {
		o.tail.next = a
	}
	o.tail = a
	o.queue++
}

func (o *order) remove(a *Answer) {
	if a.prev == nil {
		o.head = a.next
	} else {
		a.prev.next = a.next
	}
	if a.next == nil {
		o.tail = a.prev
	} else {
		a.next.prev = a.prev
	}
	a.place = place{} // a partition may keep an answer that has timed out
	o.queue--
}

// orderAck puts the acknowledgement of a after the others of its partition.
func (o *order) orderAck(a *Answer) {
	if before := o.newest[a.req.Partition]; before != nil {
		before.nextAck, a.ackWaits = a, true
	} else if o.newest == nil {
		o.newest = make(map[*handle.Partition]*Answer)
	}
	o.newest[a.req.Partition] = a
}

// settleLocked notes that a publish has its outcome, and reports whether the writer has work now.
func (b *Outbox) settleLocked(a *Answer) bool {
	a.settled = true
	ackDue := len(a.req.Reply) > 0 && !a.ackWaits
	if ackDue {
		b.early = append(b.early, a)
	}
	return ackDue || b.head == a
}

// sweepLocked removes the settled publishes that have neither a reply subject nor an answer. Removing each one at once
// was rejected: it slows down publishers whose records alternate between partitions.
func (b *Outbox) sweepLocked() {
	queue := b.queue
	for a := b.head; a != nil; {
		next := a.next
		if a.settled && a.req.Partition != nil && len(a.req.Reply) == 0 && !a.hasText() {
			b.removeLocked(a)
		}
		a = next
	}
	if b.queue < queue {
		b.countLocked()
		b.freeLocked()
	}
}

// collectLocked queues the acknowledgements that are due, and moves the answers that are due into buf.
func (b *Outbox) collectLocked() {
	if b.sealed {
		return
	}
	moved := len(b.early) > 0
	for i, a := range b.early {
		b.early[i] = nil
		b.collectEarlyLocked(a)
	}
	b.early = b.early[:0]
	for b.head != nil && b.head.settled && len(b.buf) <= b.opt.Limit && b.head.pieces == nil {
		b.buf = b.head.append(b.buf)
		b.removeLocked(b.head)
		moved = true
	}
	if moved {
		b.countLocked()
		b.freeLocked()
	}
}

// collectEarlyLocked queues the acknowledgement of a and those that have waited for it. It removes the publishes that
// have no other answer.
func (b *Outbox) collectEarlyLocked(a *Answer) {
	for a != nil && a.settled {
		next := a.nextAck
		if b.queueAckLocked(a); next == nil {
			delete(b.newest, a.req.Partition)
		} else {
			next.ackWaits = false
		}
		if !a.hasText() {
			b.removeLocked(a)
		}
		a = next
	}
}

func (b *Outbox) removeLocked(a *Answer) {
	b.held -= a.cost
	b.remove(a)
	b.reuseLocked(a)
}
