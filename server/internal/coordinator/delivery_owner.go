package coordinator

import (
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// toOwner is the dispatcher for share=partitions. A queue subscription owns partitions like a member that has sent JOIN.
// The server reads them for it, sends the records in order, and moves the position.
type toOwner struct{}

func (toOwner) isPacedLocked(*sender, *Consumer) bool { return false }

func (toOwner) startLocked(s *sender, m *Consumer) {
	if !m.owns {
		s.joinLocked(m)
	}
}

func (toOwner) addPartitionLocked(*sender, group.Partition) *sharedPartition { return nil }

func (toOwner) seekLocked(s *sender, at group.Partition) {
	if p := s.parts.byName[at]; p != nil { // its owner gets an Assign, unless it must release the partition anyway
		s.removeLocked(p)
	}
}

func (toOwner) isFullLocked(*sender) bool { return false }

func (toOwner) chooseLocked(s *sender, p *sharedPartition, _ record.Offset) (group.Consumer, bool) {
	return p.owner.id, s.ownerHasRoomLocked(p)
}

// releaseTime is how long a partition stays with its owner because records are in flight. Then the next owner gets them
// again.
const releaseTime = 5 * time.Second

// ownership is what a subscription has as an owner of partitions.
type ownership struct {
	owns      bool             // it has joined, and has or gets partitions
	revoked   group.Generation // of the newest Revoke that is not confirmed; 0: none
	releaseBy time.Time        // when partitions are released although records are in flight
}

// joinLocked lets a subscription have partitions.
func (s *sender) joinLocked(m *Consumer) {
	g := s.group
	m.ownership = ownership{owns: true}
	g.stepLocked(time.Now(), group.Join{Member: m.memberID, Patterns: s.topics.patterns[m.memberID], Session: request.SessionDefault})
	g.scheduleLocked(0)
}

// Assign implements Member.
func (m *Consumer) Assign(_ string, generation group.Generation, positions []group.StoredPosition) {
	s := m.sender
	for _, at := range positions {
		if old := s.parts.byName[at.Partition]; old != nil {
			s.removeLocked(old)
		}
		p := s.newPartition(at, nil)
		p.owner = m
		p.pausedUntil = s.delays[p.logID()]
		s.stampLocked(p)
		p.stamp += int64(generation)
		s.parts.add(p)
		s.openLogLocked(s.group.env.topics.lookup(at.Topic), p)
	}
	s.signal()
}

// Revoke implements Member. The goroutine confirms it when no record is in flight.
func (m *Consumer) Revoke(_ string, generation group.Generation, partitions []group.Partition) {
	for _, at := range partitions {
		if p := m.sender.parts.byName[at]; p != nil && p.owner == m {
			p.revoked = true
		}
	}
	m.revoked = generation
	m.releaseBy = time.Now().Add(releaseTime)
	m.sender.signal()
}

// holdsLocked reports whether records are in flight in partitions that a subscription must release.
func (s *sender) holdsLocked(m *Consumer) bool {
	for _, p := range s.parts.list {
		if p.owner == m && (p.revoked || m.left) {
			if inFlight, _ := p.records.Count(); inFlight > 0 {
				return true
			}
		}
	}
	return false
}

func (toOwner) releaseLocked(s *sender, now time.Time) (next time.Time) {
	for _, m := range s.consumers {
		switch {
		case !m.owns || m.revoked == 0 && !m.left:
		case now.Before(m.releaseBy) && s.holdsLocked(m):
			if next.IsZero() || m.releaseBy.Before(next) {
				next = m.releaseBy
			}
		case m.left:
			s.endOwnershipLocked(m)
			s.native.removeLocked(m.memberID)
			s.dropLocked(m)
		default:
			s.releasePartitionsLocked(func(p *sharedPartition) bool { return p.owner == m && p.revoked })
			effects, _ := s.group.state.Step(now, group.Accept{Member: m.memberID, Generation: m.revoked})
			m.revoked = 0
			s.group.effects.runLocked(effects)
		}
	}
	return next
}

// followSilenceLocked takes all partitions from a subscription that shows no sign of life, until it does.
func (toOwner) followSilenceLocked(s *sender, m *Consumer) {
	switch {
	case m.left:
	case m.silent && m.owns:
		s.endOwnershipLocked(m)
	case !m.silent && !m.owns:
		s.joinLocked(m)
	}
}

// endOwnershipLocked takes all partitions from a subscription. The next owners continue where it is now.
func (s *sender) endOwnershipLocked(m *Consumer) {
	s.releasePartitionsLocked(func(p *sharedPartition) bool { return p.owner == m })
	m.ownership = ownership{}
	s.group.stepLocked(time.Now(), group.Leave{Member: m.memberID}) // it may have been fenced
	s.group.scheduleLocked(0)
}

// releasePartitionsLocked stores the progress and forgets partitions.
func (s *sender) releasePartitionsLocked(which func(*sharedPartition) bool) {
	if !s.saving.due.IsZero() {
		s.saveLocked(nil)
	}
	for _, p := range append([]*sharedPartition(nil), s.parts.list...) {
		if which(p) {
			s.removeLocked(p)
		}
	}
}

// ownerHasRoomLocked reports whether the owner of a partition can get a record. Without an owner, any member may.
func (s *sender) ownerHasRoomLocked(p *sharedPartition) bool {
	return p.owner == nil || !p.removed && !p.revoked && !p.owner.left && s.members.CanReceive(p.owner.id)
}

// applyInOrderLocked applies an acknowledgement by the owner of the partition. It counts for all earlier records, too.
// It returns false if it has no effect, for example because an earlier record was refused and all later ones are sent
// again.
func (s *sender) applyInOrderLocked(p *sharedPartition, a *Ack, now time.Time) bool {
	if !p.records.IsInFlight(a.Of.Offset, a.Of.Attempt) {
		return false
	}
	switch a.Kind {
	case jetstream.InProgress:
	case jetstream.Refused:
		p.records.Rewind(now, a.Of.Offset)
		p.pausedUntil = now.Add(min(a.Delay, group.Forever))
		s.delays[p.logID()] = p.pausedUntil
	default:
		p.records.AckRange(group.Range{From: p.records.Position(), To: a.Of.Offset + 1})
	}
	return true
}
