// Package placement decides which brokers have the replicas of each partition. It has no I/O, clock or randomness, so the
// same input gives the same plan.
//
// A plan is better than another by the first of these points in which they differ:
//
//  1. The copies of each partition are in more racks.
//  2. The replicas are spread more evenly over the brokers, in total and then within each topic.
//  3. The preferred leaders are spread more evenly, in the same way.
//  4. It copies fewer replicas, and then changes fewer leaders.
//
// Repair puts the topic before the total. Otherwise a new topic would go to an empty broker as a whole.
package placement

import (
	"cmp"
	"errors"
	"slices"
)

// State says whether a broker keeps its replicas and gets more.
type State uint8

const (
	// Active brokers run, and may get replicas.
	Active State = iota
	// Away brokers are down for a short time, and keep their replicas. They get only replicas of new partitions that
	// cannot reach Wanted otherwise.
	Away
	// Leaving brokers are draining, or dead for too long. They give up their replicas.
	Leaving
)

// Broker is a broker of the cluster. A broker that has a replica and is not listed counts as Leaving.
type Broker struct {
	ID    int32
	Rack  string // empty: a rack of its own
	State State
	Full  bool // its disk is nearly full, so it gets a replica only if no other broker can
	Slow  bool // its disk is slow, so it gets a replica only if no other broker can, or for its rack
}

// Partition is a partition of the cluster.
type Partition struct {
	Topic string
	// Replicas are the brokers as they are, or will be after the pending move. The first is the preferred leader. A new
	// partition has none.
	Replicas []int32
	Wanted   int     // number of replicas; 0: as many as it has
	Bytes    int64   // among equal choices the smaller partition moves
	Lagging  []int32 // replicas that are not in sync; dropped first when Wanted is lower
	Barred   []int32 // brokers that may not get a new replica of it
	Fixed    bool    // it counts, but is not changed and is never Stuck
	Sticky   bool    // a change of its leader is expensive, and is the last choice

	weight int32 // how many partitions of a Census it stands for; 0: one
}

// Move gives a partition other replicas, or only a new order.
type Move struct {
	Partition int     // index into the argument of Plan
	To        []int32 // the first is the preferred leader
}

// Stuck names a partition that cannot be placed as it should be. It may have a Move too.
type Stuck struct {
	Partition int // index into the argument of Plan
	Reason    error
}

var (
	// ErrTooFewBrokers means that a partition keeps a Leaving replica, or has fewer than Wanted.
	ErrTooFewBrokers = errors.New("too few brokers")
	// ErrTooFewRacks means that the move off a Leaving broker puts the copies into fewer racks than before.
	ErrTooFewRacks = errors.New("too few racks")
)

// Goal says what a plan may change.
type Goal uint8

const (
	// Repair changes only what must change: new partitions, those with another number than Wanted, and replicas on
	// Leaving brokers.
	Repair Goal = iota
	// Balance also moves replicas and leaders for racks and evenness.
	Balance
)

// Plan returns the moves that reach a goal, and the partitions that are stuck, both in the order of the partitions. The
// result of the moves needs no further ones. Plan does not change its arguments.
func Plan(brokers []Broker, partitions []Partition, g Goal) (moves []Move, stuck []Stuck) {
	c := newCluster(brokers, partitions, g)
	for _, p := range c.parts {
		c.repair(p, &partitions[p.index])
	}
	// The search breaks ties by the replicas at its start. So it starts again from its result, as the next Plan would.
	for c.improve(); g == Balance && slices.ContainsFunc(c.parts, (*part).isChanged); c.improve() {
		for _, p := range c.parts {
			c.change(p, p.startHere)
		}
	}
	slices.SortFunc(c.parts, func(a, b *part) int { return cmp.Compare(a.index, b.index) })
	for _, p := range c.parts {
		given := &partitions[p.index]
		before := c.indexes(given.Replicas)
		if !slices.Equal(before, p.at) {
			to := make([]int32, len(p.at))
			for i, b := range p.at {
				to[i] = c.brokers[b].ID
			}
			moves = append(moves, Move{p.index, to})
		}
		switch {
		case len(p.at) < given.wanted() || slices.ContainsFunc(p.at, c.isLeaving):
			stuck = append(stuck, Stuck{p.index, ErrTooFewBrokers})
		case slices.ContainsFunc(before, c.isLeaving) && c.racksOf(p.at) < min(c.racksOf(before), len(p.at)):
			stuck = append(stuck, Stuck{p.index, ErrTooFewRacks})
		}
	}
	return moves, stuck
}

func (p *Partition) wanted() int {
	if p.Wanted > 0 {
		return p.Wanted
	}
	return max(1, len(p.Replicas))
}
