package cluster

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// defect is a weak setting or a seeded bug with which acknowledged records can be lost.
type defect struct {
	acks, settings string
	rules          string // the rules of package replica that are broken
}

// control is a script of faults that loses records only because of a defect.
type control struct {
	name    string
	defect  defect
	options testcluster.Options
	// script returns the broker whose log counts in the end, or nil if the cluster has taken another course.
	script func(*scene) *testcluster.Broker
}

func controls() []control {
	keepsISR := testcluster.Options{LagMax: 20 * time.Second, PublishTimeout: 2 * time.Second}
	shrinksISR := testcluster.Options{Session: 6 * time.Second, LagMax: time.Second, PublishTimeout: 2 * time.Second}
	return []control{
		{"acks=1", defect{acks: "1"}, keepsISR, (*scene).killLeaderThatIsAhead},
		{"sync=never", defect{settings: "sync=never"}, testcluster.Options{DiskBytes: diskBytes}, (*scene).losePower},
		{"no minimum of replicas", defect{rules: "min-insync,keep-minimum"}, shrinksISR, (*scene).wipeLoneLeader},
		{"wiped replica stays in sync", defect{rules: "withdrawn"}, keepsISR, (*scene).startWipedLeaderFirst},
		{"no divergence check", defect{rules: "check-epoch"}, keepsISR, (*scene).electFormerLeader},
		{"leaving replica does not count", defect{rules: "leaving"}, shrinksISR, (*scene).electLeavingFollower},
		{"joining replica does not count", defect{rules: "joining"}, shrinksISR, (*scene).electJoiningFollower},
	}
}

// attemptsMax limits the runs of a script. On a busy machine a timeout can change its course, so that nothing is lost.
const attemptsMax = 5

func TestControlsReportLoss(t *testing.T) {
	if harness.Race() {
		t.Skip("runs without the race detector")
	}
	for _, c := range controls() {
		lost, ran := false, true
		for attempt := 0; attempt < attemptsMax && ran && !lost; attempt++ {
			ran = false // stays false if the control is skipped, fails or is not selected
			t.Run(c.name, func(t *testing.T) {
				found := c.run(t)
				losses := slices.Concat(found[lostWrite], found[unseen])
				t.Logf("%d acknowledged records are lost: %v", len(losses), losses[:min(1, len(losses))])
				if lost, ran = len(losses) > 0, true; !lost && attempt == attemptsMax-1 {
					t.Errorf("no loss in %d attempts", attemptsMax)
				}
			})
			c.options.Session += c.options.Session / 3
		}
	}
}

func TestControlsLoseNothingWithoutTheirDefects(t *testing.T) {
	if !*soundFlag {
		t.Skip("runs with -sound, as in make chaos-cluster")
	}
	for _, c := range controls() {
		c.defect = defect{}
		t.Run(c.name, func(t *testing.T) { failOn(t, c.run(t)) })
	}
}

// scene is a cluster with one partition, in which a script runs.
type scene struct {
	*testcluster.Cluster
	t       *testing.T
	history *history
	acks    string
	// The roles at the start. The successor follows the leader in the list of replicas.
	leader, successor, third *testcluster.Broker
}

func (c control) run(t *testing.T) findings {
	c.options.Env = []string{"SEEDED_BUGS=" + c.defect.rules, testcluster.NoSilenceTimeout} // the scripts choose the leaders
	s := &scene{Cluster: testcluster.Start(t, c.options), t: t, history: newHistory(), acks: cmp.Or(c.defect.acks, "all")}
	s.CreateTopic(topic, "partitions=1 replicas=3 min.insync=2 "+c.defect.settings)
	s.publish(s.Brokers[0])
	p := s.WaitInSync(topic)[0]
	at := slices.Index(p.Replicas, p.Leader)
	s.leader, s.successor, s.third = s.Broker(p.Leader), s.Broker(p.Replicas[(at+1)%3]), s.Broker(p.Replicas[(at+2)%3])
	if survivor := c.script(s); survivor != nil {
		// The log is read from its files, because a leader without followers may serve no reader.
		_, records := survivor.Copy(topic, 0)
		s.history.setFinal(0, records)
	} else {
		t.Log("the script could not be completed")
	}
	return s.history.check()
}

