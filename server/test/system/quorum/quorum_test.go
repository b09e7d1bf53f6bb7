// Package quorum tests the procedures of docs/guides/voters.md with real processes.
package quorum

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// calm has times that a busy machine keeps.
func calm() testcluster.Options {
	return testcluster.Options{Quorum: true, Direct: true, Session: 8 * time.Second, LagMax: 4 * time.Second, PublishTimeout: 10 * time.Second}
}

// start returns a cluster whose topic t has the record "first".
func start(t *testing.T, o testcluster.Options) *testcluster.Cluster {
	t.Parallel()
	c := testcluster.Start(t, o)
	c.CreateTopic("t", "replicas=3 min.insync=2")
	must(t, c.Brokers[0], "SEND t first")
	c.WaitReplicated()
	return c
}

// must repeats a request until it succeeds.
func must(t *testing.T, b *testcluster.Broker, request string) {
	t.Helper()
	testcluster.Await(t, request, func() error {
		if a := b.Ask(request); a.Outcome != testcluster.Acked && !strings.HasPrefix(a.Line, "DATA") {
			return errors.New(a.Line)
		}
		return nil
	})
}

// awaitOutput repeats a command of the CLI until its output has a text.
func awaitOutput(t *testing.T, b *testcluster.Broker, command, text string) {
	t.Helper()
	console := harness.NewConsole(t, b.Address)
	testcluster.Await(t, command, func() error {
		out, _ := console.Run(t, command)
		if strings.Contains(out, "etcd") {
			t.Errorf("the output names etcd:\n%s", out)
		}
		if !strings.Contains(out, text) {
			return fmt.Errorf("no %q in:\n%s", text, out)
		}
		return nil
	})
}

// wantWaiting starts a broker, which must log a reason for waiting, and stops it again.
func wantWaiting(t *testing.T, b *testcluster.Broker, reason string) {
	t.Helper()
	earlier := len(b.Log())
	var starting sync.WaitGroup
	defer starting.Wait()
	starting.Go(func() {
		if b.TryStart() == nil {
			t.Errorf("broker %d has started", b.ID)
		}
	})
	harness.Eventually(t, "the log has "+reason, func() bool { return strings.Contains(b.Log()[earlier:], reason) })
	if err := syscall.Kill(b.Server.PID(), syscall.SIGTERM); err != nil {
		t.Error(err)
	}
}

// wantWorking checks that the metadata can be changed, and that the topic t has kept its record and accepts more.
func wantWorking(t *testing.T, b *testcluster.Broker) {
	t.Helper()
	must(t, b, fmt.Sprintf("TOPIC ALTER t retention.bytes=%d", time.Now().UnixMilli()))
	must(t, b, "SEND t later")
	if records := b.ReadAll("t", 0); records[0].Value != "first" {
		t.Errorf("the topic has %v", records)
	}
}

func stopAll(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	var stops sync.WaitGroup
	for _, b := range c.Brokers {
		stops.Go(func() {
			if code := b.Stop(); code != 0 {
				t.Errorf("broker %d has exited with %d", b.ID, code)
			}
		})
	}
	stops.Wait()
}

func TestVoterReconnectsToBrokersThatRequireTLS(t *testing.T) {
	ca := testcert.NewCA(t)
	o := calm()
	o.Env = ca.Env(ca.Server(t))
	o.TLS = ca.Config()
	c := start(t, o)
	restarted := c.Broker(1)
	restarted.Stop()
	restarted.Start()
	c.WaitVoters(1, 2, 3)
	wantWorking(t, restarted)
}

func TestVoterReturnsWithWipedOrOldDirectory(t *testing.T) {
	c := start(t, calm())
	wiped := c.LeadingVoter()
	wiped.Wipe()
	wantWorking(t, c.Others(wiped)[0])
	awaitOutput(t, c.Others(wiped)[0], "trunkline doctor", fmt.Sprintf("the voter on broker %d is unreachable", wiped.ID))
	wiped.Start()
	c.WaitVoters(1, 2, 3)
	c.WaitReplicated()

	restored := c.Others(c.LeadingVoter())[0]
	restored.Stop()
	old := testcluster.Backup(t, restored.Data)
	restored.Start()
	wantWorking(t, restored)
	c.WaitReplicated()
	restored.Stop()
	testcluster.Restore(t, restored.Data, old)
	restored.Start()
	c.WaitVoters(1, 2, 3)
	c.WaitReplicated()
	c.Others(restored)[0].Kill()
	wantWorking(t, restored)
}

