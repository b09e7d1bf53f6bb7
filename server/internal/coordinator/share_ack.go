package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/share"
)

// shareAcks follows the acknowledgements of one request until they are stored.
type shareAcks struct {
	refused  []share.Failure
	applied  []appliedAcks
	stored   chan *errcode.Error // of their entry; nil: they need none
	isStored bool                // set by await
}

// appliedAcks are those of one partition.
type appliedAcks struct {
	index   int                 // in the request
	letters chan *errcode.Error // gets as many outcomes as its capacity; nil: no dead letter is pending
}

// acknowledgeLocked applies the acknowledgements of the partitions in which all are valid.
func (ss *shareSession) acknowledgeLocked(r *share.Request, now time.Time) *shareAcks {
	s := ss.consumer.sender
	acks := new(shareAcks)
	for i, one := range r.Partitions {
		if len(one.Acks) == 0 {
			continue
		}
		p := s.parts.byName[one.Partition]
		if fault := ss.checkAcksLocked(p, &one); fault != nil {
			s.counts.staleAcks++
			acks.refused = append(acks.refused, share.Failure{Index: i, Code: fault.Code, Text: fault.Text()})
			continue
		}
		if ss.applyAcksLocked(p, one.Acks, now) {
			acks.applied = append(acks.applied, appliedAcks{i, s.awaitLettersLocked(p, one.Acks)})
		}
	}
	if member := s.native.sessions[ss.member]; member != nil && len(acks.applied) > 0 {
		member.committed = now
	}
	return acks
}

// checkAcksLocked returns an error unless all acknowledgements can be applied to p, which may be nil.
func (ss *shareSession) checkAcksLocked(p *sharedPartition, one *share.Partition) *errcode.Error {
	s := ss.consumer.sender
	if p == nil || p.topicID != one.TopicID {
		return share.ErrNotHeld
	}
	if p.log == nil {
		return errcode.New(errcode.StorageUnavailable, "the partition of the record is offline", "try again")
	}
	origin := s.originLocked(p)
	for _, a := range one.Acks {
		for off := a.From; off < a.To; off++ {
			switch {
			case p.records.IsHeldBy(off, ss.consumer.id):
			case a.Stamp != origin.Stamp, !p.hasRecordOf(a.FirstRun(), off):
				return share.ErrNotHeld
			case p.hasEndedLocked(off): // the session's broker has checked that the client got it, and has not acknowledged it
			case a.Run == origin.Run || !s.acceptsLateLocked(p, off, a.Type):
				return share.ErrNotHeld
			}
		}
	}
	return nil
}

// hasEndedLocked reports whether a record is finished, removed or given up, so that an acknowledgement has no effect on it.
func (p *sharedPartition) hasEndedLocked(off record.Offset) bool {
	return p.records.State(off) == group.Done || p.records.IsGivenUp(off)
}

// acceptsLateLocked decides about an open record that the session has got from an earlier coordinator, or that it may have
// acknowledged already.
func (s *sender) acceptsLateLocked(p *sharedPartition, off record.Offset, kind share.AckType) bool {
	state := p.records.State(off)
	switch {
	case kind == share.Renew, kind == share.Reject:
		return false
	case kind == share.Release:
		return true
	case state == group.InFlight, state == group.Reserved: // another member would get a record whose acceptance is confirmed
		return false
	}
	// The acknowledgement of an earlier record with its key may be lost. That record would then be the last one.
	return !s.group.set.Records.KeyOrder
}

// applyAcksLocked applies checked acknowledgements, and reports whether they must be stored.
func (ss *shareSession) applyAcksLocked(p *sharedPartition, acks []share.Ack, now time.Time) (needsEntry bool) {
	s := ss.consumer.sender
	for _, a := range acks {
		needsEntry = needsEntry || a.Type != share.Renew
		if a.Type != share.Renew && a.Type != share.Release {
			s.counts.ackedAt = now
		}
		if a.Run != p.runs.current { // the record may be done already, by an entry that has failed
			p.incomplete = true
		}
		for off := a.From; off < a.To; off++ {
			switch {
			case p.hasEndedLocked(off):
				p.incomplete = true // the entry about its end may still fail
			case a.Type == share.Accept, a.Type == share.Gap:
				p.records.Ack(off)
			case p.records.IsHeldBy(off, ss.consumer.id):
				s.applyToHeldLocked(p, off, a.Type, now)
			}
		}
	}
	s.giveUpLocked(p, now)
	p.changed = p.changed || needsEntry
	return needsEntry
}

func (s *sender) applyToHeldLocked(p *sharedPartition, off record.Offset, kind share.AckType, now time.Time) {
	attempt := p.records.Attempts(off)
	a := Ack{Of: jetstream.Delivery{Offset: off, Attempt: attempt}, Kind: jetstream.InProgress}
	switch kind {
	case share.Release:
		a.Kind = jetstream.Refused
	case share.Reject:
		a.Kind = jetstream.Terminated
		a.Reason = "REJECT of a Kafka share consumer"
	}
	s.applyToRecordLocked(p, &a, attempt, now)
}

// awaitLettersLocked returns the channel of appliedAcks.
func (s *sender) awaitLettersLocked(p *sharedPartition, acks []share.Ack) chan *errcode.Error {
	var givenUp []record.Offset
	for _, a := range acks {
		for off := a.From; off < a.To && a.Type != share.Renew; off++ {
			if p.records.IsGivenUp(off) {
				givenUp = append(givenUp, off)
			}
		}
	}
	if len(givenUp) == 0 {
		return nil
	}
	outcomes := make(chan *errcode.Error, len(givenUp))
	report := Ack{Stored: func(err *errcode.Error) { outcomes <- err }}
	for _, off := range givenUp {
		report.Of.Offset = off
		s.letters.awaitLocked(p, &report)
	}
	return outcomes
}

func (a *shareAcks) awaitsLetters() bool {
	return slices.ContainsFunc(a.applied, func(one appliedAcks) bool { return one.letters != nil })
}

// storeLocked stores the progress at once, so that the reply does not wait for the sender's goroutine.
func (a *shareAcks) storeLocked(s *sender) {
	if len(a.applied) > 0 {
		a.stored = make(chan *errcode.Error, 1)
		s.saveLocked(func(err *errcode.Error) { a.stored <- err })
	}
}

var errLetterPending = errcode.New(errcode.StorageUnknown, "the dead letter of a record is not stored yet",
	"try again; trunkline group info shows the reason")

// await returns the failures when all outcomes are known, or after writeTimeoutMin.
func (a *shareAcks) await(ctx context.Context) []share.Failure {
	if a.stored == nil {
		return a.refused
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeoutMin)
	defer cancel()
	failures := a.refused
	entryFault := awaitStored(ctx, a.stored)
	a.isStored = entryFault == nil
	for _, one := range a.applied {
		fault := entryFault
		for i := 0; i < cap(one.letters) && fault == nil; i++ {
			select {
			case fault = <-one.letters:
			case <-ctx.Done():
				fault = errLetterPending
			}
		}
		if fault != nil {
			failures = append(failures, share.Failure{Index: one.index, Code: fault.Code, Text: fault.Text()})
		}
	}
	return failures
}
