package coordinator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request/answer"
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
	letters  []deadLetter    // to be stored
	burying  bool            // a goroutine stores them
	failure  error           // of the last attempt to store them
	redriven deadletter.Ends // up to where GROUP REDRIVE has read them
	unsaved  bool            // redriven is not stored
}

// giveUpLocked ends the delivery of records that have failed too often. With a topic for dead letters they stay in
// flight until they are stored there.
func (s *sharing) giveUpLocked(p *sharedPartition, now time.Time) {
	for _, f := range p.records.TakeFailures() {
		s.group.coordinator.log.Warn("consumer group gives a record up", "group", s.group.meta.Name, "partition", p.log.Address(), "offset", int64(f.Offset),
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
		s.group.coordinator.tasks.Go(s.bury)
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
	ctx := s.group.coordinator.ctx
	for {
		all, failures, box := s.takeLetters()
		if len(all) == 0 {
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
		s.group.mu.Unlock()
		if ctx.Err() != nil {
			return
		}
		if failed == nil {
			continue
		}
		s.group.coordinator.log.Error("dead letters were not stored; will retry", "group", s.group.meta.Name, "topic", box.Topic, "err", failed)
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
			all, failures = append(all, l), append(failures, deadletter.Failed{Failure: l.Failure, Log: l.part.log, Copy: l.part.copyLocked(l.Offset)})
		}
	}
	if s.burying = len(all) > 0; !s.burying {
		s.failure = nil
	}
	return all, failures, box
}

func (s *sharing) boxLocked() deadletter.Box {
	g := s.group
	box := deadletter.Box{Broker: g.coordinator.broker, Logger: g.coordinator.log, Group: g.meta.Name, Topic: g.set.Records.DeadLetter}
	owner := g.meta.Owner
	box.Check = func() *errcode.Error { return g.coordinator.home.CheckLetters(owner, box.Group, box.Topic) }
	for _, p := range s.list {
		if p.at.ID == 0 {
			box.Sources = append(box.Sources, p.at.Topic)
		}
	}
	return box
}

// keepLetters makes the retention of the group's dead letters follow that of their sources.
func (g *Group) keepLetters() {
	g.mu.Lock()
	if g.set.Records.DeadLetter == "" {
		g.mu.Unlock()
		return
	}
	box := g.share.boxLocked()
	g.mu.Unlock()
	box.Keep(g.coordinator.ctx)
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

// Redrive has a group receive the records again that it has given up and stored as dead letters. Each dead letter
// counts once. The change is stored when Redrive returns.
func (c *Coordinator) Redrive(ctx context.Context, name string, dryRun bool) (answer.Redriven, *errcode.Error) {
	result := answer.Redriven{Group: name, DryRun: dryRun}
	g, fault := c.find(ctx, name)
	if fault != nil {
		return result, fault
	}
	var scan deadletter.Scan
	g.mu.Lock()
	topic := g.set.Records.DeadLetter
	had := topic == "" && g.share != nil && g.share.givenUp > 0
	if topic != "" {
		rules := g.set.Records.Rules
		scan = deadletter.Scan{Box: g.share.boxLocked(), Ends: slices.Clone(g.share.redriven), Hash: func(r *record.Record) uint64 { return hashKey(&rules, r) }}
	}
	g.mu.Unlock()
	if had {
		return result, errcode.New(errcode.BadSetting, fmt.Sprintf("group %s has no topic for dead letters now, but has given up records", name),
			"if it had a topic then, set dead_letter=<that topic> with GROUP ALTER, and try again; otherwise move back to them with GROUP SEEK")
	}
	if topic == "" {
		return result, errcode.New(errcode.BadSetting, fmt.Sprintf("group %s stores no dead letters", name), "set dead_letter=<topic> with GROUP ALTER before records fail")
	}
	if fault := scan.Read(ctx); fault != nil {
		return result, fault
	}
	stored := make(chan *errcode.Error, 1)
	g.share.redrive(ctx, &scan, &result, func(err *errcode.Error) { stored <- err })
	if fault := <-stored; fault != nil || dryRun {
		return result, fault
	}
	c.log.Info("a consumer group receives failed records again", "group", name, "records", result.Records, "deleted", result.Deleted)
	return result, nil
}

// leaveTime is how long redrive waits for records to leave the group, because their dead letters were just stored.
const leaveTime = time.Second

// redrive makes the records of dead letters available again. done is called once, when this is stored.
func (s *sharing) redrive(ctx context.Context, scan *deadletter.Scan, result *answer.Redriven, done func(*errcode.Error)) {
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	inFlight := func(l deadletter.Letter) bool {
		p := s.parts[l.Source]
		return p != nil && p.records.State(l.Offset) == group.InFlight
	}
	for begin := time.Now(); slices.ContainsFunc(scan.Letters, inFlight) && time.Since(begin) < leaveTime && ctx.Err() == nil; {
		s.group.mu.Unlock()
		time.Sleep(10 * time.Millisecond)
		s.group.mu.Lock()
	}
	counted := make(map[group.Position]bool) // a record may have several dead letters
	for _, l := range scan.Letters {
		p, at := s.parts[l.Source], group.Position{Partition: l.Source, Next: l.Offset}
		if p != nil && l.Deleted && p.records.State(l.Offset) != group.Done && s.group.logOf(p) != nil { // after a seek
			p.records.Trim(s.group.logOf(p).Log().Stats().LogStart)
		}
		switch {
		case s.redriven.Next(l.At.TopicID, l.At.ID) > l.At.Offset, counted[at]: // another request was faster
		case p != nil && p.records.State(l.Offset) == group.Done:
			counted[at] = true
			result.Records++
			if !result.DryRun {
				p.records.Redrive(l.Offset, l.Key, l.At, l.Deleted)
				p.incomplete = true
				s.changedLocked(p, time.Now())
			}
		case p == nil || l.Deleted && p.records.Copies()[l.Offset] == group.Copy{}:
			result.Deleted++
		}
	}
	if result.DryRun {
		done(nil)
		return
	}
	for i, end := range scan.Ends {
		scan.Ends[i].Next = max(end.Next, s.redriven.Next(end.TopicID, end.Partition))
	}
	s.redriven, s.unsaved = scan.Ends, true
	s.saveLocked(done)
	s.signal()
}
