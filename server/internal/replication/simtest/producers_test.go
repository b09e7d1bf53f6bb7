package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

// produceFirst sends the first batch of an idempotent producer, and returns its offset.
func produceFirst(c *trouble.Cluster, b *testcluster.Broker, producer int64) int64 {
	batch := testcluster.Batch(strings.Repeat("x", 40<<10))
	batch.SetProducer(producer, 0, 0)
	return c.Must(b, testcluster.Produce("t/0", batch)).Offset
}

func TestProducersOfTrimmedBatchesLastOnEveryReplica(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{})
		c.Third.Kill() // it never gets the batch
		first := produceFirst(c, c.Leader, 1)
		c.Must(c.Leader, "TOPIC TRIM t/0@latest")
		c.Third.Start()
		c.WaitInSync("t")
		testcluster.PowerLoss(c.Brokers...)
		c.StartAll()
		for led := map[int]bool{}; len(led) < len(c.Brokers); {
			leader := c.Broker(c.WaitInSync("t")[0].Leader)
			led[leader.ID] = true
			if produceFirst(c, leader, 1) != first {
				t.Fatalf("broker %d has stored the retry", leader.ID)
			}
			leader.Stop()
			leader.Start()
		}
	})
}

func TestProducersOfDeletedBatchesOutlastAPowerLoss(t *testing.T) {
	const producers = 8
	for name, remove := range map[string]func(*trouble.Cluster, *testcluster.Broker){
		"several trims": func(c *trouble.Cluster, b *testcluster.Broker) {
			c.Must(b, "TOPIC TRIM t/0@1")
			c.Must(b, "TOPIC TRIM t/0@latest")
		},
		"trim on a full disk": func(c *trouble.Cluster, b *testcluster.Broker) {
			free := b.FillDisk(0)
			defer free()
			c.Must(b, "TOPIC TRIM t/0@latest")
		},
		"retention by age after a restart": func(c *trouble.Cluster, b *testcluster.Broker) {
			b.Stop()
			b.Start()
			c.Must(b, "TOPIC ALTER t retention.time=1m")
			<-time.After(10 * time.Minute)
		},
		"retention by size during appends": func(c *trouble.Cluster, b *testcluster.Broker) {
			c.Must(b, "TOPIC ALTER t retention.bytes=128KiB")
			for id := range int64(producers) {
				produceFirst(c, b, producers+id)
			}
		},
	} {
		runCase(t, name, func(t *testing.T) {
			c := trouble.New(t, sim.Start(t, testcluster.Options{Alone: true}))
			b := c.Brokers[0]
			c.Must(b, "TOPIC CREATE t segment.bytes=64KiB")
			for id := range int64(producers) {
				produceFirst(c, b, id)
			}
			remove(c, b)
			testcluster.PowerLoss(b)
			b.Start()
			for id := range int64(producers) {
				if got := produceFirst(c, b, id); got != id {
					t.Fatalf("the retry of offset %d is stored at offset %d", id, got)
				}
			}
		})
	}
}

func TestRetriesAreDetectedAfterAPowerLossAtEachWriteOfATrimOnAFullDisk(t *testing.T) {
	const withID = "HPUB t 28 29\r\nNATS/1.0\r\nNats-Msg-Id: a\r\n\r\nx"
	isInterrupted := true
	for write := 1; isInterrupted; write++ {
		isInterrupted = false
		runCase(t, fmt.Sprint(write), func(t *testing.T) {
			c := trouble.New(t, sim.Start(t, testcluster.Options{Alone: true}))
			b := c.Brokers[0]
			c.Must(b, "TOPIC CREATE t duplicate.window=1h")
			produceFirst(c, b, 1)
			c.Must(b, withID)
			free := b.FillDisk(0)
			frozen, thaw := sim.FreezeAt(c.Cluster, b, write)
			b.Ask("TOPIC TRIM t/0@latest")
			select {
			case <-frozen:
				isInterrupted = true
			default:
			}
			testcluster.PowerLoss(b)
			thaw()
			free()
			b.Start()
			if produceFirst(c, b, 1) != 0 || c.Must(b, withID).Offset != 1 {
				t.Errorf("a retry is stored after a power loss at write %d", write)
			}
		})
	}
}
