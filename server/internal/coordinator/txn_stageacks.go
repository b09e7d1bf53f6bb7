package coordinator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// StageAcks reserves delivered records for a transaction, whose commit acknowledges them. It reserves all or none. They
// are stored on return.
func (c *Coordinator) StageAcks(ctx context.Context, name string, in InTransaction, all []jetstream.Delivery) *errcode.Error {
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return err
	}
	return g.stage(ctx, in, func(stored chan<- *errcode.Error) *errcode.Error { return g.stageAcksLocked(in, all, stored) })
}

func (g *Group) stageAcksLocked(in InTransaction, all []jetstream.Delivery, stored chan<- *errcode.Error) *errcode.Error {
	switch {
	case !g.set.Records.Explicit:
		return errcode.New(errcode.BadArgs, fmt.Sprintf("group %s takes no acknowledgements", g.meta.Name), "use a group with ack=explicit")
	case len(all) == 0:
		return errcode.New(errcode.BadArgs, "there is nothing to acknowledge", "name at least one delivery")
	case !g.hasSenderLocked():
		return g.errNotCurrent(&all[0], reasonMoved)
	}
	s := g.sender
	holder := g.pending.holderLocked(in.key())
	covered, err := s.coveredLocked(all, holder)
	if err != nil {
		return err
	}
	var changes []entry.Change
	for p, offsets := range covered {
		c := g.newChangeLocked(entry.Finish, group.Position{Partition: p.name}, p.topicID)
		if !p.isOrdered() {
			c.Acks = offsets
		} else { // the state of single records ends with their owner
			c.Kind = entry.Advance
			c.Next = slices.Max(offsets) + 1
		}
		changes = append(changes, c)
	}
	if err := g.stageLocked(in, changes, stored); err != nil {
		return err
	}
	now := time.Now()
	for i := range all {
		s.findLocked(&all[i]).records.Reach(now, all[i].Offset, all[i].Attempt)
	}
	for p, offsets := range covered {
		for _, off := range offsets {
			p.records.Reserve(off, holder)
		}
	}
	s.signal() // members have room
	return nil
}

// coveredLocked checks deliveries. For their partitions, it returns all records that the holder then acknowledges.
func (s *sender) coveredLocked(all []jetstream.Delivery, holder group.Holder) (map[*sharedPartition][]record.Offset, *errcode.Error) {
	covered := make(map[*sharedPartition][]record.Offset)
	for i := range all {
		d := &all[i]
		p := s.findLocked(d)
		if reason := s.whyNotCurrentLocked(p, d, holder); reason != "" {
			return nil, s.group.errNotCurrent(d, reason)
		}
		covered[p] = append(covered[p], d.Offset)
	}
	for p, offsets := range covered {
		if s.api.acksAll || p.isOrdered() {
			earlier, err := p.earlierLocked(offsets, holder)
			if err != nil {
				return nil, err
			}
			offsets = append(offsets, earlier...)
		}
		offsets = append(offsets, p.records.ReservedBy(holder)...)
		slices.Sort(offsets)
		covered[p] = slices.Compact(offsets)
	}
	return covered, nil
}

// earlierLocked returns the delivered records for which cumulative acknowledgements count, too.
func (p *sharedPartition) earlierLocked(acked []record.Offset, holder group.Holder) (earlier []record.Offset, _ *errcode.Error) {
	end := record.Offset(0)
	for _, off := range acked {
		if !group.IsSpare(off) {
			end = max(end, off)
		}
	}
	for _, off := range p.records.OpenOffsets() {
		switch other := p.records.HolderOf(off); {
		case off >= end:
			return earlier, nil
		case other != 0 && other != holder:
			what := fmt.Sprintf("the acknowledgement includes %s/%d@%d, which another transaction has acknowledged", p.name.Topic, p.name.ID, off)
			return nil, errcode.New(errcode.TransactionBusy, what, "try again when that transaction has ended")
		case p.records.Attempts(off) > 0 && !p.records.IsGivenUp(off):
			earlier = append(earlier, off)
		}
	}
	return earlier, nil
}

const reasonMoved = "the group, its committed offset or the partition has moved since the delivery"

// whyNotCurrentLocked returns "" if a holder may acknowledge a delivery. p may be nil.
func (s *sender) whyNotCurrentLocked(p *sharedPartition, d *jetstream.Delivery, holder group.Holder) string {
	if p == nil || !d.SameGeneration(p.stamp) || !p.hasRecordOf(d.Run, d.Offset) {
		return reasonMoved
	}
	switch other := p.records.HolderOf(d.Offset); {
	case other == holder:
		return ""
	case other != 0:
		return "another transaction has acknowledged it"
	case p.records.State(d.Offset) == group.Done || p.records.IsGivenUp(d.Offset):
		return "it is finished"
	case d.Run != p.runs.current:
		return reasonMoved
	case !p.records.IsNewest(d.Offset, d.Attempt), p.isOrdered() && !p.records.IsInFlight(d.Offset, d.Attempt):
		return "it is delivered again"
	}
	return ""
}

func (g *groupCore) errNotCurrent(d *jetstream.Delivery, reason string) *errcode.Error {
	what := fmt.Sprintf("%.255s/%d@%d cannot be acknowledged in group %s: %s", d.Stream, d.Partition, d.Offset, g.meta.Name, reason)
	return errcode.New(errcode.StaleGeneration, what, "drop this delivery; the group delivers unfinished records again")
}

// ackReservedLocked finishes the records of a committed transaction.
func (s *sender) ackReservedLocked(p *sharedPartition, holder group.Holder) {
	for _, off := range p.records.ReservedBy(holder) {
		p.records.Ack(off)
		s.counts.ackedAt = time.Now()
	}
	s.signal()
}

// releaseReservedLocked makes the records of an ended transaction available again, unless they are done.
func (s *sender) releaseReservedLocked(p *sharedPartition, holder group.Holder) {
	offsets := p.records.ReservedBy(holder)
	for _, off := range offsets {
		p.records.Release(off)
	}
	if len(offsets) > 0 && p.isOrdered() { // keeps the order
		p.records.Rewind(time.Now(), offsets[0])
	}
	s.signal()
}
