package replica

import (
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Assignment is the state of a partition in the metadata store.
type Assignment struct {
	Version  int64 // grows with each change; the first is 1
	Epoch    record.Epoch
	Leader   Incarnation  // the zero value: none
	Replicas []int32      // the brokers that have a copy; the first is the preferred leader
	Adding   []int32      // replicas that have never been in sync
	Target   []int32      // the replicas after the pending move; nil: there is none
	Removed  []int32      // former replicas that have not deleted their copy yet
	Unclean  record.Epoch // the last epoch that began with an unclean election; 0: none
	Early    time.Time    // when it was last changed because of a Presumption
	// InSync are the in-sync replicas, a subset of Replicas. An entry counts only for its incarnation. A broker that has
	// registered again renews its entry after it has opened and checked the log. If records may be missing, it
	// withdraws the entry instead.
	InSync []Incarnation
}

// Assigned reports an assignment that was read from the metadata store. It makes the replica leader or follower.
type Assigned struct {
	Assignment
	// Latest is set if the read began after New, and included all changes made before it began. The first assignment
	// must be such a one, because an earlier one could name a former leader.
	Latest bool
}

func (e Assigned) apply(r *Replica, now time.Time) error {
	first := r.assignment.Version == 0
	if first && !e.Latest && r.follows(ruleLatestRead) {
		return nil
	}
	if e.Version <= r.assignment.Version || e.Epoch < r.epoch {
		return nil
	}
	before := r.assignment.InSync
	r.assignment, r.change = e.Assignment, change{}
	if first || e.Epoch > r.epoch {
		r.beginEpoch()
		before = nil
	}
	if r.role == leader {
		r.leading.updateInSync(before, e.InSync, now)
	}
	r.reviewInSync(now)
	r.advance(now)
	r.fetchNext()
	return nil
}

// beginEpoch sets the role for the epoch of the assignment.
func (r *Replica) beginEpoch() {
	a := &r.assignment
	isNew := a.Epoch > r.epoch
	if r.role == leader && !r.mayLead(isNew) { // a leader that stays one keeps its records, and commits them later
		r.emit(Abandon{})
	}
	r.epoch = a.Epoch
	r.leading, r.following = leading{}, following{}
	switch {
	case r.mayLead(isNew):
		r.role = leader
		r.leading = leading{start: r.log.next, followers: make(map[int32]*progress)}
	case a.Leader == r.me:
		r.role = idle
		r.emit(Resign{})
	case a.Leader.Broker == r.me.Broker || a.Leader == Incarnation{}:
		r.role = idle
	default:
		r.role = follower
	}
	if isNew {
		r.epochStored = false
		r.emit(StoreEpoch{Epoch: r.epoch, Leads: r.role == leader})
		if r.role == follower && !r.follows(ruleTruncateByEpoch) {
			r.truncate(r.log.highWatermark)
		}
	}
}

// mayLead reports whether the assignment makes this replica the leader. An epoch that was stored before New may have records
// that this log has lost, so that their offsets would be used twice.
func (r *Replica) mayLead(isNewEpoch bool) bool {
	if !r.follows(ruleNewEpoch) {
		return r.assignment.Leader.Broker == r.me.Broker
	}
	return isNewEpoch && r.assignment.Leader == r.me && slices.Contains(r.assignment.InSync, r.me)
}

// Tick reports that time has passed. Call it several times within Settings.LagMax.
type Tick struct{}

func (Tick) apply(r *Replica, now time.Time) error {
	r.change.refused = false
	if r.role == idle && r.assignment.Leader == r.me {
		r.emit(Resign{}) // again, in case that the first one was lost
	}
	r.reviewInSync(now)
	r.advance(now)
	r.fetchNext()
	return nil
}

// Altered reports new settings.
type Altered struct{ Settings }

func (e Altered) apply(r *Replica, now time.Time) error {
	r.settings = e.Settings
	r.advance(now)
	return nil
}
