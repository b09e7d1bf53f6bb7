package simtest

import (
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestReadersGetUploadedRecordsThatLogRepairHasLost(t *testing.T) {
	runCold(t, "partitions=1 replicas=1 subjects=o.*", func(t *testing.T, c coldCluster) {
		b := c.leader()
		scenario.Ask(t, b, "TOPIC ALTER t local.bytes=1GiB segment.time=10s", "+OK")
		for _, value := range strings.Fields("a b c") {
			scenario.Ask(t, b, "SEND o."+value+" "+value, "+OK")
		}
		<-time.After(time.Minute)
		c.loseBatch(1, b)
		for _, at := range c.Brokers {
			scenario.AwaitAnswer(t, at, "OFFSETS t/0@latest", `"offset":3,`)
			scenario.WantMessages(t, at, "t", "a b c")
		}
		_, s := streamAt(t, b)
		_, err := s.GetLastMsgForSubject(t.Context(), "o.b")
		scenario.Must(t, err)
	})
}

func TestReadersGetUploadedTransactionsThatLogRepairHasLost(t *testing.T) {
	for name, row := range map[string]struct {
		lost  int
		local string // the records before the eviction
	}{
		"committed record": {0, "a b c"},
		"commit marker":    {2, "c"},
		"aborted record":   {3, "a b c"},
		"abort marker":     {4, "a b c"},
	} {
		t.Run(name, func(t *testing.T) {
			runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
				b := c.leader()
				scenario.Ask(t, b, "TOPIC ALTER t local.bytes=1GiB segment.time=10s", "+OK")
				w := newStepwise(t, c.Cluster, "one")
				w.send("a").send("b").end(true)
				w.send("x").end(false)
				w.send("c").end(true)
				<-time.After(time.Minute)
				scenario.Ask(t, b, "TOPIC ALTER t segment.time=1h", "+OK")
				w.send("d").end(true)
				<-time.After(time.Second)
				c.loseBatch(row.lost, b)
				for _, at := range c.Brokers {
					scenario.AwaitAnswer(t, at, "OFFSETS t/0@latest", `"offset":9,`)
					if got := strings.Join(scenario.Read(t, at, "t/0@0", 99), " "); got != row.local+" d" {
						t.Errorf("broker %d returns %q before the eviction", at.ID, got)
					}
				}
				scenario.Ask(t, b, "TOPIC ALTER t local.bytes=0", "+OK")
				<-time.After(10 * time.Second)
				wantReadable(t, 9, "a b c d", c.Brokers...)
				c.crash()
				wantReadable(t, 9, "a b c d", c.Brokers...)
			})
		})
	}
}
