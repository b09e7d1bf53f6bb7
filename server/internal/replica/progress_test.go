package replica

import "slices"

// checkProgress ends all faults, except that one broker may stay down. Then new records must be committed, and all running
// brokers must become in sync.
func (c *cluster) checkProgress() {
	down := c.random.IntN(brokers + 1) // brokers: none
	if c.faults.moves {
		down = brokers // a move waits for its brokers
	}
	hasRecords := func(one Incarnation) bool { return int(one.Broker) != down && c.counts(one) }
	if !slices.ContainsFunc(c.current().InSync, hasRecords) {
		return // the partition stays offline until that broker returns, or an operator decides
	}
	if down < brokers {
		m := &c.machines[down]
		m.replica, m.registered, m.io, m.change, m.published = nil, false, nil, nil, nil
	}
	for i := range brokers {
		if c.faults.surveys && c.machines[i].replica != nil { // the disks recover
			_ = c.step(i, Surveyed{})
		}
	}
	c.limits = limits{epochs: 1000, records: 1000, ids: 1000}
	before := c.ids
	for range 100 {
		if c.round(down); c.newest > before && c.isWhole(down) {
			return
		}
	}
	c.fail("no progress without broker %d: in sync are %v, record %d is acknowledged, %d is the first new one", down, c.current().InSync, c.newest, before+1)
}

// round lets every broker do all that it can.
func (c *cluster) round(down int) {
	for i := range brokers {
		c.review(i)
		if leader := c.current().Leader; i != down && c.lives(leader) && c.machines[leader.Broker].resigned {
			c.elect(i)
		}
		if c.request(i); i == down {
			continue
		}
		c.restart(i)
		if m := &c.machines[i]; m.replica.assignment.Version < c.current().Version {
			_ = c.step(i, Assigned{Assignment: c.current(), Latest: true})
		}
		_ = c.step(i, Lease{c.machines[i].now.Add(lagMax)})
		c.resolveChange(i)
		c.advanceMove(i)
		c.deleteCopy(i)
		c.changeInSync(i, false)
		for c.write(i) || c.sync(i) || c.request(i) || c.answer(i) {
		}
		c.publish(i)
		c.tick(i, lagMax/10)
	}
}

// isWhole reports whether all running replicas are in sync, and moves are complete.
func (c *cluster) isWhole(down int) bool {
	a := c.current()
	for _, i := range a.Replicas {
		if int(i) != down && !slices.Contains(a.InSync, c.machines[i].incarnation) {
			return false
		}
	}
	return a.Target == nil && len(a.Removed) == 0
}
