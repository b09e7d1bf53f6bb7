package replica

import (
	"errors"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	brokers = 3
	lagMax  = 10 * time.Second
)

// faults are rules of the simulated surroundings that a test breaks.
type faults struct {
	anyVersion      bool // the metadata store ignores ChangeInSync.Version
	anyLive         bool // the metadata store ignores ChangeInSync.Live
	uncleanElection bool // the controller elects replicas that are not in sync
	forgetEpoch     bool // a restart loses the stored epoch

	moves        bool // replicas move; this breaks no rule
	sameEpoch    bool // a removal begins no epoch
	earlyRemoval bool // a move ends when the new replicas are added

	alarms             bool // brokers presume each other dead at random; this breaks no rule
	alarmsBelowMinimum bool // a suspicion shrinks the in-sync set further
	trustLease         bool // a registered leader answers reads at once

	surveys bool // brokers take each other for slow at random; this breaks no rule
}

// stored is a record in a simulated log.
type stored struct {
	epoch record.Epoch
	id    int
}

// machine is a broker with its disk.
type machine struct {
	incarnation Incarnation
	registered  bool     // its session in the metadata store exists
	replica     *Replica // nil: the process is down
	now         time.Time

	log    []stored
	synced int
	epoch  record.Epoch // stored
	lost   bool         // the disk was wiped, and the in-sync entry is not withdrawn yet

	io        []operation
	change    *ChangeInSync // the request that the metadata store has not answered
	sent      bool          // the metadata store has handled the request, and its answer was lost
	read      int64         // the version of the metadata when the replica was opened
	resigned  bool
	published []publish // unanswered
	reading   read
}

// operation is an effect on a log that is still to be done.
type operation struct {
	effect  Effect
	records []stored // for an Append
}

type publish struct {
	id     int
	offset record.Offset
}

// answer is a leader's answer on its way.
type answer struct {
	to      Incarnation
	event   Event
	records []stored
}

// cluster is a partition on simulated brokers, and the metadata of it.
type cluster struct {
	random   *rand.Rand
	broken   rule
	faults   faults
	settings Settings
	limits   limits

	machines  [brokers]machine
	metadata  []Assignment // every version; the last is current
	requests  []Requested
	answers   []answer
	committed []int            // ids by offset
	copies    map[stored]uint8 // brokers that have synced a record once, as bits
	leaders   map[record.Epoch]Incarnation
	ids       int
	acked     int // records
	newest    int // id of the newest acknowledged record
	steps     int
	wiped     int // disks
	deleted   int // copies
	violation string
}

// limits keep a walk short enough to reach rare states often.
type limits struct {
	epochs           record.Epoch
	records          int
	ids              int
	crashes, expired int
	wipes, moves     int
}

func newCluster(seed uint64, broken rule, f faults) *cluster {
	c := &cluster{
		random: rand.New(rand.NewPCG(seed, 0)), broken: broken, faults: f, settings: Settings{MinInSync: 2, LagMax: lagMax},
		limits: limits{epochs: 6, records: 3, ids: 4, crashes: 3, expired: 2, wipes: 1},
		copies: make(map[stored]uint8), leaders: make(map[record.Epoch]Incarnation),
	}
	if c.random.IntN(4) == 0 {
		c.settings.MinInSync = 1
	}
	first := Assignment{Version: 1, Epoch: 1, Replicas: []int32{0, 1, 2}}
	for i := range c.machines {
		c.machines[i].epoch = -1
		c.machines[i].now = time.Unix(1000, 0)
		c.machines[i].incarnation.Broker = int32(i)
	}
	for i := range c.machines {
		c.start(i)
		first.InSync = append(first.InSync, c.machines[i].incarnation)
	}
	first.Leader = first.InSync[0]
	if c.random.IntN(4) == 0 { // a topic that gets more replicas
		first.InSync = first.InSync[:1]
	}
	if f.moves {
		c.limits.epochs, c.limits.moves = 12, 4
	}
	c.metadata = append(c.metadata, first)
	for i := range c.machines { // a walk begins after all brokers have read the metadata
		c.learn(i)
		c.write(i)
	}
	return c
}

func (c *cluster) current() Assignment { return c.metadata[len(c.metadata)-1] }

func (c *cluster) fail(format string, args ...any) {
	if c.violation == "" {
		c.violation = fmt.Sprintf(format, args...)
	}
}

// start opens the log of a machine in a new incarnation.
func (c *cluster) start(i int) {
	m := &c.machines[i]
	m.incarnation.Number++
	m.registered = true
	if m.lost {
		c.store(c.current().Withdraw(int32(i)))
		m.lost = false
	}
	c.syncLog(i)
	if c.faults.forgetEpoch {
		m.epoch = -1
	}
	l := Log{Next: record.Offset(len(m.log)), Epoch: m.epoch}
	for at, one := range m.log {
		l.Epochs = epochs(l.Epochs).add(one.epoch, record.Offset(at))
	}
	m.replica = New(m.incarnation, c.settings, l)
	m.replica.broken = c.broken
	m.replica.lease = m.now.Add(time.Hour)
	m.io, m.change, m.sent, m.resigned, m.published = nil, nil, false, false, nil
	if len(c.metadata) > 0 {
		m.read = c.current().Version
	}
}

func (c *cluster) syncLog(i int) {
	m := &c.machines[i]
	m.synced = len(m.log)
	for _, one := range m.log {
		c.copies[one] |= 1 << i
	}
}

