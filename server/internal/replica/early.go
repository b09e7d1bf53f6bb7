package replica

import (
	"slices"
	"time"
)

// Presumption is what one broker assumes about others whose sessions have not ended. It may be wrong, and no committed
// record depends on it. A replaced leader cannot commit without its successor, which was in its in-sync set and does not
// fetch in the old epoch. It cannot remove the successor from the set either, because that is a compare-and-set.
type Presumption struct {
	Self      Incarnation
	SeemsDead func(Incarnation) bool // its process seems to have died
	Silence   Silence
	Lives     Lives // may be older than the assignment
	Now       time.Time
	// Session is the time within which a partition changes at most once because of suspicions. It ends false alarms that
	// would move a leadership back and forth.
	Session time.Duration
}

// ReviewEarly is Review for a broker that presumes others dead. Only the next leader changes the assignment: the successor of
// such a leader, or the leader of such a follower.
func (a Assignment) ReviewEarly(minInSync int, s Presumption) (next Assignment, changed bool) {
	isPermitted := s.Now.Sub(a.Early).Abs() >= s.Session // the clock of another broker may be ahead
	// A silent follower cannot join the set again, so its removal needs no limit.
	silenceCounts := (isPermitted || a.Leader == s.Self) && a.countResponsive(s) >= a.MinInSync(minInSync)
	isSuspect := func(one Incarnation) bool {
		return isPermitted && s.SeemsDead(one) || silenceCounts && s.Lives(one) && s.Silence.Suspects(one.Broker)
	}
	concerned := isSuspect(a.Leader) || a.Leader == s.Self && slices.ContainsFunc(a.InSync, isSuspect)
	if !concerned {
		return a, false
	}
	next, changed = a.Review(minInSync, func(one Incarnation) bool { return s.Lives(one) && !isSuspect(one) })
	if !changed || next.Leader != s.Self {
		return a, false
	}
	if next.Leader != a.Leader || isPermitted && slices.ContainsFunc(a.InSync, s.SeemsDead) {
		next.Early = s.Now
	}
	return next, true
}

// countResponsive returns the number of replicas with which a broker could commit records. Without enough of them an
// election gains nothing, and two brokers that are cut off from each other would take turns as the leader.
func (a Assignment) countResponsive(s Presumption) (n int) {
	for _, broker := range a.Replicas {
		if broker == s.Self.Broker || !s.Silence.isLate(broker) {
			n++
		}
	}
	return n
}

// WithoutFollower removes a follower from the in-sync set, if enough usable replicas remain, including the leader.
func (a Assignment) WithoutFollower(follower Incarnation, minInSync int, isUsable Lives) (next Assignment, changed bool) {
	others := slices.DeleteFunc(slices.Clone(a.InSync), func(one Incarnation) bool { return one == follower })
	usable := slices.DeleteFunc(slices.Clone(others), func(one Incarnation) bool { return !isUsable(one) })
	if len(others) == len(a.InSync) || len(usable) < a.MinInSync(minInSync) || !slices.Contains(usable, a.Leader) {
		return a, false
	}
	a.InSync = others
	return a, true
}

// Rivals returns the brokers that can replace this leader at any time, whatever its lease says. If each of them still
// has an assignment with the leader's epoch after the call, no other leader had committed records at the time of the call.
func (r *Replica) Rivals() (brokers []int32) {
	possible := r.assignment.InSync
	if r.follows(ruleJoiningRival) {
		possible = slices.Concat(possible, r.change.inSync)
	}
	for _, one := range possible {
		if one.Broker != r.me.Broker && !one.IsWithdrawn() && !slices.Contains(brokers, one.Broker) {
			brokers = append(brokers, one.Broker)
		}
	}
	return brokers
}
