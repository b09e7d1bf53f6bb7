package producer

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/clients/go/internal/publish"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// inFlightBatchesMax is the number of batches in flight per partition: one being written, one ready on the server,
	// and one on the network.
	//
	// With one batch in flight, network, checksum and disk wait for each other. More than three were not faster. Two
	// alternatives were rejected. A timer would delay records. Sending most of the next request early would need a
	// connection per partition.
	inFlightBatchesMax = 3
	// unsentBytesMax is the limit for a link's unsent bytes. A queue sends several batches ahead only below this limit.
	// The batches of many partitions keep the network busy, and a longer queue would only add delay.
	unsentBytesMax = 1 << 20
	// unplacedBatchesMax is the number of batches in flight if records are sent singly. It keeps the server busy and
	// still lets new records collect into batches.
	unplacedBatchesMax = 8
	// unplacedBytesMax and unplacedRecordsMax are limits for such batches. Another batch is sent only while less is in
	// flight.
	unplacedBytesMax, unplacedRecordsMax = 4 << 20, 16 << 10
	// misplacedTriesMax limits the attempts of a batch in doubt whose partition the server does not have. A broker may
	// see a new partition late, but the topic may also have been created again with fewer partitions.
	misplacedTriesMax = 8
)

// delivery is a batch that is being delivered. It needs one request, or one request per record if only the server can
// choose their partitions.
type delivery struct {
	*batch
	numbered
	ctx     context.Context // ends when the delivery time of the records is over
	cancel  context.CancelFunc
	attempt *attempt // the newest attempt
	stuck   bool     // not fully sent in this attempt, so no later batch may be sent
	last    error    // why the batch is sent again
	stale   bool     // the records must be assigned to partitions again

	// Used for records that are sent singly.
	whole        record.Batch
	left         []int // the numbers of the records without an outcome
	acknowledged int   // number of acknowledged records
	failed       error // the first final failure
}

// deliver sends a batch, and also later batches while earlier ones are in flight. It returns when all of them are
// complete. If a batch has to be sent again, deliver first waits for all answers. Then it repeats the failed batches in
// their original order. It calls finishDelivery for every batch except the last one. For the last batch, the caller
// must call finishDelivery.
func (q *queue) deliver(ctx context.Context, b *batch) {
	q.topic.active.Store(true)
	q.progress.busy.Store(true)
	defer q.progress.busy.Store(false)
	if q.isMoved() {
		q.chain.link = nil
	}
	if q.numbering.gap != noGap {
		q.beginEpoch()
	}
	inFlight := []*delivery{q.begin(ctx, b)}
	q.send(inFlight[0])
	for len(inFlight) > 0 {
		if b := q.follow(inFlight); b != nil {
			d := q.begin(ctx, b)
			inFlight = append(inFlight, d)
			q.send(d)
			continue
		}
		q.completeAcked()
		q.sealNext()
		select {
		case <-q.wake:
			continue
		case <-inFlight[0].attempt.done:
		case <-inFlight[0].ctx.Done():
		}
		if !q.evaluate(inFlight[0]) {
			inFlight = q.resend(ctx, inFlight)
			continue
		}
		if inFlight = inFlight[1:]; len(inFlight) > 0 {
			q.topic.finishDelivery(ctx, q)
		}
	}
}

// follow returns the next batch that may be sent while others are in flight, or nil.
func (q *queue) follow(inFlight []*delivery) *batch {
	size, records := 0, 0
	for _, d := range inFlight {
		size, records = size+d.builder.Size(), records+len(d.completions)
	}
	switch {
	case inFlight[len(inFlight)-1].stuck, !q.numbering.allowsNext(inFlight[0]):
	case q.id >= 0:
		// The link is nil after a batch has failed. Then the batches in flight are evaluated before the next one is
		// sent.
		if l := q.chain.link; l != nil && len(inFlight) < q.inFlightMax() && l.Unsent() < unsentBytesMax && !q.isMoved() {
			return q.dequeueNext(size)
		}
	case len(inFlight) < unplacedBatchesMax && size < unplacedBytesMax &&
		records < unplacedRecordsMax && !q.topic.isMissing() && !q.topic.producer.locator.isOffered():
		// The first record creates a missing topic. Later ones wait for the topic's plan.
		b, _ := q.dequeue()
		return b
	}
	return nil
}

