package simtest

import (
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

const compacted = "partitions=1 cleanup=compact compact.tombstones=1s segment.bytes=64KiB"

// keyed is a cluster with the compacted partition t/0, and the state that it must have.
type keyed struct {
	*trouble.Cluster
	want map[string]string
}

func startKeyed(t *testing.T) *keyed {
	c := &keyed{trouble.New(t, sim.Start(t, testcluster.Options{})), map[string]string{}}
	c.CreateTopic("t", compacted+" replicas=3 min.insync=2")
	c.FindRoles()
	return c
}

// put writes one batch that gives some keys a value; "" deletes them.
func (c *keyed) put(topic, value string, keys ...string) {
	c.T.Helper()
	var b record.Builder
	b.Reset(nil)
	for _, key := range keys {
		r := record.Record{Timestamp: time.Now().UnixMilli(), Key: []byte(key)}
		if value != "" {
			r.Value = []byte(value)
		}
		if b.Append(&r); topic == "t" {
			c.want[key] = value
		}
	}
	c.Must(c.Leader, testcluster.Produce(topic+"/0 acks=all", b.Finish(0, 0)))
}

// awaitCopies waits until the files of some brokers have the wanted state, and meet a condition.
func (c *keyed) awaitCopies(what string, ok func(testcluster.Replayed) bool, brokers ...*testcluster.Broker) {
	c.T.Helper()
	for _, b := range brokers {
		testcluster.Await(c.T, fmt.Sprintf("broker %d: %s", b.ID, what), func() error {
			got := b.Replay("t", 0)
			if !ok(got) {
				return fmt.Errorf("%d records, %d tombstones", got.Records, got.Tombstones)
			}
			return got.Compare(c.want)
		})
	}
}

func isClean(r testcluster.Replayed) bool  { return r.Records == len(r.State)+r.Tombstones }
func isPurged(r testcluster.Replayed) bool { return r.Records == len(r.State) }

func TestDeletedKeysDoNotReturnFromAReplicaThatWasOffline(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startKeyed(t)
		c.put("t", "old", "deleted", "kept")
		c.put("t", "old", "changed")
		c.awaitCopies("it has the first values", isClean, c.Follower)
		c.Follower.Stop()
		data := directory{c.Follower.Files(), c.Follower.Data}
		old := directory{data.fs, "/backup"}
		data.copyTo(t, old)
		c.put("t", "between", "changed") // the follower will end inside the batch that stands for this and the previous one
		c.put("t", "", "deleted")
		c.put("t", "new", "changed")
		c.awaitCopies("it is cleaned", isClean, c.Leader, c.Third)

		t.Log("the tombstone outlasts a younger one of a topic without the absent replica")
		c.Must(c.Leader, "TOPIC CREATE timer replicas=1 "+compacted)
		c.put("timer", "", "deleted")
		c.put("timer", "last", "kept")
		testcluster.Await(t, "the younger tombstone is removed", func() error {
			if a, b := c.Leader.Replay("timer", 0), c.Third.Replay("timer", 0); a.Records+b.Records != 1 {
				return fmt.Errorf("%+v, %+v", a, b)
			}
			return nil
		})
		c.awaitCopies("it keeps the tombstone", func(r testcluster.Replayed) bool { return r.Tombstones == 1 }, c.Leader, c.Third)
		c.Follower.Start()
		c.awaitCopies("the tombstone is removed", isPurged, c.Brokers...)
		if log := c.Follower.Log(); strings.Contains(log, "fetched again") {
			t.Errorf("the follower has not continued its log:\n%s", log)
		}

		t.Log("a directory from before the deletion returns")
		c.Follower.Wipe()
		old.copyTo(t, data)
		c.Follower.Start()
		c.awaitCopies("it is fetched again", isPurged, c.Follower)
		scenario.Must(t, trouble.HasAll(c.Follower.Log(), "has removed tombstones"))
		c.WaitInSync("t")

		t.Log("new replicas copy a log whose tombstones are gone")
		c.Must(c.Leader, "TOPIC ALTER timer replicas=3")
		c.Leader.WaitFor("timer", "three replicas are in sync", func(p testcluster.Partition) bool { return len(p.ISR) == 3 })
		for _, b := range c.Brokers {
			testcluster.Await(t, "the copy is complete", func() error { return b.Replay("timer", 0).Compare(map[string]string{"kept": "last"}) })
		}
	})
}

func TestCleanedLogsAreRepairedFromEachOther(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startKeyed(t)
		for i := range 24 {
			c.put("t", strings.Repeat(fmt.Sprint(i%10), 5<<10), "changed", fmt.Sprint("key", i))
		}
		c.awaitCopies("it is cleaned", isClean, c.Brokers...)
		segment := func(b *testcluster.Broker, i int) string { return trouble.Segments(t, b, "t", 0)[i] }
		flip := func(b *testcluster.Broker, at int64) {
			scenario.Must(t, overwrite(b, segment(b, 0), []byte("damage"), at))
		}
		for _, b := range c.Brokers { // ends the passes, which would replace the damaged files
			c.Must(b, "TOPIC ALTER t compact.lag=1h")
		}
		flip(c.Follower, 1<<10)
		flip(c.Third, 12<<10)
		scenario.Must(t, c.Third.Files().Remove(segment(c.Third, 1)))
		c.awaitCopies("it is repaired", isClean, c.Brokers...)
		for _, b := range c.Brokers {
			if log := b.Log(); strings.Contains(log, "fetched again") {
				t.Errorf("broker %d has given up its log:\n%s", b.ID, log)
			}
		}
		c.Third.Stop()
		runLogCommand(t, c.Third, "verify")
		scenario.Must(t, trouble.HasAll(runLogCommand(t, c.Third, "dump", "--records"), `key "key23"`))
		scenario.Must(t, trouble.HasAll(runLogCommand(t, c.Third, "repair", "--to", filepath.Join(t.TempDir(), "t-0")), "of which 0 are lost"))
	})
}

func TestUncleanElectionRestoresValuesReplacedByLostRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startKeyed(t)
		c.put("t", "old", "changed")
		c.put("t", "old", "kept")
		c.awaitCopies("it has the first values", isClean, c.Follower)
		before := maps.Clone(c.want)
		c.Follower.Stop()
		c.AwaitShrink()
		c.put("t", "lost", "changed")
		c.awaitCopies("it is cleaned", isClean, c.Leader, c.Third)
		testcluster.Kill(c.Leader, c.Third)
		c.Follower.Start()
		awaitData(t, c.Follower, "CLUSTER ELECT t/0 unclean=true")
		c.StartAll()
		c.want = before
		c.awaitCopies("it has the records of the new leader", isClean, c.Brokers...)
		c.WaitInSync("t")
	})
}
