package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestColdGroupReportsTheBucketAtLocalDamage(t *testing.T) {
	for moves := range 3 { // one of the leaders is also the coordinator
		t.Run(fmt.Sprint(moves, " moves"), func(t *testing.T) {
			runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
				scenario.Ask(t, c.leader(), "GROUP CREATE t:q share=records ack=none start=earliest", "+OK")
				for range moves {
					c.move()
				}
				b := c.leader()
				scenario.Ask(t, b, "TOPIC ALTER t local.bytes=1GiB", "+OK")
				scenario.Ask(t, b, "SEND t old", "+OK")
				<-time.After(10 * time.Second) // it is uploaded
				scenario.FlipByte(t, b, scenario.SegmentsOf(b, "t")[0], 65)
				c.failDownloads()
				l := b.Line()
				for line := l.Ask("SUB t q 1"); !strings.Contains(line, "service unavailable"); {
					line = l.Read()
				}
				c.bucket.Intercept(nil)
				for l.Read() != "old" {
				}
			})
		})
	}
}