// inFlightMax returns the limit for batches in flight. With replicas, a batch also waits for the followers, so the limit
// is the highest that idempotence permits.
func (q *queue) inFlightMax() int {
	if q.progress.replicated.Load() {
		return sequence.BatchesMax
	}
	return inFlightBatchesMax
}

// resend waits for the answers of all batches and repeats the failed ones. It returns the batches in flight. If it
// returns nil, the caller has to call finishDelivery for the last batch.
func (q *queue) resend(ctx context.Context, inFlight []*delivery) []*delivery {
	failed := inFlight[:1] // the caller has evaluated the first batch
	for i, d := range inFlight[1:] {
		select {
		case <-d.attempt.done:
		case <-d.ctx.Done():
		}
		if !q.evaluate(d) {
			failed = append(failed, inFlight[1+i])
			continue
		}
		q.topic.finishDelivery(ctx, q) // the first batch is still in flight, so this is not the last one
	}
	refused := failed[0].refusal != ""
	if refused {
		if failed = q.renumber(ctx, failed); len(failed) == 0 {
			return nil
		}
	}
	if needsPlan(failed) {
		for i, d := range failed {
			d.cancel()
			q.numbering.abandon(d)
			d.resized = d.resized || fault.HasCode(d.last, errcode.TooLarge)
			if q.park(d.batch); i > 0 {
				q.topic.finishDelivery(ctx, q)
			}
		}
		return nil
	}
	q.completeAcked()
	first, p := failed[0], q.topic.producer
	if !refused {
		_ = p.link.Backoff.Wait(first.ctx, first.tries) // if its delivery time is over, the next attempt fails
	}
	for i, d := range failed {
		if i > 0 && failed[i-1].stuck {
			d.attempt, d.stuck = newAttempt(d.requests(), p.link.Errors), true
			d.attempt.end(0, p.notSent, p.notSent)
			continue
		}
		q.send(d)
	}
	return failed
}

// needsPlan reports whether the records of the failed batches must be assigned to partitions again now. A batch in
// doubt before the stale one must get its outcome first.
func needsPlan(failed []*delivery) bool {
	i := slices.IndexFunc(failed, func(d *delivery) bool { return d.stale || d.inDoubt })
	return i >= 0 && failed[i].stale
}

func (q *queue) begin(ctx context.Context, b *batch) *delivery {
	d := &delivery{batch: b}
	d.ctx, d.cancel = q.limit(ctx, b)
	if q.id < 0 {
		b.buf = b.builder.Finish(0, -1)
		d.whole, d.left = b.buf, make([]int, len(b.completions))
		for i := range d.left {
			d.left[i] = i
		}
	}
	return d
}

// limit returns a context that ends when the delivery time of a batch is over.
func (q *queue) limit(ctx context.Context, b *batch) (context.Context, context.CancelFunc) {
	if b.started.IsZero() {
		b.started = time.Now()
	}
	timeout := q.topic.producer.opt.Timeout
	if timeout == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, b.born.Add(timeout))
}

// requests returns the number of requests in one attempt.
func (d *delivery) requests() int { return max(len(d.left), 1) }

// send sends a batch once. d.attempt collects the answers.
func (q *queue) send(d *delivery) {
	p := q.topic.producer
	d.tries++
	d.attempt = newAttempt(d.requests(), p.link.Errors)
	send := q.sendWhole
	if q.id < 0 {
		send = q.sendSingly
	}
	n, err := send(d)
	d.stuck = err != nil
	d.attempt.end(n, err, p.notSent)
	runtime.Gosched() // let the link's writer run, which would otherwise wait for callbacks and checksums
}

// sendWhole sends a batch as one request. It returns the number of requests that were sent, and an error if that is 0.
func (q *queue) sendWhole(d *delivery) (int, error) {
	p := q.topic.producer
	if err := q.seal(d.batch); err != nil {
		return 0, err
	}
	if limit := p.host.MaxPayload(); len(d.packed) > limit {
		return 0, fault.TooLarge(len(d.packed), limit)
	}
	if q.chain.link == nil {
		q.completeAcked() // connecting may take long
		if err := q.beginChain(d.ctx); err != nil {
			return 0, err
		}
	}
	if err := q.number(d); err != nil {
		return 0, err
	}
	var line [512]byte
	text := q.request(line[:0], d)
	if err := q.chain.link.SendBody(text, d.packed, &d.uses, link.Request{Ack: d.attempt}); err != nil {
		return 0, err
	}
	q.chain.last = d.attempt
	if d.ordinal > 0 {
		d.attempt.link = q.chain.link
		q.progress.newest.Store(d.attempt)
	}
	return 1, nil
}

