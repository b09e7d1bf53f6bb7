package replication

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

// wantRefusal checks that a broker does not start, and that the last line of its log has some texts.
func (c fixture) wantRefusal(b *testcluster.Broker, texts ...string) {
	c.T.Helper()
	err := b.TryStart()
	if err == nil {
		c.T.Fatalf("broker %d has started", b.ID)
	}
	log := strings.TrimSpace(err.Error())
	if err := trouble.HasAll(log[strings.LastIndexByte(log, '\n'):], texts...); err != nil {
		c.T.Error(err)
	}
}

// singleOn creates a topic with one replica and a partition on each broker, and returns the number of b's.
func (c fixture) singleOn(b *testcluster.Broker, settings string) (partition int) {
	c.T.Helper()
	c.CreateTopic("single", "partitions=6 replicas=1 "+settings)
	for i, p := range c.WaitInSync("single") {
		if p.Leader == b.ID {
			return i
		}
	}
	c.T.Fatalf("broker %d has no partition", b.ID)
	return 0
}

func TestLostMetadataIsUnavailableUntilRestored(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	older := testcluster.Backup(t, c.ZooKeepers[0].Data())
	c.CreateTopic("later", "")
	c.Must(c.Leader, "SEND later x")
	var right []string
	for _, lost := range []struct{ backup, text string }{{"", "is empty"}, {older, "has older metadata"}} {
		if before := c.ReplaceZooKeeper(lost.backup); right == nil {
			right = before
		}
		for _, b := range c.Brokers {
			c.AwaitPage(b, "/metrics", 200, `trunkline_problems{kind="metadata_lost"} 1`, "trunkline_metadata_up 0")
		}
		c.awaitOutput(c.Third, "trunkline doctor", "10", lost.text, "chroot /trunkline", "--recover-metadata")
		c.Must(c.Third, "SEND later y")
		c.Publish(c.Follower)
		if a := c.Leader.Ask("TOPIC CREATE more"); !strings.Contains(a.Line, "METADATA_UNAVAILABLE") {
			t.Errorf("a topic is created: %q", a.Line)
		}
	}
	c.Third.Kill()
	c.wantRefusal(c.Third, "has older metadata", "chroot /trunkline", "bring its newest data back", "--recover-metadata")
	c.ReplaceZooKeeper(right...)
	c.Verify()
	c.CreateTopic("more", "")
	if records := c.Third.ReadAll("later", 0); len(records) != 3 {
		t.Errorf("the later topic has %v", records)
	}
}

func TestMetadataAreRecoveredFromTheBrokers(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	own := c.singleOn(c.Leader, "retention.time=365d")
	c.Must(c.Third, fmt.Sprintf("SEND single/%d kept", own))
	c.awaitOutput(c.Third, "trunkline sub single --group g -c 1", "0", "kept")
	c.WaitReplicated()
	c.Third.Kill() // its log and its copy of the metadata are the oldest
	c.Publish(c.Leader)
	c.Must(c.Leader, "TOPIC CREATE last")
	epoch := c.Leader.WaitFor("t", "it is known", func(testcluster.Partition) bool { return true })[0].Epoch
	testcluster.Kill(c.Brokers...)
	c.ReplaceZooKeeper()
	c.wantRefusal(c.Leader, "is empty", "correct the address or the chroot", "--recover-metadata")

	c.SetFlags("--recover-metadata")
	var first sync.WaitGroup
	first.Go(func() { _ = c.Third.TryStart() })
	harness.Eventually(t, "the first broker waits for the others", func() bool { return strings.Contains(c.Third.Log(), "the recovery waits for") })
	c.StartAll()
	first.Wait()
	c.Verify()
	if now := c.WaitInSync("t")[0].Epoch; now <= epoch {
		t.Errorf("epoch %d follows %d", now, epoch)
	}
	c.Must(c.Third, "SEND last x")
	c.Must(c.Third, fmt.Sprintf("SEND single/%d next", own))
	c.awaitOutput(c.Third, "trunkline topic info single --json", "0", "365d")
	c.awaitOutput(c.Third, "trunkline sub single --group g -c 1", "0", "next")
	c.WaitReplicated()
	c.awaitOutput(c.Third, "trunkline doctor", "0")

	// The flag is forgotten in the configuration.
	c.Third.Stop()
	c.Third.Start()
	testcluster.Kill(c.Brokers...)
	c.ReplaceZooKeeper()
	c.wantRefusal(c.Third, "a second recovery needs a start without that flag")
}

