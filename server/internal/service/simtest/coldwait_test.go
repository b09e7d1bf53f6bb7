package simtest

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestColdDownloadsDoNotShortenTheAckWait(t *testing.T) {
	const records, ackWait = 5, 5 * time.Second
	runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
		b := c.leader()
		for i := range records {
			scenario.Ask(t, b, "SEND t record"+strconv.Itoa(i), "+OK")
			c.evict()
		}
		c.beforeDownloads(func() error {
			<-time.After(tier.TurnTime * 4 / 10) // no read ends the partition's turn
			return nil
		})
		scenario.Ask(t, b, fmt.Sprintf("GROUP CREATE t:q start=earliest ack=explicit share=records ack_wait=%v", ackWait), "+OK")
		l := b.Line()
		l.Send("SUB t q 1\n")
		delivered := make(map[string]time.Time)
		for repeated := 0; repeated < records; {
			line := l.Read()
			if first, isRepeated := delivered[line]; isRepeated {
				repeated++
				if took := time.Since(first); took < ackWait-tier.TurnTime/10 { // of the fake clock
					t.Errorf("%s has returned after %v", line, took)
				}
			} else if strings.HasPrefix(line, "record") {
				delivered[line] = time.Now()
			}
		}
	})
}
