package replication

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func (c *trouble) must(b *testcluster.Broker, request string) testcluster.Answer {
	c.t.Helper()
	return c.await("+OK", func() testcluster.Answer { return b.Ask(request) })
}

// awaitOutput repeats a command of the client until its exit code and output are as expected.
func (c *trouble) awaitOutput(b *testcluster.Broker, command, code string, texts ...string) {
	c.t.Helper()
	console := harness.NewConsole(c.t, b.Address)
	testcluster.Await(c.t, command, func() error {
		out, got := console.Run(c.t, command)
		if err := hasAll(out, texts...); got != code || err != nil {
			return fmt.Errorf("exit code %s, want %s: %v\n%s", got, code, err, out)
		}
		return nil
	})
}

// awaitPage waits until an HTTP page has a status and some texts.
func (c *trouble) awaitPage(b *testcluster.Broker, path string, status int, texts ...string) {
	c.t.Helper()
	testcluster.Await(c.t, path, func() error {
		got, err := http.Get("http://" + b.Server.HTTP + path)
		if err != nil {
			return err
		}
		defer func() { _ = got.Body.Close() }()
		body, _ := io.ReadAll(got.Body)
		if got.StatusCode != status {
			return fmt.Errorf("status %d: %s", got.StatusCode, body)
		}
		return hasAll(string(body), texts...)
	})
}

func hasAll(text string, parts ...string) error {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return fmt.Errorf("%q is not in %q", part, text[max(0, len(text)-2000):])
		}
	}
	return nil
}

// wantRefusal checks that a broker does not start, and that the last line of its log has some texts.
func (c *trouble) wantRefusal(b *testcluster.Broker, texts ...string) {
	c.t.Helper()
	err := b.TryStart()
	if err == nil {
		c.t.Fatalf("broker %d has started", b.ID)
	}
	log := strings.TrimSpace(err.Error())
	if err := hasAll(log[strings.LastIndexByte(log, '\n'):], texts...); err != nil {
		c.t.Error(err)
	}
}

// singleOn creates a topic with one replica and a partition on each broker, and returns the number of b's.
func (c *trouble) singleOn(b *testcluster.Broker, settings string) (partition int) {
	c.t.Helper()
	c.CreateTopic("single", "partitions=6 replicas=1 "+settings)
	for i, p := range c.WaitInSync("single") {
		if p.Leader == b.ID {
			return i
		}
	}
	c.t.Fatalf("broker %d has no partition", b.ID)
	return 0
}

func TestLostMetadataCountAsAwayUntilTheyAreBack(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	older := testcluster.Backup(t, c.ZooKeepers[0].Data())
	c.CreateTopic("later", "")
	c.must(c.leader, "SEND later x")
	var right []string
	for _, lost := range []struct{ backup, text string }{{"", "is empty"}, {older, "has older metadata"}} {
		if before := c.ReplaceZooKeeper(lost.backup); right == nil {
			right = before
		}
		for _, b := range c.Brokers {
			c.awaitPage(b, "/metrics", 200, `trunkline_problems{kind="metadata_lost"} 1`, "trunkline_metadata_up 0")
		}
		c.awaitOutput(c.third, "trunkline doctor", "10", lost.text, "chroot /trunkline", "--recover-metadata")
		c.must(c.third, "SEND later y")
		c.publish(c.follower)
		if a := c.leader.Ask("TOPIC CREATE more"); !strings.Contains(a.Line, "METADATA_UNAVAILABLE") {
			t.Errorf("a topic is created: %q", a.Line)
		}
	}
	c.third.Kill()
	c.wantRefusal(c.third, "has older metadata", "chroot /trunkline", "bring its newest data back", "--recover-metadata")
	c.ReplaceZooKeeper(right...)
	c.verify()
	c.CreateTopic("more", "")
	if records := c.third.ReadAll("later", 0); len(records) != 3 {
		t.Errorf("the later topic has %v", records)
	}
}

