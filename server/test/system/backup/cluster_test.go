package backup

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestBackupAndRestoreInCluster(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{})
	c.WaitConnected()
	t.Run("a TTL from before it was allowed removes nothing", func(t *testing.T) { keepMessageWithEarlyTTL(t, c) })
	t.Run("increments follow an unclean election", func(t *testing.T) { backUpAcrossUncleanElection(t, c) })
	t.Run("one server is restored into three brokers", func(t *testing.T) { restoreIntoCluster(t, c) })
	t.Run("a backup under load survives a broker", func(t *testing.T) { backUpUnderLoad(t, c) })
	t.Run("the only replica of a partition is down", func(t *testing.T) { loseOnlyReplica(t, c) })
}

// killMeanwhile kills a broker while the CLI runs, as soon as begun is true. The CLI knows only that broker's address.
func killMeanwhile(t *testing.T, b *testcluster.Broker, begun func() bool, args ...string) {
	cmd, out := start(t, append(args, "-s", b.Address)...)
	harness.Eventually(t, "the command has begun", begun)
	_ = cmd.Process.Signal(syscall.SIGSTOP) // on a fast machine it may have ended
	b.Kill()
	_ = cmd.Process.Signal(syscall.SIGCONT)
	if err := cmd.Wait(); err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
	t.Log(out)
	b.Start()
}

func restoreIntoCluster(t *testing.T, c *testcluster.Cluster) {
	from, to, dir := connect(t, harness.Start(t).Client), connect(t, c.URL()), t.TempDir()
	from.run("trunkline topic create a --partitions 6", 0)
	from.fill("a", 12000, 2<<10)
	from.run("trunkline topic trim a/1@77 --yes; set -e; for g in 1 2 3 4; "+
		"do trunkline group create g$g; trunkline group seek g$g a@10$g; done; trunkline backup "+dir, 0)
	killMeanwhile(t, c.Brokers[1], func() bool { return hasWritten(c.Brokers[1], "a") }, "restore", dir)
	for id, p := range c.WaitInSync("a") {
		if len(p.ISR) != 3 {
			t.Errorf("a/%d has the replicas %v", id, p.ISR)
		}
	}
	to.equals(from, "a")
	for g := 1; g <= 4; g++ {
		lag, err := to.GroupLag(patient(t), fmt.Sprint("g", g))
		if must(t, err); len(lag.Partitions) != 6 || int(lag.Partitions[0].Offset) != 100+g {
			t.Errorf("group %d has %+v", g, lag.Partitions)
		}
	}
	from.run("trunkline topic create strict && trunkline backup "+dir, 0)
	to.run("trunkline restore "+dir+" --topic strict --set min.insync=3 && trunkline topic info strict --json", 0, `"min.insync":3`)
}

func backUpUnderLoad(t *testing.T, c *testcluster.Cluster) {
	c.CreateTopic("load", "partitions=4 replicas=3 min.insync=2")
	from, to, dir := connect(t, c.URL()), connect(t, harness.Start(t).Client), t.TempDir()
	from.fill("load", 12000, 2<<10)
	from.run("trunkline group create follower", 0)
	p, err := from.NewProducer()
	must(t, err)
	var mu sync.Mutex
	acknowledged := make(map[trunkline.PartitionID]trunkline.Offset)
	ctx, stop := context.WithCancel(patient(t))
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	load.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if ack, err := p.ProduceSync(ctx, "load", &trunkline.Message{Key: fmt.Append(nil, i), Value: fmt.Append(nil, i)}); err == nil {
				mu.Lock()
				acknowledged[ack.Partition] = ack.Offset
				mu.Unlock()
				_, _ = from.Command(ctx, "GROUP SEEK follower load@latest", nil)
			}
		}
	})
	before := make(map[trunkline.PartitionID]trunkline.Offset)
	harness.Eventually(t, "all partitions have load", func() bool {
		mu.Lock()
		defer mu.Unlock()
		maps.Copy(before, acknowledged)
		return len(before) == 4
	})
	killMeanwhile(t, c.Brokers[0], func() bool { return len(logFiles(dir)) > 0 }, "backup", dir)
	stop()
	to.run("trunkline restore "+dir, 0, "topic load has replicas=1")
	got, want := to.read("load"), from.read("load")
	lag, err := to.GroupLag(patient(t), "follower")
	if must(t, err); len(lag.Partitions) != 4 {
		t.Fatalf("the group has %+v", lag.Partitions)
	}
	for id, last := range before {
		n := len(got[id])
		if n <= int(last) || n > len(want[id]) || !reflect.DeepEqual(got[id], want[id][:n]) {
			t.Errorf("load/%d has %d records of %d, or other ones; %d was acknowledged", id, n, len(want[id]), last)
		}
		if at := int(lag.Partitions[id].Offset); at == 0 || at > n {
			t.Errorf("the group is at %d in load/%d, which has %d records", at, id, n)
		}
	}
	to.equals(from, "a")
}

// loseOnlyReplica expects the metric for the alert, and interrupts a backup that waits for the partition.
func loseOnlyReplica(t *testing.T, c *testcluster.Cluster) {
	c.WaitConnected()
	c.CreateTopic("solo", "partitions=1 replicas=1")
	connect(t, c.URL()).fill("solo", 1, 1)
	dead := c.Broker(c.WaitInSync("solo")[0].Leader)
	other, dir := c.Others(dead)[0], t.TempDir()
	dead.Kill()
	harness.Eventually(t, "one partition counts as leaderless", func() bool {
		return strings.Contains(fetch(t, "http://"+other.Server.HTTP+"/metrics"), "\ntrunkline_leaderless_partitions 1\n")
	})
	cmd, out := start(t, "backup", dir, "--wait", "1h", "-s", other.Address)
	harness.Eventually(t, "the backup has begun", func() bool { _, err := os.Stat(dir + "/backup.json"); return err == nil })
	must(t, cmd.Process.Signal(os.Interrupt))
	if _ = cmd.Wait(); cmd.ProcessState.ExitCode() != 130 || !strings.Contains(out.String(), "The backup is incomplete") {
		t.Errorf("%v:\n%s", cmd.ProcessState, out)
	}
}

// hasWritten reports whether a broker has records of a topic.
func hasWritten(b *testcluster.Broker, topic string) bool {
	segments, _ := filepath.Glob(b.Dir(topic, 0) + "/*.log")
	return slices.ContainsFunc(segments, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.Size() > 0
	})
}