// step passes an event to a replica and takes note of the effects. records are those that an Append will write.
func (c *cluster) step(i int, e Event, records ...stored) error {
	m := &c.machines[i]
	effects, err := m.replica.Step(m.now, e)
	if errors.Is(err, ErrCommittedLost) || errors.Is(err, ErrBadAnswer) {
		c.fail("broker %d: %v", i, err)
	}
	for _, effect := range effects {
		switch effect := effect.(type) {
		case Append:
			n := int(effect.Next - effect.First)
			for k := range n {
				records[k].epoch = effect.Epoch
			}
			if _, ok := e.(Publish); ok {
				m.published = append(m.published, publish{records[0].id, effect.First})
			}
			m.io = append(m.io, operation{effect, records[:n]})
			records = records[n:]
		case Truncate, Restart, StoreEpoch:
			m.io = append(m.io, operation{effect: effect})
		case MoveHighWatermark:
			c.commit(i, int(effect.Next))
		case Answer:
			c.acknowledge(i, effect)
		case Abandon:
			m.published = nil
		case Resign:
			m.resigned = true
		case ChangeInSync:
			m.change, m.sent = &effect, false
		default:
			c.send(i, effect)
		}
	}
	if m.replica.IsLeader() {
		if old, ok := c.leaders[m.replica.Epoch()]; ok && old != m.incarnation {
			c.fail("%v and %v lead in epoch %d", old, m.incarnation, m.replica.Epoch())
		}
		c.leaders[m.replica.Epoch()] = m.incarnation
	}
	return err
}

// send puts a request or an answer on the network.
func (c *cluster) send(i int, e Effect) {
	m := &c.machines[i]
	switch e := e.(type) {
	case Fetch:
		c.requests = append(c.requests, Requested{m.incarnation, e})
	case SendRecords:
		request := c.requests[len(c.requests)-1].Fetch // the action "request" has put it there
		a := answer{to: e.To}
		received := Received{Fetch: request, First: e.First, HighWatermark: e.HighWatermark}
		next := int(e.Next)
		if next > int(e.First) {
			next = int(e.First) + 1 + c.random.IntN(next-int(e.First))
			a.records = slices.Clone(m.log[e.First:next])
		}
		for k, one := range a.records {
			received.Runs = append(received.Runs, Run{one.epoch, e.First + record.Offset(k+1)})
		}
		a.event = received
		c.answers = append(c.answers, a)
	case SendDivergence:
		c.answers = append(c.answers, answer{to: e.To, event: Diverged{c.requests[len(c.requests)-1].Fetch, e.Epoch, e.End}})
	case SendStart:
		c.fail("broker %d: no records were deleted", i)
	}
}

// commit checks the records that a high watermark has passed.
func (c *cluster) commit(i, next int) {
	m := &c.machines[i]
	if next > len(m.log) {
		c.fail("broker %d: high watermark %d is beyond the log end %d", i, next, len(m.log))
		return
	}
	for at := range next {
		one := m.log[at]
		if at < len(c.committed) {
			if c.committed[at] != one.id {
				c.fail("broker %d: offset %d has record %d below the high watermark, and not %d", i, at, one.id, c.committed[at])
			}
			continue
		}
		if !m.replica.IsLeader() {
			c.fail("broker %d: a follower has committed offset %d", i, at)
		}
		if n := bits.OnesCount8(c.copies[one]); n < c.settings.MinInSync {
			c.fail("offset %d is committed with %d copies", at, n)
		}
		c.committed = append(c.committed, one.id)
	}
}

// acknowledge checks the publishes that are answered.
func (c *cluster) acknowledge(i int, a Answer) {
	m := &c.machines[i]
	if a.Acks == AcksLeader {
		if int(a.Next) > m.synced {
			c.fail("broker %d: acknowledged up to %d, synced up to %d", i, a.Next, m.synced)
		}
		return
	}
	m.published = slices.DeleteFunc(m.published, func(p publish) bool {
		if p.offset >= a.Next {
			return false
		}
		if int(p.offset) >= len(c.committed) || c.committed[p.offset] != p.id {
			c.fail("broker %d: record %d is acknowledged and not at offset %d", i, p.id, p.offset)
		}
		c.acked++
		c.newest = max(c.newest, p.id)
		return true
	})
}

// check looks for lost records: each replica that could become leader has all committed ones on disk.
func (c *cluster) check() {
	a := c.current()
	copies := 0
	for _, one := range a.InSync {
		if c.counts(one) {
			copies++
		}
	}
	if len(c.committed) > 0 && copies+c.wiped < c.settings.MinInSync {
		c.fail("%d replicas can become leader after %d disks were wiped", copies, c.wiped)
	}
	c.checkAgreed(a.Epoch)
	for _, one := range a.InSync {
		m := &c.machines[one.Broker]
		if !c.counts(one) {
			continue
		}
		for at, id := range c.committed {
			if at >= m.synced || m.log[at].id != id {
				c.fail("%v is in sync (%v) and lacks the committed record %d at offset %d", one, a.InSync, id, at)
				return
			}
		}
	}
}

// checkAgreed checks the records that followers would give to readers.
func (c *cluster) checkAgreed(epoch record.Epoch) {
	for i := range c.machines {
		m := &c.machines[i]
		if m.replica == nil || m.replica.Epoch() != epoch {
			continue
		}
		for at := range min(int(m.replica.Agreed()), len(c.committed)) {
			if m.log[at].id != c.committed[at] {
				c.fail("broker %d would serve record %d instead of %d at offset %d", i, m.log[at].id, c.committed[at], at)
				return
			}
		}
	}
}

// counts reports whether an in-sync entry can be used or renewed by its broker.
func (c *cluster) counts(one Incarnation) bool {
	m := &c.machines[one.Broker]
	return !m.lost && !one.IsWithdrawn()
}
