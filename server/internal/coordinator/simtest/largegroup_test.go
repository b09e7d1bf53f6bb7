package simtest

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// Each entry lists all members, so one entry per change would make the cost of a rebalance quadratic.
func TestChangesOfALargeKafkaGroupShareEntries(t *testing.T) {
	runKafkaGroup(t, 1, func(g *kafkaGroup) {
		const size, partitions = 500, 500
		g.cluster.CreateTopic("wide", fmt.Sprint("partitions=", partitions))
		var members []*kafkaconn.Member
		var clients sync.WaitGroup
		for i := range size {
			m := &kafkaconn.Member{Group: "billing", ID: fmt.Sprintf("%022d", i), Topics: []string{"wide"}}
			members = append(members, m)
			nc, err := g.cluster.DialContext(g.Context(), "tcp", g.broker.Kafka)
			scenario.Must(g.T, err)
			conn := kafkaconn.New(g.T, nc)
			clients.Go(func() {
				defer nc.Close()
				for range 10 {
					m.Follow(conn.Ask(m.Heartbeat()))
					<-time.After(time.Second)
				}
			})
			<-time.After(2 * time.Millisecond)
		}
		clients.Wait()
		for _, m := range members {
			if m.Partitions() != partitions/size {
				g.Fatalf("%s has %d partitions", m.ID, m.Partitions())
			}
		}
		_, entries := g.broker.Copy("__groups", 0)
		last := entries[len(entries)-1]
		g.Logf("the last entry has offset %d, and %d bytes", last.Offset, len(last.Value))
		if last.Offset > size/2 {
			g.Error("the changes do not share entries")
		}
	})
}
