package cluster

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestEmptyDirectoryReplacesDeadBroker(t *testing.T) {
	c := testcluster.Start(t, scenario.Options(3))
	b := c.Brokers
	scenario.Ask(t, b[0], "TOPIC CREATE t partitions=3", "+OK")
	scenario.Ask(t, b[0], "TOPIC CREATE single partitions=6 replicas=1", "+OK")
	h := scenario.Fill(t, b[0], "t", 1000)
	b[1].Wipe()
	b[1].SetFlags("--broker-id", "auto") // only its address identifies it
	if err := b[1].TryStart(); err == nil || !strings.Contains(b[1].Log(), "the only current replica of single/1, single/4") {
		t.Fatalf("%v: %s", err, b[1].Log())
	}
	scenario.Ask(t, b[0], "TOPIC DELETE single", "+OK")
	b[1].Start()
	scenario.AwaitEqualFiles(t, "t", b...)
	scenario.AwaitInSync(t, b[0], "t", 3)
	h.Check(t, b[1], 3)
}

func TestEmptyDirectoryIsRefusedWhileItsPredecessorIsRegistered(t *testing.T) {
	t.Parallel()
	zk, address := zookeepertest.Start(t).Address, harness.FreeAddress(t)
	b := []*harness.Server{harness.Start(t, "--zookeeper", zk), harness.Start(t, "--zookeeper", zk, "--listen", address)}
	scenario.AwaitConnected(t, b...)
	scenario.Ask(t, b[0], "TOPIC CREATE t replicas=2", "+OK")
	refused := harness.Prepare(t, t.TempDir(), "--zookeeper", zk, "--advertise", address)
	if err := refused.Launch(); err == nil || !strings.Contains(refused.Stderr(), "is still registered") {
		t.Fatalf("%v: %s", err, refused.Stderr())
	}
}

func TestDamagedReplicaStartingFirstTruncatesNoOthers(t *testing.T) {
	cutLast := func(paths []string) error {
		path := paths[len(paths)-1]
		data, err := os.ReadFile(path)
		beforeBoot := time.Unix(1e9, 0) // then recovery expects interrupted writes
		return errors.Join(err, os.Truncate(path, int64(bytes.Index(data, []byte("newest")))), os.Chtimes(path, beforeBoot, beforeBoot))
	}
	for name, row := range map[string]struct {
		damage   func(paths []string) error
		handover bool // before the last batch
	}{
		"first segment":          {damage: func(paths []string) error { return os.Remove(paths[0]) }},
		"last batch":             {damage: cutLast},
		"only batch of an epoch": {damage: cutLast, handover: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			options := scenario.Options(3)
			options.Env = []string{"TRUNKLINE_STORAGE_JOURNAL=0"} // a replay would repair the damage
			c := testcluster.Start(t, options)
			b := slices.Clone(c.Brokers)
			scenario.Ask(t, b[0], "TOPIC CREATE t segment.bytes=64KiB", "+OK")
			h := scenario.Fill(t, b[0], "t", 1000)
			if row.handover {
				b[0].Stop()
				b[0].Start()
				scenario.AwaitInSync(t, b[0], "t", 3)
			}
			h.Acked[strings.Fields(b[0].Line().Ask("SEND t newest"))[1]] = "newest"
			for _, s := range b {
				s.Kill()
			}
			if err := row.damage(scenario.SegmentsOf(b[0], "t")); err != nil {
				t.Fatal(err)
			}
			c.ZooKeepers[0].WaitNoEphemerals() // otherwise a dead broker that is still registered may be elected
			b[0].Start()
			harness.Eventually(t, "the sessions of the others have ended", func() bool {
				p := scenario.Placements(t, b[0], "t")[0]
				return p.Epoch > 0 && p.Leader <= 1 && len(p.ISR) == 2
			})
			if slices.Contains(scenario.Placements(t, b[0], "t")[0].ISR, 2) {
				b[1], b[2] = b[2], b[1] // a broker that the controller has removed from the ISR starts first
			}
			b[1].Start()
			scenario.AwaitEqualFiles(t, "t", b[:2]...)
			b[2].Start()
			scenario.AwaitEqualFiles(t, "t", b...)
			h.Check(t, b[0], 1)
		})
	}
}

func TestDamageOfAllReplicasIsReportedByEachBroker(t *testing.T) {
	b := testcluster.Start(t, scenario.Options(3)).Brokers
	scenario.Ask(t, b[0], "TOPIC CREATE t", "+OK")
	scenario.AwaitInSync(t, b[0], "t", 3)
	shellAt(t, b[0])("trunkline pub t "+strings.Repeat("x", scenario.InRecord)+" && trunkline pub t intact", true, "…")
	scenario.AwaitEqualFiles(t, "t", b...)
	for _, s := range b {
		scenario.FlipByte(t, s, scenario.SegmentsOf(s, "t")[0], scenario.InRecord)
	}
	for _, s := range b {
		run := shellAt(t, s)
		run("trunkline sub t/0@1 --exit", true, "intact\n")
		run("timeout 30 trunkline sub t@earliest -c 1 2>err; grep -o -m1 'CORRUPT' err", true, "intact\nCORRUPT\n")
		run("trunkline sub t@earliest --exit", false, "…CORRUPT…")
		if got := scenario.Query(s, "GET t/0@0"); !strings.Contains(got, "CORRUPT") {
			t.Error(got)
		}
	}
	follower := b[scenario.Placements(t, b[0], "t")[0].Leader%3] // the leader leaves the checksums of FETCH to the client
	if got := scenario.Query(follower, "FETCH t/0@0"); !strings.Contains(got, "CORRUPT") {
		t.Error(got)
	}
	harness.Eventually(t, "the metric shows it", func() bool { return strings.Contains(scenario.Metrics(t, b[0]), "\ntrunkline_damaged_replicas 1\n") })
	shellAt(t, b[2])("trunkline doctor", false, "…t/0@0 is damaged on broker 1 and could not be repaired…")
	scenario.Ask(t, b[0], "TOPIC TRIM t/0@1", "+OK")
	harness.Eventually(t, "it is trimmed", func() bool { return strings.Contains(scenario.Metrics(t, b[0]), "\ntrunkline_damaged_replicas 0\n") })
}
