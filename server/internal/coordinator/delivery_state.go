package coordinator

import (
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// deliveryState is what a group reports and stores about the records that the server has sent to its members.
type deliveryState interface {
	// partitionLocked returns a partition from which records are delivered, or nil.
	partitionLocked(at group.Partition) *sharedPartition
	statusLocked() deliveryStatus
	// infoLocked returns a part of the answer to GROUP INFO, or nil.
	infoLocked() *answer.RecordsInfo
	// isBusyLocked reports whether the group must not expire although it has no members.
	isBusyLocked(now time.Time) bool
	// entryLocked returns the stored form of a position, without the state of single records.
	entryLocked(p group.StoredPosition) entry.Position
	// completeEntryLocked returns a stored form that replaces the earlier entries about its partition.
	completeEntryLocked(p group.StoredPosition) entry.Position
	// snapshotLocked adds the state that concerns no single partition to an entry.
	snapshotLocked(e *entry.Entry)
	// storeCommitLocked stores the entry that ends a committed transaction.
	storeCommitLocked(e entry.Entry, done func(*errcode.Error))
}

// deliveryEvents are the changes of a group that its deliveries must follow.
type deliveryEvents interface {
	startLocked()
	tickLocked()
	alterLocked(before group.Rules)
	seekLocked(to []group.Position)
	// followTopicsLocked opens the found topics, and drops the deleted topics among changed. With nil, it checks all topics.
	followTopicsLocked(found []*broker.Topic, changed map[string]bool)
	forgetLocked(deleted topicRef)
	retireLocked()
	// saveInFlightLocked stores the progress with the deliveries in flight. If it returns true, done gets the outcome.
	saveInFlightLocked(done func(*errcode.Error)) bool
}

type deliveryStatus struct {
	hasDelivered bool  // in this term
	givenUp      int64 // records that have failed too often
	hasDeadline  bool  // a consumer has a pause or a delivery that ends without a request
	isFiltered   bool  // the group gets only some records
	isPulled     bool  // clients are no members while they work on records
}

func (s *sender) partitionLocked(at group.Partition) *sharedPartition { return s.parts.byName[at] }

func (s *sender) statusLocked() deliveryStatus {
	return deliveryStatus{
		givenUp: s.counts.givenUp, isFiltered: s.filter.Text != "", isPulled: s.isPulled(), hasDelivered: s.members.Deliveries() > 0,
		hasDeadline: s.api.name != "" && (s.api.isPaused || s.openRecordsLocked() > 0),
	}
}

// noDeliveries takes the place of the sender while all members read the log themselves.
type noDeliveries struct{ positions *positionSet }

func (n noDeliveries) entryLocked(p group.StoredPosition) entry.Position {
	return n.positions.entryLocked(p, false)
}

func (n noDeliveries) completeEntryLocked(p group.StoredPosition) entry.Position {
	return n.entryLocked(p)
}

func (n noDeliveries) storeCommitLocked(e entry.Entry, done func(*errcode.Error)) {
	n.positions.group.store(e, done)
}

func (noDeliveries) partitionLocked(group.Partition) *sharedPartition { return nil }
func (noDeliveries) statusLocked() deliveryStatus                     { return deliveryStatus{} }
func (noDeliveries) infoLocked() *answer.RecordsInfo                  { return nil }
func (noDeliveries) isBusyLocked(time.Time) bool                      { return false }
func (noDeliveries) snapshotLocked(*entry.Entry)                      {}

func (noDeliveries) startLocked()                                        {}
func (noDeliveries) tickLocked()                                         {}
func (noDeliveries) alterLocked(group.Rules)                             {}
func (noDeliveries) seekLocked([]group.Position)                         {}
func (noDeliveries) followTopicsLocked([]*broker.Topic, map[string]bool) {}
func (noDeliveries) forgetLocked(topicRef)                               {}
func (noDeliveries) retireLocked()                                       {}

func (noDeliveries) saveInFlightLocked(func(*errcode.Error)) bool { return false }
