package coordinator

import (
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// dispatcher has the rules by which a sender divides records among queue subscriptions: toAnyMember or toOwner.
type dispatcher interface {
	// isPacedLocked reports whether the group chooses a member's window.
	isPacedLocked(s *sender, m *Consumer) bool
	// startLocked is called when a member is ready for records.
	startLocked(s *sender, m *Consumer)
	// followSilenceLocked is called when a member stops or resumes showing signs of life.
	followSilenceLocked(s *sender, m *Consumer)
	// releaseLocked releases the partitions that members must give up. It returns the time of its next call, or zero.
	releaseLocked(s *sender, now time.Time) time.Time
	// addPartitionLocked begins the delivery from a partition. It returns nil if the partition needs an owner first.
	addPartitionLocked(s *sender, at group.Partition) *sharedPartition
	// seekLocked makes the delivery from a partition continue at its new position.
	seekLocked(s *sender, at group.Partition)
	// isFullLocked reports whether all partitions wait for room. ownerHasRoomLocked decides for a single partition.
	isFullLocked(s *sender) bool
	// chooseLocked returns the member that gets a record.
	chooseLocked(s *sender, p *sharedPartition, off record.Offset) (group.Consumer, bool)
}

// toAnyMember is the dispatcher for share=records. Its members own no partitions.
type toAnyMember struct{}

func (toAnyMember) isPacedLocked(s *sender, m *Consumer) bool {
	return s.group.set.Records.Explicit && m.waiter == nil // JetStream's clients choose their own windows
}

func (toAnyMember) startLocked(*sender, *Consumer) {}

func (toAnyMember) followSilenceLocked(*sender, *Consumer) {}

func (toAnyMember) releaseLocked(*sender, time.Time) time.Time { return time.Time{} }

func (toAnyMember) addPartitionLocked(s *sender, at group.Partition) *sharedPartition {
	return s.moveLocked(at)
}

func (toAnyMember) seekLocked(s *sender, at group.Partition) {
	s.positions.takeTruncationLocked(at) // the new position refers to the present log
	s.moveLocked(at)
}

func (toAnyMember) isFullLocked(s *sender) bool { return !s.members.HasRoom(group.AnyPartition) }

func (toAnyMember) chooseLocked(s *sender, p *sharedPartition, off record.Offset) (group.Consumer, bool) {
	if p.records.IsSuspect(off) {
		return s.members.ChooseAlone(p.name)
	}
	return s.members.Choose(p.name)
}
