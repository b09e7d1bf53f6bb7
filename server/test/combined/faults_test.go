package combined

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// outage is a set of the situations in which the manual promises that certain requests go on.
type outage int

const (
	oneBroker outage = 1 << iota // one broker fails, so two replicas are healthy
	metadata                     // the metadata store is away, and all brokers are healthy
	noSpace                      // disks are full
)

type broker = testcluster.Broker

// fault is something that goes wrong, until world.endFaults.
type fault struct {
	name    string
	inject  func(*world, *broker)
	then    func(*world, *broker) // completes the fault after its step; may be nil
	outage  outage
	cluster bool // a lone server cannot have it
	bridges bool // it needs a bridge
	tiers   bool // it concerns the object store
	hidden  bool // retries hide it, so requests for old records must succeed too
	kills   bool // the broker's process ends
	disk    bool // it concerns only the disk
}

var faults = []*fault{
	{name: "crash", outage: oneBroker, kills: true, inject: func(_ *world, b *broker) { b.Kill() }},
	{name: "power loss", outage: oneBroker, kills: true, inject: func(_ *world, b *broker) { testcluster.PowerLoss(b) }},
	{name: "power loss of all", kills: true, cluster: true, inject: func(w *world, _ *broker) {
		testcluster.PowerLoss(slices.DeleteFunc(slices.Clone(w.cluster.Brokers), w.isDown)...)
	}},
	{name: "pause", outage: oneBroker, inject: func(w *world, b *broker) {
		b.Pause()
		w.repairWith(b.Resume)
	}},
	{name: "cut link", outage: oneBroker, cluster: true, inject: func(w *world, b *broker) {
		w.cluster.CutOneWay(b.ID, w.cluster.Others(b)[0].ID)
	}},
	{name: "cut from brokers", outage: oneBroker, cluster: true, inject: func(w *world, b *broker) {
		w.cluster.CutFromPeers(b)
		w.repairWith(w.cluster.DropCut)
	}},
	{name: "cut from metadata", outage: oneBroker, cluster: true, inject: func(w *world, b *broker) {
		w.cluster.Cut(b.ID, testcluster.ZooKeeper)
	}},
	{name: "cut from both", outage: oneBroker, cluster: true, inject: func(w *world, b *broker) { w.cluster.Isolate(b) }},
	{name: "cut from NATS", outage: anyOutage, bridges: true, inject: func(w *world, _ *broker) { w.repairWith(w.nats.cut()) }},
	{name: "object store away", outage: anyOutage, tiers: true, inject: func(w *world, _ *broker) { w.intercept(refuseObjects) }},
	{name: "unsteady object store", outage: anyOutage, tiers: true, inject: func(w *world, _ *broker) { w.intercept(unsteadyObjects()) }},
	{name: "full object store", outage: anyOutage, tiers: true, inject: func(w *world, _ *broker) { w.intercept(refuseWrites) }},
	{name: "unreliable object store", outage: anyOutage, tiers: true, hidden: true, inject: func(w *world, _ *broker) {
		w.intercept(unreliableObjects())
	}},
	{name: "cut from the object store", outage: anyOutage, tiers: true, inject: func(w *world, b *broker) {
		w.cluster.Cut(b.ID, testcluster.Bucket)
	}},
	{name: "full disk", outage: oneBroker | noSpace, disk: true, inject: func(w *world, b *broker) { w.repairWith(b.FillDisk(0)) }},
	{name: "frozen disk", outage: oneBroker, disk: true, inject: func(w *world, b *broker) { w.repairWith(b.FreezeDisk()) }},
	{name: "slow disk", outage: oneBroker, cluster: true, disk: true, inject: slowDown, then: func(*world, *broker) { pause(slowDiskTime) }},
	{name: "crash beside a slow disk", outage: oneBroker, cluster: true, kills: true,
		inject: func(w *world, b *broker) { slowDown(w, w.cluster.Others(b)[0]) },
		then: func(_ *world, b *broker) {
			pause(slowDiskTime)
			b.Kill()
		},
	},
	{name: "clock ahead", outage: anyOutage, inject: settingClock(year)},
	{name: "clock behind", outage: anyOutage, inject: settingClock(-year)},
	{name: "metadata away", outage: metadata, cluster: true, inject: func(w *world, _ *broker) {
		w.cluster.Stores[0].Kill()
		w.repairWith(w.cluster.Stores[0].Restart)
	}},
}

// slowDiskTime is how long a cluster needs to step around a slow disk.
const slowDiskTime = 10 * time.Second

func slowDown(w *world, b *broker) { w.repairWith(b.SlowDisk(50 * time.Millisecond)) }

