package cluster

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// readCommitted returns the offsets of the batches of a/0 that a consumer of Kafka's protocol delivers.
func (p *transactor) readCommitted() (offsets []int64) {
	for from := int64(0); ; {
		fetch := kafkaconn.Fetch("a", 0, from)
		fetch.IsolationLevel = 1
		part := p.do(fetch, nil).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if len(part.RecordBatches) == 0 {
			return offsets
		}
		aborted := part.AbortedTransactions
		isAborted := false
		for b := record.Batch(part.RecordBatches); len(b) > 0; b = b[b.Size():] {
			from = int64(b.NextOffset())
			for ; len(aborted) > 0 && aborted[0].FirstOffset < from; aborted = aborted[1:] {
				isAborted = true
			}
			if b.Control() {
				m, _ := b.Marker()
				isAborted = isAborted && m.Commit
			} else if b.Count() > 0 && (!isAborted || !b.Transactional()) {
				offsets = append(offsets, from-1)
			}
		}
	}
}

func storedMarkers(b *testcluster.Broker) (n int) {
	batches, _ := b.Copy("a", 0)
	for rest := record.Batch(batches); len(rest) > 0; rest = rest[rest.Size():] {
		if rest.Control() {
			n++
		}
	}
	return n
}

func restartWithoutCheckpoints(t *testing.T, b *testcluster.Broker) {
	b.Kill()
	scenario.Must(t, b.Files().RemoveAll(filepath.Join(b.Dir("a", 0), "../../dedup")))
	b.Start()
}

func TestCleanerPurgesMarkersOnlyWhenAllReplicasHaveAppliedThem(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		p := startTransactor(t, testcluster.Options{}, true)
		c := p.cluster
		c.CreateTopic("a", "partitions=1 replicas=3 cleanup=compact compact.tombstones=2s")
		leader := c.Broker(c.WaitInSync("a")[0].Leader)
		away := c.Others(leader)[0]
		p.write("a", "kept")
		p.do(p.End(true), nil)
		p.write("a", "kept", "aborted")
		away.Stop()
		p.do(p.End(false), nil)
		for range 20 {
			p.write("a", "busy")
			p.do(p.End(true), nil)
		}
		scenario.Ask(t, leader, "TOPIC COMPACT a", "-ERR BROKER_AWAY")
		<-time.After(10 * time.Second)
		p.write("a", "open")
		check := func(want string) {
			t.Helper()
			if got := fmt.Sprint(p.readCommitted()); got != want {
				t.Fatalf("Kafka's consumers get %s, want %s", got, want)
			}
		}
		check("[0 43]")
		if batches, _ := leader.Copy("a", 0); storedMarkers(leader) != 22 || strings.Contains(string(batches), "aborted") {
			t.Fatalf("the leader has %d markers: %q", storedMarkers(leader), batches)
		}

		away.Start()
		testcluster.Await(t, "a busy producer's markers are purged", func() error {
			p.do(p.End(false), nil)
			p.write("a", "open")
			<-time.After(4 * time.Second)
			check("[0 43]")
			if n := max(storedMarkers(c.Brokers[0]), storedMarkers(c.Brokers[1]), storedMarkers(c.Brokers[2])); n > 8 {
				return fmt.Errorf("%d remain", n)
			}
			return nil
		})
		scenario.AwaitAnswer(t, leader, "OFFSETS a/0@-2", `"offset":0,`) // replaced records are hidden too
		p.do(p.End(false), nil)
		p.write("a", "last")
		p.do(p.End(true), nil)
		want := p.readCommitted()
		if len(want) != 3 {
			t.Fatalf("Kafka's consumers get %v", want)
		}

		away.Stop()
		away.Wipe()
		away.Start()
		for _, b := range c.Brokers {
			c.WaitInSync("a")
			restartWithoutCheckpoints(t, b)
			c.WaitInSync("a")
			scenario.Query(b, fmt.Sprintf("CLUSTER MOVE a/0 to=%d,%d,%d", b.ID, c.Others(b)[0].ID, c.Others(b)[1].ID))
			b.WaitFor("a", "it leads", func(now testcluster.Partition) bool { return now.Leader == b.ID })
			awaitVisible(t, b, "a", "kept", "busy", "last")
			check(fmt.Sprint(want))
		}
	})
}
