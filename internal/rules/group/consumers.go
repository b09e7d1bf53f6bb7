package group

import "slices"

// Consumers spreads records over the members of a group. Each member has a window, so that one that stops reading cannot
// hold all records that may be in flight. The zero value has no members. It is not safe for concurrent use.
type Consumers struct {
	// InFlightMax is how many records may be in flight in the group. Each member has an equal part, but at least one record.
	// For a short time there can be more, because a new member gets its part while others still have theirs.
	InFlightMax int
	// Turns makes Choose ignore how many records each member has in flight, as long as it has room. Without acknowledgements
	// that number says more about the network than about the member.
	Turns bool
	// Short gives each member only as many records as it needs to stay busy. A record that waits in a member's buffer would
	// hold back the later ones with its key.
	Short bool
	// Isolating is set while suspects wait. Paced members then get no other records, so that they become free for them.
	Isolating bool

	timeline   timeline
	now        int64 // time of the last Tick, in nanoseconds since the epoch
	stalled    int   // members, see isolation
	deliveries uint64

	all  []consumerLoad // by id
	next int            // index of the member that is asked first
	last int            // index of the member that was found last
	run  run
}

type consumerLoad struct {
	id       Consumer
	inFlight int
	blocked  bool
	window   int  // with Short: how many records it may have in flight
	limited  bool // it could have got a record, but had window of them
	calm     int  // records that it has finished since window was too small

	isJetStream bool
	pace
	fetcher
}

const (
	// shortMin is one record that is being processed, one that follows, and one on its way.
	shortMin = 3
	// calmRecords is how many records a member finishes before its window is reduced, to find out if it can be smaller.
	calmRecords = 1000
)

// hasRoom reports whether a member can get a record. window is that of all members.
func (c *Consumers) hasRoom(l *consumerLoad, window int) bool {
	if l.blocked || l.inFlight >= window {
		return false
	}
	if c.Short && l.inFlight >= l.window && !l.fetches {
		l.limited = true
		return false
	}
	return !l.paced || c.allows(l)
}

// adapt changes the window of a member that has finished a record.
func (l *consumerLoad) adapt() {
	if l.inFlight == 0 && l.limited { // it has to wait for the next record
		l.window = 2 * l.window
		l.limited = false
		l.calm = 0
		return
	}
	l.calm++
	if l.calm == calmRecords {
		l.window = max(l.window-1, shortMin)
		l.calm = 0
	}
}

// Window returns how many records one member may have in flight.
func (c *Consumers) Window() int { return max(c.InFlightMax/max(len(c.all), 1), 1) }

func (c *Consumers) find(id Consumer) (int, bool) {
	if c.last < len(c.all) && c.all[c.last].id == id {
		return c.last, true
	}
	i, found := slices.BinarySearchFunc(c.all, id, func(l consumerLoad, id Consumer) int { return int(l.id - id) })
	c.last = i
	return i, found
}

// Add adds a member.
func (c *Consumers) Add(id Consumer) {
	if i, found := c.find(id); !found {
		c.all = slices.Insert(c.all, i, consumerLoad{id: id, window: shortMin})
	}
}

// Remove removes a member.
func (c *Consumers) Remove(id Consumer) {
	if i, found := c.find(id); found {
		c.setStalled(&c.all[i], false)
		c.all = slices.Delete(c.all, i, i+1)
	}
}

// HasRoom reports whether Choose would return a member, or ChooseAlone while suspects wait.
func (c *Consumers) HasRoom(at Partition) bool {
	if c.Isolating {
		if _, ok := c.ChooseAlone(at); ok {
			return true
		}
	}
	window := c.Window()
	for i := range c.all {
		if l := &c.all[i]; c.hasRoom(l, window) && l.awaits(at) {
			return true
		}
	}
	return false
}

// CanReceive reports whether a member has fewer than InFlightMax records in flight, and is not blocked.
func (c *Consumers) CanReceive(id Consumer) bool {
	i, found := c.find(id)
	return found && !c.all[i].blocked && c.all[i].inFlight < c.InFlightMax
}

// Choose returns the member with room that has the fewest records in flight. Members with equally many take turns, and with
// Turns all do. The member of a run precedes the others, see BeginRun.
func (c *Consumers) Choose(at Partition) (id Consumer, ok bool) {
	if c.run.left > 0 && c.continueRun(at) {
		return c.run.member, true
	}
	best := -1
	window := c.Window()
	for i := range c.all {
		n := (c.next + i) % len(c.all)
		l := &c.all[n]
		if !c.hasRoom(l, window) || best >= 0 && l.inFlight >= c.all[best].inFlight || !l.awaits(at) {
			continue
		}
		best = n
		if c.Turns || l.inFlight == 0 {
			break
		}
	}
	if best < 0 {
		return 0, false
	}
	c.next = best + 1
	return c.all[best].id, true
}

// Move changes how many records a member has in flight. 0 is no member.
func (c *Consumers) Move(id Consumer, by int) {
	if id == 0 {
		return
	}
	if i, found := c.find(id); found {
		l := &c.all[i]
		l.inFlight += by
		if by < 0 && c.Short {
			l.adapt()
		}
	}
}

// InFlight returns how many records a member has in flight.
func (c *Consumers) InFlight(id Consumer) int {
	if i, found := c.find(id); found {
		return c.all[i].inFlight
	}
	return 0
}

// Block excludes a member from Choose, or includes it again.
func (c *Consumers) Block(id Consumer, blocked bool) {
	if i, found := c.find(id); found {
		c.all[i].blocked = blocked
	}
}
