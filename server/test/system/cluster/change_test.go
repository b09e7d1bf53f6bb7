package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// startOn starts brokers 1 to n of a new cluster. It also returns the metadata store.
func startOn(t *testing.T, n int, args ...string) ([]*harness.Server, *zookeeper.Store) {
	t.Helper()
	zk := zookeepertest.Start(t)
	brokers := startAt(t, zk, n, args...)
	s, err := zookeeper.Open(zookeeper.Options{Servers: []string{zk.Address}, Chroot: "/trunkline", Session: 10 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return brokers, s
}

// noPanic fails the test if a broker has logged one.
func noPanic(t *testing.T, brokers ...*harness.Server) {
	t.Helper()
	for i, b := range brokers {
		if log := b.Stderr(); strings.Contains(log, "panic") {
			t.Errorf("broker %d: %.1500s", i+1, log[strings.Index(log, "panic"):])
		}
	}
}

func TestTopicGrowsWhileAnotherBrokerStarts(t *testing.T) {
	t.Parallel()
	brokers, meta := startOn(t, 3)
	ask(t, brokers[0], "TOPIC CREATE orders", "+OK orders")
	slow := brokers[2].PID() // the growth waits for it
	if err := testenv.Signal(slow, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Kill(slow, syscall.SIGCONT) }()
	const grow = "TOPIC ALTER orders partitions=4 accept_reorder=true"
	var answer errgroup.Group
	answer.Go(func() error {
		if got := brokers[0].Dial().Ask(grow); got != "+OK orders" && !strings.HasPrefix(got, "-ERR STORAGE_UNAVAILABLE") {
			return fmt.Errorf("%s: %s", grow, got)
		}
		return nil
	})
	harness.Eventually(t, "the topic grows", func() bool {
		topic, err := catalog.Get(t.Context(), meta, "orders")
		return err == nil && topic.Grow != nil
	})
	brokers[1].Kill()
	brokers[1].Restart()
	if err := syscall.Kill(slow, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if err := answer.Wait(); err != nil {
		t.Error(err)
	}
	connected(t, brokers...)
	ask(t, brokers[1], grow, "+OK orders")
	for _, b := range brokers {
		for id := range 4 {
			ask(t, b, fmt.Sprintf("SEND orders/%d x", id), fmt.Sprintf("+OK orders/%d@", id))
		}
	}
	noPanic(t, brokers...)
}

func TestInterruptedGrowthIsCompletedInTheNewCluster(t *testing.T) {
	t.Parallel()
	zk := zookeepertest.Start(t)
	data := t.TempDir()
	alone := harness.StartOn(t, data)
	ask(t, alone, "TOPIC CREATE orders", "+OK orders")
	alone.Term()
	meta, err := embedded.Open(embedded.Options{Path: filepath.Join(data, "meta", "embedded.db")})
	if err != nil {
		t.Fatal(err)
	}
	topic, err := catalog.Get(t.Context(), meta, "orders")
	if err != nil {
		t.Fatal(err)
	}
	plan := topic.Plan // as after a crash during TOPIC ALTER orders partitions=2
	plan.Partitions++
	plan.Version++
	topic.Grow = &plan
	if err := errors.Join(catalog.Update(t.Context(), meta, &topic), meta.Close()); err != nil {
		t.Fatal(err)
	}
	first := harness.StartOn(t, data, "--zookeeper", zk.Address)
	ask(t, first, "SEND orders/1 x", "+OK orders/1@0")
	noPanic(t, first)
}

// blockLogs puts a file where brokers need the directory of a partition.
func blockLogs(t *testing.T, name string, brokers ...*harness.Server) (free func()) {
	t.Helper()
	each := func(do func(path string) error) {
		for _, b := range brokers {
			if err := do(filepath.Join(b.Data, "logs", name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	each(func(path string) error { return os.WriteFile(path, nil, 0o600) })
	return func() { each(os.RemoveAll) }
}

func TestNameIsFreeAfterAFailedCreation(t *testing.T) {
	t.Parallel()
	brokers, meta := startOn(t, 3)
	ask(t, brokers[0], "TOPIC CREATE old", "+OK old")
	free := blockLogs(t, "orders-0", brokers[1:]...)
	ask(t, brokers[0], "TOPIC CREATE orders partitions=3", "-ERR STORAGE_UNAVAILABLE")
	free()
	ask(t, brokers[1], "SEND orders x", "+OK orders/0@0")
	ask(t, brokers[2], "TOPIC DELETE orders", "+OK orders")
	ask(t, brokers[0], "TOPIC CREATE orders partitions=3", "+OK orders")
	harness.Eventually(t, "the files of the earlier topics are deleted", func() bool {
		graves, err := catalog.Tombstones(t.Context(), meta)
		return err == nil && len(graves) == 0
	})
}

func TestTopicsAreCreatedAndDeletedEverywhereAtOnce(t *testing.T) {
	t.Parallel()
	brokers, _ := startOn(t, 3)
	var clients errgroup.Group
	for i := range 6 {
		clients.Go(func() error {
			c := brokers[i%3].Dial()
			for n := range 60 {
				command := []string{
					"TOPIC CREATE orders partitions=3", "SEND orders x", "TOPIC DELETE orders", "SEND orders/1 x", "TOPIC ALTER orders partitions=6 accept_reorder=true",
				}[(n+i)%5]
				begin := time.Now()
				if got := c.Ask(command); strings.Contains(got, "LEASE_HELD") || time.Since(begin) > 20*time.Second {
					return fmt.Errorf("%s: %s after %s", command, got, time.Since(begin))
				}
			}
			return nil
		})
	}
	if err := clients.Wait(); err != nil {
		t.Error(err)
	}
	for _, b := range brokers {
		ask(t, b, "SEND orders x", "+OK orders/")
	}
	noPanic(t, brokers...)
}

func TestTopicGrowsWithoutTheBrokerOfAFailedAttempt(t *testing.T) {
	t.Parallel()
	brokers := start(t, 3)
	ask(t, brokers[0], "TOPIC CREATE orders", "+OK orders")
	const grow = "TOPIC ALTER orders partitions=4 accept_reorder=true"
	free := blockLogs(t, "orders-1", brokers[:2]...)
	ask(t, brokers[0], grow, "-ERR STORAGE_UNAVAILABLE") // broker 3 has made its directories
	free()
	brokers[2].Kill()
	harness.Eventually(t, "the topic grows", func() bool { return brokers[0].Dial().Ask(grow) == "+OK orders" })
	send := func(b *harness.Server) {
		t.Helper()
		for id := range 4 {
			ask(t, b, fmt.Sprintf("SEND orders/%d x", id), fmt.Sprintf("+OK orders/%d@", id))
		}
	}
	send(brokers[1])
	brokers[2].Restart()
	connected(t, brokers...)
	send(brokers[2])
	ask(t, brokers[2], "TOPIC DELETE orders", "+OK orders")
	ask(t, brokers[1], "TOPIC CREATE orders partitions=4", "+OK orders")
	send(brokers[2])
	noPanic(t, brokers...)
}

func TestRefusedTopicLeavesNothingInTheMetadata(t *testing.T) {
	t.Parallel()
	brokers, meta := startOn(t, 1)
	ask(t, brokers[0], "TOPIC CREATE a_b", "+OK a_b")
	ask(t, brokers[0], "TOPIC CREATE a.b partitions=100", "-ERR NAME_COLLISION")
	ask(t, brokers[0], "SEND a.b x", "-ERR NAME_COLLISION")
	all, err := catalog.AllParts(t.Context(), meta)
	if err != nil || len(all) != 1 {
		t.Errorf("%d topics have assignments: %v", len(all), err)
	}
}
