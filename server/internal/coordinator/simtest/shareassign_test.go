package simtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestShareGroupLeavesNoPartitionWithoutAWorkingMember(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		w := startShareGroup(t, 1, "ack_wait=20s")
		server := w.connect(w.cluster.Brokers...)
		a := &w.Worker
		b := &kafkaconn.Worker{Group: a.Group, ID: "b", Topics: a.Topics}
		expect := func(step string, seconds int, want string, members ...*kafkaconn.Worker) {
			got := make([][]int32, len(members))
			for range seconds {
				<-time.After(time.Second)
				for i, m := range members {
					res := w.conn.Ask(m.Heartbeat()).(*kmsg.ShareGroupHeartbeatResponse)
					m.Follow(res)
					got[i] = res.Assignment.TopicPartitions[0].Partitions
				}
			}
			if fmt.Sprint(got) != want {
				t.Fatalf("%s: got %v, want %s", step, got, want)
			}
		}
		expect("one partition", 2, "[[0] [0]]", a, b)
		scenario.Ask(t, server, "TOPIC ALTER jobs partitions=2 accept_reorder=true", "+OK")
		expect("an added partition", 2, "[[0] [1]]", a, b)
		<-time.After(10 * time.Second)
		expect("all have paused", 1, "[[0] [1]]", a, b)
		expect("b is silent", 6, "[[0 1]]", a)
		expect("b is back", 2, "[[0] [1]]", a, b)
		w.expect(w.Fetch(1, 0), "")
		expect("a hangs", 30, "[[0] [0 1]]", a, b)
		w.expect(w.Fetch(1, 0), "")
		expect("a fetches again", 1, "[[0] [1]]", a, b)
		w.expect(w.Leave(), "")
		expect("a has left", 1, "[[0 1]]", b)
	})
}

func TestShareFetchWaitsOnlyWhileNoOtherBrokerHasRecordsForItsMember(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		w := startShareGroup(t, 3, "")
		w.connect(w.cluster.Brokers...)
		for _, waits := range []bool{true, false} {
			begin := time.Now()
			w.expectFetch("")
			if took := time.Since(begin); (took > time.Second) != waits {
				t.Errorf("the fetch took %v; it should wait: %t", took, waits)
			}
			w.command("SEND jobs/1 job")
		}
	})
}
