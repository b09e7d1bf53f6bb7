package cluster

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// refused starts a server that must end by itself, and returns the reason.
func refused(t *testing.T, data string, args ...string) string {
	t.Helper()
	s := harness.Prepare(t, data, args...)
	err := s.Launch()
	if err == nil {
		s.Kill()
		t.Fatal("the server has started")
	}
	return err.Error()
}

func clusterInfo(s *harness.Server) string {
	c := s.Dial()
	c.Send("CLUSTER INFO\n")
	c.Read()
	return c.Read()
}

func TestInstallationGrowsIntoACluster(t *testing.T) {
	t.Parallel()
	zk := zookeepertest.Start(t)
	data := t.TempDir()
	alone := harness.StartOn(t, data)
	ask(t, alone, "TOPIC CREATE orders partitions=3 retention.time=2d", "+OK orders")
	ask(t, alone, "SEND orders/1 before", "+OK orders/1@0")
	ask(t, alone, "GROUP CREATE billing", "+OK billing")
	if code := alone.Term(); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	first := harness.StartOn(t, data, "--zookeeper", zk.Address)
	second := harness.Start(t, "--zookeeper", zk.Address)
	connected(t, first, second)
	if got := read(t, second, "orders/1", 5); !slices.Equal(got, []string{"before"}) {
		t.Errorf("the second broker reads %q", got)
	}
	ask(t, second, "GROUP ALTER billing start=latest", "+OK billing")
	ask(t, second, "SEND orders/1 after", "+OK orders/1@1")
	ask(t, second, "TOPIC ALTER orders partitions=4 accept_reorder=true", "+OK orders")
	if got := clusterInfo(first); !strings.Contains(got, `"id":2,`) || !strings.Contains(got, `"partitions":3,`) || !strings.Contains(got, `"partitions":1,`) {
		t.Errorf("CLUSTER INFO: %s", got)
	}
	if code := first.Term(); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	if why := refused(t, data); !strings.Contains(why, "belongs to broker 1 of cluster") || !strings.Contains(why, "--zookeeper") {
		t.Errorf("without ZooKeeper: %s", why)
	}
}

func TestBrokersFoundAClusterTogether(t *testing.T) {
	t.Parallel()
	zk := zookeepertest.Start(t)
	brokers := make([]*harness.Server, 3)
	var starts errgroup.Group
	for i := range brokers {
		brokers[i] = harness.Prepare(t, t.TempDir(), "--zookeeper", zk.Address)
		starts.Go(brokers[i].Launch)
	}
	err := starts.Wait()
	for _, b := range brokers {
		t.Cleanup(b.Kill)
	}
	if err != nil {
		t.Fatal(err)
	}
	connected(t, brokers...)
	ask(t, brokers[0], "TOPIC CREATE orders partitions=3", "+OK orders")
}

func TestDirectoryThatDoesNotFitIsRefused(t *testing.T) {
	t.Parallel()
	zk := zookeepertest.Start(t)
	first := harness.Start(t, "--zookeeper", zk.Address)
	data := t.TempDir()
	if why := refused(t, data, "--zookeeper", zk.Address, "--broker-id", "1"); !strings.Contains(why, "another data directory") || !strings.Contains(why, "--broker-id") {
		t.Errorf("a second broker 1: %s", why)
	}
	fifth := harness.Start(t, "--zookeeper", zk.Address, "--broker-id", "5")
	second := harness.StartOn(t, data, "--zookeeper", zk.Address) // as the error says
	connected(t, first, second, fifth)
	if got := second.Dial().Ask("TOPIC CREATE x"); got != "+OK x" {
		t.Error(got)
	}
	data = t.TempDir()
	other := harness.StartOn(t, data)
	ask(t, other, "TOPIC CREATE own", "+OK own")
	other.Kill()
	if why := refused(t, data, "--zookeeper", zk.Address); !strings.Contains(why, "has topics of cluster") || !strings.Contains(why, "own") {
		t.Errorf("a directory with topics: %s", why)
	}
}

