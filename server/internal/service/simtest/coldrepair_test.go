package simtest

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestColdRepairRestoresAnAbortedBatchWithItsRecords(t *testing.T) {
	runCold(t, "partitions=1", func(t *testing.T, c coldCluster) {
		scenario.Ask(t, c.leader(), "TOPIC ALTER t local.bytes=1GiB segment.time=10s", "+OK")
		w := newStepwise(t, c.Cluster, "one")
		w.send(strings.Repeat("x", 1000)).end(false)
		w.send("a").send("b").end(true)
		<-time.After(time.Minute)
		isWhole := make(map[*testcluster.Broker]func() bool)
		for _, b := range c.Brokers {
			isWhole[b] = scenario.FlipByte(t, b, scenario.SegmentsOf(b, "t")[0], 500)
		}
		<-time.After(2 * time.Minute)
		for _, b := range c.Others(c.leader()) {
			if !isWhole[b]() {
				t.Errorf("broker %d has not restored the segment", b.ID)
			}
		}
		for _, b := range c.Brokers {
			scenario.WantMessages(t, b, "t", "a b")
		}
	})
}

// firstSegment returns the path and the batches of a broker's first segment of t/0.
func firstSegment(t *testing.T, b *testcluster.Broker) (path string, batches [][]byte) {
	t.Helper()
	path = scenario.SegmentsOf(b, "t")[0]
	rest, err := vfs.ReadFile(b.Files(), path)
	scenario.Must(t, err)
	for len(rest) > 0 {
		size, err := record.SizeOf(rest)
		if err != nil || size > len(rest) || record.Batch(rest[:size]).Check() != nil {
			t.Fatalf("broker %d has damage after %d batches", b.ID, len(batches))
		}
		batches = append(batches, rest[:size])
		rest = rest[size:]
	}
	return path, batches
}

// loseBatch restarts the brokers with the files that log repair leaves after damage in a batch of the first segment.
func (c coldCluster) loseBatch(index int, brokers ...*testcluster.Broker) {
	c.t.Helper()
	testcluster.Kill(brokers...)
	for _, b := range brokers {
		path, batches := firstSegment(c.t, b)
		lost := record.Batch(batches[index])
		batches[index] = record.Emptied(lost.BaseOffset(), lost.NextOffset(), lost.Epoch())
		scenario.Must(c.t, vfs.WriteDurably(b.Files(), path, bytes.Join(batches, nil)))
		for _, derived := range slices.Concat(scenario.Glob(b, "logs/t-0/*index"), scenario.Glob(b, "dedup/*/0.transactions.*")) {
			scenario.Must(c.t, b.Files().Remove(derived))
		}
	}
	c.StartAll()
}

func TestColdRepairKeepsItsNeighboursIfTheUploadedBatchHasAnotherSize(t *testing.T) {
	for name, isUploaded := range map[string]bool{"emptied in the bucket": false, "emptied on the disks": true} {
		t.Run(name, func(t *testing.T) {
			runCold(t, "partitions=1", func(t *testing.T, c coldCluster) {
				scenario.Ask(t, c.leader(), "TOPIC ALTER t local.bytes=1GiB segment.time=10s", "+OK")
				w := newStepwise(t, c.Cluster, "one")
				w.send(strings.Repeat("x", 1000)).end(false)
				w.send("a").send(strings.Repeat("b", 2000)).end(true)
				lost := 0
				if !isUploaded {
					c.hang()
					lost = 1 // the marker
				}
				<-time.After(20 * time.Second)
				scenario.Ask(t, c.leader(), "SEND t c", "+OK")
				c.loseBatch(lost, c.Brokers...)
				c.bucket.Intercept(nil)
				<-time.After(time.Minute)
				_, before := firstSegment(t, c.leader())
				for _, b := range c.Brokers {
					path, _ := firstSegment(t, b)
					scenario.FlipByte(t, b, path, len(before[0])-1)
				}
				<-time.After(2 * time.Minute)
				for _, b := range c.Others(c.leader()) {
					if _, after := firstSegment(t, b); !slices.EqualFunc(before[1:], after[1:], bytes.Equal) {
						t.Errorf("broker %d has changed intact batches", b.ID)
					}
				}
				damaged := c.leader()
				damaged.Stop()
				<-time.After(5 * time.Second)
				scenario.WantMessages(t, c.Others(damaged)[0], "t", "a "+strings.Repeat("b", 2000)+" c")
			})
		})
	}
}
