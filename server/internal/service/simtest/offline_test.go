package simtest

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// wantAPIAnswer sends a request of the JetStream API, whose answer must match want.
func wantAPIAnswer(t *testing.T, nc *nats.Conn, request, want string) {
	t.Helper()
	subject, body, _ := strings.Cut(request, " ")
	got, err := nc.Request("$JS.API."+subject, []byte(body), time.Minute)
	scenario.Must(t, err)
	if !harness.Matches(want, string(got.Data)) {
		t.Errorf("%s: %s\nwant %s", request, got.Data, want)
	}
}

// startWithLonePartition returns a cluster with the stream S and its consumer C. The stream has one message, and its only
// replica is on the broker lone, which does not coordinate it.
func startWithLonePartition(t *testing.T) (c *testcluster.Cluster, coordinator, lone *testcluster.Broker) {
	c = sim.Start(t, scenario.Options(3))
	js, stream := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
	scenario.Publish(t, js, "s.a", "one")
	scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "C"})
	coordinator = scenario.Coordinator(t, c.Brokers, "S:C")
	lone = c.Others(coordinator)[0]
	scenario.Ask(t, coordinator, "TOPIC ALTER S replicas=1 min.insync=1", "+OK")
	scenario.AwaitMoved(t, coordinator)
	scenario.Query(coordinator, fmt.Sprint("CLUSTER MOVE S/0 to=", lone.ID))
	scenario.AwaitHolders(t, c.Brokers, "S", lone.ID)
	return c, coordinator, lone
}

func TestStreamRequestsFailWhilePartitionIsOffline(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		_, coordinator, lone := startWithLonePartition(t)
		nc := scenario.DialNATS(t, coordinator)
		wantAPIAnswer(t, nc, `STREAM.CREATE.other {"name":"other"}`, `…"did_create":true…`)
		lone.Kill()
		coordinator.WaitFor("S", "it is offline", func(p testcluster.Partition) bool { return p.Error != "" })
		for _, request := range []string{
			"STREAM.INFO.S", `STREAM.INFO.S {"subjects_filter":">"}`, "CONSUMER.INFO.S.C", "CONSUMER.LIST.S",
			`STREAM.MSG.GET.S {"next_by_subj":"s.a","start_time":"2000-01-01T00:00:00Z"}`,
		} {
			wantAPIAnswer(t, nc, request, `…"err_code":10118…`)
		}
		wantAPIAnswer(t, nc, "STREAM.LIST", `…"streams":[{"config":{"name":"S"…"offline":true…{"config":{"name":"other"…"missing":["S"]}`)
		page, err := coordinator.HTTPClient().Get("http://" + coordinator.HTTP + "/jsz")
		scenario.Must(t, err)
		defer page.Body.Close()
		if text, _ := io.ReadAll(page.Body); !harness.Matches(`…"streams":1,…"missing":["S"]}…`, string(text)) {
			t.Errorf("/jsz: %s", text)
		}

		lone.Start()
		coordinator.WaitFor("S", "it is online", func(p testcluster.Partition) bool { return p.Error == "" })
		wantAPIAnswer(t, nc, "STREAM.INFO.S", `…"messages":1,…"consumer_count":1}…`)
		wantAPIAnswer(t, nc, "CONSUMER.INFO.S.C", `…"num_pending":1,…`)
	})
}

func TestFailedConsumerRequestStoresNothingUnlessReported(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("S", "partitions=3 replicas=1")
		const create = `CONSUMER.CREATE.S.%s {"stream_name":"S","config":{"durable_name":%[1]q,"ack_policy":"explicit",%s}}`
		wantAPIAnswer(t, scenario.DialNATS(t, c.Brokers[0]), fmt.Sprintf(create, "C", `"description":"old"`), `…"num_pending":0…`)
		coordinator := scenario.Coordinator(t, c.Brokers, "S:C")
		nc := scenario.DialNATS(t, coordinator)
		c.Others(coordinator)[0].Kill()
		wantAPIAnswer(t, nc, fmt.Sprintf(create, "D", `"deliver_policy":"new"`), `…"error":…`)
		wantAPIAnswer(t, nc, "CONSUMER.NAMES.S", `…"consumers":["C"]…`)
		wantAPIAnswer(t, nc, fmt.Sprintf(create, "C", `"description":"new"`), `…"err_code":10118,…the consumer is stored, but…`)
	})
}

func TestStreamInfoFailsWhileConsumersAreUnavailable(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, _, lone := startWithLonePartition(t)
		nc := scenario.DialNATS(t, lone)
		scenario.Ask(t, lone, "TOPIC CREATE a.b", "+OK")
		for _, b := range c.Others(lone) {
			b.Kill()
		}
		lone.WaitFor("S", "it keeps its leader", func(p testcluster.Partition) bool { return p.Leader == lone.ID })
		<-time.After(time.Minute) // the last replica of the groups leads them, but cannot load them
		wantAPIAnswer(t, nc, "STREAM.INFO.S", `…"error":{"code":503,…`)
		wantAPIAnswer(t, nc, "STREAM.LIST", `…"streams":[],"missing":["S","a_b"]}`)
		wantAPIAnswer(t, nc, `STREAM.LIST {"trunkline_mirror":true}`, `…"missing":["S","a.b"]}`)
	})
}

func TestGroupKeepsDeadLetterTopicThatIsOffline(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		_, coordinator, lone := startWithLonePartition(t)
		scenario.Ask(t, coordinator, "TOPIC CREATE jobs", "+OK")
		scenario.Ask(t, coordinator, "GROUP CREATE jobs:w share=records ack=explicit max_deliver=1 dead_letter=S", "+OK")
		lone.Kill()
		coordinator.WaitFor("S", "it is offline", func(p testcluster.Partition) bool { return p.Error != "" })
		scenario.AwaitAnswer(t, coordinator, "GROUP ALTER jobs:w dead_letter=elsewhere", "the waiting dead letters cannot be counted")
	})
}

func TestCleaningStateCountsReplicasThatDoNotAnswer(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("t", "partitions=1 replicas=3 cleanup=compact")
		if info := scenario.Query(c.Brokers[0], "TOPIC INFO t"); strings.Contains(info, "unanswered") {
			t.Errorf("with all brokers: %s", info)
		}
		c.Brokers[2].Kill()
		scenario.AwaitAnswer(t, c.Brokers[0], "TOPIC INFO t", `"unanswered":1`)
	})
}
