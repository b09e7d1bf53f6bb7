package producer

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/clients/go/internal/publish"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// completion holds the data that is needed to report a record's outcome.
type completion struct {
	done         link.Completion
	to           partition.ID // partition in the record's address; -1: the address has no partition
	maybeWritten bool
}

// complete reports a record's outcome.
func (c *completion) complete(p *Producer, ack link.Ack, err error) {
	switch {
	case c.done != nil:
		c.done.Complete(ack, err)
	case err != nil:
		p.host.Lost(err)
	}
}

// batch holds records for one partition. Its queue's lock guards it until it is dequeued; then only the queue's
// goroutine uses it.
type batch struct {
	builder     record.Builder
	buf         record.Batch // the builder's memory, after it has finished
	completions []completion
	size        int // size of its records, which counts against the buffer's limit
	flushEpoch  uint64
	born        time.Time
	tries       int
	started     time.Time
	resized     bool          // the batch was refused as too large and then split
	plan        int64         // version of the plan that chose its partition; or -1
	packed      record.Batch  // the encoded batch once it is sealed; used by the queue's goroutine
	packer      *codec.Packer // owns the memory of packed
	uses        atomic.Int32  // number of links that write packed
}

// queue holds the batches for one partition. Records are added to the last batch. A goroutine delivers the batches in
// order.
type queue struct {
	topic *topicProducer
	id    partition.ID  // -1: the server places the records
	wake  chan struct{} // one slot; wakes the queue's goroutine

	mu      sync.Mutex
	waiting []*batch // guarded by mu; the last batch may still accept records
	parked  []*batch // guarded by mu; batches that were sent or dequeued before, and wait for a new plan
	ripe    int      // guarded by mu; size from which the open batch wakes the goroutine; 0: never
	offered bool     // guarded by mu; a record without a key may begin the next batch
	shut    bool     // guarded by mu; the queue accepts no more records

	leader     atomic.Pointer[link.Leader] // nil: not known, or there is only one broker
	leadership link.Leadership             // guarded by routes.mu
	progress   progress

	// Used by the queue's goroutine.
	acked      ackedBatch
	chain      chain
	numbering  numbering
	hasLocated bool // records have gone to the queues of partitions since the last were sent singly
	outdated   int  // answers to LOCATE in a row with another plan
}

// ackedBatch is an acknowledged batch whose callbacks have not run yet. The next batch is sent first, so that the
// server does not wait for callbacks.
type ackedBatch struct {
	batch *batch // may be nil
	sent  sent
}

func newQueue(t *topicProducer, id partition.ID) *queue {
	return &queue{topic: t, id: id, wake: make(chan struct{}, 1)}
}

func (q *queue) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// add adds a record to the open batch. The lock of the topicProducer is held for reading.
func (q *queue) add(r *record.Record, rec *pending) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.addLocked(r, rec, false, nil)
}

// addKeyless works like add, for a record without a key. It returns false if the record must begin a batch in another
// queue.
func (q *queue) addKeyless(r *record.Record, rec *pending) (added bool, _ error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.offered && q.openLocked(bound(r, rec)) == nil {
		return false, nil
	}
	q.offered = false
	return true, q.addLocked(r, rec, false, nil)
}

// offer permits a record without a key to begin the next batch.
func (q *queue) offer() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.offered = true
}

// addOld works like add, for a record that was in the batch b before.
func (q *queue) addOld(r *record.Record, rec *pending, maybeWritten bool, b *batch) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.addLocked(r, rec, maybeWritten, b)
}

// bound returns an upper bound for the bytes that a record adds to a batch.
func bound(r *record.Record, rec *pending) int { return rec.size + len(r.Key) + encodingOverhead }

// encodingOverhead is an upper bound for the bytes of a record in a batch other than its key, value and headers.
const encodingOverhead = 48

// openLocked returns the open batch if it has room for n more bytes, or else nil. While the topic does not exist, each
// record is a batch of its own. The first acknowledged one creates the topic, and the others follow in order according
// to its plan.
func (q *queue) openLocked(n int) *batch {
	if len(q.waiting) == 0 || q.id < 0 && q.topic.missing {
		return nil
	}
	if b := q.waiting[len(q.waiting)-1]; b.builder.Size()+n <= q.topic.limit {
		return b
	}
	return nil
}