func TestRecoveryWithoutABrokerPausesRetention(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	lost := c.singleOn(c.Third, "")
	c.CreateTopic("short", "retention.time=10s")
	c.Must(c.Leader, "SEND short x")
	testcluster.Kill(c.Brokers...)
	c.ReplaceZooKeeper()
	c.SetFlags("--recover-metadata", "--lost-brokers", fmt.Sprint(c.Third.ID))
	var starts sync.WaitGroup
	starts.Go(func() { _ = c.Follower.TryStart() })
	c.Leader.Start()
	starts.Wait()
	c.Publish(c.Leader)
	c.wantRefusal(c.Third, "has given up", "empty directory")

	c.Third.Wipe()
	c.SetFlags()
	c.Verify()
	c.Must(c.Leader, "TOPIC ALTER short retention.time=1s")
	c.awaitOutput(c.Third, "trunkline doctor", "10", "retention is paused", "access rules", "trunkline cluster confirm", "elect --unclean")
	for _, b := range c.Brokers { // also those that have no replica of it
		c.awaitOutput(b, "trunkline cluster elect --unclean --all --dry-run", "0", fmt.Sprintf("would lead single/%d", lost))
	}
	c.awaitOutput(c.Leader, "trunkline cluster elect --unclean --all", "0", fmt.Sprintf("leads single/%d", lost), "from offset 0 on")
	c.Must(c.Leader, fmt.Sprintf("SEND single/%d x", lost))
	// A new segment shows that retention has looked at the old one.
	harness.Eventually(t, "the segment has ended", func() bool {
		_, err := os.Stat(filepath.Join(c.Leader.Dir("short", 0), "00000000000000000001.log"))
		return err == nil
	})
	if records := c.Leader.ReadAll("short", 0); len(records) != 1 {
		t.Errorf("retention has left %v", records)
	}
	c.awaitOutput(c.Third, "trunkline cluster confirm", "0", "retention continues", "old passwords")
	c.awaitOutput(c.Leader, "trunkline topic info short --json", "0", `"log_start":1`)
}

// alterWithoutThird gives two brokers copies that are newer than an earlier backup. Each is asked, because the others
// save their copies later.
func (c fixture) alterWithoutThird() {
	c.Must(c.Follower, "TOPIC ALTER t retention.time=364d")
	c.Must(c.Leader, "TOPIC ALTER t retention.time=365d")
}

func TestBrokerThatWasDownLearnsOfAnOlderStore(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	c.Third.Stop()
	c.Publish(c.Leader)
	older := testcluster.Backup(t, c.ZooKeepers[0].Data())
	c.alterWithoutThird()
	c.ReplaceZooKeeper(older)
	for _, b := range c.Others(c.Third) {
		c.AwaitPage(b, "/metrics", 200, `trunkline_problems{kind="metadata_lost"} 1`)
	}
	c.Publish(c.Leader)
	if err := c.Third.TryStart(); err == nil { // it was faster than the objections
		c.AwaitPage(c.Third, "/metrics", 200, `trunkline_problems{kind="metadata_lost"} 1`)
	}
	testcluster.Kill(c.Brokers...)
	c.wantRefusal(c.Third, "has older metadata")
	c.SetFlags("--recover-metadata")
	c.StartAll()
	c.Verify()
	c.awaitOutput(c.Third, "trunkline topic info t --json", "0", "365d")
}

func TestRecoveryFromDivergedCopiesUsesMajorityCopy(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	c.Third.Stop()
	c.Publish(c.Leader)
	older := testcluster.Backup(t, c.ZooKeepers[0].Data())
	c.alterWithoutThird()
	testcluster.Kill(c.Brokers...)
	c.ReplaceZooKeeper(older)
	for range 4 { // each start and stop advances its mark
		c.Third.Start()
		c.Third.Stop()
	}
	c.Third.Start()
	for _, b := range c.Others(c.Third) {
		c.wantRefusal(b, "has older metadata")
	}
	c.AwaitPage(c.Third, "/metrics", 200, `trunkline_problems{kind="metadata_lost"} 1`)
	c.Third.Kill()
	c.ReplaceZooKeeper()
	c.SetFlags("--recover-metadata")
	c.StartAll()
	c.Verify()
	c.awaitOutput(c.Third, "trunkline topic info t --json", "0", "365d")
	c.awaitOutput(c.Third, "trunkline doctor", "0", "retention is paused")
}