// Each successor of the plugin must take over the broker's entry before the session of its predecessor ends. The sessions
// are as long as possible, and the next fault waits for the takeover: otherwise the delays of all starts would add up.
func TestDeathOfTheMetadataPluginIsNotThatOfTheBroker(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "trunkline.yaml")
	if err := os.WriteFile(file, []byte("zookeeper: {session: 20s}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	brokers, store := startOn(t, 2, "--config", file)
	owner := func() metadata.SessionID {
		entry, err := store.Get(t.Context(), catalog.LivePrefix+"1")
		if err != nil {
			t.Fatalf("the entry of broker 1: %v", err)
		}
		return entry.Session
	}
	ask(t, brokers[0], "TOPIC CREATE orders partitions=2", "+OK orders")
	for i := range 5 {
		before := owner()
		if i%2 == 0 {
			brokers[0].KillPlugin("metadata", "zookeeper", syscall.SIGKILL)
		} else {
			ask(t, brokers[0], "PLUGIN RELOAD metadata/zookeeper", "+OK")
		}
		for id := range 2 {
			for _, b := range brokers {
				ask(t, b, fmt.Sprintf("SEND orders/%d x", id), "+OK")
			}
		}
		harness.Eventually(t, "a new session owns the broker's entry", func() bool { return owner() != before })
	}
	harness.Eventually(t, "topics can be created again", func() bool {
		return strings.HasPrefix(brokers[0].Dial().Ask("TOPIC CREATE after"), "+OK")
	})
	if log := brokers[1].Stderr(); strings.Contains(log, "broker has left") {
		t.Errorf("the other broker has noticed: %s", log[strings.Index(log, "broker has left"):])
	}
}

// startShort starts two brokers whose sessions end soon.
func startShort(t *testing.T) ([]*harness.Server, *zookeepertest.Server) {
	t.Helper()
	zk := zookeepertest.Start(t)
	brokers := make([]*harness.Server, 2)
	for i := range brokers {
		brokers[i] = harness.StartIn(t, []string{"TRUNKLINE_ZOOKEEPER_SESSION=1s"}, "--zookeeper", zk.Address)
	}
	connected(t, brokers...)
	return brokers, zk
}

func TestTopicsGoOnWithoutZooKeeper(t *testing.T) {
	t.Parallel()
	brokers, zk := startShort(t)
	ask(t, brokers[0], "TOPIC CREATE orders partitions=2", "+OK orders")
	send := func() {
		for id := range 2 {
			for _, b := range brokers {
				ask(t, b, fmt.Sprintf("SEND orders/%d x", id), "+OK")
			}
		}
	}
	send()
	zk.Kill()
	harness.Eventually(t, "changes are refused", func() bool {
		send()
		return strings.HasPrefix(brokers[1].Dial().Ask("TOPIC CREATE during"), "-ERR METADATA_UNAVAILABLE")
	})
	harness.Eventually(t, "the brokers report it", func() bool {
		return strings.Contains(clusterInfo(brokers[0]), `"metadata_error":"`) && strings.Contains(metrics(t, brokers[1]), "trunkline_metadata_up 0\n")
	})
	zk.Restart()
	harness.Eventually(t, "topics can be created again", func() bool {
		send()
		return strings.HasPrefix(brokers[1].Dial().Ask("TOPIC CREATE after"), "+OK")
	})
	connected(t, brokers...)
	ask(t, brokers[0], "SEND after x", "+OK")
}

func TestPausedBrokerReturns(t *testing.T) {
	t.Parallel()
	brokers, _ := startShort(t)
	ask(t, brokers[0], "TOPIC CREATE orders partitions=2", "+OK orders")
	others := leadersOf(t, brokers[0], "orders")[0] - 1 // partition 0 is on the broker that pauses
	paused, awake := brokers[others], brokers[1-others]
	signal := func(s syscall.Signal) {
		for _, pid := range append(slices.Collect(maps.Values(paused.Plugins())), paused.PID()) {
			if err := syscall.Kill(pid, s); err != nil {
				t.Error(err)
			}
		}
	}
	plugins := paused.Plugins()
	signal(syscall.SIGSTOP)
	defer signal(syscall.SIGCONT)
	unknown := 0
	harness.Eventually(t, "the partition is offline", func() bool {
		got := awake.Dial().Ask("SEND orders/0 during")
		if strings.HasPrefix(got, "-ERR TIMEOUT") || strings.HasPrefix(got, "-ERR STORAGE_UNKNOWN") {
			unknown++
		}
		return strings.HasPrefix(got, "-ERR STORAGE_UNAVAILABLE")
	})
	harness.Eventually(t, "the session has ended", func() bool { return strings.Contains(awake.Stderr(), "broker has left") })
	ask(t, awake, "SEND orders/1 x", "+OK")
	signal(syscall.SIGCONT)
	connected(t, brokers...)
	ask(t, awake, "SEND orders/0 after", "+OK")
	ask(t, paused, "SEND orders/1 after", "+OK")
	got := read(t, awake, "orders/0", 100)
	if len(got) == 0 || got[len(got)-1] != "after" || len(got) > 1+unknown {
		t.Errorf("partition 0 has %q after %d unknown outcomes", got, unknown)
	}
	if now := paused.Plugins(); !maps.Equal(now, plugins) {
		t.Errorf("plugins were replaced: %v, before %v", now, plugins)
	}
}
