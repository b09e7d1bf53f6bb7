package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// subscribeJobs joins the group jobs:workers, and reads the records of jobs/0 with these offsets and deliveries.
func subscribeJobs(t *testing.T, s *testcluster.Broker, records ...[2]int) (l *harness.Line, replies []string) {
	t.Helper()
	l = s.Line()
	harness.Eventually(t, "SUB succeeds", func() bool { return l.Ask("SUB jobs workers 1") == "+OK" })
	for _, r := range records {
		head := l.Read()
		if want := fmt.Sprintf("MSG jobs/0@%d 1 $JS.ACK.jobs.jobs:workers.%d.", r[0], r[1]); !strings.HasPrefix(head, want) {
			t.Fatalf("got %q, want %q", head, want)
		}
		l.Read()
		replies = append(replies, strings.Fields(head)[3])
	}
	return l, replies
}

func TestMembershipsEndWithAForwardedConnection(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE jobs", "+OK")
		// billing gets the coordinator partition of the first
		for _, name := range []string{"jobs:workers share=records ack=explicit max_deliver=1 ack_wait=1h", "second", "third"} {
			scenario.Ask(t, brokers[0], "GROUP CREATE "+name, "+OK")
		}
		leader := scenario.Coordinator(t, brokers, "jobs:workers")
		away := brokers[(slices.Index(brokers, leader)+1)%len(brokers)]
		for range 3 {
			scenario.AwaitAnswer(t, leader, "SEND jobs x", "+OK")
		}
		l, replies := subscribeJobs(t, away, [2]int{0, 1}, [2]int{1, 1}, [2]int{2, 1})
		scenario.AwaitAnswer(t, leader, "GROUP INFO jobs:workers", `"address":"`+l.Conn().LocalAddr().String()+`"`)
		l.Send(fmt.Sprintf("PUB %s 4\n+ACK\nUNSUB 1 seen=%[1]s\n", replies[0])) // a regular stop
		if got := l.Read() + l.Read(); got != "+OK+OK" {
			t.Fatal(got)
		}

		l, _ = subscribeJobs(t, away, [2]int{1, 1}, [2]int{2, 1})
		if got := l.Ask("JOIN billing jobs session=1h"); !strings.HasPrefix(got, "+OK") {
			t.Fatal(got)
		}
		_ = l.Conn().Close() // a crash with two records
		scenario.AwaitAnswer(t, leader, "GROUP INFO billing", `"members":0`)
		scenario.AwaitAnswer(t, leader, "GROUP INFO jobs:workers", `"members":0`)
		l, _ = subscribeJobs(t, away, [2]int{1, 2})
		_ = l.Conn().Close() // a crash with one
		scenario.AwaitAnswer(t, leader, "GROUP INFO jobs:workers", `"members":0`)

		subscribeJobs(t, away, [2]int{2, 2})
		away.Kill() // no failure of the record
		subscribeJobs(t, leader, [2]int{2, 3})
		scenario.AwaitAnswer(t, leader, "GROUP INFO jobs:workers", `"in_flight":1,"delayed":0,"lost":0,"given_up":1,`)
	})
}

func TestDelaysAndDeliveriesOutlastAHandover(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		scenario.Ask(t, c.Brokers[0], "TOPIC CREATE jobs replicas=3", "+OK")
		scenario.Ask(t, c.Brokers[0], "GROUP CREATE jobs:workers share=records ack=explicit ack_wait=1h", "+OK")
		scenario.AwaitHealth(t, c)
		old := scenario.Coordinator(t, c.Brokers, "jobs:workers")
		other := c.Others(old)[0]
		for range 2 {
			scenario.AwaitAnswer(t, other, "SEND jobs x", "+OK")
		}
		nc := scenario.DialNATS(t, other, nats.IgnoreDiscoveredServers())
		js, _ := scenario.NewJetStream(nc)
		pull, err := js.CreateConsumer(t.Context(), "jobs", jetstream.ConsumerConfig{Durable: "pull"})
		if err != nil {
			t.Fatal(err)
		}
		l, replies := subscribeJobs(t, other, [2]int{0, 1}, [2]int{1, 1})
		var pulled [2]jetstream.Msg
		for i := range pulled {
			if pulled[i], err = pull.Next(); err != nil {
				t.Fatal(err)
			}
		}
		for _, subject := range []string{replies[0], pulled[0].Reply()} {
			if _, err := nc.Request(subject, []byte(`-NAK {"delay":3600000000000}`), harness.Patience); err != nil {
				t.Fatal(err)
			}
		}
		old.Stop()
		if got := l.Read(); !strings.HasPrefix(got, "MSG jobs/0@1 1 $JS.ACK.jobs.jobs:workers.2.") {
			t.Errorf("the subscription continues with %q", got)
		}
		var next jetstream.Msg
		harness.Eventually(t, "the consumer continues", func() bool { next, err = pull.Next(); return err == nil })
		if !strings.HasPrefix(next.Reply(), "$JS.ACK.jobs.pull.2.2.") {
			t.Errorf("the consumer continues with %q", next.Reply())
		}
	})
}

func TestOutageOfZooKeeperAdvisesNoRestore(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(2))
		brokers := slices.Clone(c.Brokers)
		scenario.Ask(t, brokers[0], "GROUP CREATE billing", "+OK")
		if scenario.Coordinator(t, brokers, "billing") != brokers[0] {
			slices.Reverse(brokers)
		}
		c.Stores[0].Kill()
		brokers[1].Kill()
		harness.Eventually(t, "the log says why the groups wait", func() bool {
			log := brokers[0].Log()
			return strings.Contains(log, "groups cannot be loaded") || strings.Contains(log, "groups wait for replicas")
		})
		if log := brokers[0].Log(); strings.Contains(log, "group restore") {
			t.Error(log)
		}
	})
}

func TestWorkerGetsNoBufferedRecordAfterItsTrim(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		l := c.Brokers[0].Line()
		nc := scenario.DialNATS(t, c.Brokers[0])
		c.CreateTopic("t", "partitions=3 replicas=1") // the coordinator leads one of them
		expectAnswer(t, l, "GROUP CREATE t:q share=records ack=explicit", "+OK")
		for id := range 3 {
			for _, value := range []string{"first", "trimmed", "trimmed", "last"} {
				expectAnswer(t, l, fmt.Sprintf("SEND t/%d %s", id, value), "+OK")
			}
			for _, want := range []string{"first", "last"} {
				m := callAPI(t, nc, "CONSUMER.MSG.NEXT.t.q", "1")
				if string(m.Data) != want {
					t.Fatalf("partition %d: got %q, want %q", id, m.Data, want)
				}
				scenario.Acknowledge(t, c.Brokers[0], m.Reply, "+ACK")
				expectAnswer(t, l, fmt.Sprintf("TOPIC TRIM t/%d@3", id), "+OK")
			}
		}
	})
}
