package bench

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// BenchmarkFailoverOwnBroker freezes the broker that leads a partition and to which the clients are connected. It
// reports the seconds until each client's next record is acknowledged, with default settings and with shorter timeouts.
// It takes up to seven minutes, because nats.go needs that long by default.
func BenchmarkFailoverOwnBroker(b *testing.B) {
	describe()
	c := startVoters(b)
	c.create(1)
	c.settle()
	topic, _, _ := strings.Cut(c.partitions[0], "/")
	leader := c.leaderOf(topic)
	var kafkaAddresses []string
	natsAddresses := []string{leader.Client}
	for _, s := range c.brokers {
		kafkaAddresses = append(kafkaAddresses, s.Kafka)
		natsAddresses = append(natsAddresses, s.Client)
	}
	producers := producerSet{address: strings.Join(kafkaAddresses, ","), topic: topic, partitions: 1, count: 1}
	publishers := map[string]func(){
		"s-java":             kafkaPublisher(b, java, producers),
		"s-java-tuned":       kafkaPublisher(b, java, producers, "request.timeout.ms=5000"),
		"s-librdkafka":       kafkaPublisher(b, librdkafka, producers),
		"s-librdkafka-tuned": kafkaPublisher(b, librdkafka, producers, "socket.timeout.ms=5000", "request.timeout.ms=5000"),
		"s-nats":             natsPublisher(b, natsAddresses, topic),
		"s-nats-tuned":       natsPublisher(b, natsAddresses, topic, nats.PingInterval(2*time.Second)),
	}
	defer leader.Freeze()()
	begin := time.Now()
	var waits sync.WaitGroup
	var reporting sync.Mutex
	for unit, publish := range publishers {
		waits.Go(func() {
			publish()
			reporting.Lock()
			defer reporting.Unlock()
			b.ReportMetric(time.Since(begin).Seconds(), unit)
		})
	}
	waits.Wait()
	b.ReportMetric(0, "ns/op")
}

// leaderOf returns the leader of a topic's first partition.
func (c *wideCluster) leaderOf(topic string) *harness.Server {
	m, err := c.client.Metadata(c.b.Context(), topic)
	must(c.b, err)
	at := m.Brokers[slices.IndexFunc(m.Brokers, func(b trunkline.Broker) bool { return b.ID == m.Topics[0].Partitions[0].Leader })]
	address := net.JoinHostPort(at.Host, strconv.Itoa(at.Port))
	return c.brokers[slices.IndexFunc(c.brokers, func(s *harness.Server) bool { return s.Client == address })]
}

// kafkaPublisher connects a producer with some NAME=VALUE settings. The result sends a record and waits for it.
func kafkaPublisher(b *testing.B, l library, producers producerSet, settings ...string) func() {
	d := startDriver(b, l)
	b.Cleanup(d.stop)
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		d.execute(b, "set", name, value)
	}
	d.open(b, producers)
	return func() { d.send(b, 1, 0) }
}

// natsPublisher connects to the first address. The result repeats a JetStream publish until it is acknowledged.
func natsPublisher(b *testing.B, addresses []string, subject string, options ...nats.Option) func() {
	nc, err := nats.Connect(strings.Join(addresses, ","), append(options, nats.DontRandomize())...)
	must(b, err)
	b.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	must(b, err)
	return func() {
		for end := time.Now().Add(settleMax); time.Now().Before(end); <-time.After(publishRetry) {
			ctx, cancel := context.WithTimeout(b.Context(), time.Second)
			_, err := js.Publish(ctx, subject, make([]byte, recordBytes))
			cancel()
			if err == nil {
				return
			}
		}
		b.Error("nats.go has not continued")
	}
}