// outlastSlowDisks waits until the cluster uses all disks again. After a relapse, that takes longer than other recoveries.
func (w *world) outlastSlowDisks() {
	type member struct {
		SlowDisk bool `json:"slow_disk"`
	}
	for end := time.Now().Add(time.Hour); time.Now().Before(end); pause(slowDiskTime) {
		var info struct{ Brokers []member }
		c := w.asAdmin(w.topics[0])
		_ = c.query("CLUSTER INFO", &info) // checkCluster follows
		c.close()
		if !slices.ContainsFunc(info.Brokers, func(m member) bool { return m.SlowDisk }) {
			return
		}
	}
}

const year = 365 * 24 * time.Hour

func settingClock(offset time.Duration) func(*world, *broker) {
	return func(w *world, b *broker) {
		sim.SetClock(w.cluster, b, offset)
		w.repairWith(func() { sim.SetClock(w.cluster, b, 0) })
	}
}

// moment is when a fault strikes, relative to the requests of its step.
type moment string

const (
	before   moment = "before the request"
	inFlight moment = "in flight"
	atWrite  moment = "at a write or fsync"
	after    moment = "after the answer"
)

var moments = []moment{before, inFlight, atWrite, after}

// target is the broker that a fault strikes, relative to the topic and the user of its step.
type target string

const (
	atLeader       target = "leader"
	atFollower     target = "follower"
	atGroups       target = "group coordinator"
	atTransactions target = "transaction coordinator"
)

var targets = []target{atLeader, atFollower, atGroups, atTransactions}

// strike is a fault in a plan.
type strike struct {
	fault    *fault
	moment   moment
	target   target
	writes   int           // at a write: it strikes instead of the victim's change or fsync with this number
	requests int32         // in flight: it follows so many requests of the step
	delay    time.Duration // in flight: the time after the last of them
}

// injury is a fault that has struck.
type injury struct {
	*fault
	victim *broker
}

// damage is the state of a scenario's faults.
type damage struct {
	active   []injury
	recent   []injury  // since the cluster was last complete; includes the active ones
	since    time.Time // of the first active one
	repairs  []func()
	fuse     *fuse // nil unless a fault waits for its moment
	doubtful bool  // a request without an answer may still take effect
	moving   bool  // a partition may be moving
	upsets   int   // counts the faults, moves and procedures, after which workers may have lost their records
}

// fuse injects a fault while its step runs.
type fuse struct {
	injury   injury
	requests atomic.Int32 // left until it is lit
	lit      chan struct{}
	due      chan struct{} // closed when the fault must not wait any longer
	moment   moment        // valid after task
	task     sync.WaitGroup
}

func (f *fuse) countRequest() {
	left := f.requests.Add(-1)
	if left == 0 {
		close(f.lit)
	}
}

func (d *damage) repairWith(repair func()) { d.repairs = append(d.repairs, repair) }

func (d *damage) isDown(b *broker) bool {
	return slices.ContainsFunc(d.active, func(i injury) bool { return i.kills && (i.victim == b || i.outage == 0) })
}

func (d *damage) isVictim(b *broker) bool {
	return slices.ContainsFunc(d.active, func(i injury) bool { return i.victim == b })
}

func (d *damage) onlyDisksFail() bool {
	return !slices.ContainsFunc(d.recent, func(i injury) bool { return !i.disk })
}

// disturbances returns the rows from which the cluster may not have recovered.
func (d *damage) disturbances() (rows []string) {
	for _, i := range d.recent {
		rows = append(rows, i.name)
	}
	if d.moving {
		rows = append(rows, "move")
	}
	return rows
}

// isCalm reports whether the cluster is complete, and stays so during this step.
func (d *damage) isCalm() bool { return d.fuse == nil && len(d.disturbances()) == 0 }

// arm prepares the fault of a step. It strikes at its moment, and at the latest in awaitFault.
func (w *world) arm(at step) { w.armAt(at.strike, w.cluster.Brokers[w.targetIndex(at)%w.brokers]) }

func (w *world) armAt(s *strike, victim *broker) {
	isActive := slices.ContainsFunc(w.active, func(i injury) bool { return i.fault == s.fault })
	lacksTarget := s.fault.bridges && w.nats == nil || s.fault.cluster && w.brokers == 1 // a switchover changes the cluster's size
	if isActive || w.isDown(victim) || lacksTarget {
		return
	}
	f := &fuse{injury: injury{s.fault, victim}, lit: make(chan struct{}), due: make(chan struct{}), moment: after}
	w.fuse = f
	w.count(string(s.target))
	switch s.moment {
	case before:
		f.moment = before
		defer w.awaitFault()
	case inFlight:
		f.requests.Store(s.requests)
	case atWrite:
		frozen, thaw := sim.FreezeAt(w.cluster, victim, s.writes)
		f.task.Go(func() {
			defer thaw()
			select {
			case <-frozen:
				f.moment = atWrite
			case <-f.due:
			}
			s.fault.inject(w, victim)
		})
		return
	}
	f.task.Go(func() {
		select {
		case <-f.lit:
		case <-f.due:
		}
		select {
		case <-time.After(s.delay):
			f.moment = inFlight
		case <-f.due:
		}
		s.fault.inject(w, victim)
	})
}