func TestRestoredVoterFormsNoMajorityWithALaggingVoter(t *testing.T) {
	c := start(t, calm())
	newest := c.Broker(1)
	restored := c.Broker(2)
	lagging := c.Broker(3)
	stopAll(t, c)
	old := testcluster.Backup(t, restored.Data)
	c.StartTogether(newest, restored)
	harness.Eventually(t, "the topic is created", func() bool { return strings.Contains(newest.Ask("TOPIC CREATE later").Line, "EXISTS") })
	testcluster.Kill(newest, restored)
	testcluster.Restore(t, restored.Data, old)

	var starting sync.WaitGroup
	starting.Go(func() { c.StartTogether(restored, lagging) })
	harness.Eventually(t, "the copy waits", func() bool { return strings.Contains(lagging.Log(), "its data directory is a copy") })
	newest.Start()
	starting.Wait()
	c.WaitVoters(1, 2, 3)
	c.WaitInSync("later")
}

func TestAllVotersStartOnCopiedDirectories(t *testing.T) {
	c := start(t, calm())
	stopAll(t, c)
	for _, b := range c.Brokers {
		testcluster.Restore(t, b.Data, testcluster.Backup(t, b.Data))
	}
	c.StartAll()
	c.WaitVoters(1, 2, 3)
	c.WaitReplicated()
	first := c.Broker(1)
	if !strings.Contains(first.Log()+c.Broker(2).Log(), "newer than the copy may be lost") {
		t.Error("the log has no warning")
	}
	stopAll(t, c)
	c.StartTogether(first, c.Broker(3)) // their files count as originals now
	must(t, first, "TOPIC ALTER t retention.time=1d")
}

func TestThreeVotersBecomeFiveAndAreRemoved(t *testing.T) {
	o := calm()
	o.Env = []string{"TRUNKLINE_CLUSTER_BALANCE=off"}
	c := start(t, o)
	c.SetVoters(append(c.Others(c.LeadingVoter()), c.Prepare())...) // the leader and the new voter do not list each other
	c.StartAll()
	c.WaitVoters(1, 2, 3, 4)
	last := c.Prepare()
	c.SetVoters(c.Brokers...)
	c.StartAll()
	c.WaitVoters(1, 2, 3, 4, 5)
	awaitOutput(t, last, "trunkline doctor", "cluster.voters lacks the voter at")

	leader := c.LeadingVoter()
	other := c.Others(leader)[0]
	must(t, other, fmt.Sprint("CLUSTER DRAIN ", leader.ID))
	must(t, other, fmt.Sprint("CLUSTER REMOVE ", leader.ID))
	c.Retire(leader)
	c.WaitReplicated()
	dead := c.Brokers[3]
	dead.Kill()
	awaitOutput(t, other, fmt.Sprint("trunkline cluster restart-check ", other.ID), "lose its majority, with 2 of 4 voters running")
	must(t, other, fmt.Sprint("CLUSTER REMOVE ", dead.ID))
	c.Retire(dead)
	testcluster.Await(t, "a broker may stop", func() error {
		if out, code := harness.NewConsole(t, other.Address).Run(t, fmt.Sprint("trunkline cluster restart-check ", other.ID)); code != "0" {
			return errors.New(out)
		}
		return nil
	})
	other.Stop()
	wantWorking(t, c.Others(other)[0])
}

func TestLostMajorityIsRecoveredFromOneBroker(t *testing.T) {
	c := start(t, calm())
	survivor := c.Broker(2)
	testcluster.Kill(c.Others(survivor)...)
	awaitOutput(t, survivor, "trunkline doctor", "no majority of the voters")
	lost := c.Broker(3)
	old := testcluster.Backup(t, lost.Data)
	for _, b := range c.Others(survivor) {
		b.Wipe()
	}
	lost.SetFlags("--voters", lost.Address) // a mistake, which must not found a second cluster
	wantWaiting(t, lost, "no majority of the voters")
	lost.SetFlags()

	survivor.Stop()
	survivor.SetFlags("--recover-metadata", "--lost-brokers", "1,3")
	survivor.Start()
	must(t, survivor, "CLUSTER CONFIRM")
	must(t, survivor, "CLUSTER ELECT t/0 unclean=true")
	testcluster.Restore(t, lost.Data, old)
	if err := lost.TryStart(); err == nil || !strings.Contains(err.Error(), "as lost") {
		t.Fatalf("start of a lost broker: %v", err)
	}
	lost.Wipe()
	c.StartAll()
	c.WaitVoters(1, 2, 3)
	wantWorking(t, lost)
}

