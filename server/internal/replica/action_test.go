package replica

import (
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// action changes a cluster in one step, if it is possible now. i is a broker.
type action struct {
	name   string
	weight int
	do     func(c *cluster, i int) bool
}

var actions = []action{
	{"publish", 10, (*cluster).publish},
	{"write", 30, (*cluster).write},
	{"sync", 20, (*cluster).sync},
	{"disk full", 1, (*cluster).refuseWrite},
	{"request", 30, (*cluster).request},
	{"answer", 30, (*cluster).answer},
	{"lose a message", 2, (*cluster).loseMessage},
	{"tick", 8, func(c *cluster, i int) bool { return c.tick(i, lagMax/3) }},
	{"lease", 2, (*cluster).lease},
	{"learn", 16, (*cluster).learn},
	{"change in-sync set", 12, func(c *cluster, i int) bool { return c.changeInSync(i, false) }},
	{"change in-sync set, answer lost", 6, func(c *cluster, i int) bool { return c.changeInSync(i, true) }},
	{"look up the outcome", 6, (*cluster).resolveChange},
	{"elect", 3, (*cluster).elect},
	{"review", 8, (*cluster).review},
	{"kill", 2, func(c *cluster, i int) bool { return c.crash(i, kill) }},
	{"power loss", 2, func(c *cluster, i int) bool { return c.crash(i, powerLoss) }},
	{"wipe", 2, func(c *cluster, i int) bool { return c.crash(i, wipe) }},
	{"fail", 1, (*cluster).failDisk},
	{"expire", 2, (*cluster).expire},
	{"start", 10, (*cluster).restart},
}

// actionWeights is the sum of all weights.
var actionWeights = func() (sum int) {
	for _, a := range actions {
		sum += a.weight
	}
	return sum
}()

// act does a random action, if it is possible.
func (c *cluster) act() (name string, broker int, ok bool) {
	if c.faults.moves && c.random.IntN(8) == 0 {
		a, i := moveActions[c.random.IntN(len(moveActions))], c.random.IntN(brokers)
		return a.name, i, a.do(c, i)
	}
	if c.faults.alarms && c.random.IntN(8) == 0 {
		a, i := alarmActions[c.random.IntN(len(alarmActions))], c.random.IntN(brokers)
		return a.name, i, a.do(c, i)
	}
	if c.faults.surveys && c.random.IntN(16) == 0 {
		i := c.random.IntN(brokers)
		return "survey", i, c.survey(i)
	}
	n := c.random.IntN(actionWeights)
	for _, a := range actions {
		if n -= a.weight; n < 0 {
			i := c.random.IntN(brokers)
			return a.name, i, a.do(c, i)
		}
	}
	panic("unreachable")
}

func (c *cluster) publish(i int) bool {
	m := &c.machines[i]
	if m.replica == nil || !m.replica.IsLeader() || int(m.replica.log.next) >= c.limits.records || c.ids >= c.limits.ids {
		return false
	}
	acks := AcksAll
	if c.random.IntN(4) == 0 {
		acks = AcksLeader
	}
	if c.step(i, Publish{Records: 1, Acks: acks}, stored{id: c.ids + 1}) != nil {
		return false
	}
	c.ids++
	return true
}

// write does the next operation on a log.
func (c *cluster) write(i int) bool {
	m := &c.machines[i]
	if m.replica == nil || len(m.io) == 0 {
		return false
	}
	next := m.io[0]
	m.io = m.io[1:]
	switch e := next.effect.(type) {
	case Append:
		if int(e.First) != len(m.log) {
			c.fail("broker %d: append at %d, the log ends at %d", i, e.First, len(m.log))
			return true
		}
		m.log = append(m.log, next.records...)
		_ = c.step(i, Appended{e.Next})
	case Truncate:
		m.log = m.log[:e.Next]
		m.synced = min(m.synced, len(m.log))
		_ = c.step(i, Truncated{})
	case StoreEpoch:
		m.epoch = e.Epoch
		_ = c.step(i, EpochStored{e.Epoch})
	}
	return true
}

func (c *cluster) sync(i int) bool {
	m := &c.machines[i]
	if m.replica == nil || m.synced == len(m.log) {
		return false
	}
	c.syncLog(i)
	_ = c.step(i, Synced{record.Offset(m.synced)})
	return true
}

// refuseWrite makes a disk refuse the next records.
func (c *cluster) refuseWrite(i int) bool {
	m := &c.machines[i]
	if m.replica == nil || len(m.io) == 0 {
		return false
	}
	if _, ok := m.io[0].effect.(Append); !ok {
		return false
	}
	m.io = slices.DeleteFunc(m.io, func(o operation) bool { _, ok := o.effect.(Append); return ok })
	m.published = slices.DeleteFunc(m.published, func(p publish) bool { return int(p.offset) >= len(m.log) })
	_ = c.step(i, NotAppended{})
	return true
}

// request delivers a follower's request to a leader.
func (c *cluster) request(i int) bool {
	n := slices.IndexFunc(c.requests, func(r Requested) bool { return int(r.Leader.Broker) == i })
	if n < 0 {
		return false
	}
	// It stays at the end while the leader answers it.
	r := c.requests[n]
	c.requests = append(slices.Delete(c.requests, n, n+1), r)
	failed := c.machines[i].replica == nil || c.step(i, r) != nil
	c.requests = c.requests[:len(c.requests)-1]
	if failed {
		c.answers = append(c.answers, answer{to: r.By, event: FetchFailed{r.Fetch}})
	}
	return true
}

// answer delivers an answer to a follower.
func (c *cluster) answer(i int) bool {
	n := slices.IndexFunc(c.answers, func(a answer) bool { return int(a.to.Broker) == i })
	if n < 0 {
		return false
	}
	a := c.answers[n]
	c.answers = slices.Delete(c.answers, n, n+1)
	if m := &c.machines[i]; m.replica != nil && m.incarnation == a.to {
		_ = c.step(i, a.event, a.records...)
	}
	return true
}

func (c *cluster) loseMessage(i int) bool {
	n := slices.IndexFunc(c.requests, func(r Requested) bool { return int(r.By.Broker) == i })
	if n < 0 {
		return false
	}
	r := c.requests[n]
	c.requests = slices.Delete(c.requests, n, n+1)
	c.answers = append(c.answers, answer{to: r.By, event: FetchFailed{r.Fetch}})
	return true
}

func (c *cluster) tick(i int, by time.Duration) bool {
	m := &c.machines[i]
	if m.replica == nil {
		return false
	}
	m.now = m.now.Add(by)
	_ = c.step(i, Tick{})
	return true
}

// lease lets the lease of a broker end, or renews it.
func (c *cluster) lease(i int) bool {
	m := &c.machines[i]
	if m.replica == nil {
		return false
	}
	_ = c.step(i, Lease{m.now.Add(time.Duration(c.random.IntN(3)) * lagMax)})
	return true
}

// failDisk makes a sync fail. The log is opened again in the same incarnation.
func (c *cluster) failDisk(i int) bool {
	m := &c.machines[i]
	if m.replica == nil || m.synced == len(m.log) {
		return false
	}
	_ = c.step(i, Closed{})
	m.log = m.log[:m.synced]
	resigned := m.resigned
	m.incarnation.Number--
	registered := m.registered
	c.start(i)
	m.resigned, m.registered = resigned, registered
	return true
}

type crash int

const (
	kill crash = iota
	powerLoss
	wipe
)

func (c *cluster) crash(i int, how crash) bool {
	m := &c.machines[i]
	if m.replica == nil || c.limits.crashes == 0 || how == wipe && c.limits.wipes == 0 {
		return false
	}
	c.limits.crashes--
	m.replica, m.io, m.change, m.published = nil, nil, nil, nil
	switch how {
	case powerLoss:
		m.log = m.log[:m.synced]
	case wipe:
		c.limits.wipes--
		c.wiped++
		m.log, m.synced, m.epoch, m.lost = nil, 0, -1, true
	}
	return true
}

// expire ends the session of a broker, which may still run.
func (c *cluster) expire(i int) bool {
	m := &c.machines[i]
	if !m.registered || m.replica != nil && c.limits.expired == 0 {
		return false
	}
	if m.replica != nil {
		c.limits.expired--
	}
	m.registered = false
	return true
}

// restart starts a process, or registers a running one again.
func (c *cluster) restart(i int) bool {
	m := &c.machines[i]
	if m.replica != nil && m.registered {
		return false
	}
	if m.replica != nil {
		_ = c.step(i, Closed{})
	}
	c.start(i)
	return true
}
