package simtest

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestUnreadableGroupStopsNoOtherQueue(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true})
		b := c.Brokers[0]
		_, stream := scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "JOBS", Retention: jetstream.WorkQueuePolicy})
		scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "workers"})
		scenario.Request(t, b.Line(), "GROUP CREATE billing", "+OK…")
		b.Stop()
		_, err := sim.Metadata(c).Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: "/groups/billing", Value: []byte("{")}}})
		scenario.Must(t, err)
		b.Start()

		stream, workers := scenario.Reopen(t, b, "JOBS", "workers")
		scenario.Request(t, b.Line(), "SEND JOBS one", "+OK…")
		scenario.WantFetch(t, workers, "JOBS=one")
		harness.Eventually(t, "the finished job is removed", func() bool { return scenario.StreamState(t, stream).Msgs == 0 })
		if list := scenario.Query(b, "GROUP LIST"); !strings.Contains(list, `"damage":"read /groups/billing`) {
			t.Errorf("GROUP LIST: %s", list)
		}
		scenario.Request(t, b.Line(), "JOIN billing JOBS", "-ERR BAD_SETTING '…cannot be read…'")
		scenario.Request(t, b.Line(), "GROUP DELETE billing", "+OK…")
		scenario.Request(t, b.Line(), "GROUP CREATE billing", "+OK…")
	})
}
