package cluster

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// nemesis causes faults. The seed decides their order, their lengths and the roles of their victims.
type nemesis struct {
	*testcluster.Cluster
	t       *testing.T
	history *history
	ledger  *ledger
	objects objectStore
	random  *rand.Rand
	counts  map[string]int // completed faults by name

	// The possible victims of the current fault. The roles are those in one partition.
	leader, follower, controller, either *testcluster.Broker
}

// fault is a kind of fault. After cause, the nemesis heals the network and starts the brokers that are down.
type fault struct {
	name  string
	cause func(*nemesis)
}

func faults() []fault {
	return []fault{
		{"kill leader", func(n *nemesis) { n.leader.Kill(); n.hold(0, 1.7) }},
		{"kill follower", func(n *nemesis) { n.follower.Kill(); n.hold(0, 1.7) }},
		{"kill controller", func(n *nemesis) { n.controller.Kill(); n.hold(0, 1.7) }},
		{"kill all", func(n *nemesis) { testcluster.Kill(n.Brokers...); n.startOneFirst() }},
		{"kill two in a row", func(n *nemesis) { n.leader.Kill(); n.hold(0.9, 1.5); n.follower.Kill(); n.startOneFirst() }},
		{"pause shorter than the session", func(n *nemesis) { n.pause(n.either, 0.1, 0.6) }},
		{"pause longer than the session", func(n *nemesis) { n.pause(n.either, 1.3, 2.2) }},
		{"pause without the plugins", (*nemesis).pauseServerOnly},
		{"isolate a broker", func(n *nemesis) { n.Isolate(n.either); n.hold(0.7, 2.5) }},
		{"cut leader from followers", func(n *nemesis) { n.CutFromPeers(n.leader); n.hold(0.5, 2.2) }},
		{"cut one way, leader to follower", func(n *nemesis) { n.CutOneWay(n.leader.ID, n.follower.ID); n.hold(0.5, 2.2) }},
		{"cut one way, follower to leader", func(n *nemesis) { n.CutOneWay(n.follower.ID, n.leader.ID); n.hold(0.5, 2.2) }},
		{"false alarm about a leader", func(n *nemesis) { n.alarm(n.leader); n.hold(0.1, 2.2) }},
		{"false alarm about a follower", func(n *nemesis) { n.alarm(n.follower); n.hold(0.1, 2.2) }},
		{"false alarm about all", func(n *nemesis) { n.alarm(n.Brokers...); n.hold(0.1, 1.2) }},
		{"power loss of one", func(n *nemesis) { testcluster.PowerLoss(n.either); n.hold(0, 1.5) }},
		{"power loss of all", func(n *nemesis) { testcluster.PowerLoss(n.Brokers...); n.startOneFirst() }},
		{"replace a disk", func(n *nemesis) { n.WaitReplicated(); n.either.Wipe(); n.hold(0, 1.5) }},
		{"freeze a disk", func(n *nemesis) { n.freezeDisk(n.either) }},
		{"slow a disk", func(n *nemesis) { n.slowDisk(n.either, func() {}) }},
		{"kill a broker beside a slow disk", func(n *nemesis) { n.slowDisk(n.follower, n.leader.Kill) }},
		{"power loss of all with a slow disk", func(n *nemesis) { n.slowDisk(n.either, func() { testcluster.PowerLoss(n.Brokers...) }) }},
		{"fill a disk", func(n *nemesis) { n.fillDisks(n.either) }},
		{"fill all disks", func(n *nemesis) { n.fillDisks(n.Brokers...) }},
		{"kill storage plugin", func(n *nemesis) { n.either.Server.KillPlugin("storage", "filelog", syscall.SIGKILL) }},
		{"kill metadata plugin", func(n *nemesis) { n.either.Server.KillPlugin("metadata", n.Plugin(), syscall.SIGKILL) }},
		{"hang storage plugin", func(n *nemesis) { n.either.Server.KillPlugin("storage", "filelog", syscall.SIGSTOP) }},
		{"hang metadata plugin", func(n *nemesis) { n.either.Server.KillPlugin("metadata", n.Plugin(), syscall.SIGSTOP) }},
		{"move replicas while a broker fails", (*nemesis).moveThereAndBack},
		{"rolling restart", (*nemesis).restartInTurn},
		{"remove a log", func(n *nemesis) { n.harmFiles(func(file string) error { return os.RemoveAll(filepath.Dir(file)) }) }},
		{"remove a segment", func(n *nemesis) { n.harmFiles(os.Remove) }},
		{"shorten a segment", func(n *nemesis) { n.harmFiles(func(file string) error { return os.Truncate(file, 30) }) }},
		{"delete the checkpoints of transactions", (*nemesis).deleteCheckpoints},
		{"restore an old directory", (*nemesis).restoreDirectory},
	}
}

