package coordinator

import (
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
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

// deadLetters stores the records that a group has given up, and tracks how far they were redriven. The group's lock
// guards it.
type deadLetters struct {
	group    *groupCore
	parts    *partitionTable
	progress letterProgress

	// box is held while letters are stored or redriven, see deadletter.Box.Store.
	box *semaphore.Weighted

	queue    []deadLetter    // to be stored
	storing  bool            // a goroutine stores them
	failure  error           // of the last attempt to store them
	redriven deadletter.Ends // up to where GROUP REDRIVE has read them
	unsaved  bool            // redriven is not stored
	handled  int64           // records that the group had given up when a redrive last left no letter waiting
	reports  []report        // wait until their records are stored as dead letters; at most deferredMax
}

// letterProgress is how dead letters change the progress of their group.
type letterProgress interface {
	// finishLetterLocked marks the record of a letter as done.
	finishLetterLocked(l deadLetter, now time.Time)
	// answerSoonLocked stores the progress without delay, and then calls the answers.
	answerSoonLocked(answers []func(*errcode.Error))
	saveLocked(done func(*errcode.Error))
}

// report is a +TERM or a last -NAK whose client waits for an answer.
type report struct {
	part   *sharedPartition
	offset record.Offset
	stored func(*errcode.Error)
}

// giveUpLocked ends the delivery of records that have failed too often. With a topic for dead letters they stay in
// flight until they are stored there.
func (s *sender) giveUpLocked(p *sharedPartition, now time.Time) {
	for _, f := range p.records.TakeFailures() {
		s.group.env.log.Warn("consumer group gives up on a record", "group", s.group.meta.Name, "partition", p.log.Address(), "offset", int64(f.Offset),
			"attempts", f.Attempts, "cause", f.Cause, "dead_letter", s.group.set.Records.DeadLetter)
		s.reportFailureLocked(p, f)
		if s.group.set.Records.DeadLetter == "" {
			s.finishLetterLocked(deadLetter{p, f}, now)
			continue
		}
		s.letters.addLocked(deadLetter{p, f})
	}
	s.letters.startLocked()
}

func (s *sender) finishLetterLocked(l deadLetter, now time.Time) {
	if !l.part.removed && l.part.records.Ack(l.Offset) {
		s.counts.givenUp++
		s.counts.givenUpAt = now.UnixMilli()
		s.changedLocked(l.part, now)
		s.startLocked()
		s.signal()
	}
}

// addLocked queues a letter.
func (dl *deadLetters) addLocked(l deadLetter) { dl.queue = append(dl.queue, l) }

// startLocked starts the goroutine that stores the queued letters, unless it runs.
func (dl *deadLetters) startLocked() {
	if len(dl.queue) > 0 && !dl.storing {
		dl.storing = true
		dl.group.env.tasks.Go(dl.run)
	}
}

// lettersPerRound is how many dead letters are written before any of them must be durable, so that they share a sync.
const lettersPerRound = 1000

// run stores dead letters until there are none.
func (dl *deadLetters) run() {
	ctx := dl.group.env.ctx
	for {
		if err := dl.box.Acquire(ctx, 1); err != nil {
			return
		}
		all, failures, box := dl.dequeue()
		if len(all) == 0 {
			dl.box.Release(1)
			return
		}
		errs := box.Store(ctx, failures)
		var failed error
		dl.group.mu.Lock()
		now := time.Now()
		for i, err := range errs {
			if err == nil {
				dl.progress.finishLetterLocked(all[i], now)
				continue
			}
			dl.queue = append(dl.queue, all[i]) // at the end, so that it does not block other letters
			failed = err
		}
		dl.failure = failed
		dl.releaseReportsLocked() // before a redrive opens their records again
		dl.group.mu.Unlock()
		dl.box.Release(1)
		if ctx.Err() != nil {
			return
		}
		if failed == nil {
			continue
		}
		dl.group.env.log.Error("dead letters were not stored; will retry", "group", dl.group.meta.Name, "topic", box.Topic, "err", failed)
		select {
		case <-time.After(deadLetterRetry):
		case <-ctx.Done():
			return
		}
	}
}

// awaitLocked delays the answer to a report until the dead letter and the progress are stored.
func (dl *deadLetters) awaitLocked(p *sharedPartition, a *Ack) {
	if len(dl.reports) < deferredMax {
		dl.reports = append(dl.reports, report{p, a.Of.Offset, a.Stored})
	}
}

// releaseReportsLocked lets the next entry answer the reports whose records are done.
func (dl *deadLetters) releaseReportsLocked() {
	var answers []func(*errcode.Error)
	dl.reports = slices.DeleteFunc(dl.reports, func(r report) bool {
		if r.part.records.State(r.offset) == group.Done {
			answers = append(answers, r.stored)
		}
		return !r.part.records.IsGivenUp(r.offset)
	})
	dl.progress.answerSoonLocked(answers)
}

// dequeue returns the next dead letters in two forms, and their topic. Without any, run must end.
func (dl *deadLetters) dequeue() (all []deadLetter, failures []deadletter.Failed, box deadletter.Box) {
	dl.group.mu.Lock()
	defer dl.group.mu.Unlock()
	box = dl.boxLocked()
	for len(dl.queue) > 0 && len(all) < lettersPerRound && !dl.group.deleted {
		l := dl.queue[0]
		dl.queue = dl.queue[1:]
		switch {
		case l.part.removed || l.part.records.State(l.Offset) != group.InFlight: // the group was moved, or the record acknowledged after all
		case box.Topic == "":
			dl.progress.finishLetterLocked(l, time.Now())
		default:
			all = append(all, l)
			failures = append(failures, deadletter.Failed{
				Failure: l.Failure, Log: l.part.log, Copy: l.part.records.Copies()[l.Offset],
				IsCopyOnly: l.part.copyLocked(l.Offset) != nil,
			})
		}
	}
	dl.releaseReportsLocked()
	dl.storing = len(all) > 0
	if !dl.storing {
		dl.failure = nil
	}
	return all, failures, box
}

func (dl *deadLetters) boxLocked() deadletter.Box {
	g := dl.group
	box := deadletter.Box{Broker: g.env.broker, Logger: g.env.log, Group: g.meta.Name, Topic: g.set.Records.DeadLetter, Ends: dl.redriven}
	owner := g.meta.Owner
	sources := g.sourcesLocked()
	box.Check = func(alters bool) *errcode.Error {
		return g.env.partition.CheckLetters(owner, sources, box.Topic, alters)
	}
	for _, p := range dl.parts.list {
		if p.name.ID == 0 {
			box.Sources = append(box.Sources, p.name.Topic)
		}
	}
	return box
}

// sourcesLocked returns the pattern in the group's name, or else the topics in which the group has positions.
func (g *groupCore) sourcesLocked() (all []string) {
	if pattern, isFixed := g.progress.fixedPattern(); isFixed {
		return []string{pattern}
	}
	for at := range g.state.Partitions() {
		all = append(all, at.Topic)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// followTopicLocked updates the ends after the topic with the letters was deleted or restored. Redriven records that
// have lost their only copy wait for a redrive after the restore.
func (dl *deadLetters) followTopicLocked() {
	if len(dl.redriven) == 0 {
		return
	}
	box := dl.boxLocked()
	var lost []group.Copy
	for _, p := range dl.parts.list {
		for off, c := range p.records.Copies() {
			t := box.Broker.Topics().Lookup([]byte(c.Topic))
			if t != nil && t.Meta.ID == c.TopicID {
				continue
			}
			start := off + 1 // if in doubt, the original is deleted
			if log := p.openLog(dl.group.env); log != nil {
				start = log.Log().LogStart()
			}
			if _, isOnly := p.records.CopyOf(off, start); isOnly {
				lost = append(lost, c)
			}
		}
	}
	box.Ends = box.Ends.WithWaiting(lost)
	ends := box.EndsIn(box.Broker.Topics().Lookup([]byte(box.Topic)))
	if !slices.EqualFunc(ends, dl.redriven, func(a, b deadletter.End) bool { return slices.Equal(a.Waiting, b.Waiting) }) {
		dl.redriven = ends
		dl.unsaved = true
		dl.progress.saveLocked(nil)
	}
}

// postponeLocked leaves letters to the next redrive.
func (dl *deadLetters) postponeLocked(letters []group.Copy) {
	dl.redriven = dl.redriven.WithWaiting(letters)
	dl.unsaved = true
}

// keepLetters makes the retention of the group's dead letters follow that of their sources, and its ends their topic.
func (g *Group) keepLetters() {
	g.mu.Lock()
	if g.set.Records.DeadLetter == "" || g.isFrozenLocked() {
		g.mu.Unlock()
		return
	}
	g.sender.letters.followTopicLocked()
	box := g.sender.letters.boxLocked()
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
