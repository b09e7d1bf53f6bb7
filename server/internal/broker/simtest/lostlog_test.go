package simtest

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// loseLog restarts a broker without partition 0 of a topic.
func loseLog(t *testing.T, b *testcluster.Broker, topic string) {
	b.Stop()
	scenario.Must(t, b.Files().RemoveAll(b.Dir(topic, 0)))
	b.Start()
	<-time.After(settleTime)
}

func TestGroupsContinueAtTheUploadedEndOfALostLog(t *testing.T) {
	for name, row := range map[string]struct {
		brokers int
		sync    string
	}{
		"alone":                 {1, "batch"},
		"alone without syncs":   {1, "never"},
		"cluster":               {3, "batch"},
		"cluster without syncs": {3, "never"},
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c, b := start(t, membucket.New(), row.brokers)
				expect(t, b, "TOPIC CREATE orders partitions=1 replicas=1 subjects=o sync="+row.sync+eager, "+OK")
				if row.brokers > 1 {
					b = c.Broker(c.WaitInSync("orders")[0].Leader)
				}
				js, err := scenario.NewJetStream(scenario.DialNATS(t, b))
				scenario.Must(t, err)
				s, err := js.Stream(t.Context(), "orders")
				scenario.Must(t, err)
				scenario.Publish(t, js, "o", "a", "b")
				<-time.After(settleTime)
				expect(t, b, "TOPIC ALTER orders segment.time=1h", "+OK")
				scenario.Publish(t, js, "o", "lost")
				scenario.CommitBilling(t, b, "orders/0@0", "orders/0@3")
				scenario.WantFetch(t, scenario.CreateConsumer(t, s, jetstream.ConsumerConfig{Durable: "c"}), "o=a", "o=b", "o=lost")
				<-time.After(settleTime)

				loseLog(t, b, "orders")
				expect(t, b, "TIER TAKEOVER orders", "owned", "SEND o c", "orders/0@2", "SEND o d", "+OK")
				_, consumer := scenario.Reopen(t, b, "orders", "c")
				scenario.WantFetch(t, consumer, "o=c", "o=d")
				scenario.JoinBilling(t, b, "orders/0@2")
			})
		})
	}
}

func TestTakeoverDiscardsNothingWhileALostLogWaitsForTheBucket(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		c, b := start(t, bucket, 3)
		expect(t, b, "TOPIC CREATE t partitions=2 replicas=1 tier=on", "+OK", "SEND t/1 local", "+OK")
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		other := c.Others(leader)[0]
		loseLog(t, leader, "t")
		fail(bucket, errAway, func(call membucket.Call) bool { return call.Broker == leader.ID })
		tryDiscarding(t, other, 2*time.Minute)
		bucket.Intercept(nil)
		<-time.After(time.Minute) // the pauses between attempts to open it have grown
		expect(t, other, "TIER TAKEOVER t", "owned", "SEND t/0 a", "+OK t/0@0")
		wantValues(t, other, "t", 1, "local")
	})
}
