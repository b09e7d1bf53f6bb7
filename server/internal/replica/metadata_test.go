package replica

import "slices"

// lives reports whether an incarnation is registered.
func (c *cluster) lives(one Incarnation) bool {
	if one == (Incarnation{}) {
		return false
	}
	m := &c.machines[one.Broker]
	return m.registered && m.incarnation == one
}

func (c *cluster) store(a Assignment) {
	a.Version++
	c.metadata = append(c.metadata, a)
}

// learn has a broker read some version of the metadata.
func (c *cluster) learn(i int) bool {
	m := &c.machines[i]
	if m.replica == nil {
		return false
	}
	known := m.replica.assignment.Version
	if known == c.current().Version {
		return false
	}
	a := c.metadata[int(known)+c.random.IntN(len(c.metadata)-int(known))]
	_ = c.step(i, Assigned{Assignment: a, Latest: a.Version >= m.read})
	return true
}

// changeInSync has the metadata store handle a request for another in-sync set.
func (c *cluster) changeInSync(i int, answerLost bool) bool {
	m := &c.machines[i]
	if m.replica == nil || m.change == nil || m.sent || !m.registered {
		return false
	}
	request, a := *m.change, c.current()
	allowed := request.Version == a.Version || c.faults.anyVersion
	for _, one := range request.Live {
		allowed = allowed && (c.lives(one) || c.faults.anyLive)
	}
	if allowed {
		for _, one := range request.InSync {
			if !slices.Contains(a.InSync, one) && !c.lives(one) {
				c.fail("%v has joined the in-sync set after its session", one)
			}
		}
		c.store(a.WithInSync(request.InSync))
	}
	if answerLost {
		m.sent = true
		return true
	}
	m.change = nil
	if allowed {
		_ = c.step(i, Assigned{Assignment: c.current()})
	} else {
		_ = c.step(i, ChangeRefused{request.Version})
	}
	return true
}

// resolveChange has a broker read the metadata after it got no answer.
func (c *cluster) resolveChange(i int) bool {
	m := &c.machines[i]
	if m.replica == nil || m.change == nil || !m.sent {
		return false
	}
	version := m.change.Version
	m.change, m.sent = nil, false
	if a := c.current(); a.Version > version {
		_ = c.step(i, Assigned{Assignment: a})
	} else {
		_ = c.step(i, ChangeRefused{version})
	}
	return true
}

// elect makes any in-sync broker the leader, as a handover does.
func (c *cluster) elect(i int) bool {
	a, one := c.current(), c.machines[i].incarnation
	if a.Epoch >= c.limits.epochs || !c.lives(one) || a.Leader == one && !c.machines[i].resigned {
		return false
	}
	if !slices.Contains(a.InSync, one) {
		if !c.faults.uncleanElection || slices.ContainsFunc(a.InSync, c.lives) {
			return false
		}
		a.InSync = []Incarnation{one}
	}
	c.machines[i].resigned = false
	c.store(a.WithLeader(one))
	return true
}

// review has the controller replace a dead leader, and remove dead brokers from the in-sync set.
func (c *cluster) review(int) bool {
	a, changed := c.current().Review(c.settings.MinInSync, c.lives)
	if !changed || a.Epoch > c.limits.epochs {
		return false
	}
	c.store(a)
	return true
}
