package coordinator

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// changedLocked has the progress of a partition stored soon.
func (s *sender) changedLocked(p *sharedPartition, now time.Time) {
	p.changed = true
	if s.saving.due.IsZero() {
		s.saving.due = now.Add(saveDelay)
	}
	if s.saving.isAtRest {
		s.signal()
	}
}

// saveLocked stores the progress of all partitions that have changed. done is called once, if it is not nil.
func (s *sender) saveLocked(done func(*errcode.Error)) {
	s.saving.due = time.Time{}
	if waiting := s.saving.waiting; len(waiting) > 0 || s.api.name != "" {
		s.saving.waiting = nil
		first := done
		done = func(err *errcode.Error) {
			if first != nil {
				first(err)
			}
			s.answerAcks(waiting, err)
		}
	}
	if s.group.deleted {
		if done != nil {
			done(nil)
		}
		return
	}
	s.positions.changed = true
	s.saving.sequence = s.replies.delivered
	e := entry.Entry{Lost: s.counts.lost, GivenUp: s.counts.givenUp, GivenUpAt: s.counts.givenUpAt, Delivered: s.sequenceLocked()}
	weight := 0
	var failure atomic.Pointer[errcode.Error] // error of an entry before the last one
	collect := func(err *errcode.Error) { failure.CompareAndSwap(nil, err) }
	for _, p := range s.parts.list {
		if !p.changed {
			continue
		}
		p.changed = false
		unsaved, uncopied := s.takeProgressLocked(p)
		one := s.entryLocked(s.group.state.Stored(p.name))
		one.Moves = p.moves
		if p.incomplete {
			s.completeLocked(&one)
		} else {
			one.Done = entry.AppendRanges(nil, unsaved, one.Next)
			one.Tried = entry.RetriesOf(p.records.Retried(false))
			one.Uncopied = uncopied
		}
		p.incomplete = false
		for _, part := range one.Split() {
			e.Positions = append(e.Positions, part)
			weight += part.Weight()
			if weight >= positionsPerEntry {
				s.storeLocked(e, collect)
				e.Positions = nil
				weight = 0
			}
		}
	}
	if s.letters.unsaved {
		s.letters.unsaved = false
		e.Redriven = s.letters.redriven
	}
	s.storeLocked(e, func(err *errcode.Error) {
		if done != nil {
			done(cmp.Or(err, failure.Load()))
		}
	})
}

// takeProgressLocked moves the group's position to that of the records, and returns the changes since the last call.
func (s *sender) takeProgressLocked(p *sharedPartition) (unsaved group.Ranges, uncopied []record.Offset) {
	s.group.state.Advance(p.name, p.records.Position(), p.skipped+p.records.Skipped())
	return p.records.TakeUnsaved(), p.records.TakeUncopied()
}

// answerAcks answers the acknowledgements that have waited until the progress was stored.
func (s *sender) answerAcks(waiting []func(*errcode.Error), err *errcode.Error) {
	answer := func() {
		for _, f := range waiting {
			f(err)
		}
	}
	if to := s.group.env.streams.Load(); to != nil && s.api.name != "" && err == nil {
		topic, _, _ := strings.Cut(s.group.meta.Name, ":")
		(*to).Acknowledged(topic, answer)
	} else {
		answer()
	}
}

func (s *sender) storeLocked(e entry.Entry, done func(*errcode.Error)) {
	if s.group.meta.Volatile {
		s.group.reportReading()
		if done != nil {
			s.group.env.tasks.Go(func() { done(nil) }) // without the group's lock, as below
		}
		return
	}
	parts := make([]*sharedPartition, len(e.Positions))
	for i, p := range e.Positions {
		parts[i] = s.parts.byName[group.Partition{Topic: p.Topic, ID: p.Partition}]
	}
	s.group.store(e, func(err *errcode.Error) {
		for i, p := range parts {
			if p != nil {
				p.stored.note(&e.Positions[i], err == nil)
			}
		}
		s.group.isStamped.Store(false) // an export depends on the outcome
		if err != nil && s.group.env.stateLog.Ended() != ErrMoved {
			s.saving.failed.Store(true)
			s.signal()
			time.AfterFunc(0, s.scheduleRetry) // the state log must not wait for the group
			s.group.env.log.Warn("the progress of a consumer group was not stored; will retry", "group", s.group.meta.Name, "err", err)
		}
		if done != nil {
			done(err)
		}
	})
}