// publish retries until a record is acknowledged by all in-sync replicas.
func (s *scene) publish(b *testcluster.Broker) {
	testcluster.Await(s.t, "a record is acknowledged", func() error { return s.history.sendOne(b, 0, "all") })
}

// tryPublish publishes at the first leader, which acknowledges only because of the defect.
func (s *scene) tryPublish() {
	for end := time.Now().Add(s.Options.Session); s.history.sendOne(s.leader, 0, s.acks) != nil && time.Now().Before(end); {
		<-time.After(50 * time.Millisecond)
	}
}

// elect kills the other brokers and returns b when it leads. It returns nil if b is not in sync.
func (s *scene) elect(b *testcluster.Broker) *testcluster.Broker {
	testcluster.Kill(s.Others(b)...)
	s.DropCut()
	s.Heal()
	decided := func(p testcluster.Partition) bool {
		return p.Leader == b.ID || p.Leader < 0 && !slices.Contains(p.ISR, b.ID)
	}
	if b.WaitFor(topic, "the election has ended", decided)[0].Leader != b.ID {
		return nil
	}
	return b
}

// currentLeader starts all brokers and returns the leader.
func (s *scene) currentLeader() *testcluster.Broker {
	s.StartAll()
	s.publish(s.leader)
	return s.Broker(s.WaitInSync(topic)[0].Leader)
}

func (s *scene) killLeaderThatIsAhead() *testcluster.Broker {
	s.CutFromPeers(s.leader)
	s.tryPublish()
	s.leader.Kill()
	s.DropCut()
	s.Heal()
	s.publish(s.successor)
	return s.currentLeader()
}

func (s *scene) losePower() *testcluster.Broker {
	s.publish(s.leader)
	testcluster.PowerLoss(s.Brokers...)
	return s.currentLeader()
}

func (s *scene) wipeLoneLeader() *testcluster.Broker {
	s.CutFromPeers(s.leader)
	s.tryPublish()
	s.leader.Wipe()
	return s.successor // both followers have the same records
}

func (s *scene) startWipedLeaderFirst() *testcluster.Broker {
	testcluster.Kill(s.Brokers...)
	s.leader.Wipe()
	s.ZooKeepers[0].WaitNoEphemerals() // otherwise a dead broker that is still registered may be elected
	s.leader.Start()
	for end := time.Now().Add(3 * s.Options.Session); time.Now().Before(end); <-time.After(50 * time.Millisecond) {
		if s.history.sendOne(s.leader, 0, "1") == nil { // only a leader acknowledges
			return s.leader
		}
	}
	return s.currentLeader()
}

func (s *scene) electFormerLeader() *testcluster.Broker {
	s.CutFromPeers(s.leader)
	_ = s.history.sendOne(s.leader, 0, "all") // times out, and stays in the leader's log
	s.leader.Kill()
	s.DropCut()
	s.Heal()
	s.publish(s.successor)
	s.currentLeader()
	return s.elect(s.leader)
}

func (s *scene) electLeavingFollower() *testcluster.Broker {
	s.Cut(s.leader.ID, s.successor.ID, testcluster.ZooKeeper)
	s.tryPublish()
	return s.elect(s.successor)
}

func (s *scene) electJoiningFollower() *testcluster.Broker {
	s.Cut(s.leader.ID, s.successor.ID)
	s.publish(s.leader) // removes the successor from the ISR
	hasJoined := func() bool {
		all, err := s.third.Partitions(topic)
		return err == nil && slices.Contains(all[0].ISR, s.successor.ID)
	}
	s.third.WaitFor(topic, "the successor has left", func(p testcluster.Partition) bool { return !slices.Contains(p.ISR, s.successor.ID) })
	// ZooKeeper refuses the request if the leader's mark has advanced just before. Then the leader needs that answer.
	for !hasJoined() {
		s.CutAnswersAfter(s.leader.ID, testcluster.ZooKeeper, `"isr"`)
		s.Heal()
		harness.Eventually(s.t, "the leader changes an ISR", func() bool { return s.IsCut(testcluster.ZooKeeper, s.leader.ID) || hasJoined() })
		for end := time.Now().Add(s.Options.Session / 8); !hasJoined() && time.Now().Before(end); {
			<-time.After(10 * time.Millisecond)
		}
	}
	s.Cut(s.leader.ID, s.successor.ID)
	s.tryPublish()
	return s.elect(s.successor)
}
