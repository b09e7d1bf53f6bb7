package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestTieringEvictsTheOpenSegmentOfAnIdleTopic(t *testing.T) {
	for name, row := range map[string]struct {
		options  testcluster.Options
		settings string
		isFull   bool
	}{
		"above local.bytes":              {alone, "local.bytes=100KiB", false},
		"above local.bytes in a cluster": {testcluster.Options{}, "local.bytes=100KiB", false},
		"on a full disk":                 {alone, "", true},
		"on the full disks of a cluster": {testcluster.Options{}, "", true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, row.options, "", func(t *testing.T, c *tiered) {
				b := c.Brokers[0]
				scenario.Ask(t, b, "TOPIC ALTER t segment.bytes=1GiB", "+OK")
				c.publish(b, 300)
				scenario.Ask(t, b, "TOPIC ALTER t tier=on "+row.settings, "+OK")
				for _, b := range c.Brokers {
					if row.isFull {
						b.FillDisk(0)
					}
				}
				scenario.AwaitAnswer(t, b, "TOPIC INFO t", `"local_start":300,`)
				pause(10 * time.Second)
				c.publish(b, 20)
				c.wantFrom(0)
			})
		})
	}
}

func TestOpenSegmentsOfManyPartitionsDoNotFillTheDisk(t *testing.T) {
	const partitions, each = 20, 100
	run(t, alone, "", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.CreateTopic("wide", fmt.Sprint("tier=on partitions=", partitions))
		b.FillDisk(8 << 20)
		for i := range int64(partitions * each) {
			if a := b.Ask(fmt.Sprintf("SEND wide/%d %s", i%partitions, valueAt(i))); a.Outcome != testcluster.Acked {
				t.Fatalf("record %d: %s", i, a.Line)
			}
		}
		c.publish(b, 1)
		for p := range partitions {
			if got := len(b.ReadAll("wide", p)); got != each {
				t.Errorf("partition %d has %d records", p, got)
			}
		}
	})
}

func TestFullDiskSuggestsNoTrimOfATieredTopic(t *testing.T) {
	run(t, alone, "tier=on", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		b.FillDisk(0)
		if got := b.Ask("SEND t " + valueAt(0)).Line; !strings.Contains(got, "STORAGE_FULL") || strings.Contains(got, "trim") {
			t.Error(got)
		}
	})
}

func TestLeaderEvictsForAFollowerWithATightDisk(t *testing.T) {
	for _, segment := range []string{"64KiB", "1GiB"} {
		run(t, testcluster.Options{}, "tier=on", func(t *testing.T, c *tiered) {
			leader := c.leader()
			scenario.Ask(t, leader, "TOPIC ALTER t segment.bytes="+segment, "+OK")
			c.Others(leader)[0].FillDisk(2 << 20)
			for range 20 {
				c.publish(leader, 20)
				pause(time.Second)
			}
			c.awaitEvicted(c.Brokers...)
			c.WaitInSync("t")
			c.wantFrom(0)
		})
	}
}
