package simtest

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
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

func TestGroupRepeatsNothingAfterAnInterruptedReplacementOfALostLog(t *testing.T) {
	for name, brokers := range map[string]int{"alone": 1, "cluster": 3} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				bucket := membucket.New()
				c, b := start(t, bucket, brokers)
				expect(t, b, "TOPIC CREATE t partitions=1 replicas=1 subjects=o"+eager, "+OK")
				if brokers > 1 {
					b = c.Broker(c.WaitInSync("t")[0].Leader)
				}
				js, err := scenario.NewJetStream(scenario.DialNATS(t, b))
				scenario.Must(t, err)
				s, err := js.Stream(t.Context(), "t")
				scenario.Must(t, err)
				scenario.Publish(t, js, "o", "a", "b")
				scenario.WantFetch(t, scenario.CreateConsumer(t, s, jetstream.ConsumerConfig{Durable: "c"}), "o=a", "o=b")
				<-time.After(settleTime)

				loseLog(t, b, "t")
				fail(bucket, errAway, func(membucket.Call) bool { return len(scenario.SegmentsOf(b, "t")) > 0 })
				tryDiscarding(t, b, 2*time.Minute)
				b.Kill()
				b.Start()
				<-time.After(settleTime)
				bucket.Intercept(nil)
				<-time.After(time.Minute)
				expect(t, b, "TIER TAKEOVER t", "owned", "SEND o c", "t/0@2")
				_, consumer := scenario.Reopen(t, b, "t", "c")
				scenario.WantFetch(t, consumer, "o=c")
			})
		})
	}
}

func TestTakeoverGivesUpAQuarantinedLogOnlyOnRequest(t *testing.T) {
	for name, discards := range map[string]bool{"repaired": false, "discarded": true} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, func(t *testing.T, _ *membucket.Bucket, _ *testcluster.Cluster, b *testcluster.Broker) {
				expect(t, b, "TOPIC ALTER t segment.time=1h", "+OK", "SEND t/0 local", "+OK")
				b.Stop()
				dir := b.Dir("t", 0)
				identity, err := vfs.ReadFile(b.Files(), filepath.Join(dir, kafkalog.PartitionMetadataName))
				scenario.Must(t, err)
				id, err := kafkalog.ParsePartitionMetadata(identity)
				scenario.Must(t, err)
				aside := filepath.Join(dir, "../../quarantine", "t-0."+id)
				scenario.Must(t, vfs.MakeDirs(b.Files(), filepath.Dir(aside)))
				scenario.Must(t, b.Files().Rename(dir, aside))
				b.Start()
				expect(t, b, "TIER TAKEOVER t", "trunkline log repair")
				if discards {
					expect(t, b, "TIER TAKEOVER t discard_local=true", "owned")
					wantValues(t, b, "t", 0, "a b")
					return
				}
				scenario.Must(t, b.Files().Rename(aside, dir))
				<-time.After(time.Minute)
				expect(t, b, "TIER TAKEOVER t", "owned")
				wantValues(t, b, "t", 0, "a b local")
			})
		})
	}
}

func TestElectionContinuesALostLogThatOnceHadMoreReplicas(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, b := start(t, membucket.New(), 3)
		expect(t, b, "TOPIC CREATE t partitions=1"+eager, "+OK")
		upload(t, b, "t/0", "a", "b")
		expect(t, b, "TOPIC ALTER t replicas=1 min.insync=1", "+OK")
		<-time.After(time.Minute)
		b = c.Broker(c.WaitInSync("t")[0].Leader)
		loseLog(t, b, "t")
		conn, err := b.Connect()
		scenario.Must(t, err)
		defer conn.Close()
		fmt.Fprint(conn, "TIER TAKEOVER t\n") // it fails with the hint to elect
		<-time.After(90 * time.Second)
		expect(t, b, "CLUSTER ELECT t/0 unclean=true", `"leader"`)
		<-time.After(time.Minute)
		expect(t, b, "TIER TAKEOVER t", "owned", "SEND t/0 c", "+OK t/0@2")
		wantValues(t, b, "t", 0, "a b c")
	})
}
