package placement

import (
	"cmp"
	"math"
	"slices"
)

// repair gives a partition the wanted number of replicas on brokers that stay, as far as there are such. It looks at no
// later partition, so improve may choose other brokers.
func (c *cluster) repair(p *part, given *Partition) {
	wanted := given.wanted()
	if len(p.at) == wanted && !slices.ContainsFunc(p.at, c.isLeaving) {
		return
	}
	c.change(p, func() {
		isNew := len(p.at) == 0
		p.shrinks = len(p.at) > wanted
		staying := slices.DeleteFunc(slices.Clone(p.at), c.isLeaving)
		for len(staying) < wanted {
			b := c.bestAddition(p, staying, isNew)
			if b < 0 {
				break
			}
			if staying = append(staying, b); !slices.Contains(p.at, b) {
				p.at = append(p.at, b)
			}
		}
		for len(p.at) > wanted {
			b := c.bestRemoval(p, given.Lagging)
			isIt := func(other int) bool { return other == b }
			if p.at = slices.DeleteFunc(p.at, isIt); slices.Contains(given.Lagging, c.brokers[b].ID) {
				p.origin = slices.DeleteFunc(p.origin, isIt) // so that it does not return in place of one that is in sync
			}
		}
		if !isNew && p.at[0] != p.leader {
			moveToFront(p.at, slices.MinFunc(p.at, func(a, b int) int {
				return cmp.Or(cmp.Compare(c.brokers[a].State, c.brokers[b].State), cmp.Compare(c.load(p.topic, leaders, a), c.load(p.topic, leaders, b)))
			}))
		}
	})
}

// bestAddition returns the broker for one more replica, or -1. Among equal ones it is that with the lowest id.
func (c *cluster) bestAddition(p *part, at []int, isNew bool) int {
	t, best, lowest := p.topic, -1, int64(math.MaxInt64)
	for b := range c.brokers {
		broker := &c.brokers[b]
		if broker.State == Leaving || broker.State == Away && !isNew || slices.Contains(at, b) || c.isBarred(p, b) {
			continue
		}
		cost := c.load(t, replicas, b)
		switch len(at) {
		case 0:
			cost = c.load(t, leaders, b)
		case 1:
			cost += int64(c.seconds[at[0]][b]) << 40
		}
		cost |= bit(broker.State == Away)<<62 | bit(broker.Full)<<61 | bit(c.sharesRack(at, b, -1))<<60 | bit(broker.Slow)<<59
		if cost < lowest {
			best, lowest = b, cost
		}
	}
	return best
}

// bestRemoval returns the replica that a partition needs least.
func (c *cluster) bestRemoval(p *part, lagging []int32) int {
	urgency := func(b int) int64 {
		broker := &c.brokers[b]
		return bit(broker.State == Leaving)<<62 | bit(slices.Contains(lagging, broker.ID))<<61 | bit(broker.State == Away)<<60 |
			bit(c.sharesRack(p.at, b, b))<<59 | bit(b != p.leader)<<58 | c.load(p.topic, replicas, b)
	}
	return slices.MaxFunc(p.at, func(a, b int) int { return cmp.Compare(urgency(a), urgency(b)) })
}

// spreadRacks moves copies that share a rack to racks without a copy.
func (c *cluster) spreadRacks() {
	s := search{cluster: c, role: replicas}
	for _, p := range c.parts {
		for c.racksOf(p.at) < len(p.at) {
			best, lowest := step{}, int64(math.MaxInt64)
			for _, from := range p.at {
				if !c.sharesRack(p.at, from, from) {
					continue
				}
				for _, to := range s.targets(p, from) {
					cost := c.load(p.topic, replicas, to) - c.load(p.topic, replicas, from) + p.effort(replicas, to) - p.effort(replicas, from)
					if cost <= lowest && !c.sharesRack(p.at, to, -1) {
						best, lowest = step{p, from, to}, cost
					}
				}
			}
			if best.part == nil {
				break
			}
			s.take(best)
		}
	}
}

// spreadSeconds orders the followers of the changed partitions. The second replicas of one leader's partitions differ, so
// that all other brokers share its work when it fails.
func (c *cluster) spreadSeconds() {
	changed := slices.DeleteFunc(slices.Clone(c.parts), func(p *part) bool { return len(p.at) < 3 || slices.Equal(p.at, p.origin) })
	for _, p := range slices.Concat(changed, changed) { // in the second pass, the counts are nearly final
		c.count(p, -1)
		seconds := c.seconds[p.at[0]]
		moveToFront(p.at[1:], slices.MinFunc(p.at[1:], func(a, b int) int {
			return cmp.Or(cmp.Compare(c.brokers[a].State, c.brokers[b].State), cmp.Compare(seconds[a], seconds[b]))
		}))
		c.count(p, 1)
	}
}

func moveToFront(at []int, b int) {
	copy(at[1:], at[:slices.Index(at, b)])
	at[0] = b
}

func bit(set bool) int64 {
	if set {
		return 1
	}
	return 0
}
