package simtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// wantSettings compares settings of a topic with key=value pairs.
func wantSettings(t *testing.T, b *testcluster.Broker, topic, pairs string) {
	t.Helper()
	info := strings.ReplaceAll(scenario.Query(b, "TOPIC INFO "+topic), `"`, "")
	for pair := range strings.FieldsSeq(pairs) {
		if !strings.Contains(info, strings.Replace(pair, "=", ":", 1)) {
			t.Errorf("%s lacks %s: %s", topic, pair, info)
		}
	}
}

func TestTopicDefaultsApplyToEveryProtocol(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true, Config: "topics: {defaults: {retention.time: -1, replicas: 2, min.insync: 2, partitioner: crc32}}"})
		b := c.Brokers[0]
		k := kafkaAt(t, c, b)
		scenario.Ask(t, b, "TOPIC CREATE text", "+OK")
		k.Ask(kafkaconn.Metadata("automatic", true))
		k.Ask(kafkaconn.CreateTopic("kafka", -1, -1))
		for _, topic := range []string{"text", "automatic", "kafka"} {
			wantSettings(t, b, topic, "retention.time=-1 replicas=2 min.insync=2 partitioner=crc32")
		}
		k.Ask(kafkaconn.CreateTopic("own", 1, 1, "retention.ms=604800000"))
		wantSettings(t, b, "own", "retention.time=7d replicas=1 min.insync=1")
		k.Ask(kafkaconn.AlterConfigs("own"))
		wantSettings(t, b, "own", "retention.time=-1")
	})
}

func TestTopicDefaultsGiveWayToGivenSettings(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Kafka: true, Config: "topics: {defaults: {cleanup: compact, compact.lag: 1h, replicas: 2}}"})
		b := c.Brokers[0]
		for i, row := range []struct{ given, want string }{
			{"", "cleanup=compact,compact.lag retention.time=-1"},
			{"retention.time=1h", "cleanup=compact,delete retention.time=1h"},
			{"cleanup=delete", "cleanup=delete retention.time=7d"},
			{"compact.lag.max=1m", "compact.lag=0"},
			{"min.insync=3", "replicas=3"},
			{"storage=memory retention.bytes=1MiB", "cleanup=delete replicas=1"},
		} {
			topic := fmt.Sprint("t", i)
			scenario.Ask(t, b, "TOPIC CREATE "+topic+" "+row.given, "+OK")
			wantSettings(t, b, topic, row.want)
		}
		kafkaAt(t, c, b).Ask(kafkaconn.CreateTopic("kafka", -1, -1, "retention.ms=1000"))
		wantSettings(t, b, "kafka", "retention.time=-1")
	})
}

func TestDefaultStoreIsOnlyForTopicsThatFitIt(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true, Config: "topics: {defaults: {storage: memory, retention.bytes: 1MiB}}"}).Brokers[0]
		scenario.Ask(t, b, "TOPIC CREATE plain", "+OK")
		wantSettings(t, b, "plain", "storage=memory")
		scenario.Ask(t, b, "TOPIC CREATE table cleanup=compact", "+OK")
		wantSettings(t, b, "table", "storage=filelog retention.bytes=-1")
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, MaxBytes: 1 << 20})
		wantSettings(t, b, "S", "storage=filelog")
	})
}

func TestTooManyDefaultReplicasRefuseTopicsButNotStreams(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Brokers: 2, Config: "topics: {defaults: {replicas: 3, cleanup: compact}}"}).Brokers[0]
		scenario.AwaitAnswer(t, b, "TOPIC CREATE t", "topics.defaults.replicas is 3")
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
		wantSettings(t, b, "S", "replicas=2")
	})
}
