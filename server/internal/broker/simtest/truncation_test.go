package simtest

import (
	"context"
	"iter"
	"strings"
	"sync"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// loss is a way in which orders/0 loses the records after a and b. prepare precedes these records, and returns the fault.
type loss struct {
	brokers  int
	settings string
	prepare  func(t *testing.T, c *testcluster.Cluster, leader *testcluster.Broker) (strike func())
}

var losses = map[string]loss{
	"takeover alone":          {1, eager, byTakeover},
	"takeover in a cluster":   {3, " replicas=1" + eager, byTakeover},
	"power loss alone":        {1, "", byPowerLoss},
	"power loss in a cluster": {3, " replicas=1", byPowerLoss},
	"unclean election":        {3, " replicas=2 min.insync=1", byElection},
}

func byTakeover(t *testing.T, _ *testcluster.Cluster, leader *testcluster.Broker) func() {
	expect(t, leader, "TOPIC ALTER orders segment.time=1h", "+OK")
	return func() {
		loseLog(t, leader, "orders")
		expect(t, leader, "TIER TAKEOVER orders", "owned")
	}
}

func byPowerLoss(t *testing.T, c *testcluster.Cluster, leader *testcluster.Broker) func() {
	sim.LoseAllUnsynced(c)
	expect(t, leader, "TOPIC ALTER orders sync=never", "+OK")
	return func() {
		testcluster.PowerLoss(leader)
		leader.Start()
	}
}

func byElection(t *testing.T, c *testcluster.Cluster, leader *testcluster.Broker) func() {
	var follower *testcluster.Broker
	for _, id := range c.WaitInSync("orders")[0].Replicas {
		if id != leader.ID {
			follower = c.Broker(id)
		}
	}
	follower.Stop()
	<-time.After(time.Minute)
	return func() {
		leader.Kill()
		follower.Start()
		<-time.After(time.Minute)
		expect(t, follower, "CLUSTER ELECT orders/0 unclean=true", `"leader"`)
		leader.Start()
	}
}

// run calls a test when orders/0 has the records a to d, of which strike loses c and d.
func (l loss) run(t *testing.T, test func(t *testing.T, c *testcluster.Cluster, b *testcluster.Broker, strike func())) {
	sim.Run(t, func(t *testing.T) {
		c, b := start(t, membucket.New(), l.brokers)
		expect(t, b, "TOPIC CREATE orders partitions=1"+l.settings, "+OK", "GROUP CREATE billing", "+OK")
		upload(t, b, "orders", "a", "b")
		if l.brokers > 1 {
			b = c.Broker(c.WaitInSync("orders")[0].Leader)
		}
		strike := l.prepare(t, c, b)
		expect(t, b, "SEND orders c", "+OK", "SEND orders d", "+OK")
		test(t, c, b, strike)
	})
}

func publishAgain(t *testing.T, b *testcluster.Broker) {
	scenario.AwaitAnswer(t, b, "SEND orders x", "orders/0@2")
	expect(t, b, "SEND orders y", "+OK", "SEND orders z", "+OK")
}

func TestRunningConsumersGetTheRecordsAtReusedOffsets(t *testing.T) {
	for name, l := range losses {
		t.Run(name, func(t *testing.T) {
			l.run(t, func(t *testing.T, c *testcluster.Cluster, b *testcluster.Broker, strike func()) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				client, err := trunkline.Dial(ctx, c.URL(), trunkline.WithDialer(c.DialContext))
				scenario.Must(t, err)
				defer client.Close()
				consumer, err := client.NewConsumer(ctx, []string{"orders@earliest"})
				scenario.Must(t, err)
				sub, err := client.Subscribe(ctx, "orders@earliest")
				scenario.Must(t, err)
				member, err := client.NewGroupConsumer(ctx, "billing", []string{"orders"})
				scenario.Must(t, err)
				var readers sync.WaitGroup
				for kind, records := range map[string]iter.Seq2[*trunkline.Record, error]{
					"consumer": consumer.Records(ctx), "subscription": sub.Messages(ctx), "member": member.Records(ctx),
				} {
					readers.Go(func() {
						got := ""
						for r, err := range records {
							if err == nil {
								got += string(r.Value)
							}
						}
						mayRepeat := kind == "member" && strings.HasSuffix(got, "xyz")
						if got != "abcdxyz" && !mayRepeat {
							t.Errorf("the %s got %s", kind, got)
						}
					})
				}
				<-time.After(settleTime)
				strike()
				publishAgain(t, b)
				<-time.After(time.Minute)
				b.Stop() // a reconnect must not repeat the truncation
				b.Start()
				<-time.After(time.Minute)
				cancel()
				readers.Wait()
			})
		})
	}
}

func TestIdleGroupReturnsToReusedOffsetsAfterAnotherCrash(t *testing.T) {
	for name, l := range losses {
		t.Run(name, func(t *testing.T) {
			l.run(t, func(t *testing.T, _ *testcluster.Cluster, b *testcluster.Broker, strike func()) {
				scenario.CommitBilling(t, b, "orders/0@0", "orders/0@4")
				strike()
				publishAgain(t, b)
				<-time.After(settleTime)
				b.Kill()
				b.Start()
				<-time.After(time.Minute)
				scenario.JoinBilling(t, b, "orders/0@2")
			})
		})
	}
}

func TestMemberGetsItsPartitionAgainAfterATruncation(t *testing.T) {
	for _, name := range []string{"takeover alone", "takeover in a cluster"} {
		t.Run(name, func(t *testing.T) {
			losses[name].run(t, func(t *testing.T, _ *testcluster.Cluster, b *testcluster.Broker, _ func()) {
				scenario.CommitBilling(t, b, "orders/0@0", "orders/0@4")
				loseLog(t, b, "orders")
				<-time.After(time.Minute)
				member, generation := scenario.JoinBilling(t, b, "orders/0@4")
				expect(t, b, "TIER TAKEOVER orders", "owned")
				scenario.Expect(t, member, "ASSIGN billing … orders/0@2")
				publishAgain(t, b)
				scenario.Request(t, member, "COMMIT billing "+generation+" orders/0@5", "-ERR STALE_GENERATION …")
			})
		})
	}
}

func TestKafkaMemberCannotCommitOffsetsFromBeforeATruncation(t *testing.T) {
	losses["takeover alone"].run(t, func(t *testing.T, _ *testcluster.Cluster, b *testcluster.Broker, strike func()) {
		member := &kafkaconn.Member{Group: "billing", ID: "m", Topics: []string{"orders"}}
		for conn := dialKafka(t, b); member.Partitions() == 0; <-time.After(time.Second) {
			member.Follow(conn.Ask(member.Heartbeat()))
		}
		askKafka(t, b, member.Commit("orders", 0, 1), nil) // it has read further
		strike()
		publishAgain(t, b)
		if code := kafkaconn.Code(dialKafka(t, b).Ask(member.Commit("orders", 0, 5))); code == 0 {
			t.Error("the commit was accepted")
		}
		expect(t, b, "COMMITTED billing", `"offset":1`)
	})
}