// storeFaults need a metadata store outside the brokers.
func storeFaults() []fault {
	return []fault{
		{"false alarm that the leader does not learn of", (*nemesis).replaceUnnoticed},
		{"cut a broker from the store", func(n *nemesis) { n.Cut(n.either.ID, testcluster.ZooKeeper); n.hold(0.7, 2.2) }},
		{"cut a follower and the store's answers", (*nemesis).loseAnswers},
		{"kill the store's leader", func(n *nemesis) { n.killStores(n.StoreLeader()) }},
		{"kill all of the store", func(n *nemesis) { n.killStores(n.Stores...) }},
		{"empty the store, and bring its data back", (*nemesis).lendEmptyZooKeeper},
		{"empty the store, and recover", (*nemesis).recoverMetadata},
	}
}

// etcdFaults are added on etcd, whose leader may revoke all leases when it continues after a long pause.
func etcdFaults() []fault {
	return []fault{
		{"pause etcd's leader shorter than the session", func(n *nemesis) { n.pauseEtcd(etcdtest.Leader(n.t, n.Etcds), 0.2, 0.9) }},
		{"pause etcd's leader longer than the session", func(n *nemesis) { n.pauseEtcd(etcdtest.Leader(n.t, n.Etcds), 1.1, 3) }},
		{"pause etcd's leader while a broker is isolated", func(n *nemesis) {
			n.Isolate(n.either)
			n.pauseEtcd(etcdtest.Leader(n.t, n.Etcds), 0.5, 2.5)
			n.hold(0, 1)
		}},
		{"pause any member of etcd", func(n *nemesis) { n.pauseEtcd(n.Etcds[n.random.IntN(len(n.Etcds))], 0.5, 2.5) }},
	}
}

func (n *nemesis) pauseEtcd(s *etcdtest.Server, least, most float64) {
	s.Pause()
	n.hold(least, most)
	s.Resume()
	n.hold(0.1, 0.5) // for what it does then
}

// longRun is the length from which a run continues until each kind of fault has occurred, however slow the machine is.
const longRun = 30 * time.Minute

// run causes faults for a time. Each kind occurs once before any is repeated.
func (n *nemesis) run(kinds []fault, length time.Duration) {
	n.awaitProgress()
	for end := time.Now().Add(length); ; {
		for _, i := range n.random.Perm(len(kinds)) {
			n.cause(kinds[i])
			lacksKinds := length >= longRun && len(n.counts) < len(kinds)
			if time.Now().After(end) && !lacksKinds || n.t.Failed() {
				return
			}
		}
	}
}

func (n *nemesis) cause(f fault) {
	n.chooseVictims()
	n.t.Logf("%s %s (leader %d, follower %d, either %d, controller %d)",
		clock(time.Now()), f.name, n.leader.ID, n.follower.ID, n.either.ID, n.controller.ID)
	f.cause(n)
	if n.random.IntN(2) == 0 {
		n.DropCut()
	}
	n.Heal()
	n.StartAll()
	healed := time.Now()
	n.awaitProgress()
	if n.random.IntN(3) > 0 { // otherwise the next fault may begin while a replica catches up
		n.compareTiered()
		n.awaitUploads()
		testcluster.Await(n.t, "a transfer is committed", func() error { return n.ledger.committedSince(healed) })
		n.hold(0, 0.5)
	}
	n.counts[f.name]++
}