// addLocked adds a record to the open batch, or to a new one if it does not fit. from is the batch that the record was
// in before, or nil.
func (q *queue) addLocked(r *record.Record, rec *pending, maybeWritten bool, from *batch) error {
	if q.shut {
		return fault.ErrClosed
	}
	p := q.topic.producer
	b := q.openLocked(bound(r, rec))
	if b != nil && from != nil && b.flushEpoch > from.flushEpoch {
		// The record must stay in its flush epoch, because a Flush may wait for that epoch.
		b = nil
	}
	if b == nil {
		b = q.beginLocked(from)
	}
	if r.Timestamp == publish.NoTimestamp {
		r.Timestamp = time.Now().UnixMilli()
	}
	b.builder.Append(r)
	b.completions = append(b.completions, completion{done: rec.done, to: rec.to, maybeWritten: maybeWritten})
	b.size += rec.size
	if rec.to < 0 && q.id >= 0 {
		b.plan = q.topic.plan.Plan().Version
	}
	if len(b.completions) == 1 || p.opt.Linger > 0 && q.isFull(b) || q.ripe > 0 && b.builder.Size() >= q.ripe {
		q.ripe = 0
		q.signal()
	}
	return nil
}

// beginLocked appends an empty batch. If from is not nil, the new batch has the same age and flush epoch.
func (q *queue) beginLocked(from *batch) *batch {
	p := q.topic.producer
	b, _ := p.batches.Get().(*batch)
	if b == nil {
		b = &batch{}
	}
	if n := len(q.waiting); n > 0 && cap(b.buf) < q.waiting[n-1].builder.Size() { // the previous batch is full, so this one will probably be full, too
		b.buf = make(record.Batch, 0, q.topic.limit)
	}
	b.builder.Reset(b.buf)
	b.plan, b.born = -1, time.Now()
	if from == nil {
		b.flushEpoch = p.flushes.begin(0)
	} else {
		b.born, b.tries, b.started, b.resized = from.born, from.tries, from.started, from.resized
		b.flushEpoch = p.flushes.begin(from.flushEpoch)
	}
	q.waiting = append(q.waiting, b)
	return b
}

// run delivers batches until the producer ends.
func (q *queue) run() {
	p := q.topic.producer
	ctx, cancel := link.Until(context.Background(), p.stop)
	defer cancel()
	for {
		b, wait := q.dequeue()
		if b != nil {
			if q.id >= 0 || !q.locate(ctx, b) {
				q.deliver(ctx, b)
			}
			q.topic.finishDelivery(ctx, q)
			continue
		}
		q.completeAcked()
		var linger <-chan time.Time
		var timer *time.Timer
		if wait > 0 {
			timer = time.NewTimer(wait)
			linger = timer.C
		}
		select {
		case <-q.wake:
		case <-linger:
		case <-p.stop:
			q.abandon()
			return
		}
		if timer != nil {
			timer.Stop()
		}
	}
}

// dequeue returns the next batch and counts it as being delivered. If no batch is due, it returns nil and the rest of
// the linger time, or 0 if the queue must wait for a signal.
func (q *queue) dequeue() (*batch, time.Duration) {
	t := q.topic
	t.mu.RLock()
	defer t.mu.RUnlock()
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 || t.replan != nil || q.shut {
		return nil, 0
	}
	b := q.waiting[0]
	if linger := t.producer.opt.Linger; linger > 0 && len(q.waiting) == 1 && b.tries == 0 && t.producer.flushing.Load() == 0 {
		if left := linger - time.Since(b.born); left > 0 && !q.isFull(b) {
			return nil, left
		}
	}
	return q.dequeueLocked(), 0
}

// dequeueNext works like dequeue, but while earlier batches with size bytes are in flight. It returns an open batch
// only if that is large enough for a request of its own.
func (q *queue) dequeueNext(size int) *batch {
	t := q.topic
	t.mu.RLock()
	defer t.mu.RUnlock()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ripe = 0
	if len(q.waiting) == 0 || t.replan != nil || q.shut {
		return nil
	}
	if b := q.waiting[0]; len(q.waiting) == 1 && !q.isFull(b) {
		if t.producer.opt.Linger == 0 {
			q.ripe = max(size/2, ripeBytesLeast)
		}
		if q.ripe == 0 || b.builder.Size() < q.ripe {
			return nil
		}
	}
	return q.dequeueLocked()
}

// ripeBytesLeast is the size from which an open batch is sent while others are in flight. A smaller request costs as
// much as a larger one, and the server syncs its records together with later batches anyway.
const ripeBytesLeast = 16 << 10

