package producer

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/clients/go/internal/publish"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// pending is the data of a record on its way into a batch. The record itself is a separate parameter, so that it need
// not be on the heap.
type pending struct {
	done link.Completion
	to   partition.ID // partition in the address; -1: the address has no partition
	size int          // bytes counted against the buffer's limit
}

// topicProducer sends the records of one topic to their partitions.
type topicProducer struct {
	producer *Producer
	name     string
	loading  chan struct{} // holds a token while one caller requests METADATA

	inFlight atomic.Int32 // number of batches that are being delivered
	active   atomic.Bool  // a batch was sent since the leaders were last requested
	needsKey atomic.Bool  // the topic was compacted when it was last described

	// mu is read-locked while a record is placed and while a queue dequeues a batch, and write-locked while the plan
	// changes.
	mu        sync.RWMutex
	loaded    bool
	missing   bool // the topic does not exist; the first record creates it
	plan      *partition.Evaluator
	limit     int                   // largest size of a batch in bytes
	queues    []*queue              // queues of the current partitions
	all       []*queue              // also queues of former partitions, which may still have records
	unplaced  *queue                // records whose partition only the server can choose
	spread    atomic.Pointer[queue] // current queue for records without a key
	replan    chan struct{}         // if not nil, records wait for a new plan; closed when it is there
	replanner bool                  // a goroutine is requesting the plan
}

func newTopicProducer(p *Producer, name string) *topicProducer {
	t := &topicProducer{producer: p, name: name, loading: make(chan struct{}, 1), limit: p.opt.BatchBytes}
	t.unplaced = newQueue(t, partition.None)
	return t
}

