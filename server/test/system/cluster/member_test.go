package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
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

func TestInstallationGrowsIntoACluster(t *testing.T) {
	t.Parallel()
	zk := zookeepertest.Start(t)
	data := t.TempDir()
	alone := harness.StartOn(t, data)
	scenario.Ask(t, alone, "TOPIC CREATE orders partitions=3 retention.time=2d", "+OK orders")
	scenario.Ask(t, alone, "SEND orders/1 before", "+OK orders/1@0")
	scenario.Ask(t, alone, "GROUP CREATE billing", "+OK billing")
	if code := alone.Term(); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	first := harness.StartOn(t, data, "--zookeeper", zk.Address)
	second := harness.Start(t, "--zookeeper", zk.Address)
	scenario.AwaitConnected(t, first, second)
	if got := scenario.Read(t, second, "orders/1", 5); !slices.Equal(got, []string{"before"}) {
		t.Errorf("the second broker reads %q", got)
	}
	scenario.Ask(t, second, "GROUP ALTER billing start=latest", "+OK billing")
	scenario.Ask(t, second, "SEND orders/1 after", "+OK orders/1@1")
	scenario.Ask(t, second, "TOPIC ALTER orders partitions=4 accept_reorder=true", "+OK orders")
	if got := scenario.Query(first, "CLUSTER INFO"); !strings.Contains(got, `"id":2,`) ||
		!strings.Contains(got, `"partitions":3,`) || !strings.Contains(got, `"partitions":1,`) {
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
	scenario.AwaitConnected(t, brokers...)
	scenario.Ask(t, brokers[0], "TOPIC CREATE orders partitions=3", "+OK orders")
}

func TestMismatchedDirectoryIsRefused(t *testing.T) {
	t.Parallel()
	zk := zookeepertest.Start(t)
	first := harness.Start(t, "--zookeeper", zk.Address)
	data := t.TempDir()
	if why := refused(t, data, "--zookeeper", zk.Address, "--broker-id", "1"); !strings.Contains(why, "another data directory") ||
		!strings.Contains(why, "--broker-id") {
		t.Errorf("a second broker 1: %s", why)
	}
	fifth := harness.Start(t, "--zookeeper", zk.Address, "--broker-id", "5")
	second := harness.StartOn(t, data, "--zookeeper", zk.Address) // as the error says
	scenario.AwaitConnected(t, first, second, fifth)
	if got := second.Dial().Ask("TOPIC CREATE x"); got != "+OK x" {
		t.Error(got)
	}
	data = t.TempDir()
	other := harness.StartOn(t, data)
	scenario.Ask(t, other, "TOPIC CREATE own", "+OK own")
	other.Kill()
	if why := refused(t, data, "--zookeeper", zk.Address); !strings.Contains(why, "has topics of cluster") || !strings.Contains(why, "own") {
		t.Errorf("a directory with topics: %s", why)
	}
}

// Each new plugin process must take over the broker's entry before the previous process's session expires. The session
// timeout is as long as possible, and each fault waits for the previous takeover, so that slow starts do not add up.
func TestBrokerSurvivesMetadataPluginCrash(t *testing.T) {
	t.Parallel()
	o := scenario.Options(2)
	o.Session = 20 * time.Second
	c := testcluster.Start(t, o)
	brokers, store := c.Brokers, openMetadata(t, c)
	owner := func() metadata.SessionID {
		entry, err := store.Get(t.Context(), catalog.LivePrefix+"1")
		if err != nil {
			t.Fatalf("the entry of broker 1: %v", err)
		}
		return entry.Session
	}
	scenario.Ask(t, brokers[0], "TOPIC CREATE orders partitions=2", "+OK orders")
	for i := range 5 {
		before := owner()
		if i%2 == 0 {
			brokers[0].Server.KillPlugin("metadata", "zookeeper", syscall.SIGKILL)
		} else {
			scenario.Ask(t, brokers[0], "PLUGIN RELOAD metadata/zookeeper", "+OK")
		}
		for id := range 2 {
			for _, b := range brokers {
				scenario.Ask(t, b, fmt.Sprintf("SEND orders/%d x", id), "+OK")
			}
		}
		harness.Eventually(t, "a new session owns the broker's entry", func() bool { return owner() != before })
	}
	harness.Eventually(t, "topics can be created again", func() bool {
		return strings.HasPrefix(brokers[0].Line().Ask("TOPIC CREATE after"), "+OK")
	})
	if log := brokers[1].Log(); strings.Contains(log, "broker has left") {
		t.Errorf("the other broker has noticed: %s", log[strings.Index(log, "broker has left"):])
	}
}

func TestTopicsWorkWithoutZooKeeper(t *testing.T) {
	t.Parallel()
	o := scenario.Options(2)
	o.Session = 3 * time.Second
	c := testcluster.Start(t, o)
	brokers := c.Brokers
	scenario.Ask(t, brokers[0], "TOPIC CREATE orders partitions=2", "+OK orders")
	send := func() {
		for id := range 2 {
			for _, b := range brokers {
				scenario.Ask(t, b, fmt.Sprintf("SEND orders/%d x", id), "+OK")
			}
		}
	}
	send()
	c.Stores[0].Kill()
	harness.Eventually(t, "changes are refused", func() bool {
		send()
		return strings.HasPrefix(brokers[1].Line().Ask("TOPIC CREATE during"), "-ERR METADATA_UNAVAILABLE")
	})
	harness.Eventually(t, "the brokers report it", func() bool {
		return strings.Contains(scenario.Query(brokers[0], "CLUSTER INFO"), `"metadata_error":"`) &&
			strings.Contains(scenario.Metrics(t, brokers[1]), "trunkline_metadata_up 0\n")
	})
	c.Stores[0].Restart()
	harness.Eventually(t, "topics can be created again", func() bool {
		send()
		return strings.HasPrefix(brokers[1].Line().Ask("TOPIC CREATE after"), "+OK")
	})
	scenario.AwaitConnected(t, brokers...)
	scenario.Ask(t, brokers[0], "SEND after x", "+OK")
}

func TestPausedBrokerReturns(t *testing.T) {
	t.Parallel()
	o := scenario.Options(2)
	o.Session = 3 * time.Second
	brokers := testcluster.Start(t, o).Brokers
	scenario.Ask(t, brokers[0], "TOPIC CREATE orders partitions=2", "+OK orders")
	others := scenario.LeadersOf(t, brokers[0], "orders")[0] - 1 // partition 0 is on the broker that pauses
	paused, awake := brokers[others], brokers[1-others]
	signal := func(s syscall.Signal) {
		for _, pid := range append(slices.Collect(maps.Values(paused.Server.Plugins())), paused.Server.PID()) {
			if err := testenv.Signal(pid, s); err != nil {
				t.Error(err)
			}
		}
	}
	plugins := paused.Server.Plugins()
	signal(syscall.SIGSTOP)
	defer signal(syscall.SIGCONT)
	unknown := 0
	harness.Eventually(t, "the partition is offline", func() bool {
		got := awake.Line().Ask("SEND orders/0 during")
		if strings.HasPrefix(got, "-ERR TIMEOUT") || strings.HasPrefix(got, "-ERR STORAGE_UNKNOWN") {
			unknown++
		}
		return strings.HasPrefix(got, "-ERR STORAGE_UNAVAILABLE")
	})
	harness.Eventually(t, "the session has ended", func() bool { return strings.Contains(awake.Log(), "broker has left") })
	scenario.Ask(t, awake, "SEND orders/1 x", "+OK")
	signal(syscall.SIGCONT)
	scenario.AwaitConnected(t, brokers...)
	scenario.Ask(t, awake, "SEND orders/0 after", "+OK")
	scenario.Ask(t, paused, "SEND orders/1 after", "+OK")
	got := scenario.Read(t, awake, "orders/0", 100)
	if len(got) == 0 || got[len(got)-1] != "after" || len(got) > 1+unknown {
		t.Errorf("partition 0 has %q after %d unknown outcomes", got, unknown)
	}
	if now := paused.Server.Plugins(); !maps.Equal(now, plugins) {
		t.Errorf("plugins were replaced: %v, before %v", now, plugins)
	}
}
