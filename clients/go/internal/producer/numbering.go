package producer

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// identity is the result of PRODUCERID. It is immutable.
type identity struct{ id int64 }

// numbering gives sequence numbers to the batches of one partition. No numbers are used twice, so the server never
// mistakes a batch for another one. After numbers that were not written, the next epoch begins.
type numbering struct {
	identity *identity // nil before the first batch
	epoch    int16
	next     sequence.Number
	batches  int     // counts the numbered batches of this epoch
	gap      gapKind // caused by batches of this epoch that are not sent again
}

type gapKind uint8

const (
	noGap       gapKind = iota
	certainGap          // a batch was not written
	possibleGap         // a batch has an unknown outcome, and may still be written
)

// numbered is the state of a delivery's sequence numbers.
type numbered struct {
	ordinal int // position among the batches of its epoch, from 1; 0: the batch has no numbers
	// inDoubt is true if the batch may be in the log with these numbers. It must then keep its numbers, records and
	// partition, so that the server recognizes it.
	inDoubt   bool
	refusal   errcode.Code // why the last attempt's numbers were refused; empty if they were not
	misplaced int          // attempts in doubt that were refused because of their partition
}

// number writes the next sequence numbers into a sealed batch, unless it has some. The queue must have a link.
func (q *queue) number(d *delivery) error {
	n := &q.numbering
	if d.ordinal > 0 || !q.topic.producer.opt.Idempotent {
		return nil
	}
	if n.identity == nil {
		found, err := q.identify(d.ctx)
		if err != nil {
			return err
		}
		*n = numbering{identity: found}
	}
	if d.uses.Load() > 0 { // a link may still write from this memory
		d.packed = slices.Clone(d.packed)
	}
	d.packed.SetProducer(n.identity.id, n.epoch, int32(n.next))
	n.next = n.next.Add(d.packed.Count())
	n.batches++
	d.ordinal = n.batches
	return nil
}

// identify returns the producer's identity. If there is none, it requests one on the queue's link.
func (q *queue) identify(ctx context.Context) (*identity, error) {
	p := q.topic.producer
	if known := p.identity.Load(); known != nil {
		return known, nil
	}
	q.completeAcked() // the request may take long
	answer, err := q.chain.link.Call(ctx, "PRODUCERID", false)
	found := &identity{}
	switch {
	case fault.IsServer(err) && !fault.IsUnknown(err):
		return nil, err
	case err != nil: // not wrapped, because an unknown outcome of this request is not one of the batch
		return nil, p.link.Errors.Link(false, fmt.Errorf("request a producer id: %s", err.Error()))
	default:
		if _, err := fmt.Sscanf(string(answer.Detail), "%d 0", &found.id); err != nil || found.id < 0 {
			return nil, fault.Violation("PRODUCERID answered with %.80q", answer.Detail)
		}
	}
	p.identity.CompareAndSwap(nil, found) // if another queue was faster, the two use different ids
	return found, nil
}

// beginEpoch makes the next batch the first of a new epoch. When that is written, the server refuses delayed requests
// of earlier epochs. No numbered batch may be in flight.
func (q *queue) beginEpoch() {
	if n := &q.numbering; n.epoch < sequence.EpochMax {
		*n = numbering{identity: n.identity, epoch: n.epoch + 1}
		return
	}
	q.topic.producer.identity.CompareAndSwap(q.numbering.identity, nil) // the next batch requests another producer id
	q.numbering = numbering{}
}

// abandon notes that a batch is not sent again with its numbers.
func (n *numbering) abandon(d *delivery) {
	switch {
	case d.inDoubt:
		n.gap = possibleGap
	case d.ordinal > 0:
		n.gap = max(n.gap, certainGap)
	}
}

// allowsNext reports whether another batch may be numbered while oldest is in flight. The server must still remember
// oldest when it is sent again, even if all later batches were written.
func (n *numbering) allowsNext(oldest *delivery) bool {
	return n.gap == noGap && (oldest.ordinal == 0 || n.batches-oldest.ordinal+1 < sequence.BatchesMax)
}

// refusalOf returns the code of err if that is about the batch's numbers and not about its records, or else "". An
// earlier batch has failed, or the partition has lost or forgotten it. In each case this attempt has written nothing.
func (n *numbered) refusalOf(err error) errcode.Code {
	switch {
	case n.ordinal > 1 && fault.HasCode(err, errcode.SequenceGap):
		return errcode.SequenceGap
	case n.ordinal > 1 && fault.HasCode(err, errcode.SequenceUnknown):
		return errcode.SequenceUnknown
	}
	return ""
}

// renumber removes the numbers of all batches in flight, after the server has refused those of the first one. It
// returns the batches to send again.
//
// After a possible gap, a delayed request can still fill the gap, and batches in doubt can follow it. With new numbers
// they would be stored twice, so they fail with an unknown outcome.
func (q *queue) renumber(ctx context.Context, failed []*delivery) []*delivery {
	cause, refusal := failed[0].last, failed[0].refusal
	var again []*delivery
	for i, d := range failed {
		if !d.inDoubt || q.numbering.gap != possibleGap {
			inDoubt := d.inDoubt
			if d.numbered = (numbered{}); inDoubt && refusal != errcode.SequenceGap { // only a gap proves that it is not in the log
				q.reportRetry(d, true, cause)
			}
			again = append(again, d)
			continue
		}
		d.cancel()
		q.completeInOrder(d.batch, &sent{packed: len(d.packed), plain: d.builder.Size()}, cause)
		if len(again) > 0 || i < len(failed)-1 { // the caller of deliver finishes the last batch
			q.topic.finishDelivery(ctx, q)
		}
	}
	q.beginEpoch()
	return again
}