// request returns the command that sends a batch to its partition.
func (q *queue) request(dst []byte, d *delivery) []byte {
	dst = append(append(append(dst, "PRODUCE "...), q.topic.name...), '/')
	dst = strconv.AppendInt(dst, int64(q.id), 10)
	if acks := q.topic.producer.opt.Acks; acks != "" {
		dst = append(append(dst, " acks="...), acks...)
	}
	if d.plan >= 0 && !d.inDoubt {
		dst = strconv.AppendInt(append(dst, " plan="...), d.plan, 10)
	}
	dst = strconv.AppendUint(append(dst, " chain="...), q.chain.number, 10)
	return strconv.AppendInt(append(dst, ' '), int64(len(d.packed)), 10)
}

// getLink returns a link for a record, or an error if the record's delivery time has passed.
func (p *Producer) getLink(ctx context.Context) (*link.Link, error) {
	if ctx.Err() != nil {
		return nil, p.link.Errors.Link(false, context.Cause(ctx))
	}
	return p.session.Get(ctx)
}

// sendSingly publishes the remaining records of a batch, in their order. It returns the number of records that were
// sent, and an error if some were not.
func (q *queue) sendSingly(d *delivery) (sent int, err error) {
	l, err := q.topic.producer.getLink(d.ctx)
	if err != nil {
		return 0, err
	}
	it := record.NewIterator(d.whole)
	var r record.Record
	for i := 0; sent < len(d.left); i++ {
		if _, ok := it.Next(&r); !ok {
			return sent, it.Err()
		}
		if i != d.left[sent] {
			continue
		}
		if err := q.publish(l, &r, d.completions[i].to, d.attempt); err != nil {
			return sent, err
		}
		sent++
	}
	return sent, nil
}

// publish sends one record as HPUB. If the record has no key, the address names a partition. Otherwise the server could
// treat the record as a live message.
func (q *queue) publish(l *link.Link, r *record.Record, to partition.ID, done link.Completion) error {
	address := q.topic.name
	if to == partition.None && r.Key == nil {
		to = 0
	}
	if to != partition.None {
		address += "/" + strconv.Itoa(int(to))
	}
	return l.Publish(context.Background(), 0, done, func(dst []byte) ([]byte, error) {
		dst, size := publish.Append(dst, address, r)
		if limit := q.topic.producer.host.MaxPayload(); size > limit {
			return dst, fault.TooLarge(size, limit)
		}
		return dst, nil
	})
}

// evaluate completes the records whose outcome is known after an attempt. It reports whether the batch is complete.
func (q *queue) evaluate(d *delivery) bool {
	over := false
	if q.id < 0 {
		over = q.evaluateRecords(d)
	} else {
		over = q.evaluateBatch(d)
	}
	if over {
		d.cancel()
	}
	return over
}

