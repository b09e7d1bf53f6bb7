// Package cluster causes random faults in a cluster with three replicas, records what clients observe, and checks that
// history for anomalies. server/test/release/chaos/README.md lists the faults, the anomalies and the positive controls.
package cluster

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

var (
	timeFlag   = flag.Duration("time", 40*time.Second, "for how long faults are caused")
	seedFlag   = flag.Uint64("seed", 0, "seed of the faults; 0: a random one")
	faultsFlag = flag.String("faults", "", "regular expression that selects kinds of faults")
	storeFlag  = flag.String("metadata", "zookeeper", "metadata store of the random faults: zookeeper, etcd or quorum")
	soundFlag  = flag.Bool("sound", false, "also run the script of each control without its defect")
)

func TestMain(m *testing.M) {
	if harness.Race() { // only the controls need other programs
		os.Exit(harness.Main(m))
	}
	os.Exit(harness.Main(m, "seededbugs"))
}

const (
	topic      = "load"
	group      = "readers"
	partitions = 3
	diskBytes  = 2 << 30 // enough for several hours of load
)

func TestRandomFaultsCauseNoAnomaly(t *testing.T) {
	seed := *seedFlag
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("repeat the faults with -seed %d", seed)
	selected, err := regexp.Compile(*faultsFlag)
	ofStore := map[string][]fault{"zookeeper": storeFaults(), "etcd": append(storeFaults(), etcdFaults()...), "quorum": voterFaults()}[*storeFlag]
	if ofStore == nil {
		t.Fatalf("-metadata %q is not zookeeper, etcd or quorum", *storeFlag)
	}
	kinds := slices.Concat(faults(), tierFaults(), ofStore)
	kinds = slices.DeleteFunc(kinds, func(f fault) bool { return err != nil || !selected.MatchString(f.name) })
	if len(kinds) == 0 {
		t.Fatalf("-faults %q selects no fault", *faultsFlag)
	}
	objects := startObjectStore(t)
	c := testcluster.Start(t, testcluster.Options{
		Kafka: true, Racks: true, Etcd: *storeFlag == "etcd", Quorum: *storeFlag == "quorum",
		Ensemble: true, DiskBytes: diskBytes, Env: objects.env(),
	})
	c.CreateTopic(topic, fmt.Sprintf("partitions=%d replicas=3 min.insync=2 segment.bytes=64KiB %s", partitions, tieredTopics[topic]))
	h := newHistory()
	w := startWorkload(t, c, h)
	w.isTiered = true
	money := startBank(t, c)
	n := &nemesis{Cluster: c, t: t, history: h, ledger: money.ledger, objects: objects, random: rand.New(rand.NewPCG(seed, 0)), counts: map[string]int{}}
	defer func() { // also reports a run that has ended early
		for _, f := range kinds {
			t.Logf("%5d  %s", n.counts[f.name], f.name)
		}
		for i, b := range c.Brokers {
			t.Logf("broker %d has replayed its journal %d times", i+1, strings.Count(b.Server.Stderr(), "replayed the journal"))
		}
		t.Log(h.summary())
		failOn(t, h.check())
	}()
	n.run(kinds, *timeFlag)
	n.compareTiered()
	awaitEvicted(t, c) // so the final reads use the bucket
	money.tellers.stop()
	w.finish(c)
	money.finish(c, *timeFlag)
	awaitEvicted(t, c)
}

// failOn fails the test with the first examples of each anomaly.
func failOn(t *testing.T, found findings) {
	t.Helper()
	for _, kind := range slices.Sorted(maps.Keys(found)) {
		for _, example := range found[kind][:min(5, len(found[kind]))] {
			t.Errorf("%s (%d in all): %s", kind, len(found[kind]), example)
		}
	}
}