func TestMetadataAreRecoveredFromTheBrokers(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	own := c.singleOn(c.leader, "retention.time=365d")
	c.must(c.third, fmt.Sprintf("SEND single/%d kept", own))
	c.awaitOutput(c.third, "trunkline sub single --group g -c 1", "0", "kept")
	c.WaitReplicated()
	c.third.Kill() // its log and its copy of the metadata are the oldest
	c.publish(c.leader)
	c.must(c.leader, "TOPIC CREATE last")
	epoch := c.leader.WaitFor("t", "it is known", func(testcluster.Partition) bool { return true })[0].Epoch
	testcluster.Kill(c.Brokers...)
	c.ReplaceZooKeeper()
	c.wantRefusal(c.leader, "is empty", "correct the address or the chroot", "--recover-metadata")

	c.SetFlags("--recover-metadata")
	var first sync.WaitGroup
	first.Go(func() { _ = c.third.TryStart() })
	harness.Eventually(t, "the first broker waits for the others", func() bool { return strings.Contains(c.third.Server.Stderr(), "the recovery waits for") })
	c.StartAll()
	first.Wait()
	c.verify()
	if now := c.WaitInSync("t")[0].Epoch; now <= epoch {
		t.Errorf("epoch %d follows %d", now, epoch)
	}
	c.must(c.third, "SEND last x")
	c.must(c.third, fmt.Sprintf("SEND single/%d next", own))
	c.awaitOutput(c.third, "trunkline topic info single --json", "0", "365d")
	c.awaitOutput(c.third, "trunkline sub single --group g -c 1", "0", "next")
	c.WaitReplicated()
	c.awaitOutput(c.third, "trunkline doctor", "0")

	// The flag is forgotten in the configuration.
	c.third.Stop()
	c.third.Start()
	testcluster.Kill(c.Brokers...)
	c.ReplaceZooKeeper()
	c.wantRefusal(c.third, "a second recovery needs a start without that flag")
}

func TestRecoveryWithoutABrokerPausesRetention(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	lost := c.singleOn(c.third, "")
	c.CreateTopic("short", "retention.time=10s")
	c.must(c.leader, "SEND short x")
	testcluster.Kill(c.Brokers...)
	c.ReplaceZooKeeper()
	c.SetFlags("--recover-metadata", "--lost-brokers", fmt.Sprint(c.third.ID))
	var starts sync.WaitGroup
	starts.Go(func() { _ = c.follower.TryStart() })
	c.leader.Start()
	starts.Wait()
	c.publish(c.leader)
	c.wantRefusal(c.third, "has given up", "empty directory")

	c.third.Wipe()
	c.SetFlags()
	c.verify()
	c.must(c.leader, "TOPIC ALTER short retention.time=1s")
	c.awaitOutput(c.third, "trunkline doctor", "10", "retention is paused", "trunkline cluster confirm", "elect --unclean")
	c.awaitOutput(c.leader, fmt.Sprintf("trunkline cluster elect --unclean single/%d", lost), "0", "from offset 0 on")
	c.must(c.leader, fmt.Sprintf("SEND single/%d x", lost))
	// A new segment shows that retention has looked at the old one.
	harness.Eventually(t, "the segment has ended", func() bool {
		_, err := os.Stat(filepath.Join(c.leader.Dir("short", 0), "00000000000000000001.log"))
		return err == nil
	})
	if records := c.leader.ReadAll("short", 0); len(records) != 1 {
		t.Errorf("retention has left %v", records)
	}
	c.awaitOutput(c.third, "trunkline cluster confirm", "0", "retention continues")
	c.awaitOutput(c.leader, "trunkline topic info short --json", "0", `"log_start":1`)
}

// alterWithoutThird gives two brokers copies that are newer than an earlier backup. Each is asked, because the others
// save their copies later.
func (c *trouble) alterWithoutThird() {
	c.must(c.follower, "TOPIC ALTER t retention.time=364d")
	c.must(c.leader, "TOPIC ALTER t retention.time=365d")
}

func TestBrokerThatWasDownLearnsOfAnOlderStore(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	c.third.Stop()
	c.publish(c.leader)
	older := testcluster.Backup(t, c.ZooKeepers[0].Data())
	c.alterWithoutThird()
	c.ReplaceZooKeeper(older)
	for _, b := range c.Others(c.third) {
		c.awaitPage(b, "/metrics", 200, `trunkline_problems{kind="metadata_lost"} 1`)
	}
	c.publish(c.leader)
	if err := c.third.TryStart(); err == nil { // it was faster than the objections
		c.awaitPage(c.third, "/metrics", 200, `trunkline_problems{kind="metadata_lost"} 1`)
	}
	testcluster.Kill(c.Brokers...)
	c.wantRefusal(c.third, "has older metadata")
	c.SetFlags("--recover-metadata")
	c.StartAll()
	c.verify()
	c.awaitOutput(c.third, "trunkline topic info t --json", "0", "365d")
}

func TestRecoveryFromDivergedCopiesTakesThatOfMostBrokers(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	c.third.Stop()
	c.publish(c.leader)
	older := testcluster.Backup(t, c.ZooKeepers[0].Data())
	c.alterWithoutThird()
	testcluster.Kill(c.Brokers...)
	c.ReplaceZooKeeper(older)
	for range 4 { // each start and stop advances its mark
		c.third.Start()
		c.third.Stop()
	}
	c.third.Start()
	for _, b := range c.Others(c.third) {
		c.wantRefusal(b, "has older metadata")
	}
	c.awaitPage(c.third, "/metrics", 200, `trunkline_problems{kind="metadata_lost"} 1`)
	c.third.Kill()
	c.ReplaceZooKeeper()
	c.SetFlags("--recover-metadata")
	c.StartAll()
	c.verify()
	c.awaitOutput(c.third, "trunkline topic info t --json", "0", "365d")
	c.awaitOutput(c.third, "trunkline doctor", "0", "retention is paused")
}

