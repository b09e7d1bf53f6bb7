package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestColdDownloadDoesNotShortenTheDelayOfANak(t *testing.T) {
	downloads := map[string]struct {
		time time.Duration
		err  error
	}{
		"pending":  {time: time.Second},
		"finished": {time: tier.TurnTime / 2},
		"failed":   {time: tier.TurnTime / 2, err: objects.ErrDenied},
	}
	for _, share := range []string{"partitions", "records"} {
		for name, download := range downloads {
			t.Run(share+"/"+name, func(t *testing.T) {
				runCold(t, "partitions=1 replicas=1", func(t *testing.T, c coldCluster) {
					b := c.leader()
					scenario.Ask(t, b, "SEND t a", "+OK")
					c.evict()
					scenario.Ask(t, b, "GET t@earliest 1", "MSG") // it is in memory now
					scenario.Ask(t, b, "SEND t b", "+OK")
					c.evict()
					c.beforeDownloads(func() error {
						<-time.After(download.time)
						return download.err
					})
					scenario.Ask(t, b, "GROUP CREATE t:q start=earliest ack=explicit share="+share, "+OK")
					wantDelayedByNak(t, b.Line())
				})
			})
		}
	}
}

// wantDelayedByNak refuses the record a while the group reads the next one.
func wantDelayedByNak(t *testing.T, l *harness.Line) {
	const delay = 5 * time.Second
	awaitRecord := func() (reply string) {
		for line := l.Read(); line != "a"; line = l.Read() {
			if strings.Contains(line, "$JS.ACK") {
				reply = strings.Fields(line)[3]
			}
		}
		return reply
	}
	l.Send("SUB t q 1\n")
	reply := awaitRecord()
	<-time.After(tier.TurnTime / 10)
	begin := time.Now()
	nak := fmt.Sprintf(`-NAK {"delay":%d}`, delay)
	l.Send(fmt.Sprintf("PUB %s %d\r\n%s\r\n", reply, len(nak), nak))
	awaitRecord()
	if took := time.Since(begin); took < delay { // of the fake clock
		t.Errorf("the record has returned after %v", took)
	}
}
