package replica

import (
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// copiesMin is the number of disks that a record reaches before its acknowledgement, even if a slow disk is left out.
const copiesMin = 2

// Survey describes the brokers while some of them have a slow disk. It is immutable.
type Survey struct {
	Slow []int32
	// Dependable are the other brokers, as far as they run, can be reached, have room, and are not stopping or draining.
	Dependable []Incarnation
	Racks      map[int32]string // a broker without a rack is in a rack of its own
}

// IsSlow reports whether a broker has a slow disk. The survey may be nil.
func (s *Survey) IsSlow(broker int32) bool { return s != nil && slices.Contains(s.Slow, broker) }

// sharesRack reports whether two different brokers are in the same rack.
func (s *Survey) sharesRack(a, b int32) bool { return s.Racks[a] != "" && s.Racks[a] == s.Racks[b] }

// Surveyed reports a new survey. With nil, no follower is left out of the in-sync set because of its disk.
type Surveyed struct{ *Survey }

func (e Surveyed) apply(r *Replica, _ time.Time) error {
	r.survey = e.Survey
	return nil
}

// InSyncWithoutSlow returns how many replicas must be in sync, so that a replica with a slow disk can be left out.
func (a Assignment) InSyncWithoutSlow(minInSync int) int {
	return max(copiesMin, a.MinInSync(minInSync))
}

// isSetAside reports whether a leader keeps a follower out of the in-sync set because of its disk. The follower still
// fetches, and returns by the ordinary rule as soon as the other replicas do not suffice. A move needs all replicas of
// its target in sync.
func (r *Replica) isSetAside(broker int32, now time.Time) bool {
	a, s := &r.assignment, r.survey
	if !s.IsSlow(broker) || broker == r.me.Broker || slices.Contains(a.Target, broker) || slices.Contains(a.Adding, broker) {
		return false
	}
	remaining := 0
	var first int32
	spansRacks := false
	for _, one := range a.InSync {
		if !slices.Contains(s.Dependable, one) || !r.isCurrent(one, now) {
			continue
		}
		if remaining == 0 {
			first = one.Broker
		} else if !s.sharesRack(first, one.Broker) {
			spansRacks = true
		}
		remaining++
	}
	return remaining >= a.InSyncWithoutSlow(r.settings.MinInSync) && (spansRacks || s.sharesRack(first, broker))
}

// backlogMin is the number of records from which a log is worth copying for a follower that the leader does not need.
const backlogMin = 1024

// restart describes a follower that empties its log, because the leader has deleted the records that it asked for.
type restart struct {
	from  record.Offset // the offset that it asked for
	since time.Time
}

// begin ignores a repeated request, so that a follower that cannot empty its log delays deletions only once.
func (s *restart) begin(from record.Offset, now time.Time) {
	if s.since.IsZero() || from != s.from {
		*s = restart{from, now}
	}
}

func (r *Replica) isRestarting(p *progress, now time.Time) bool {
	return now.Sub(p.restart.since) <= r.settings.LagMax
}

func (r *Replica) hasBacklog() bool { return r.log.highWatermark-r.log.start >= backlogMin }

// SlowAndRestarting returns the followers with a slow disk for which deletions must wait. The start of a work queue moves
// faster than such a follower can empty its log, so it would otherwise return only by chance.
func (r *Replica) SlowAndRestarting(now time.Time) (brokers []int32) {
	for broker, p := range r.leading.followers {
		if r.survey.IsSlow(broker) && r.isRestarting(p, now) && (r.hasBacklog() || !r.isSetAside(broker, now)) {
			brokers = append(brokers, broker)
		}
	}
	return brokers
}

// SlowAndBehind returns the followers of a leader that have a slow disk, are not in sync, and do not keep up either.
func (r *Replica) SlowAndBehind(now time.Time) (brokers []int32) {
	for _, broker := range r.assignment.Replicas {
		_, inSync := r.assignment.Entry(broker)
		if r.role != leader || inSync || !r.survey.IsSlow(broker) {
			continue
		}
		p := r.leading.followers[broker]
		if p != nil && r.isRestarting(p, now) && !r.hasBacklog() {
			continue
		}
		if p == nil || r.lags(p, now) && p.synced < r.log.highWatermark {
			brokers = append(brokers, broker)
		}
	}
	return brokers
}

// Unfetched returns the number of committed records that the leader's last answer has left out. It is 0 for a follower
// that keeps up.
func (r *Replica) Unfetched() int64 { return int64(max(0, r.following.highWatermark-r.log.next)) }