func TestRecoveryWithoutMostBrokersElectsNoOne(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	c.third.Kill()
	c.publish(c.leader)
	c.ReplaceZooKeeper()
	c.SetFlags("--recover-metadata", "--lost-brokers", fmt.Sprintf("%d,%d", c.leader.ID, c.follower.ID))
	var start sync.WaitGroup
	start.Go(func() { _ = c.third.TryStart() })
	harness.Eventually(t, "the recovery waits", func() bool { return strings.Contains(c.third.Server.Stderr(), "is named as lost, but runs") })
	testcluster.Kill(c.Others(c.third)...)
	start.Wait()
	c.awaitOutput(c.third, "trunkline cluster elect --unclean t/0 --dry-run", "0", "would be lost")
	c.await("-ERR STORAGE_UNAVAILABLE", func() testcluster.Answer {
		return c.third.Ask(testcluster.Produce("t/0 acks=1", testcluster.Batch("x")))
	})
	c.wantRefusal(c.leader, "if that was a mistake, recover again")

	c.third.Wipe()
	c.ReplaceZooKeeper()
	c.SetFlags("--recover-metadata", "--lost-brokers", fmt.Sprint(c.third.ID))
	start.Go(func() { _ = c.follower.TryStart() })
	c.leader.Start()
	start.Wait()
	c.SetFlags()
	c.verify()
}

func TestCopyOfADirectoryIsRefusedOrFetchedAgain(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	b := c.leader
	own := c.singleOn(b, "")
	send := fmt.Sprintf("SEND single/%d x", own)
	c.must(b, send)
	b.Pause()
	older := testcluster.Backup(t, b.Server.Data) // a snapshot, which no later start distinguishes
	b.Resume()
	clone := harness.Prepare(t, testcluster.Backup(t, older), "--zookeeper", c.ZooKeepers[0].Address)
	if err := clone.Launch(); err == nil {
		clone.Kill()
		t.Fatal("the copy has started beside its original")
	} else if err := hasAll(err.Error(), "is a copy of its directory"); err != nil {
		t.Error(err)
	}
	c.must(b, send)
	c.publish(b)
	b.Stop()
	testcluster.Kill(c.Brokers...)

	testcluster.Restore(t, b.Server.Data, older)
	b.Start()
	c.verify()
	c.await("-ERR STORAGE_UNAVAILABLE", func() testcluster.Answer { return c.third.Ask(send) })
	c.awaitOutput(c.third, "trunkline doctor", "10", "older or replaced data directory")
	c.awaitOutput(c.third, fmt.Sprintf("trunkline cluster elect --unclean single/%d --dry-run", own), "0", "from offset 1 on would be lost")
	c.await("-ERR STORAGE_UNAVAILABLE", func() testcluster.Answer { return b.Ask(send) })
	c.awaitOutput(c.third, fmt.Sprintf("trunkline cluster elect --unclean single/%d", own), "0", "from offset 1 on are lost")
	if a := c.must(c.third, send); a.Offset != 1 {
		t.Errorf("after the election: %q", a.Line)
	}
}

func TestBrokerEndsWhenACopyHasTakenItsPlace(t *testing.T) {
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
	same := harness.Prepare(t, t.TempDir(), "--zookeeper", c.ZooKeepers[0].Address, "--advertise", c.leader.Address, "--broker-id", "4")
	same.Setenv(env)
	if err := same.Launch(); err == nil {
		same.Kill()
		t.Fatal("two brokers have one address")
	} else if err := hasAll(err.Error(), "runs with the same address", "advertise"); err != nil {
		t.Error(err)
	}

	// The refusal has not fixed its number. No program listens at the next address.
	same.Flags = []string{"--broker-id", "5", "--advertise", harness.FreeAddress(t)}
	same.Restart()
	t.Cleanup(same.Kill)
	c.awaitPage(&testcluster.Broker{Server: same}, "/readyz", 503, "no other broker reaches broker 5")
	if got := same.Dial().Ask("TOPIC CREATE here"); !strings.Contains(got, "no other broker reaches") {
		t.Errorf("a topic is created there: %q", got)
	}
	c.awaitOutput(c.leader, "trunkline doctor", "10", "in its advertise")
	c.awaitPage(c.leader, "/readyz", 200)
}
