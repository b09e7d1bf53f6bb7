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
	Lives     Lives                  // may be older than the assignment
	Now       time.Time
	// Session is the time within which a partition changes at most once because of suspicions. It ends false alarms that
	// would move a leadership back and forth.
	Session time.Duration
}

// ReviewEarly is Review for a broker that presumes others dead. Only the next leader changes the assignment: the successor of
// such a leader, or the leader of such a follower.
func (a Assignment) ReviewEarly(minInSync int, s Presumption) (next Assignment, changed bool) {
	concerned := s.SeemsDead(a.Leader) || a.Leader == s.Self && slices.ContainsFunc(a.InSync, s.SeemsDead)
	if !concerned || s.Now.Sub(a.Early).Abs() < s.Session { // the clock of another broker may be ahead
		return a, false
	}
	next, changed = a.Review(minInSync, func(one Incarnation) bool { return s.Lives(one) && !s.SeemsDead(one) })
	if !changed || next.Leader != s.Self {
		return a, false
	}
	next.Early = s.Now
	return next, true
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
