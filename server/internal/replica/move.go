package replica

import "slices"

// A move makes the replicas equal to the target. The leader stores each step by compare-and-set:
//
//  1. It adds the Missing brokers, which fetch the log and join the in-sync set.
//  2. It hands over to the NextLeader.
//  3. The leader at that time removes the other replicas, see Shrink.
//  4. Each of them deletes its copy, and then stores Deleted.

// Missing returns the brokers of the target that can be added. One that still has to delete an earlier copy cannot.
func (a Assignment) Missing() []int32 { return without(without(a.Target, a.Replicas), a.Removed) }

// WithReplicas adds replicas. If there was only one, it begins an epoch as the leader.
func (a Assignment) WithReplicas(leader Incarnation, more []int32) Assignment {
	if len(a.Replicas) == 1 {
		a = a.WithLeader(leader).WithInSync([]Incarnation{leader})
	}
	a.Replicas, a.Adding = slices.Concat(a.Replicas, more), slices.Concat(a.Adding, more)
	return a
}

// NextLeader returns the replica that should lead before the move ends, or the zero value if that is not possible yet.
func (a Assignment) NextLeader(lives Lives) Incarnation {
	if len(without(a.Target, without(a.Replicas, a.Adding))) > 0 {
		return Incarnation{}
	}
	var ready []Incarnation
	for _, broker := range a.Target {
		if one, ok := a.Entry(broker); ok && lives(one) {
			ready = append(ready, one)
		}
	}
	valid := slices.DeleteFunc(slices.Clone(a.InSync), Incarnation.IsWithdrawn)
	leaves := func(one Incarnation) bool { return !slices.Contains(a.Target, one.Broker) }
	switch {
	case len(ready) == 0:
		return Incarnation{}
	case len(ready) < min(len(a.Target), len(valid)) && slices.ContainsFunc(valid, leaves):
		return Incarnation{} // a move does not lower the number of in-sync copies below that of the target
	case ready[0].Broker != a.Target[0] && slices.Contains(ready, a.Leader):
		return a.Leader
	}
	return ready[0]
}

// Shrink ends the move if the next leader leads. Before that, it removes only new replicas that are no longer wanted.
func (a Assignment) Shrink(lives Lives) (next Assignment, changed bool) {
	if a.Target == nil || !a.HasLeader() {
		return a, false
	}
	if a.NextLeader(lives) != a.Leader {
		unwanted := without(a.Adding, a.Target)
		return a.remove(unwanted), len(unwanted) > 0
	}
	a = a.remove(without(a.Replicas, a.Target))
	a.Replicas, a.Target = a.Target, nil
	return a, true
}

// remove removes replicas. The new epoch makes the leader forget how far they had fetched.
func (a Assignment) remove(brokers []int32) Assignment {
	if len(brokers) == 0 {
		return a
	}
	a.Replicas, a.Adding, a.Removed = without(a.Replicas, brokers), without(a.Adding, brokers), slices.Concat(a.Removed, brokers)
	a.InSync = slices.DeleteFunc(slices.Clone(a.InSync), func(one Incarnation) bool { return slices.Contains(brokers, one.Broker) })
	return a.WithLeader(a.Leader)
}

// Deleted notes that a removed replica has no copy any more.
func (a Assignment) Deleted(broker int32) Assignment {
	a.Removed = without(a.Removed, []int32{broker})
	return a
}

func without(all, some []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(all), func(broker int32) bool { return slices.Contains(some, broker) })
}
