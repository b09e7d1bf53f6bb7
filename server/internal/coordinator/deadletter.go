package coordinator

import (
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
)

// deadLetterRetry is the pause after a dead letter could not be stored.
const deadLetterRetry = time.Second

// deadLetter is a record that was given up and is to be stored in the topic for dead letters.
type deadLetter struct {
	part *sharedPartition
	group.Failure
}

// deadLetters is what a group does with records that were given up.
type deadLetters struct {
	// box is held while letters are stored or redriven, see deadletter.Box.Store.
	box *semaphore.Weighted

	letters  []deadLetter    // to be stored
	burying  bool            // a goroutine stores them
	failure  error           // of the last attempt to store them
	redriven deadletter.Ends // up to where GROUP REDRIVE has read them
	unsaved  bool            // redriven is not stored
	reports  []report        // wait until their records are stored as dead letters; at most deferredMax
}

// report is a +TERM or a last -NAK whose client waits for an answer.
type report struct {
	part   *sharedPartition
	offset record.Offset
	stored func(*errcode.Error)
}

// awaitLetterLocked delays the answer to a report until the dead letter and the progress are stored.
func (s *sharing) awaitLetterLocked(p *sharedPartition, a *Ack) {
	if len(s.reports) < deferredMax {
		s.reports = append(s.reports, report{p, a.Of.Offset, a.Stored})
	}
}

// releaseReportsLocked lets the next entry answer the reports whose records are done.
func (s *sharing) releaseReportsLocked() {
	s.reports = slices.DeleteFunc(s.reports, func(r report) bool {
		if r.part.records.State(r.offset) == group.Done {
			s.waiting = append(s.waiting, r.stored)
		}
		return !r.part.records.IsGivenUp(r.offset)
	})
	if len(s.waiting) > 0 {
		s.saveAt = time.Now()
		s.startLocked()
		s.signal()
	}
}

// giveUpLocked ends the delivery of records that have failed too often. With a topic for dead letters they stay in
// flight until they are stored there.
func (s *sharing) giveUpLocked(p *sharedPartition, now time.Time) {
	for _, f := range p.records.TakeFailures() {
		s.group.env.log.Warn("consumer group gives a record up", "group", s.group.meta.Name, "partition", p.log.Address(), "offset", int64(f.Offset),
			"attempts", f.Attempts, "cause", f.Cause, "dead_letter", s.group.set.Records.DeadLetter)
		s.reportFailureLocked(p, f)
		if s.group.set.Records.DeadLetter == "" {
			s.buriedLocked(deadLetter{p, f}, now)
			continue
		}
		s.letters = append(s.letters, deadLetter{p, f})
	}
	if len(s.letters) > 0 && !s.burying {
		s.burying = true
		s.group.env.tasks.Go(s.bury)
	}
}

func (s *sharing) buriedLocked(l deadLetter, now time.Time) {
	if !l.part.removed && l.part.records.Ack(l.Offset) {
		s.givenUp, s.givenUpAt = s.givenUp+1, now.UnixMilli()
		s.changedLocked(l.part, now)
		s.startLocked()
		s.signal()
	}
}

// lettersPerRound is how many dead letters are written before any of them must be durable, so that they share a sync.
const lettersPerRound = 1000

// bury stores dead letters until there are none.
func (s *sharing) bury() {
	ctx := s.group.env.ctx
	for {
		if err := s.box.Acquire(ctx, 1); err != nil {
			return
		}
		all, failures, box := s.takeLetters()
		if len(all) == 0 {
			s.box.Release(1)
			return
		}
		errs := box.Store(ctx, failures)
		var failed error
		s.group.mu.Lock()
		now := time.Now()
		for i, err := range errs {
			if err == nil {
				s.buriedLocked(all[i], now)
				continue
			}
			s.letters, failed = append(s.letters, all[i]), err // the next ones may have less trouble
		}
		s.failure = failed
		s.releaseReportsLocked() // before a redrive opens their records again
		s.group.mu.Unlock()
		s.box.Release(1)
		if ctx.Err() != nil {
			return
		}
		if failed == nil {
			continue
		}
		s.group.env.log.Error("dead letters were not stored; will retry", "group", s.group.meta.Name, "topic", box.Topic, "err", failed)
		select {
		case <-time.After(deadLetterRetry):
		case <-ctx.Done():
			return
		}
	}
}

// takeLetters returns the next dead letters in two forms, and their topic. Without any, bury must end.
func (s *sharing) takeLetters() (all []deadLetter, failures []deadletter.Failed, box deadletter.Box) {
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	box = s.boxLocked()
	for len(s.letters) > 0 && len(all) < lettersPerRound && !s.group.deleted {
		l := s.letters[0]
		s.letters = s.letters[1:]
		switch {
		case l.part.removed || l.part.records.State(l.Offset) != group.InFlight: // the group was moved, or the record acknowledged after all
		case box.Topic == "":
			s.buriedLocked(l, time.Now())
		default:
			all = append(all, l)
			failures = append(failures, deadletter.Failed{Failure: l.Failure, Log: l.part.log, Copy: l.part.records.Copies()[l.Offset], IsCopyOnly: l.part.copyLocked(l.Offset) != nil})
		}
	}
	s.releaseReportsLocked()
	if s.burying = len(all) > 0; !s.burying {
		s.failure = nil
	}
	return all, failures, box
}

func (s *sharing) boxLocked() deadletter.Box {
	g := s.group
	box := deadletter.Box{Broker: g.env.broker, Logger: g.env.log, Group: g.meta.Name, Topic: g.set.Records.DeadLetter, Ends: s.redriven}
	owner := g.meta.Owner
	box.Check = func(alters bool) *errcode.Error {
		return g.env.home.CheckLetters(owner, box.Group, box.Topic, alters)
	}
	for _, p := range s.list {
		if p.at.ID == 0 {
			box.Sources = append(box.Sources, p.at.Topic)
		}
	}
	return box
}

// keepLetters makes the retention of the group's dead letters follow that of their sources, and its ends their topic.
func (g *Group) keepLetters() {
	g.mu.Lock()
	if g.set.Records.DeadLetter == "" {
		g.mu.Unlock()
		return
	}
	g.share.followLettersLocked()
	box := g.share.boxLocked()
	g.mu.Unlock()
	box.Keep(g.env.ctx)
}

// copyLocked returns the dead letter that is read in place of a deleted record, or nil.
func (p *sharedPartition) copyLocked(off record.Offset) *group.Copy {
	if len(p.records.Copies()) > 0 {
		if c, ok := p.records.CopyOf(off, p.log.Log().Stats().LogStart); ok {
			return &c
		}
	}
	return nil
}
