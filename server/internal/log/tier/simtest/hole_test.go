package simtest

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestReplicaFillsThePartOfAHoleThatItHas(t *testing.T) {
	for name, evicted := range map[string]int{"all": 0, "the end": 10} {
		t.Run(name, func(t *testing.T) {
			run(t, testcluster.Options{}, evicting, func(t *testing.T, c *tiered) {
				winner := c.leader()
				pause(2 * time.Second)
				older, _ := c.bucket.Read(c.manifestKey())
				c.publish(winner, evicted)
				c.awaitEvicted(c.Brokers...)
				start := int64(c.manifest().End)
				scenario.Ask(t, winner, "TOPIC ALTER t local.bytes=1GiB", "+OK")
				c.publish(winner, 30)
				winner.Kill()

				next := awaitOtherLeader(c, winner)
				scenario.AwaitAnswer(t, next, "TOPIC ALTER t local.bytes=0", "+OK")
				c.awaitEvicted(c.Others(winner)...)
				for _, key := range c.objects() {
					c.bucket.Remove(key)
				}
				c.bucket.Write(c.manifestKey(), older)
				pause(deleteDelay)
				c.wantUnreadable(next, start, "lists none")
				testcluster.Kill(c.Others(winner)...)

				winner.Start()
				scenario.AwaitAnswer(t, winner, "CLUSTER ELECT t/0 unclean=true", "log_end")
				c.awaitEvicted(winner)
				scenario.Must(t, c.read(winner, start))
				if start > 0 {
					c.wantUnreadable(winner, 0, "lists none")
				}
			})
		})
	}
}
