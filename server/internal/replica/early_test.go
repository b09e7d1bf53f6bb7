package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// alarmActions are added to a walk with faults.alarms.
var alarmActions = []action{
	{name: "presumeDead", do: (*cluster).presumeDead},
	{name: "leave the in-sync set", do: (*cluster).leaveInSync},
	{name: "begin a read", do: (*cluster).beginRead},
	{name: "confirm a read", do: (*cluster).confirmRead},
	{name: "confirm a read", do: (*cluster).confirmRead},
}

// presumeDead lets a broker presume any others dead, whether they run or not. The limit of one change per session is left out.
func (c *cluster) presumeDead(i int) bool {
	m, dead := &c.machines[i], c.random.IntN(1<<brokers)&^(1<<i)
	if m.replica == nil || !m.registered || m.replica.assignment.Version != c.current().Version { // the compare-and-set fails
		return false
	}
	minInSync := c.settings.MinInSync
	if c.faults.alarmsBelowMinimum {
		minInSync = 1
	}
	silence := Silence{limit: 1, connected: 1, missed: make(map[int32]int)}
	for broker := range int32(brokers) {
		if int(broker) != i {
			silence.missed[broker] = c.random.IntN(2)
		}
	}
	a, changed := c.current().ReviewEarly(minInSync, Presumption{
		Self: m.incarnation, Lives: c.lives, Now: m.now, Silence: silence,
		SeemsDead: func(one Incarnation) bool { return one.Number > 0 && dead>>one.Broker&1 == 1 },
	})
	if !changed || a.Epoch > c.limits.epochs {
		return false
	}
	c.store(a)
	return true
}

// leaveInSync lets a leader or follower act as if its disk hung.
func (c *cluster) leaveInSync(i int) bool {
	m, a := &c.machines[i], c.current()
	if m.replica == nil || !m.registered || c.random.IntN(4) > 0 { // more would use up the epochs of a walk
		return false
	}
	leader := a.Leader
	if leader == m.incarnation {
		leader = a.Successor(c.lives)
	}
	a, changed := a.WithLeader(leader).WithoutFollower(m.incarnation, c.settings.MinInSync, c.lives)
	if !changed || a.Epoch > c.limits.epochs {
		return false
	}
	c.store(a)
	return true
}

// read is a request for the newest state that waits for the answers of the leader's rivals.
type read struct {
	leader    *Replica
	epoch     record.Epoch
	rivals    []int32
	committed int // records when it began
}

func (c *cluster) beginRead(i int) bool {
	m := &c.machines[i]
	if m.replica == nil || !m.replica.ServesReaders() {
		return false
	}
	m.reading = read{m.replica, m.replica.Epoch(), m.replica.Rivals(), len(c.committed)}
	for _, one := range c.current().InSync {
		if c.current().Epoch == m.reading.epoch && int(one.Broker) != i && c.counts(one) && !slices.Contains(m.reading.rivals, one.Broker) {
			c.fail("%v can be elected, and is no rival of broker %d", one, i)
		}
	}
	if c.faults.trustLease && m.registered {
		m.reading.rivals = nil
	}
	c.endRead(i)
	return true
}

// confirmRead asks the next rival.
func (c *cluster) confirmRead(i int) bool {
	r := &c.machines[i].reading
	if len(r.rivals) == 0 {
		return false
	}
	if rival := c.machines[r.rivals[0]].replica; rival == nil || rival.assignment.Version == 0 || rival.Epoch() != r.epoch {
		return false
	}
	r.rivals = r.rivals[1:]
	c.endRead(i)
	return true
}

func (c *cluster) endRead(i int) {
	if r := c.machines[i].reading; len(r.rivals) == 0 && int(r.leader.HighWatermark()) < r.committed {
		c.fail("broker %d answers a read with %d of %d committed records", i, r.leader.HighWatermark(), r.committed)
	}
}

func TestWalkWithFalseAlarmsFindsNoViolation(t *testing.T) {
	committed, alarms := 0, 0
	for seed := range *walks {
		f := faults{alarms: true, moves: seed%2 == 1}
		violation, c := walk(seed, 0, f, nil)
		if violation != "" {
			t.Errorf("seed %d: %s", seed, violation)
			walk(seed, 0, f, func(line string) { t.Log(line) })
			return
		}
		if committed += len(c.committed); !c.current().Early.IsZero() {
			alarms++
		}
	}
	if t.Logf("%d records committed, %d walks with early changes", committed, alarms); alarms == 0 {
		t.Error("no suspicion has changed anything")
	}
}

func TestReviewEarlyIsLeftToTheNextLeader(t *testing.T) {
	a, b, c := Incarnation{1, 1}, Incarnation{2, 1}, Incarnation{3, 1}
	type set = []Incarnation
	now := time.Unix(1000, 0)
	for _, test := range []struct {
		name         string
		self         Incarnation
		inSync, dead set
		ago          time.Duration // since the last early change
		want         set           // nil: no change
	}{
		{"successor takes over", b, set{a, b, c}, set{a}, time.Hour, set{b, c}},
		{"other follower waits", c, set{a, b, c}, set{a}, time.Hour, nil},
		{"successor seems dead too", c, set{a, b, c}, set{a, b}, time.Hour, set{b, c}},
		{"replica is not in sync", b, set{a, c}, set{a, c}, time.Hour, nil},
		{"dead leader stays in the smallest set", b, set{a, b}, set{a}, time.Hour, set{a, b}},
		{"leader drops a follower", a, set{a, b, c}, set{c}, time.Hour, set{a, b}},
		{"leader keeps the minimum", a, set{a, b}, set{b}, time.Hour, nil},
		{"follower drops no follower", b, set{a, b, c}, set{c}, time.Hour, nil},
		{"dead broker has registered again", b, set{a, b, c}, set{{1, 2}}, time.Hour, nil},
		{"second time in a session", b, set{a, b, c}, set{a}, 5 * time.Second, nil},
		{"clock was far ahead", b, set{a, b, c}, set{a}, -time.Hour, set{b, c}},
	} {
		before := Assignment{Epoch: 1, Leader: a, Replicas: []int32{1, 2, 3}, InSync: test.inSync, Early: now.Add(-test.ago)}
		got, changed := before.ReviewEarly(2, Presumption{
			Self: test.self, Now: now, Session: 6 * time.Second,
			Lives: func(Incarnation) bool { return true }, SeemsDead: func(one Incarnation) bool { return slices.Contains(test.dead, one) },
		})
		if changed != (test.want != nil) ||
			changed && (got.Leader != test.self || !slices.Equal(got.InSync, test.want) || (got.Epoch > 1) != (test.self != a) || !got.Early.Equal(now)) {
			t.Errorf("%s: %+v, changed: %v", test.name, got, changed)
		}
	}
}