// evaluateBatch works like evaluate, for a batch that was sent as one request.
func (q *queue) evaluateBatch(d *delivery) bool {
	t, b := q.topic, d.batch
	o := d.attempt.close(d.ctx)[0]
	err := o.err
	if err == nil && (o.ack.Topic != t.name || o.ack.Partition != q.id) {
		err = t.producer.link.Errors.Link(true, fault.Violation("a batch for %s/%d is acknowledged for %.80q", t.name, q.id, o.ack.Topic))
	}
	what := sent{ack: o.ack, packed: len(b.packed), plain: b.builder.Size(), took: time.Since(b.started)}
	if err == nil {
		q.progress.checks.Store(0)
		q.completeAcked()
		q.acked = ackedBatch{b, what}
		return true
	}
	q.progress.failed.Store(true)
	q.chain.link = nil
	if d.refusal, d.stale = d.refusalOf(err), false; d.refusal == errcode.SequenceUnknown {
		// Unlike the server, the client has the outcomes of the earlier attempts.
		err = t.producer.link.Errors.Server(errcode.SequenceGap, fault.Text(errcode.SequenceGap, "topic "+t.name), false)
	}
	if d.last != nil && d.ctx.Err() != nil && !fault.IsUnknown(err) {
		err = d.last // the delivery time ended before the retry; the reason for the retry is more useful
	}
	d.last = err
	unknown := fault.IsUnknown(err)
	d.inDoubt = d.inDoubt || unknown && d.ordinal > 0
	for i := range b.completions {
		b.completions[i].maybeWritten = b.completions[i].maybeWritten || unknown
	}
	// The topic's message.bytes may have been reduced.
	tooLarge := fault.HasCode(err, errcode.TooLarge) && len(b.completions) > 1 && !b.resized && !d.inDoubt
	misplaced := b.plan >= 0 && (fault.HasCode(err, errcode.PlanStale) || fault.HasCode(err, errcode.UnknownPartition))
	repeat := d.refusal != ""
	switch {
	case misplaced && d.inDoubt: // with another partition or other numbers, it could be stored twice
		d.misplaced++
		repeat = d.misplaced < misplacedTriesMax
	case misplaced, tooLarge:
		d.stale = true
		t.startReplan()
	case fault.HasCode(err, errcode.TopicDeleted) || fault.HasCode(err, errcode.UnknownTopic):
		t.startReplan() // so that waiting records are assigned to partitions before new ones
	}
	if again := d.stale || repeat && d.ctx.Err() == nil; !again && q.isFinal(d.ctx, unknown, err) {
		q.numbering.abandon(d)
		q.completeInOrder(b, &what, withCause(d.ctx, err))
		return true
	}
	q.reportRetry(d, unknown, err)
	return false
}

// isFinal reports whether a failed record must not be sent again.
func (q *queue) isFinal(ctx context.Context, maybeWritten bool, err error) bool {
	p := q.topic.producer
	tried := !fault.HasCode(err, errcode.ChainBroken) // the server has tried to write the records
	refused := p.opt.RetryIf != nil && !p.opt.RetryIf(err)
	return ctx.Err() != nil || tried && (p.link.Once || refused) || maybeWritten && !p.opt.RetryUnknown || !fault.IsUnknown(err) && !fault.IsRetriable(err)
}

func (q *queue) reportRetry(d *delivery, unknown bool, err error) {
	p := q.topic.producer
	p.link.Log.Debug("sending again", "component", "producer", "topic", q.topic.name,
		"partition", q.id, "records", len(d.completions), "unknown", unknown, "err", err)
	p.host.Retried(Retried{Topic: q.topic.name, Partition: q.id, Records: len(d.completions), Unknown: unknown, Err: err, Idempotent: d.ordinal > 0})
}

// withCause adds the reason for which the retries have stopped to the last failure.
func withCause(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		return err
	}
	return errors.Join(context.Cause(ctx), err)
}

// evaluateRecords works like evaluate, for records that were sent singly.
func (q *queue) evaluateRecords(d *delivery) bool {
	t := q.topic
	outcomes := d.attempt.close(d.ctx)
	left := d.left[:0]
	var last error
	for n, i := range d.left {
		c, o := &d.completions[i], &outcomes[n]
		if o.err == nil && o.ack.Offset < 0 {
			o.err = t.producer.link.Errors.Server(errcode.UnknownTopic, "topic "+t.name+" does not exist, and publishes do not create it; create it", false)
		}
		if o.err == nil {
			d.acknowledged++
			c.complete(t.producer, o.ack, nil)
			continue
		}
		c.maybeWritten = c.maybeWritten || fault.IsUnknown(o.err)
		if q.isFinal(d.ctx, c.maybeWritten, o.err) {
			failure := q.failure(d.batch, c.maybeWritten, withCause(d.ctx, o.err))
			if d.failed == nil {
				d.failed = failure
			}
			c.complete(t.producer, link.Ack{}, failure)
			continue
		}
		left, last = append(left, i), o.err
	}
	if d.left = left; len(left) > 0 {
		q.reportRetry(d, fault.IsUnknown(last), last)
		return false
	}
	q.reportOutcome(d.batch, &sent{packed: len(d.whole), plain: len(d.whole)}, d.failed)
	q.drop(d.batch)
	if d.acknowledged > 0 && t.isMissing() { // the first acknowledged record has created the topic
		t.startReplan()
	}
	return true
}