func TestRecoveryWithoutMajorityElectsNoLeader(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	c.Third.Kill()
	c.Publish(c.Leader)
	c.ReplaceZooKeeper()
	c.SetFlags("--recover-metadata", "--lost-brokers", fmt.Sprintf("%d,%d", c.Leader.ID, c.Follower.ID))
	var start sync.WaitGroup
	start.Go(func() { _ = c.Third.TryStart() })
	harness.Eventually(t, "the recovery waits", func() bool { return strings.Contains(c.Third.Log(), "is named as lost, but runs") })
	testcluster.Kill(c.Others(c.Third)...)
	start.Wait()
	c.awaitOutput(c.Third, "trunkline cluster elect --unclean t/0 --dry-run", "0", "would be lost")
	c.Await("-ERR STORAGE_UNAVAILABLE", func() testcluster.Answer {
		return c.Third.Ask(testcluster.Produce("t/0 acks=1", testcluster.Batch("x")))
	})
	c.wantRefusal(c.Leader, "if that was a mistake, recover again")

	c.Third.Wipe()
	c.ReplaceZooKeeper()
	c.SetFlags("--recover-metadata", "--lost-brokers", fmt.Sprint(c.Third.ID))
	start.Go(func() { _ = c.Follower.TryStart() })
	c.Leader.Start()
	start.Wait()
	c.SetFlags()
	c.Verify()
}

func TestCopyOfADirectoryIsRefusedOrFetchedAgain(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	b := c.Leader
	own := c.singleOn(b, "")
	send := fmt.Sprintf("SEND single/%d x", own)
	c.Must(b, send)
	b.Pause()
	older := testcluster.Backup(t, b.Data) // a snapshot, which no later start distinguishes
	b.Resume()
	clone := harness.Prepare(t, testcluster.Backup(t, older), "--zookeeper", c.ZooKeepers[0].Address)
	if err := clone.Launch(); err == nil {
		clone.Kill()
		t.Fatal("the copy has started beside its original")
	} else if err := trouble.HasAll(err.Error(), "is a copy of its directory"); err != nil {
		t.Error(err)
	}
	c.Must(b, send)
	c.Publish(b)
	b.Stop()
	testcluster.Kill(c.Brokers...)

	testcluster.Restore(t, b.Data, older)
	b.Start()
	c.Verify()
	c.Await("-ERR STORAGE_UNAVAILABLE", func() testcluster.Answer { return c.Third.Ask(send) })
	c.awaitOutput(c.Third, "trunkline doctor", "10", "older or replaced data directory")
	c.awaitOutput(c.Third, fmt.Sprintf("trunkline cluster elect --unclean single/%d --dry-run", own), "0", "from offset 1 on would be lost")
	c.Await("-ERR STORAGE_UNAVAILABLE", func() testcluster.Answer { return b.Ask(send) })
	c.awaitOutput(c.Third, fmt.Sprintf("trunkline cluster elect --unclean single/%d", own), "0", "from offset 1 on are lost")
	if a := c.Must(c.Third, send); a.Offset != 1 {
		t.Errorf("after the election: %q", a.Line)
	}
}

func TestBrokerExitsWhenReplacedByACopy(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	original := harness.Start(t, "--zookeeper", c.ZooKeepers[0].Address)
	thaw := original.Freeze()
	clone := harness.StartOn(t, testcluster.Backup(t, original.Data), "--zookeeper", c.ZooKeepers[0].Address)
	thaw()
	if code := original.Wait(); code != 1 || !strings.Contains(original.Stderr(), "has taken the place of this one") {
		t.Errorf("the original has ended with %d:\n%s", code, original.Stderr())
	}
	if got := clone.Dial().Ask("SEND t x"); !strings.HasPrefix(got, "+OK") {
		t.Errorf("the copy answers %q", got)
	}
}

func TestAddressOfARunningBrokerIsRefused(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	env := "TRUNKLINE_ZOOKEEPER_SESSION=1s"
	same := harness.Prepare(t, t.TempDir(), "--zookeeper", c.ZooKeepers[0].Address, "--advertise", c.Leader.Address, "--broker-id", "4")
	same.Setenv(env)
	if err := same.Launch(); err == nil {
		same.Kill()
		t.Fatal("two brokers have one address")
	} else if err := trouble.HasAll(err.Error(), "runs with the same address", "advertise"); err != nil {
		t.Error(err)
	}

	// The refusal has not fixed its number. No program listens at the next address.
	same.Flags = []string{"--broker-id", "5", "--advertise", harness.FreeAddress(t)}
	same.Restart()
	t.Cleanup(same.Kill)
	c.AwaitPage(testcluster.BrokerOf(t, same), "/readyz", 503, "no other broker reaches broker 5")
	if got := same.Dial().Ask("TOPIC CREATE here"); !strings.Contains(got, "no other broker reaches") {
		t.Errorf("a topic is created there: %q", got)
	}
	c.awaitOutput(c.Leader, "trunkline doctor", "10", "in its advertise")
	c.AwaitPage(c.Leader, "/readyz", 200)
}