// strikeAgain arms the step's fault once more, for a procedure that has ended the faults in order to prepare itself.
func (c *call) strikeAgain() {
	if c.strike != nil && c.fuse == nil && !c.hasStruckAgain {
		c.hasStruckAgain = true
		c.arm(c.step)
	}
}

// awaitFault returns when the fault of the current step has struck, if it has one.
func (w *world) awaitFault() {
	f := w.fuse
	if f == nil {
		return
	}
	close(f.due)
	f.task.Wait()
	if f.injury.then != nil {
		f.injury.then(w, f.injury.victim)
	}
	w.fuse = nil
	if len(w.active) == 0 {
		w.since = time.Now()
	}
	w.upsets++
	w.allowLossOfMemory(&strike{fault: f.injury.fault})
	w.active = append(w.active, f.injury)
	w.recent = append(w.recent, f.injury)
	maps.DeleteFunc(w.pool, func(key poolKey, _ pooled) bool { return w.isDown(key.broker) })
	for _, t := range w.topics {
		t.Disturb(f.injury.name)
	}
	w.count(f.injury.name, string(f.moment))
	w.logf(nil, f.injury.name, "at broker %d, %s", f.injury.victim.ID, f.moment)
}

// endFaults ends all faults, and does not wait for the replicas.
func (w *world) endFaults() {
	w.awaitFault()
	if len(w.active) == 0 {
		return
	}
	w.logf(nil, "faults end", "")
	w.repair()
	w.cluster.StartAll()
}

func (w *world) repair() {
	for _, repair := range w.repairs {
		repair()
	}
	w.cluster.Heal()
	w.repairs = nil
	w.active = nil
}

// targetIndex returns the index of the broker at which a step's fault aims.
func (w *world) targetIndex(s step) int {
	lookup := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: s.topic.group()}
	switch {
	case s.strike.target == atLeader:
		return w.leaderIndex(s.topic)
	case s.strike.target == atFollower:
		return w.leaderIndex(s.topic) + 1 + s.number%2
	case s.strike.target == atTransactions:
		lookup.CoordinatorType = 1
		lookup.CoordinatorKey = (&call{world: w, step: s}).transactionID()
	case s.topic.name == sharedTopic:
		lookup.CoordinatorKey = s.key
	case s.action.parts&withWorkers != 0:
		lookup.CoordinatorKey = s.topic.workers()
	case s.action.parts&withShareGroup != 0:
		lookup.CoordinatorKey = shareGroup
	}
	c := w.asAdmin(s.topic)
	defer c.close()
	response, err := c.bootstrap(lookup)
	if err != nil {
		return 0 // any broker will do as a victim
	}
	return int(response.(*kmsg.FindCoordinatorResponse).NodeID) - 1
}

// leaderIndex returns the index of the broker that leads a topic, or 0 if that is not known.
func (w *world) leaderIndex(t *topic) int {
	return max(w.leaderSeenBy(w.asAdmin(t).broker(), t)-1, 0)
}

// leaderSeenBy returns the id of a topic's leader according to one broker. It is below 1 if there is no answer or no leader.
func (w *world) leaderSeenBy(b *broker, t *topic) int {
	c := w.asAdmin(t)
	c.entry = b.ID - 1
	defer c.close()
	var answer struct {
		Topics [1]struct {
			Partitions [partitionsMax]struct{ Leader int }
		}
	}
	_ = c.query("METADATA "+t.name, &answer)
	return answer.Topics[0].Partitions[t.id].Leader
}

// mustProgress reports whether an action is promised to succeed in spite of the active faults.
func (w *world) mustProgress(a *action, t *topic) bool {
	if w.hasOrphans && a.parts&withWorkers != 0 { // a worker that gives a record up waits for its dead letter
		return false
	}
	if len(w.active) == 0 {
		return true
	}
	survived := a.survives
	// An id waits for the markers of its previous transaction, which may concern any topic.
	needsOneReplica := t.kind.volatile ||
		a.transacts() && slices.ContainsFunc(w.topics, func(t *topic) bool { return t.kind.volatile && t.mayTransact })
	if len(w.cluster.Brokers) == 1 || needsOneReplica {
		survived &^= oneBroker
	}
	if w.moving {
		survived &^= metadata // a change of the leader may be half done
	}
	reads := a.writer == nil || a.needs&mayConsume != 0
	for _, i := range w.recent {
		if i.tiers && !i.hidden && t.mayBeTiered && reads { // it may need old records
			return false
		}
		survived &= i.outage
		if i.victim != w.recent[0].victim {
			survived &^= oneBroker | noSpace
		}
	}
	return survived != 0
}
