package cluster

import (
	"encoding/json"
	"math"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/metacopy"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func emptyStore(t *testing.T, c *testcluster.Cluster) {
	store := sim.Metadata(c)
	all, err := store.List(t.Context(), "/")
	scenario.Must(t, err)
	for _, e := range all.Entries {
		_, err := store.Commit(t.Context(), metadata.Txn{Deletes: []string{e.Key}})
		scenario.Must(t, err)
	}
}

func wantRefusal(t *testing.T, b *testcluster.Broker, text string) {
	t.Helper()
	if err := b.TryStart(); err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("start of broker %d: %v", b.ID, err)
	}
}

// recoverFirstAlone gives up brokers 2 and 3 while they are cut off. It may use an older state of the first broker.
func recoverFirstAlone(t *testing.T, isRestored bool, flags ...string) *testcluster.Cluster {
	c := sim.Start(t, testcluster.Options{})
	c.CreateTopic("orders", "partitions=1")
	first := c.Broker(1)
	first.Stop()
	path := filepath.Join(first.Data, metacopy.FileName)
	backup, err := vfs.ReadFile(first.Files(), path)
	scenario.Must(t, err)
	first.Start()
	c.WaitReplicated()
	first.Stop()
	if isRestored {
		scenario.Must(t, vfs.ReplaceFile(first.Files(), path, backup, vfs.ReplaceOptions{}))
	}
	for _, b := range c.Others(first) {
		c.Cut(b.ID, first.ID, testcluster.ZooKeeper)
		c.Refuse(b.ID)
	}
	emptyStore(t, c)
	first.SetFlags(append(flags, "--recover-metadata", "--lost-brokers", "2,3")...)
	first.Start()
	c.DropCut()
	return c
}

func TestGivenUpBrokerStopsWhenItReachesABrokerOrTheStore(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := recoverFirstAlone(t, false)
		c.Rejoin(2, 1)
		c.Rejoin(3, testcluster.ZooKeeper)
		for _, b := range c.Others(c.Broker(1)) {
			if code := b.Wait(); code != 1 {
				t.Errorf("broker %d has exited with %d", b.ID, code)
			}
			c.Isolate(b)
			wantRefusal(t, b, "has given up")
		}
		if !strings.Contains(c.Broker(1).Log(), "until they learn of the recovery are lost") {
			t.Error("the recovery has not warned")
		}
	})
}

// In a cluster with voters, a dismissed broker may still reach a working metadata store. The simulation has only one
// store, so the test writes the dismissal itself.
func TestGivenUpBrokerWithAWorkingStoreNeitherHandsOverNorReturns(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		c.CreateTopic("orders", "partitions=3")
		c.WaitReplicated()
		store := sim.Metadata(c)
		roster, err := catalog.ReadRoster(t.Context(), store)
		scenario.Must(t, err)
		dismissal, err := json.Marshal(catalog.Dismissal{Source: roster[0].Directory, Mark: math.MaxInt32, Addresses: []string{roster[0].Address}})
		scenario.Must(t, err)
		_, err = store.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: catalog.DismissalKey(roster[1].Directory), Value: dismissal}}})
		scenario.Must(t, err)
		<-time.After(time.Minute) // the first broker copies the dismissal
		c.Cut(int(roster[0].ID), testcluster.ZooKeeper)
		lost := c.Broker(int(roster[1].ID))
		if code := lost.Wait(); code != 1 || strings.Contains(lost.Log(), "it is stopping") {
			t.Errorf("the broker has exited with %d, and has logged:\n%s", code, lost.Log())
		}
		c.Isolate(c.Broker(int(roster[0].ID)))
		lost.SetFlags("--recover-metadata")
		wantRefusal(t, lost, "has given up")
	})
}

func TestGivenUpBrokersStartAgainToUndoTheRecovery(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := recoverFirstAlone(t, false)
		first, second, third := c.Broker(1), c.Broker(2), c.Broker(3)
		third.Kill()
		c.Heal()
		second.Wait()
		wantRefusal(t, third, "has given up")
		first.Stop()
		emptyStore(t, c)
		wantRefusal(t, third, "has given up") // although it has learned that only at a start
		c.SetFlags("--recover-metadata", "--lost-brokers", "1")
		c.StartTogether(second, third)
		c.SetFlags()
		for _, b := range c.Others(first) {
			b.Stop()
			b.Start()
		}
	})
}

func wantCopyIgnored(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	<-time.After(time.Minute)
	for _, b := range c.Others(c.Broker(1)) {
		if log := b.Log(); !strings.Contains(log, "a restored copy of this cluster runs") || strings.Contains(log, "has given up") {
			t.Errorf("broker %d has logged:\n%s", b.ID, log)
		}
	}
}

func TestRecoveryOfARestoredCopyStopsNoBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := recoverFirstAlone(t, true)
		c.Heal()
		wantCopyIgnored(t, c)
		for _, b := range c.Brokers {
			scenario.Ask(t, b, "CLUSTER INFO", "DATA")
		}
	})
}

func TestCurrentSnapshotThatRecoversElsewhereAndTakesAnAddressStopsNoBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := recoverFirstAlone(t, false, "--advertise", "127.0.0.99:8765")
		first, second := c.Broker(1), c.Broker(2)
		first.Stop()
		first.SetFlags()
		first.Start()
		c.Rejoin(1, 2, 3)
		wantCopyIgnored(t, c)

		second.Kill()
		c.Rejoin(2, testcluster.ZooKeeper)
		wantRefusal(t, second, "has given up")
		if vfs.MayExist(second.Files(), filepath.Join(second.Data, "given-up")) {
			t.Error("one start with the store of the copy has disabled the directory")
		}
	})
}

func TestRecoveryFlagsCountForOneStartEvenIfUnused(t *testing.T) {
	for name, end := range map[string]func(*testcluster.Broker){"restart": (*testcluster.Broker).Kill, "replacement": (*testcluster.Broker).Wipe} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, testcluster.Options{})
				c.CreateTopic("orders", "partitions=1")
				c.WaitReplicated()
				first := c.Broker(1)
				end(first)
				first.SetFlags("--recover-metadata", "--lost-brokers", "2,3")
				first.Start()
				scenario.AwaitAnswer(t, c.Broker(2), "CLUSTER INFO", "it runs with --recover-metadata and --lost-brokers")
				testcluster.Kill(c.Brokers...)
				emptyStore(t, c)
				wantRefusal(t, first, "needs a start without that flag")
			})
		})
	}
}