// add assigns a record to a partition. It waits for the topic's plan if that is unknown.
func (t *topicProducer) add(ctx context.Context, r *record.Record, rec *pending) error {
	for {
		t.mu.RLock()
		replan := t.replan
		if replan == nil && t.loaded && r.Key == nil && t.needsKey.Load() {
			t.mu.RUnlock()
			if err := t.checkKeyless(ctx, rec); err != nil {
				return err
			}
			continue
		}
		if replan == nil && t.loaded {
			err := t.place(r, rec)
			t.mu.RUnlock()
			return err
		}
		t.mu.RUnlock()
		if replan == nil {
			if err := t.load(ctx); err != nil {
				return err
			}
			continue
		}
		select {
		case <-replan:
		case <-t.producer.stop:
			return fault.ErrClosed
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// checkKeyless refuses a record without a key if the topic is still compacted. The server would refuse its whole batch.
func (t *topicProducer) checkKeyless(ctx context.Context, rec *pending) error {
	m, err := t.producer.host.Describe(ctx, t.name)
	switch {
	case err != nil:
		return err
	case m != nil && m.Compacted:
		return t.producer.host.Failure(Failure{Topic: t.name, Partition: rec.to, Err: t.producer.link.Errors.Server(errcode.KeyRequired,
			fmt.Sprintf("topic %s is compacted, so each record needs a key; add one", t.name), false)})
	}
	t.needsKey.Store(false)
	return nil
}

// place adds a record to the queue of its partition. mu is held for reading.
func (t *topicProducer) place(r *record.Record, rec *pending) error {
	switch {
	case t.missing:
		return t.placeByServer(r, rec)
	case rec.to >= partition.ID(len(t.queues)):
		return t.producer.host.Failure(Failure{Topic: t.name, Partition: rec.to, Err: t.producer.link.Errors.Server(errcode.UnknownPartition,
			fmt.Sprintf("topic %s has partitions 0 to %d; name one of these, or none", t.name, len(t.queues)-1), false)})
	case rec.to >= 0:
		return t.queues[rec.to].add(r, rec)
	case r.Key == nil:
		return t.placeKeyless(r, rec)
	}
	if id := t.plan.ForKey(r.Key); id >= 0 {
		return t.queues[id].add(r, rec)
	}
	return t.placeByServer(r, rec)
}

// placeByServer adds a record whose partition the server chooses. It may have to be sent as HPUB.
func (t *topicProducer) placeByServer(r *record.Record, rec *pending) error {
	if err := publish.Check(r); err != nil {
		return err
	}
	return t.unplaced.add(r, rec)
}

// placeKeyless collects records without a key in one batch and uses another partition for the next batch.
func (t *topicProducer) placeKeyless(r *record.Record, rec *pending) error {
	for {
		q := t.spread.Load()
		if q != nil {
			if added, err := q.addKeyless(r, rec); added || err != nil {
				return err
			}
		}
		next := t.queues[t.plan.Next()]
		next.offer()
		t.spread.CompareAndSwap(q, next)
	}
}

// load requests the topic's metadata, unless another caller has loaded it in the meantime.
func (t *topicProducer) load(ctx context.Context) error {
	select {
	case t.loading <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-t.loading }()
	t.mu.RLock()
	done := t.loaded
	t.mu.RUnlock()
	if done {
		return nil
	}
	metadata, err := t.producer.host.Describe(ctx, t.name)
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.install(metadata)
}

// install applies the topic's metadata, nil if the topic does not exist. The caller holds mu for writing.
func (t *topicProducer) install(m *Topic) error {
	t.spread.Store(nil)
	if m == nil {
		t.loaded, t.missing = true, true
		return nil
	}
	plan, err := partition.NewEvaluator(m.Plan)
	if err != nil { // this client does not know the kind of plan, so the server assigns the records
		plan, err = partition.NewEvaluator(partition.Plan{Version: m.Plan.Version, Kind: partition.KindCalled, Partitions: int32(m.Partitions)})
	}
	if err != nil || int(plan.Plan().Partitions) > m.Partitions {
		return fault.Violation("METADATA has a plan of %s that does not fit its %d partitions", t.name, m.Partitions)
	}
	p := t.producer
	limit := min(p.opt.BatchBytes, p.host.MaxPayload())
	if m.MessageBytes > 0 {
		limit = min(limit, m.MessageBytes)
	}
	for id := len(t.all); id < m.Partitions; id++ {
		q := newQueue(t, partition.ID(id))
		t.all = append(t.all, q)
		p.start(q)
	}
	t.queues = t.all[:m.Partitions:m.Partitions]
	t.route(&m.Placement)
	t.needsKey.Store(m.Compacted)
	t.loaded, t.missing, t.plan, t.limit = true, false, plan, limit
	return nil
}

func (t *topicProducer) isMissing() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.missing
}

// startReplan stops new records and batches until there is a new plan. finishDelivery requests the plan when all
// batches in flight are delivered.
func (t *topicProducer) startReplan() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.replan == nil {
		t.replan = make(chan struct{})
	}
}

// finishDelivery ends the delivery of a batch, which is complete or was set aside until there is a new plan. After
// startReplan, the last delivery to end requests the new plan.
func (t *topicProducer) finishDelivery(ctx context.Context, q *queue) {
	if t.inFlight.Add(-1) > 0 {
		return
	}
	t.mu.RLock() // a read lock does not block other goroutines that add records
	stopped := t.replan != nil
	t.mu.RUnlock()
	if !stopped {
		return
	}
	t.mu.Lock()
	mine := t.replan != nil && !t.replanner && t.inFlight.Load() == 0
	t.replanner = t.replanner || mine
	t.mu.Unlock()
	if mine {
		q.completeAcked() // the request may take long, and callbacks should not wait for it
		t.makePlan(ctx)
	}
}

// makePlan requests the plan until it succeeds. Then it assigns all records without an outcome to partitions again, in
// their old order. Records with equal keys keep their order, because they were in one partition.
//
// Assigning each refused batch again on its own was rejected, because a later record with the same key could overtake
// an earlier one.
func (t *topicProducer) makePlan(ctx context.Context) {
	metadata, err := t.describe(ctx)
	t.mu.Lock()
	old := append(slices.Clone(t.all), t.unplaced)
	if err == nil {
		err = t.install(metadata)
	}
	var batches []*batch
	for _, q := range old {
		batches = append(batches, q.removeAll()...)
	}
	var failed []failedRecord
	for _, b := range batches {
		failed = append(failed, t.placeAgain(b, nil, err)...)
	}
	t.loaded = t.loaded && err == nil
	close(t.replan)
	t.replan, t.replanner = nil, false
	for _, q := range append(slices.Clone(t.all), t.unplaced) {
		q.signal()
	}
	t.mu.Unlock()
	t.finishMoves(batches, failed)
}

// finishMoves ends the batches whose records placeAgain has moved, and reports those that it could not.
func (t *topicProducer) finishMoves(batches []*batch, failed []failedRecord) {
	for _, f := range failed {
		f.completion.complete(t.producer, link.Ack{}, f.err)
		t.producer.buffer.release(f.size)
	}
	for _, b := range batches {
		t.producer.flushes.finish(b.flushEpoch)
		t.producer.recycle(b)
	}
}

// describe requests the topic's metadata until it succeeds or a retry makes no sense. Meanwhile it fails records whose
// delivery time passes.
func (t *topicProducer) describe(ctx context.Context) (*Topic, error) {
	for try := 1; ; try++ {
		asking, cancel := t.expire(ctx)
		metadata, err := t.producer.host.Describe(asking, t.name)
		expired := asking.Err() != nil && ctx.Err() == nil
		cancel()
		if err != nil && expired {
			continue
		}
		if err == nil || ctx.Err() != nil || !fault.IsRetriable(err) || t.producer.link.Backoff.Wait(ctx, try) != nil {
			return metadata, err
		}
	}
}

// expire fails records whose delivery time has passed while they wait for a plan. The returned context ends when more
// records are due.
func (t *topicProducer) expire(ctx context.Context) (context.Context, context.CancelFunc) {
	timeout := t.producer.opt.Timeout
	if timeout == 0 {
		return context.WithCancel(ctx)
	}
	first := time.Now().Add(timeout)
	t.mu.RLock()
	queues := append(slices.Clone(t.all), t.unplaced)
	t.mu.RUnlock()
	for _, q := range queues {
		var left []*batch
		for _, b := range q.removeAll() { // t.replan is set, so no batch is added or dequeued meanwhile
			until := b.born.Add(timeout)
			if time.Until(until) <= 0 {
				q.completeBatch(b, nil, fmt.Errorf("the topic's plan is not available: %w", context.DeadlineExceeded))
				continue
			}
			if left = append(left, b); until.Before(first) {
				first = until
			}
		}
		q.mu.Lock()
		q.waiting = left
		q.mu.Unlock()
	}
	return context.WithDeadline(ctx, first)
}

// failedRecord is a record that has no partition any more.
type failedRecord struct {
	completion completion
	err        error
	size       int
}

// placeAgain moves the records of a batch to their new partitions: those in located, or if that is nil, those of the plan.
// It returns the records that have no partition any more. If err is not nil, it returns all records with that error.
func (t *topicProducer) placeAgain(b *batch, located []partition.ID, err error) (failed []failedRecord) {
	if b.packed == nil { // otherwise the batch is already encoded, and a link may still write it
		b.buf = b.builder.Finish(0, -1)
	}
	it := record.NewIterator(b.buf)
	var r record.Record
	for i, c := range b.completions {
		if _, ok := it.Next(&r); !ok {
			panic("trunkline: a batch does not hold the records that were put into it: " + fmt.Sprint(it.Err()))
		}
		rec := pending{done: c.done, to: c.to, size: recordBytes(&r)}
		why := err
		if located != nil {
			why = t.queues[located[i]].addOld(&r, &rec, c.maybeWritten, b)
		} else if why == nil {
			why = t.placeOld(&r, &rec, c.maybeWritten, b)
		}
		if why != nil {
			failure := Failure{Topic: t.name, Partition: c.to, Tries: b.tries, Unknown: c.maybeWritten, Err: why}
			failed = append(failed, failedRecord{c, t.producer.host.Failure(failure), rec.size})
		}
	}
	return failed
}

// placeOld works like place, for a record that was in the batch b before. The record keeps its flush epoch and its age.
func (t *topicProducer) placeOld(r *record.Record, rec *pending, maybeWritten bool, b *batch) error {
	q := t.unplaced
	switch {
	case t.missing:
	case rec.to >= partition.ID(len(t.queues)):
		return t.producer.link.Errors.Server(errcode.UnknownPartition, "the topic does not have that partition any more; name another, or none", false)
	case rec.to >= 0:
		q = t.queues[rec.to]
	case r.Key == nil:
		q = t.queues[t.plan.Next()]
	default:
		if id := t.plan.ForKey(r.Key); id >= 0 {
			q = t.queues[id]
		}
	}
	if q == t.unplaced {
		if err := publish.Check(r); err != nil {
			return err
		}
	}
	return q.addOld(r, rec, maybeWritten, b)
}

func (t *topicProducer) wakeAll() {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, q := range t.all {
		q.signal()
	}
	t.unplaced.signal()
}

// close makes the queues refuse new records. Their goroutines are about to end, and fail the remaining records.
func (t *topicProducer) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, q := range append(slices.Clone(t.all), t.unplaced) {
		q.mu.Lock()
		q.shut = true
		q.mu.Unlock()
		q.signal()
	}
}
