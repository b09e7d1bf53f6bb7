package replication

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const compacted = "partitions=1 cleanup=compact compact.tombstones=1s segment.bytes=64KiB"

// keyed is a cluster with the compacted partition t/0, and the state that it must have.
type keyed struct {
	trouble
	want map[string]string
}

func startKeyed(t *testing.T) *keyed {
	c := &keyed{trouble{Cluster: testcluster.Start(t, testcluster.Options{}), t: t}, map[string]string{}}
	c.CreateTopic("t", compacted+" replicas=3 min.insync=2")
	c.leader = c.Broker(c.WaitInSync("t")[0].Leader)
	c.follower, c.third = c.Others(c.leader)[0], c.Others(c.leader)[1]
	return c
}

// put writes one batch that gives some keys a value; "" deletes them.
func (c *keyed) put(topic, value string, keys ...string) {
	c.t.Helper()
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
	c.must(c.leader, testcluster.Produce(topic+"/0 acks=all", b.Finish(0, 0)))
}

// awaitCopies waits until the files of some brokers have the wanted state, and meet a condition.
func (c *keyed) awaitCopies(what string, ok func(testcluster.Replayed) bool, brokers ...*testcluster.Broker) {
	c.t.Helper()
	for _, b := range brokers {
		testcluster.Await(c.t, fmt.Sprintf("broker %d: %s", b.ID, what), func() error {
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

func TestDeletedKeysDoNotReturnFromAReplicaThatWasAway(t *testing.T) {
	t.Parallel()
	c := startKeyed(t)
	c.put("t", "old", "deleted", "kept")
	c.put("t", "old", "changed")
	c.awaitCopies("it has the first values", isClean, c.follower)
	c.follower.Stop()
	old := testcluster.Backup(t, c.follower.Server.Data)
	c.put("t", "between", "changed") // the follower will end inside the batch that stands for this and the previous one
	c.put("t", "", "deleted")
	c.put("t", "new", "changed")
	c.awaitCopies("it is cleaned", isClean, c.leader, c.third)

	t.Log("the tombstone outlasts a younger one of a topic without the absent replica")
	c.must(c.leader, "TOPIC CREATE timer replicas=1 "+compacted)
	c.put("timer", "", "deleted")
	c.put("timer", "last", "kept")
	testcluster.Await(t, "the younger tombstone is removed", func() error {
		if a, b := c.leader.Replay("timer", 0), c.third.Replay("timer", 0); a.Records+b.Records != 1 {
			return fmt.Errorf("%+v, %+v", a, b)
		}
		return nil
	})
	c.awaitCopies("it keeps the tombstone", func(r testcluster.Replayed) bool { return r.Tombstones == 1 }, c.leader, c.third)
	c.follower.Start()
	c.awaitCopies("the tombstone is removed", isPurged, c.Brokers...)
	if log := c.follower.Server.Stderr(); strings.Contains(log, "fetched again") {
		t.Errorf("the follower has not continued its log:\n%s", log)
	}

	t.Log("a directory from before the deletion returns")
	c.follower.Kill()
	testcluster.Restore(t, c.follower.Server.Data, old)
	c.follower.Start()
	c.awaitCopies("it is fetched again", isPurged, c.follower)
	check(t, hasAll(c.follower.Server.Stderr(), "has removed tombstones"))
	c.WaitInSync("t")

	t.Log("new replicas copy a log whose tombstones are gone")
	c.must(c.leader, "TOPIC ALTER timer replicas=3")
	c.leader.WaitFor("timer", "three replicas are in sync", func(p testcluster.Partition) bool { return len(p.ISR) == 3 })
	for _, b := range c.Brokers {
		testcluster.Await(t, "the copy is complete", func() error { return b.Replay("timer", 0).Compare(map[string]string{"kept": "last"}) })
	}
}

func TestCleanedLogsAreRepairedFromEachOther(t *testing.T) {
	t.Parallel()
	c := startKeyed(t)
	for i := range 24 {
		c.put("t", strings.Repeat(fmt.Sprint(i%10), 5<<10), "changed", fmt.Sprint("key", i))
	}
	c.awaitCopies("it is cleaned", isClean, c.Brokers...)
	segment := func(b *testcluster.Broker, i int) string {
		all, _ := filepath.Glob(filepath.Join(b.Dir("t", 0), "*.log"))
		return all[i]
	}
	flip := func(b *testcluster.Broker, at int64) {
		f, err := os.OpenFile(segment(b, 0), os.O_WRONLY, 0)
		check(t, err)
		_, err = f.WriteAt([]byte("damage"), at)
		check(t, errors.Join(err, f.Close()))
	}
	for _, b := range c.Brokers { // ends the passes, which would replace the damaged files
		c.must(b, "TOPIC ALTER t compact.lag=1h")
	}
	flip(c.follower, 1<<10)
	flip(c.third, 12<<10)
	check(t, os.Remove(segment(c.third, 1)))
	c.awaitCopies("it is repaired", isClean, c.Brokers...)
	for _, b := range c.Brokers {
		if log := b.Server.Stderr(); strings.Contains(log, "fetched again") {
			t.Errorf("broker %d has given up its log:\n%s", b.ID, log)
		}
	}
	c.third.Stop()
	c.awaitOutput(c.leader, "trunkline log verify "+c.third.Dir("t", 0), "0")
	c.awaitOutput(c.leader, "trunkline log dump --records "+c.third.Dir("t", 0), "0", `key "key23"`)
	c.awaitOutput(c.leader, "trunkline log repair "+c.third.Dir("t", 0)+" --to "+filepath.Join(t.TempDir(), "t-0"), "0", "of which 0 are lost")
}

func TestUncleanElectionBringsBackTheValuesThatLostRecordsHaveReplaced(t *testing.T) {
	t.Parallel()
	c := startKeyed(t)
	c.put("t", "old", "changed")
	c.put("t", "old", "kept")
	c.awaitCopies("it has the first values", isClean, c.follower)
	before := maps.Clone(c.want)
	c.follower.Stop()
	c.awaitShrink()
	c.put("t", "lost", "changed")
	c.awaitCopies("it is cleaned", isClean, c.leader, c.third)
	testcluster.Kill(c.leader, c.third)
	c.follower.Start()
	c.awaitOutput(c.follower, "trunkline cluster elect t/0 --unclean", "0")
	c.StartAll()
	c.want = before
	c.awaitCopies("it has the records of the new leader", isClean, c.Brokers...)
	c.WaitInSync("t")
}