func TestAbandonedRecoveryKeepsVoteAndAllAddressesChange(t *testing.T) {
	c := start(t, calm())
	stopAll(t, c)
	first := c.Broker(1)
	first.SetFlags("--recover-metadata", "--voters", first.Address)
	wantWaiting(t, first, "the recovery waits for the brokers [2 3]")
	for _, b := range c.Brokers {
		b.Address = harness.FreeAddress(t)
		b.SetFlags("--listen", b.Address, "--advertise", b.Address)
	}
	c.SetVoters(c.Brokers...)
	first.Setenv("TRUNKLINE_CLUSTER_OLD_SECRET="+testcluster.Secret, "TRUNKLINE_CLUSTER_SECRET=the next secret of the cluster")
	c.StartTogether(first, c.Broker(2))
	c.StartAll()
	c.WaitVoters(1, 2, 3)
	wantWorking(t, first)
}

func TestStandaloneServerFoundsClusterWhenAllStartTogether(t *testing.T) {
	t.Parallel()
	alone := harness.Start(t)
	must(t, testcluster.BrokerOf(t, alone), "SEND t first")
	if alone.Plugin("voter", "quorum") != 0 {
		t.Error("a server without cluster.voters runs a member")
	}
	alone.Term()

	addresses := []string{harness.FreeAddress(t), harness.FreeAddress(t), harness.FreeAddress(t)}
	slices.Sort(addresses) // without its topics, the last server would not be the founder
	var starts sync.WaitGroup
	var servers []*harness.Server
	for i, data := range []string{t.TempDir(), t.TempDir(), alone.Data} {
		s := harness.Prepare(t, data, "--listen", addresses[i], "--voters", strings.Join(addresses, ","))
		s.Setenv("TRUNKLINE_CLUSTER_SECRET=" + testcluster.Secret)
		servers = append(servers, s)
		t.Cleanup(s.Kill)
		starts.Go(func() {
			if err := s.Launch(); err != nil {
				t.Error(err)
			}
		})
	}
	starts.Wait()
	joined := testcluster.BrokerOf(t, servers[0])
	joined.WaitFor("t", "three replicas are in sync", func(p testcluster.Partition) bool { return len(p.ISR) == 3 })
	servers[2].Kill()
	wantWorking(t, joined)
}

func TestStoppedClusterMovesFromZooKeeperAndBack(t *testing.T) {
	o := calm()
	o.Quorum = false
	c := start(t, o)
	first := c.Broker(1)
	stopAll(t, c)
	c.SetVoters(c.Brokers...)
	first.SetFlags("--zookeeper=", "--voters", first.Address)
	wantWaiting(t, first, "belongs to a cluster whose metadata no reachable voter has")
	c.SetFlags("--zookeeper=", "--recover-metadata")
	c.StartAll()
	c.WaitVoters(1, 2, 3)
	c.CreateTopic("later", "")
	c.SetFlags("--zookeeper=")
	for _, b := range c.Brokers {
		c.WaitReplicated()
		b.Stop()
		b.Start()
	}
	wantWorking(t, first)
	stopAll(t, c)

	c.SetFlags("--voters=", "--recover-metadata")
	c.StartAll()
	c.WaitVoters()
	c.WaitInSync("later")
	wantWorking(t, first)
}

func TestTopicIsDeletedWhenAllDisksAreFull(t *testing.T) {
	o := calm()
	o.DiskBytes = 400 << 20
	c := start(t, o)
	first := c.Broker(1)
	c.CreateTopic("large", "replicas=3")
	fill := testcluster.Produce("large/0", testcluster.Batch(strings.Repeat("x", 500_000)))
	for range 20 {
		must(t, first, fill)
	}
	for _, b := range c.Brokers {
		harness.Eventually(t, "the voter has its reserve", func() bool {
			reserve, err := os.Stat(filepath.Join(b.Data, "meta", "quorum", "reserve"))
			return err == nil && reserve.Size() > 0
		})
		b.FillDisk(0)
	}
	harness.Eventually(t, "publishes fail", func() bool { return first.Ask(fill).Outcome != testcluster.Acked })
	for i := range 100 { // the database must grow
		must(t, first, fmt.Sprintf("TOPIC ALTER large retention.time=%dd", i+1))
	}
	testcluster.Kill(c.Brokers...)
	c.StartAll()
	harness.Eventually(t, "the topic is deleted", func() bool { return strings.Contains(first.Ask("TOPIC DELETE large").Line, "UNKNOWN_TOPIC") })
	wantWorking(t, first)
}

func TestPausedLeaderIsFenced(t *testing.T) {
	c := start(t, calm())
	leader := c.LeadingVoter()
	member := leader.Server.Plugin("voter", "quorum")
	other := c.Others(leader)[0]
	leader.Pause()
	wantWorking(t, other)
	harness.Eventually(t, "its session has ended", func() bool { return strings.Contains(other.Log(), "broker has left") })
	leader.Resume()
	harness.Eventually(t, "the member is killed", func() bool { return !harness.Alive(member) })
	c.WaitVoters(1, 2, 3)
	wantWorking(t, leader)
}
