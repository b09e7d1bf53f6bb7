package smoke

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestEveryProtocolReadsAllRecordsAfterServerIsKilled(t *testing.T) {
	t.Parallel()
	server := harness.Start(t, "--kafka", harness.FreeAddress(t))
	scenario.Ask(t, server, "TOPIC CREATE orders", "+OK")
	written := writeWithEachProtocol(t, testcluster.BrokerOf(t, server))
	server.Kill()
	server.Restart()
	expectWithEachProtocol(t, testcluster.BrokerOf(t, server), written)
}

func TestFailoverKeepsRecordsAndCommittedOffset(t *testing.T) {
	t.Parallel()
	cluster := testcluster.Start(t, testcluster.Options{
		Quorum: true, Direct: true, Kafka: true, Session: 8 * time.Second, LagMax: 4 * time.Second, PublishTimeout: 10 * time.Second,
	})
	cluster.CreateTopic("orders", "replicas=3 min.insync=2")
	written := writeWithEachProtocol(t, cluster.Brokers[0])
	scenario.CommitBilling(t, cluster.Brokers[0], "orders/0@0", "orders/0@2")
	cluster.WaitReplicated()

	leader := cluster.Broker(cluster.WaitInSync("orders")[0].Leader)
	leader.Kill()
	survivor := cluster.Others(leader)[0]
	scenario.AwaitAnswer(t, survivor, "GET orders/0@3", "MSG orders/0@3")
	scenario.AwaitAnswer(t, survivor, "COMMITTED billing", `"offset":2`)

	written = append(written, writeWithEachProtocol(t, survivor)...)
	expectWithEachProtocol(t, survivor, written)
}

// writeWithEachProtocol appends to the topic orders, and returns the acknowledged values.
func writeWithEachProtocol(t *testing.T, broker *testcluster.Broker) []string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	scenario.Must(t, dialKafka(t, broker).ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("kafka")}).FirstErr())
	scenario.Ask(t, broker, "SEND orders text", "+OK orders/0@")
	scenario.Publish(t, dialJetStream(t, broker), "orders", "nats")
	response, err := broker.HTTPClient().Post(recordsURL(broker), "text/plain", strings.NewReader("http"))
	scenario.Must(t, err)
	scenario.Must(t, response.Body.Close())
	if response.StatusCode != http.StatusOK {
		t.Fatalf("POST of a record: %s", response.Status)
	}
	return []string{"kafka", "text", "nats", "http"}
}

func expectWithEachProtocol(t *testing.T, broker *testcluster.Broker, want []string) {
	t.Helper()
	for protocol, got := range map[string][]string{
		"text":      scenario.Read(t, broker, "orders/0", len(want)+1),
		"Kafka":     readKafka(t, broker, len(want)),
		"JetStream": readJetStream(t, broker, len(want)),
		"HTTP":      readHTTP(t, broker),
	} {
		if !slices.Equal(got, want) {
			t.Errorf("the %s client reads %q, want %q", protocol, got, want)
		}
	}
}

func dialKafka(t *testing.T, broker *testcluster.Broker, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(broker.Kafka), kgo.MetadataMinAge(100*time.Millisecond))...)
	scenario.Must(t, err)
	t.Cleanup(client.Close)
	return client
}

func readKafka(t *testing.T, broker *testcluster.Broker, count int, options ...kgo.Opt) (values []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	client := dialKafka(t, broker, append(options, kgo.ConsumeTopics("orders"))...)
	for len(values) < count {
		fetches := client.PollFetches(ctx)
		scenario.Must(t, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	return values
}

func dialJetStream(t *testing.T, broker *testcluster.Broker) jetstream.JetStream {
	t.Helper()
	js, err := scenario.NewJetStream(scenario.DialNATS(t, broker))
	scenario.Must(t, err)
	return js
}

func readJetStream(t *testing.T, broker *testcluster.Broker, count int) (values []string) {
	t.Helper()
	consumer, err := dialJetStream(t, broker).CreateConsumer(t.Context(), "orders", jetstream.ConsumerConfig{Durable: "reader"})
	scenario.Must(t, err)
	for range count {
		values = append(values, string(scenario.PullOne(t, consumer).Data()))
	}
	return values
}

func recordsURL(broker *testcluster.Broker) string {
	return "http://" + broker.HTTP + "/v1/topics/orders/records"
}

func readHTTP(t *testing.T, broker *testcluster.Broker) (values []string) {
	t.Helper()
	response, err := broker.HTTPClient().Get(recordsURL(broker))
	scenario.Must(t, err)
	defer func() { _ = response.Body.Close() }()
	var page struct{ Records []struct{ Value string } }
	scenario.Must(t, json.NewDecoder(response.Body).Decode(&page))
	for _, r := range page.Records {
		values = append(values, r.Value)
	}
	return values
}
