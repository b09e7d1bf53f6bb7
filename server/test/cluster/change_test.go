package cluster

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// blockLogs puts a file where brokers need the directory of a partition.
func blockLogs(t *testing.T, name string, brokers ...*testcluster.Broker) (free func()) {
	t.Helper()
	each := func(do func(files vfs.FS, path string) error) {
		for _, b := range brokers {
			if err := do(b.Files(), filepath.Join(b.Data, "logs", name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	each(func(files vfs.FS, path string) error { return vfs.WriteNew(files, path, nil) })
	return func() { each(vfs.FS.RemoveAll) }
}

func TestNameIsFreeAfterAFailedCreation(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		brokers, meta := c.Brokers, sim.Metadata(c)
		scenario.Ask(t, brokers[0], "TOPIC CREATE old", "+OK old")
		free := blockLogs(t, "orders-0", brokers[1:]...)
		scenario.Ask(t, brokers[0], "TOPIC CREATE orders partitions=3", "-ERR STORAGE_UNAVAILABLE")
		free()
		scenario.Ask(t, brokers[1], "SEND orders x", "+OK orders/0@0")
		scenario.Ask(t, brokers[2], "TOPIC DELETE orders", "+OK orders")
		scenario.Ask(t, brokers[0], "TOPIC CREATE orders partitions=3", "+OK orders")
		harness.Eventually(t, "the files of the earlier topics are deleted", func() bool {
			graves, err := catalog.Tombstones(t.Context(), meta)
			return err == nil && len(graves) == 0
		})
	})
}

func TestTopicsAreCreatedAndDeletedEverywhereAtOnce(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		var clients errgroup.Group
		for i := range 6 {
			clients.Go(func() error {
				c := brokers[i%3].Line()
				for n := range 60 {
					command := []string{
						"TOPIC CREATE orders partitions=3", "SEND orders x", "TOPIC DELETE orders",
						"SEND orders/1 x", "TOPIC ALTER orders partitions=6 accept_reorder=true",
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
			scenario.Ask(t, b, "SEND orders x", "+OK orders/")
		}
	})
}

func TestTopicGrowsWithoutTheBrokerOfAFailedAttempt(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE orders", "+OK orders")
		const grow = "TOPIC ALTER orders partitions=4 accept_reorder=true"
		free := blockLogs(t, "orders-1", brokers[:2]...)
		scenario.Ask(t, brokers[0], grow, "-ERR STORAGE_UNAVAILABLE") // broker 3 has made its directories
		free()
		brokers[2].Kill()
		harness.Eventually(t, "the topic grows", func() bool { return brokers[0].Line().Ask(grow) == "+OK orders" })
		send := func(b *testcluster.Broker) {
			t.Helper()
			for id := range 4 {
				scenario.Ask(t, b, fmt.Sprintf("SEND orders/%d x", id), fmt.Sprintf("+OK orders/%d@", id))
			}
		}
		send(brokers[1])
		brokers[2].Start()
		scenario.AwaitConnected(t, brokers...)
		send(brokers[2])
		scenario.Ask(t, brokers[2], "TOPIC DELETE orders", "+OK orders")
		scenario.Ask(t, brokers[1], "TOPIC CREATE orders partitions=4", "+OK orders")
		send(brokers[2])
	})
}

func TestRefusedTopicLeavesNothingInTheMetadata(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(1))
		brokers, meta := c.Brokers, sim.Metadata(c)
		scenario.Ask(t, brokers[0], "TOPIC CREATE a_b", "+OK a_b")
		scenario.Ask(t, brokers[0], "TOPIC CREATE a.b partitions=100", "-ERR NAME_COLLISION")
		scenario.Ask(t, brokers[0], "SEND a.b x", "-ERR NAME_COLLISION")
		all, err := catalog.AllParts(t.Context(), meta)
		if err != nil || len(all) != 1 {
			t.Errorf("%d topics have assignments: %v", len(all), err)
		}
	})
}