func (q *queue) dequeueLocked() *batch {
	b := q.waiting[0]
	q.waiting[0] = nil
	if q.waiting = q.waiting[1:]; len(q.waiting) == 0 {
		q.waiting = nil
	}
	q.topic.inFlight.Add(1)
	return b
}

// isFull reports whether a batch is too full to wait for more records. The lock of the topicProducer is held for
// reading.
func (q *queue) isFull(b *batch) bool { return b.builder.Size() >= q.topic.limit-q.topic.limit/8 }

// removeAll returns every batch that has no outcome, in order.
func (q *queue) removeAll() []*batch {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := append(q.parked, q.waiting...)
	q.waiting, q.parked = nil, nil
	return all
}

// park sets a batch aside until there is a new plan. Such batches stay in the order of the calls.
func (q *queue) park(b *batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.parked = append(q.parked, b)
}

// abandon fails all records that were not sent or have no outcome.
func (q *queue) abandon() {
	q.mu.Lock()
	q.shut = true
	q.mu.Unlock()
	for _, b := range q.removeAll() {
		q.completeInOrder(b, nil, fault.ErrClosed)
	}
}

// seal encodes a batch for sending. No record is added afterwards.
func (q *queue) seal(b *batch) error {
	if b.packed != nil {
		return nil
	}
	packer, err := q.topic.producer.packer()
	if err != nil {
		return err
	}
	b.buf = b.builder.Finish(0, -1)
	packed, err := packer.Pack(b.buf)
	if err != nil {
		q.topic.producer.packers.Put(packer)
		return err
	}
	b.packed, b.packer = packed, packer
	return nil
}

// sealNext seals the next batch, if it is full, while the previous one is in flight.
func (q *queue) sealNext() {
	if q.id < 0 { // the records of this queue are sent singly
		return
	}
	q.mu.Lock()
	var next *batch
	if len(q.waiting) > 1 { // no more records are added to the first batch
		next = q.waiting[0]
	}
	q.mu.Unlock()
	if next != nil {
		_ = q.seal(next) // sendWhole tries again and reports the error
	}
}

// sent describes the part of a batch that was sent.
type sent struct {
	ack           link.Ack      // acknowledgement of the first record
	packed, plain int           // bytes
	took          time.Duration // from the first attempt to the answer; 0: use the time until now
}

// completeAcked completes the last acknowledged batch, whose callbacks were postponed.
func (q *queue) completeAcked() {
	if a := q.acked; a.batch != nil {
		q.acked = ackedBatch{}
		q.completeInOrder(a.batch, &a.sent, nil)
	}
}

// completeInOrder reports the outcome of each record of a batch. Before that, it completes the last acknowledged batch.
// request is nil if none was sent.
func (q *queue) completeInOrder(b *batch, request *sent, err error) {
	q.completeAcked()
	q.completeBatch(b, request, err)
}

// completeBatch works like completeInOrder, but does not complete the last acknowledged batch. Only the queue's
// goroutine may call completeInOrder.
func (q *queue) completeBatch(b *batch, what *sent, err error) {
	var ack link.Ack
	if what != nil {
		ack = what.ack
		q.reportOutcome(b, what, err)
	}
	p := q.topic.producer
	for i := range b.completions {
		c := &b.completions[i]
		if err == nil {
			c.complete(p, ack, nil)
			if ack.Offset >= 0 {
				ack.Offset++
			}
			continue
		}
		c.complete(p, link.Ack{}, q.failure(b, c.maybeWritten, err))
	}
	q.drop(b)
}

func (q *queue) reportOutcome(b *batch, what *sent, err error) {
	q.topic.producer.host.Produced(Produced{
		Topic: q.topic.name, Partition: q.id, Records: len(b.completions), Bytes: what.packed, Plain: what.plain,
		Tries: b.tries, Took: cmp.Or(what.took, time.Since(b.started)), Err: err,
	})
}

func (q *queue) failure(b *batch, maybeWritten bool, err error) error {
	return q.topic.producer.host.Failure(Failure{Topic: q.topic.name, Partition: q.id, Tries: b.tries, Unknown: maybeWritten, Err: err})
}

// drop ends the accounting of a batch whose records all have their outcome, and reuses its memory.
func (q *queue) drop(b *batch) {
	p := q.topic.producer
	p.buffer.release(b.size)
	p.flushes.finish(b.flushEpoch)
	p.recycle(b)
}
