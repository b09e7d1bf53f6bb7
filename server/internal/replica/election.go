package replica

import "slices"

// The methods in this file compute the next assignment of a partition. The caller stores it by compare-and-set.

// Lives reports whether an incarnation is registered. It must be at least as new as the assignment.
type Lives func(Incarnation) bool

// Review is the controller's rule. It replaces a dead leader, and removes dead replicas from the in-sync set.
//
// The set keeps minInSync entries, and all entries while none lives. Otherwise it could end with one replica whose disk
// is lost, while others have all committed records. An only replica stays the leader, because it may still
// run without its session.
func (a Assignment) Review(minInSync int, lives Lives) (next Assignment, changed bool) {
	if !lives(a.Leader) {
		if leader := a.Successor(lives); leader != a.Leader && (len(a.Replicas) > 1 || leader != Incarnation{}) {
			a, changed = a.WithLeader(leader), true
		}
	}
	for a.HasLeader() && len(a.InSync) > a.MinInSync(minInSync) {
		i := slices.IndexFunc(a.InSync, Incarnation.IsWithdrawn)
		if i < 0 {
			i = slices.IndexFunc(a.InSync, func(one Incarnation) bool { return !lives(one) })
		}
		if i < 0 {
			break
		}
		a.InSync, changed = slices.Delete(slices.Clone(a.InSync), i, i+1), true
	}
	return a, changed
}

// HasLeader reports whether the assignment names a leader.
func (a Assignment) HasLeader() bool { return a.Leader != Incarnation{} }

// Successor returns the in-sync replica that leads next, or the zero value. The replicas take turns, so that two which
// resign cannot keep a third from leading. The present leader comes last.
func (a Assignment) Successor(lives Lives) Incarnation {
	first := 0
	if a.HasLeader() {
		first = slices.Index(a.Replicas, a.Leader.Broker) + 1
	}
	for i := range a.Replicas {
		if one, ok := a.Entry(a.Replicas[(first+i)%len(a.Replicas)]); ok && lives(one) {
			return one
		}
	}
	return Incarnation{}
}

// Entry returns the in-sync entry of a broker, unless it is missing or withdrawn.
func (a Assignment) Entry(broker int32) (Incarnation, bool) {
	for _, one := range a.InSync {
		if one.Broker == broker && !one.IsWithdrawn() {
			return one, true
		}
	}
	return Incarnation{}, false
}

// WithLeader begins a new epoch with a leader, or with none.
func (a Assignment) WithLeader(leader Incarnation) Assignment {
	a.Leader = leader
	a.Epoch++
	return a
}

// WithEpochAfterLoss begins a new epoch if the in-sync set lacks a broker that it had before in this epoch.
func (a Assignment) WithEpochAfterLoss(before Assignment) Assignment {
	isLost := func(one Incarnation) bool {
		return !slices.ContainsFunc(a.InSync, func(other Incarnation) bool { return other.Broker == one.Broker })
	}
	if a.Epoch == before.Epoch && slices.ContainsFunc(before.InSync, isLost) {
		return a.WithLeader(a.Leader)
	}
	return a
}

// WithInSync replaces the in-sync set. A new replica is complete when it joins the set for the first time.
func (a Assignment) WithInSync(set []Incarnation) Assignment {
	a.InSync = set
	a.Adding = slices.DeleteFunc(slices.Clone(a.Adding), func(broker int32) bool {
		_, ok := a.Entry(broker)
		return ok
	})
	return a
}

// WithUncleanLeader makes a replica the leader that may lack committed records. Its log is the valid one from now on.
func (a Assignment) WithUncleanLeader(leader Incarnation) Assignment {
	a = a.WithLeader(leader).WithInSync([]Incarnation{leader})
	a.Unclean = a.Epoch
	return a
}

// Withdraw makes the in-sync entry of a broker invalid, because its log may have lost records. The broker stores this
// before it uses the log, and before it creates a missing one. The new epoch makes the leader forget how far the broker
// had fetched.
func (a Assignment) Withdraw(broker int32) Assignment {
	a.InSync = slices.Clone(a.InSync)
	for i := range a.InSync {
		if a.InSync[i].Broker == broker {
			a.InSync[i].Number = 0
		}
	}
	if a.Leader.Broker == broker {
		return a.WithLeader(Incarnation{})
	}
	return a.WithLeader(a.Leader)
}

// IsWithdrawn reports whether an in-sync entry was made invalid by Assignment.Withdraw.
func (i Incarnation) IsWithdrawn() bool { return i.Number == 0 }

// MinInSync returns how many replicas must be in sync if the topic's setting has this value. New replicas do not count,
// so that a partition accepts records while they catch up.
func (a Assignment) MinInSync(setting int) int {
	return max(1, min(setting, len(a.Replicas)-len(a.Adding)))
}
