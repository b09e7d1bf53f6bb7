package cluster

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestTopicGrowsWhileAnotherBrokerStarts(t *testing.T) {
	t.Parallel()
	o := scenario.Options(3)
	o.Session = 20 * time.Second // outlasts the pause
	o.Env = []string{testcluster.NoSilenceTimeout}
	c := testcluster.Start(t, o)
	brokers, meta := c.Brokers, openMetadata(t, c)
	scenario.Ask(t, brokers[0], "TOPIC CREATE orders", "+OK orders")
	slow := brokers[2].Server.PID() // the growth waits for it
	if err := testenv.Signal(slow, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Kill(slow, syscall.SIGCONT) }()
	const grow = "TOPIC ALTER orders partitions=4 accept_reorder=true"
	var answer errgroup.Group
	answer.Go(func() error {
		if got := brokers[0].Line().Ask(grow); got != "+OK orders" && !strings.HasPrefix(got, "-ERR STORAGE_UNAVAILABLE") {
			return fmt.Errorf("%s: %s", grow, got)
		}
		return nil
	})
	harness.Eventually(t, "the topic grows", func() bool {
		topic, err := catalog.Get(t.Context(), meta, "orders")
		return err == nil && topic.Grow != nil
	})
	brokers[1].Kill()
	brokers[1].Start()
	if err := syscall.Kill(slow, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if err := answer.Wait(); err != nil {
		t.Error(err)
	}
	scenario.AwaitConnected(t, brokers...)
	scenario.Ask(t, brokers[1], grow, "+OK orders")
	for _, b := range brokers {
		for id := range 4 {
			scenario.Ask(t, b, fmt.Sprintf("SEND orders/%d x", id), fmt.Sprintf("+OK orders/%d@", id))
		}
	}
}

func TestInterruptedGrowthIsCompletedInTheNewCluster(t *testing.T) {
	t.Parallel()
	zk := zookeepertest.Start(t)
	data := t.TempDir()
	alone := harness.StartOn(t, data)
	scenario.Ask(t, alone, "TOPIC CREATE orders", "+OK orders")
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
	scenario.Ask(t, first, "SEND orders/1 x", "+OK orders/1@0")
}
