package coordinator

import (
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// sharedPartition is the state of one partition.
type sharedPartition struct {
	name        group.Partition
	removed     bool // the group has no such partition any more, or another object for it
	topicID     string
	records     *group.Records
	log         *commitlog.Partition // nil: not opened
	truncations uint64               // of log, as far as they are known to records
	removals    removal.Position     // the same for its removed records
	skipped     int64                // before records was created
	moves       int64                // how often the position was moved
	stamp       int64                // generation in reply subjects
	runs        runList
	changed     bool // not stored
	incomplete  bool // changes could not be stored: store everything
	stored      storedProgress
	watch       logWatch
	pausedUntil time.Time // the log cannot be read, or the owner has asked for a pause
	owner       *Consumer // with share=partitions
	revoked     bool      // the owner gets no more records
	fetchedAt   uint64    // number of its newest delivery to a share session
	recordSources
}

// recordSources are the places from which the records of a partition are read.
type recordSources struct {
	fresh, again groupreader.Reader // used by the goroutine
	cache        recordCache
}

func (p *sharedPartition) logID() entry.LogID { return entry.LogID{TopicID: p.topicID, ID: p.name.ID} }

// isOrdered reports whether one member gets all records in order, so that an acknowledgement covers the earlier records.
func (p *sharedPartition) isOrdered() bool { return p.owner != nil }

// openLog returns the log of the partition, also if no member has used it. It returns nil if the log is offline.
func (p *sharedPartition) openLog(env *environment) *commitlog.Partition {
	if p.log != nil {
		return p.log
	}
	return env.openLog(p.name, p.topicID)
}

// partitionTable has the partitions from which a group delivers records.
type partitionTable struct {
	byName   map[group.Partition]*sharedPartition
	list     []*sharedPartition // the same, in any order
	replaced []*sharedPartition // removed while the goroutine may use their cursors
}

func (t *partitionTable) add(p *sharedPartition) {
	t.byName[p.name] = p
	t.list = append(t.list, p)
}

func (t *partitionTable) remove(p *sharedPartition) {
	delete(t.byName, p.name)
	t.list = slices.DeleteFunc(t.list, func(other *sharedPartition) bool { return other == p })
}

// releaseReplaced releases the cursors of removed partitions. Only the goroutine may call it.
func (t *partitionTable) releaseReplaced() {
	for _, p := range t.replaced {
		p.fresh.Release()
		p.again.Release()
	}
	t.replaced = nil
}

func (s *sender) newPartition(from group.StoredPosition, done group.Ranges) *sharedPartition {
	p := &sharedPartition{
		name: from.Partition, topicID: from.TopicID, skipped: from.Skipped,
		stored: storedProgress{next: from.Next, done: slices.Clone(done)},
	}
	p.runs.current = s.runIn(from.TopicID)
	p.cache.Memory.Of = s.group.env.broker.Budget()
	p.records = s.newRecords(p, from.Next, done)
	return p
}

func (s *sender) newRecords(p *sharedPartition, position record.Offset, done group.Ranges) *group.Records {
	r := group.NewRecords(s.group.set.Rules(), &s.members, position, done)
	r.Partition = p.name
	r.OnClose(p.cache.Remove)
	return r
}

// moveLocked makes the group continue at the position that its state has for a partition.
func (s *sender) moveLocked(at group.Partition) *sharedPartition {
	p := s.newPartition(s.group.state.Stored(at), nil)
	if old := s.parts.byName[at]; old != nil {
		s.removeLocked(old)
		p.moves = old.moves + 1
		if old.topicID == p.topicID {
			p.runs = old.runs
		}
		if old.log != nil && old.topicID == p.topicID {
			s.openLocked(p, old.log)
		}
	}
	s.stampLocked(p)
	s.parts.add(p)
	s.signal()
	return p
}

// removeLocked ends the use of a partition.
func (s *sender) removeLocked(p *sharedPartition) {
	p.records.Abandon()
	p.removed = true
	s.parts.remove(p)
	if s.running {
		s.parts.replaced = append(s.parts.replaced, p)
		p.watch.end()
	}
}

func (s *sender) openLocked(p *sharedPartition, log *commitlog.Partition) {
	p.log = log
	p.truncations = log.Truncations()
	s.followTruncationLocked(p)
	if s.positions.restored[p.name] {
		s.checkRestoredLocked(p)
	}
	if s.running {
		p.watch.end()
		s.watchLocked(p)
	}
}

// renewLocked replaces the state of a partition. It forgets the deliveries, except for those in retries.
func (s *sender) renewLocked(p *sharedPartition, position record.Offset, done group.Ranges, retries map[record.Offset]group.Retry) {
	p.skipped += p.records.Skipped()
	p.records.Abandon()
	copies := p.records.Copies()
	reserved := p.records.Reservations()
	p.records = s.newRecords(p, position, done)
	p.records.SetRetries(retries)
	p.records.SetCopies(copies)
	for off, holder := range reserved {
		p.records.Reserve(off, holder)
	}
	p.incomplete = true
	s.changedLocked(p, time.Now())
}

func (s *sender) followTopicsLocked(found []*broker.Topic, changed map[string]bool) {
	s.removeDeletedLocked(changed)
	s.openTopicsLocked(found)
}

// removeDeletedLocked drops the partitions of the deleted topics among changed. With nil, it checks all topics.
func (s *sender) removeDeletedLocked(changed map[string]bool) {
	for _, p := range slices.Clone(s.parts.list) {
		if changed != nil && !changed[p.name.Topic] {
			continue
		}
		if t := s.group.env.topics.lookupStored(p.name.Topic); t == nil || t.Meta.ID != p.topicID {
			s.removeWithTopicLocked(p)
		}
	}
}

// openTopicsLocked takes up new partitions of topics.
func (s *sender) openTopicsLocked(topics []*broker.Topic) {
	g := s.group
	for _, t := range topics {
		s.replies.streams[string(jetstream.AppendStream(nil, t.Meta.Name))] = t.Meta.Name
		for id := range partition.ID(t.Meta.Partitions) {
			at := group.Partition{Topic: t.Meta.Name, ID: id}
			if !g.state.HasPosition(at, t.Meta.ID) { // it is not known yet where the group begins
				continue
			}
			p := s.parts.byName[at]
			if p == nil {
				p = g.dispatch.addPartitionLocked(s, at)
			}
			if p != nil {
				s.openLogLocked(t, p)
			}
		}
	}
	s.signal()
}

// openLogLocked opens the log of a partition, now or later.
func (s *sender) openLogLocked(t *broker.Topic, p *sharedPartition) {
	if t == nil || p.log != nil {
		return
	}
	if log, _ := s.group.env.logs.peek(t, p.name.ID); log != nil {
		s.openLocked(p, log)
		return
	}
	s.group.env.tasks.Go(func() { _, _ = s.group.env.logs.open(t, p.name.ID) })
	s.topics.noteTopicLocked(t.Meta.Name, startRetry)
}

// truncateLocked continues after records at the end of the log were lost, because a disk failed before they were
// synced.
func (s *sender) truncateLocked(p *sharedPartition) {
	truncations := p.log.Truncations() // first, so that the next call handles a later truncation
	end, ok := p.log.TruncatedSince(p.truncations)
	p.truncations = truncations
	if ok {
		s.cutLocked(p, end)
	}
}

// cutLocked notes that a log has ended at an offset. New records have the offsets from there on again.
func (s *sender) cutLocked(p *sharedPartition, end record.Offset) {
	s.positions.cutHiddenLocked(p.name, end)
	if !p.exceeds(end) {
		if p.runs.cut(end) {
			p.incomplete = true
			s.changedLocked(p, time.Now())
		}
		return
	}
	p.runs.renew()
	p.runs.cut(end)
	var done group.Ranges
	for _, r := range p.records.DoneAbove() {
		done = done.Add(group.Range{From: r.From, To: min(r.To, end)})
	}
	for _, m := range s.consumers { // queued records must not finish the new records with their offsets
		for i := range m.sent {
			if m.sent[i].part == p {
				m.sent[i].part = &sharedPartition{name: p.name, removed: true}
			}
		}
	}
	for _, off := range p.reservedFrom(end) {
		p.records.Release(off)
	}
	if !s.group.set.Records.Explicit { // no run shows the gap to ordered consumers
		p.moves++
		s.stampLocked(p)
	}
	p.fresh.Loaded = false
	p.again.Loaded = false
	retries := p.takeRetriesLocked()
	maps.DeleteFunc(retries, func(off record.Offset, r group.Retry) bool {
		isLost := off >= end && !group.IsSpare(off)
		return isLost || r.Phase == group.NoPhase || p.isOrdered()
	})
	s.renewLocked(p, min(p.records.Position(), end), done, retries)
}

// takeRetriesLocked returns the state of the unfinished records, as a planned stop would store it, for renewLocked.
func (p *sharedPartition) takeRetriesLocked() map[record.Offset]group.Retry {
	p.records.Withdraw(time.Now(), 0)
	p.records.CountInFlight()
	return p.records.Retried(true)
}

// isCheckedLocked reports whether the log of a partition is open, and was compared with the state of earlier terms.
func (s *sender) isCheckedLocked(p *sharedPartition) bool {
	return p.log != nil && !s.positions.restored[p.name]
}

// followsLocked reports whether truncateLocked has handled all truncations of a partition.
func (s *sender) followsLocked(at group.Partition) bool {
	p := s.parts.byName[at]
	return p != nil && s.isCheckedLocked(p) && p.truncations == p.log.Truncations()
}

// followTruncationLocked handles a truncation that truncateLocked cannot see, because this broker did not know the
// lost records.
func (s *sender) followTruncationLocked(p *sharedPartition) {
	if end, cut := s.positions.takeTruncationLocked(p.name); cut {
		s.cutLocked(p, end)
	}
}

// checkRestoredLocked works like the method of positionSet, for the records of a partition whose log is open.
func (s *sender) checkRestoredLocked(p *sharedPartition) bool {
	s.followTruncationLocked(p)
	end, certain := s.group.env.logs.endBefore(p.log)
	if !certain && p.exceeds(end) {
		return false
	}
	delete(s.positions.restored, p.name)
	if certain {
		s.cutLocked(p, end)
	} else { // workers may have later records, so the runs stay
		s.positions.cutHiddenLocked(p.name, end)
	}
	if unused := s.positions.unusedOffsets(p.name, p.log, p.records.Position()); unused > 0 {
		p.records.Trim(p.log.Log().Stats().LogStart)
		p.skipped -= unused
		s.changedLocked(p, time.Now())
	}
	return true
}

// retryRestoredLocked checks the partitions whose end was not certain when their logs were opened.
func (s *sender) retryRestoredLocked() {
	for at := range s.positions.restored {
		if p := s.parts.byName[at]; p != nil && p.log != nil && !s.checkRestoredLocked(p) {
			if t := s.group.env.topics.lookup(at.Topic); t != nil {
				s.topics.openTopicLocked(t)
			}
		}
	}
}

// exceeds reports whether records from end on were read or delivered, or are done or reserved.
func (p *sharedPartition) exceeds(end record.Offset) bool {
	return end < p.records.End() || len(p.reservedFrom(end)) > 0
}

// reservedFrom returns the reserved records of the log from an offset on.
func (p *sharedPartition) reservedFrom(from record.Offset) (all []record.Offset) {
	for off := range p.records.Reservations() {
		if off >= from && !group.IsSpare(off) {
			all = append(all, off)
		}
	}
	return all
}
