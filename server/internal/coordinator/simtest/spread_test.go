package simtest

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestStreamKeepsTheRecordsOfAGroupAtAnotherBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		js, err := scenario.NewJetStream(scenario.DialNATS(t, c.Brokers[0]))
		scenario.Must(t, err)
		_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "JOBS", Retention: jetstream.InterestPolicy, MaxMsgs: 100})
		scenario.Must(t, err)
		_, err = js.CreateConsumer(t.Context(), "JOBS", jetstream.ConsumerConfig{Durable: "c"})
		scenario.Must(t, err)
		slow := scenario.CreateElsewhere(t, c.Brokers[0], "JOBS:c")
		at, away := scenario.Coordinator(t, c.Brokers, "JOBS:c"), scenario.Coordinator(t, c.Brokers, slow)
		js, err = scenario.NewJetStream(scenario.DialNATS(t, at))
		scenario.Must(t, err)
		consumer, err := js.Consumer(t.Context(), "JOBS", "c")
		scenario.Must(t, err)
		wantFirst := func(seq uint64) { // STREAM.INFO trims what it can
			t.Helper()
			stream, err := js.Stream(t.Context(), "JOBS")
			scenario.Must(t, err)
			if got := stream.CachedInfo().State.FirstSeq; got != seq {
				t.Fatalf("the stream begins at %d, want %d", got, seq)
			}
		}
		member := at.Line()
		generation := scenario.JoinAlone(t, member, slow, "JOBS")
		for range 3 {
			scenario.Pass(t, js, consumer, "JOBS")
		}
		wantFirst(1)
		scenario.ExpectOK(t, member, "COMMIT "+slow+" "+generation+" JOBS/0@1")
		scenario.AwaitAnswer(t, at, "TOPIC INFO JOBS", `"log_start":1,`)
		scenario.AwaitHealth(t, c)
		away.Kill()
		harness.Eventually(t, "the stream is described during the failover", func() bool { _, err := js.Stream(t.Context(), "JOBS"); return err == nil })
		scenario.AwaitAnswer(t, at, "COMMITTED "+slow, `"offset":1`)
		scenario.AwaitAnswer(t, at, "SEND JOBS x", "+OK")
		wantFirst(2)
		scenario.AwaitAnswer(t, at, "GROUP DELETE "+slow, "-ERR BAD_ARGS")
		scenario.AwaitAnswer(t, at, "GROUP DELETE "+slow+" force=true", "+OK")
		scenario.AwaitAnswer(t, at, "TOPIC INFO JOBS", `"log_start":3,`)
	})
}

func TestRestoreLeavesTheGroupsOfOtherPartitions(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(2))
		brokers, store := c.Brokers, sim.Metadata(c)
		scenario.Ask(t, brokers[0], "SEND orders x", "+OK")
		scenario.CommitBilling(t, brokers[0], "orders/0@0", "orders/0@1")
		lost := scenario.CreateElsewhere(t, brokers[0], "billing")
		scenario.Ask(t, brokers[0], "GROUP RESTORE", "-ERR BAD_ARGS")
		interrupted := "/restoring/groups-1" // the key that an interrupted restore leaves
		if scenario.GroupAt(t, brokers[0], lost).Home == "__groups/0" {
			interrupted = "/restoring/groups"
		}
		_, err := store.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: interrupted, Value: []byte("{}")}}})
		scenario.Must(t, err)
		old := scenario.Coordinator(t, brokers, lost)
		old.Stop()
		old.Start()
		scenario.AwaitAnswer(t, old, "GROUP RESTORE", `{"groups":[{"name":"`+lost+`","partitions":0,"lag":0}]}`)
		scenario.GroupAt(t, old, lost)
		scenario.AwaitAnswer(t, old, "COMMITTED billing", `"offset":1`)
	})
}