func (n *nemesis) chooseVictims() {
	if n.Options.Quorum {
		n.WaitVoters(1, 2, 3)
	}
	n.controller = n.WaitConnected()
	all := n.controller.WaitFor(topic, "every partition has a leader", func(p testcluster.Partition) bool { return p.Leader > 0 })
	n.leader = n.Broker(all[n.random.IntN(partitions)].Leader)
	n.follower = n.Others(n.leader)[n.random.IntN(2)]
	n.either = []*testcluster.Broker{n.leader, n.leader, n.follower}[n.random.IntN(3)]
}

func (n *nemesis) awaitProgress() {
	now := time.Now()
	testcluster.Await(n.t, "every partition acknowledges records", func() error { return n.history.ackedSince(now) })
}

// hold waits for a random time between two multiples of the session timeout.
func (n *nemesis) hold(least, most float64) {
	<-time.After(time.Duration((least + n.random.Float64()*(most-least)) * float64(n.Options.Session)))
}

func (n *nemesis) startOneFirst() {
	n.hold(0, 1.2)
	first := []*testcluster.Broker{n.either}
	if n.Options.Quorum { // a start needs a majority
		first = append(first, n.Others(n.either)[n.random.IntN(2)])
	}
	n.StartTogether(first...)
	n.hold(0, 0.5)
}

func (n *nemesis) pause(b *testcluster.Broker, least, most float64) {
	b.Pause()
	n.hold(least, most)
	b.Resume()
}

func (n *nemesis) freezeDisk(b *testcluster.Broker) {
	thaw := b.FreezeDisk()
	n.hold(0.5, 3)
	thaw()
}

// slowDisk causes another fault when a slow disk has stepped aside. It ends with a kill, because the cluster would
// otherwise avoid the disk for longer after each repetition.
func (n *nemesis) slowDisk(b *testcluster.Broker, meanwhile func()) {
	restore := b.SlowDisk(100 * time.Millisecond)
	scenario.AwaitSlowDisks(n.t, n.Others(b)[0], b.ID)
	n.hold(0, 1.5)
	meanwhile()
	n.hold(0.5, 2)
	restore()
	b.Kill()
}

func (n *nemesis) fillDisks(brokers ...*testcluster.Broker) {
	for _, b := range brokers {
		defer b.FillDisk(0)()
	}
	n.hold(1, 3)
}

// pauseServerOnly stops the server's process, while its metadata plugin stays connected to the store.
func (n *nemesis) pauseServerOnly() {
	pid := n.either.Server.PID()
	if err := testenv.Signal(pid, syscall.SIGSTOP); err != nil {
		n.t.Fatal(err)
	}
	n.hold(0.7, 3)
	if err := syscall.Kill(pid, syscall.SIGCONT); err != nil {
		n.t.Fatal(err)
	}
}

// alarm makes running brokers look dead to all others.
func (n *nemesis) alarm(victims ...*testcluster.Broker) {
	for _, b := range victims {
		n.Refuse(b.ID, 1, 2, 3)
	}
}

// replaceUnnoticed replaces a leader that has a valid lease and connected clients.
func (n *nemesis) replaceUnnoticed() {
	n.Cut(n.leader.ID, testcluster.ZooKeeper)
	n.alarm(n.leader)
	n.hold(0.2, 1.2)
}

// loseAnswers makes the leader change the ISR while it gets no answer from the store.
func (n *nemesis) loseAnswers() {
	n.Cut(n.leader.ID, n.follower.ID)
	<-time.After(n.Options.LagMax * 3 / 4)
	n.CutOneWay(testcluster.ZooKeeper, n.leader.ID)
	n.hold(0.4, 1.5)
}

func (n *nemesis) killStores(servers ...testcluster.Store) {
	for _, s := range servers {
		s.Kill()
	}
	n.hold(0.3, 2)
	for _, s := range servers {
		s.Restart()
	}
	for _, s := range servers {
		s.WaitReady()
	}
}

func (n *nemesis) restartInTurn() {
	for _, i := range n.random.Perm(len(n.Brokers)) {
		n.WaitInSync(topic)
		b := n.Brokers[i]
		if code := b.Stop(); code != 0 {
			n.t.Errorf("broker %d ended with exit code %d", b.ID, code)
		}
		b.Start()
		n.awaitProgress()
	}
}