// scheduleRetry has refused progress stored again, also if all members have left.
func (s *sender) scheduleRetry() {
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	s.group.scheduleLocked(saveRetry)
}

func (s *sender) completeEntryLocked(p group.StoredPosition) entry.Position {
	e := s.entryLocked(p)
	s.completeLocked(&e)
	return e
}

// completeLocked makes an entry replace everything that was stored about the partition.
func (s *sender) completeLocked(e *entry.Position) {
	e.Reset = true
	if s.group.sharesRecords() {
		e.Runs = []entry.Run{}
	}
	if p := s.parts.byName[group.Partition{Topic: e.Topic, ID: e.Partition}]; p != nil && p.topicID == e.TopicID {
		e.Done = entry.AppendRanges(nil, p.records.DoneAbove(), e.Next)
		e.Moves = p.moves
		if !p.isOrdered() {
			e.Runs = p.runs.upTo(openEnd)
		}
		e.Tried = entry.RetriesOf(p.records.Retried(true))
		e.Copies = entry.CopiesOf(p.records.Copies())
	}
}

// restore sets the progress to a stored one.
func (s *sender) restore(positions []group.StoredPosition, from *entry.State) {
	s.replies.delivered = max(s.replies.delivered, from.Delivered)
	s.saving.sequence = s.replies.delivered
	s.counts.lost = from.Lost
	s.counts.givenUp = from.GivenUp
	s.counts.givenUpAt = from.GivenUpAt
	s.letters.redriven = from.Redriven
	for _, stored := range positions {
		p := s.newPartition(stored, from.Done[stored.Partition])
		p.records.SetRetries(from.Unfinished(p.name))
		p.records.SetCopies(from.Copies[p.name])
		p.stored.copies = maps.Clone(from.Copies[p.name])
		p.moves = from.Moves[p.name]
		p.runs.known = from.Runs[p.logID()]
		s.stampLocked(p)
		s.parts.byName[p.name] = p
	}
	s.parts.list = slices.Collect(maps.Values(s.parts.byName))
}

// entryLocked returns the stored form of a position, with the pause that its owner has asked for.
func (s *sender) entryLocked(p group.StoredPosition) entry.Position {
	e := s.positions.entryLocked(p, s.followsLocked(p.Partition))
	if until, ok := s.delays[entry.LogID{TopicID: p.TopicID, ID: p.ID}]; ok && time.Until(until) > 0 {
		e.Delay = entry.DelayMilli(until)
	}
	return e
}

// snapshotLocked adds the state that concerns no single partition to an entry.
func (s *sender) snapshotLocked(e *entry.Entry) {
	e.Lost = s.counts.lost
	e.GivenUp = s.counts.givenUp
	e.GivenUpAt = s.counts.givenUpAt
	e.Redriven = s.letters.redriven
	e.Delivered = s.sequenceLocked()
}

// sequenceLocked returns the consumer sequence to store, or nil. Only JetStream's clients expect it to outlast a term.
func (s *sender) sequenceLocked() *uint64 {
	if s.api.name == "" {
		return nil
	}
	return new(s.replies.delivered)
}

func (s *sender) answerSoonLocked(answers []func(*errcode.Error)) {
	s.saving.waiting = append(s.saving.waiting, answers...)
	if len(s.saving.waiting) > 0 {
		s.saving.due = time.Now()
		s.startLocked()
		s.signal()
	}
}
