package cluster

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const (
	caughtUp = "/readyz?caught_up=true"
	forming  = "-ERR METADATA_UNAVAILABLE 'no topic can be created yet"
)

// startFirstOfThree starts a cluster that waits for two more brokers. The publishes of NATS libraries create topics in it.
func startFirstOfThree(t *testing.T) (*testcluster.Cluster, *testcluster.Broker) {
	c := sim.Start(t, testcluster.Options{Brokers: 1, Kafka: true, Config: "cluster: {size: 3}\ntopics: {auto_create: true}"})
	return c, c.Brokers[0]
}

func awaitPage(t *testing.T, b *testcluster.Broker, path string, status int, text string) {
	t.Helper()
	testcluster.Await(t, path, func() error {
		res, err := b.HTTPClient().Get("http://" + b.HTTP + path)
		if err != nil {
			return err
		}
		defer func() { _ = res.Body.Close() }()
		body, err := io.ReadAll(res.Body)
		if res.StatusCode != status || !strings.Contains(string(body), text) {
			return fmt.Errorf("got %d %s", res.StatusCode, body)
		}
		return err
	})
}

func wantKafkaCode(t *testing.T, b *testcluster.Broker, r kmsg.Request, want int16) {
	t.Helper()
	nc, err := b.DialContext(t.Context(), "tcp", b.Kafka)
	scenario.Must(t, err)
	if got := kafkaconn.Code(kafkaconn.New(t, nc).Ask(r)); got != want {
		t.Errorf("%T gets code %d, want %d", r, got, want)
	}
}

func TestNewClusterCreatesTopicsOnlyWithAllItsBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, first := startFirstOfThree(t)
		first.Stop()
		first.Start()
		awaitPage(t, first, caughtUp, 200, "1 of 3 have joined")
		scenario.AwaitAnswer(t, first, "CLUSTER INFO", "awaited_brokers")
		nc := scenario.DialNATS(t, first)
		for range 3 {
			scenario.Must(t, nc.Publish("plain", []byte("early")))
		}
		scenario.Ask(t, first, "SEND orders early", forming)
		scenario.Ask(t, first, "TOPIC CREATE orders replicas=3", forming)
		wantKafkaCode(t, first, kafkaconn.CreateTopic("orders", 1, 3), kerr.NotController.Code)
		wantKafkaCode(t, first, kafkaconn.Metadata("orders", true), kerr.LeaderNotAvailable.Code)
		js, err := scenario.NewJetStream(scenario.DialNATS(t, first))
		scenario.Must(t, err)
		_, err = js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "b", Replicas: 3})
		scenario.WantAPIError(t, err, 10008)

		scenario.Ask(t, c.Add(), "SEND orders early", forming)
		scenario.Ask(t, c.Add(), "TOPIC CREATE orders", "+OK")
		scenario.Must(t, nc.Flush())
		for _, topic := range []string{"orders", "plain"} {
			scenario.AwaitInSync(t, first, topic, 3)
		}
		if got := first.ReadAll("plain", 0); len(got) != 3 {
			t.Errorf("the early publishes have become %v", got)
		}
		scenario.AwaitHealth(t, c)

		testcluster.Kill(c.Brokers...)
		c.SetConfig("cluster: {size: 5}")
		first.Start()
		scenario.Ask(t, first, "TOPIC CREATE later", "+OK")
		awaitPage(t, first, caughtUp, 200, "ok")
	})
}

func TestGoProducerOutlastsTheWaitOfANewCluster(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, first := startFirstOfThree(t)
		client, err := trunkline.Dial(t.Context(), first.Address, trunkline.WithDialer(c.DialContext))
		scenario.Must(t, err)
		defer func() { _ = client.Close() }()
		p, err := client.NewProducer()
		scenario.Must(t, err)
		done := make(chan error, 1)
		scenario.Must(t, p.Produce(t.Context(), "orders", &trunkline.Message{Value: []byte("early")}, func(_ trunkline.Ack, err error) { done <- err }))
		<-time.After(15 * time.Second)
		c.Add()
		c.Add()
		scenario.Must(t, <-done)
		scenario.Must(t, p.Close(t.Context()))
		scenario.AwaitInSync(t, first, "orders", 3)
	})
}

func TestWaitOfANewClusterEnds(t *testing.T) {
	for name, step := range map[string]func(*testcluster.Cluster){
		"although a broker has died": func(c *testcluster.Cluster) { c.Add().Kill() },
		"with a lower size":          func(c *testcluster.Cluster) { c.SetConfig("cluster: {size: 2}") },
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c, first := startFirstOfThree(t)
				step(c)
				c.Add()
				testcluster.Await(t, "the topic is created", func() error {
					if got := first.Ask("TOPIC CREATE orders").Line; !strings.HasPrefix(got, "+OK") {
						return errors.New(got)
					}
					return nil
				})
			})
		})
	}
}

func TestWaitingPublishDoesNotDelayAStop(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		_, first := startFirstOfThree(t)
		scenario.Must(t, scenario.DialNATS(t, first).Publish("plain", nil))
		<-time.After(2 * time.Second)
		began := time.Now()
		if code := first.Stop(); code != 0 || time.Since(began) > 5*time.Second {
			t.Errorf("exit code %d after %s", code, time.Since(began))
		}
		if !strings.Contains(first.Log(), "publishes are not stored") {
			t.Error("the loss is not logged")
		}
	})
}

func TestEarlyTopicsGainReplicasOrAreReported(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Brokers: 1, Kafka: true})
		first := c.Brokers[0]
		scenario.Ask(t, first, "SEND a x", "+OK")
		wantKafkaCode(t, first, kafkaconn.CreateTopic("b", 1, -1), 0)
		wantKafkaCode(t, first, kafkaconn.CreateTopic("chosen", 1, 1), 0)
		const topic = `{"name":"m","origin":"test","storage":"memory","settings":{"retention.bytes":"1MiB"},"plan":{"kind":"murmur2"},"logs":[{}]}`
		for _, step := range []string{"BEGIN", "END"} {
			scenario.Ask(t, first, fmt.Sprintf("RESTORE %s 0 %d\r\n%s", step, len(topic), topic), "DATA")
		}
		c.Add()
		scenario.AwaitHealth(t, c)
		third := c.Add()
		scenario.AwaitInSync(t, third, "a", 3)
		scenario.AwaitInSync(t, third, "b", 3)
		scenario.AwaitAnswer(t, third, "TOPIC INFO chosen", `"replicas":1,`)
		scenario.AwaitAnswer(t, third, "CLUSTER INFO", `nobody has chosen that: m"`)
		scenario.Ask(t, third, "TOPIC ALTER m replicas=1", "+OK")
		scenario.AwaitHealth(t, c)
	})
}

func TestRestartedBrokerCatchesUpOnceWhenReachedAndInSync(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		c.CreateTopic("orders", "partitions=1")
		b := c.Broker(c.WaitInSync("orders")[0].Leader)
		other := c.Others(b)[0]
		awaitPage(t, b, "/readyz?caught_up=maybe", 400, "true or false")
		b.Stop()
		scenario.Ask(t, other, "SEND orders missed", "+OK")
		c.CutFromPeers(b)
		b.Start()
		awaitPage(t, b, caughtUp, 503, "this broker does not reach broker")

		thaw := b.FreezeDisk()
		c.Heal()
		awaitPage(t, b, caughtUp, 503, "not in sync for orders/0")
		c.Refuse(b.ID, 1, 2, 3)
		thaw()
		scenario.AwaitInSync(t, other, "orders", 3)
		<-time.After(5 * time.Second)
		if !strings.Contains(b.Log(), "does not reach this broker") { // HTTP is refused too
			t.Error("it does not wait until the others reach it")
		}
		c.Heal()
		awaitPage(t, b, caughtUp, 200, "ok")

		leader := c.Broker(scenario.LeadersOf(t, other, "orders")[0])
		c.Refuse(b.ID, 1+2+3-b.ID-leader.ID)
		<-time.After(time.Minute)
		if got := scenario.LeadersOf(t, other, "orders")[0]; got == b.ID {
			t.Error("it leads again, although one broker does not reach it")
		}
		c.Heal()
		other.WaitFor("orders", "it leads again", func(p testcluster.Partition) bool { return p.Leader == b.ID })
		c.Cut(b.ID, other.ID)
		<-time.After(10 * time.Second)
		awaitPage(t, b, caughtUp, 200, "ok")
	})
}

func TestLoneServerWaitsForNoBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true, Config: "cluster: {size: 3}"}).Brokers[0]
		awaitPage(t, b, caughtUp, 200, "ok")
		scenario.Ask(t, b, "SEND orders x", "+OK")
	})
}

func TestBrokerThatStartsOnAFullDiskHasNotCaughtUp(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		c.CreateTopic("orders", "partitions=1")
		c.WaitInSync("orders")
		b := c.Brokers[2]
		b.Kill()
		free := b.FillDisk(0)
		b.Start()
		<-time.After(10 * time.Second)
		awaitPage(t, b, caughtUp, 503, "storage.reserve")
		awaitPage(t, b, caughtUp+"&allow_full=true", 503, "storage.reserve")
		free()
		awaitPage(t, b, caughtUp, 200, "ok")
	})
}

func TestProbeCanAllowADiskThatHasFilledUp(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		c.CreateTopic("orders", "partitions=1 replicas=1")
		b := c.Broker(c.WaitInSync("orders")[0].Leader)
		awaitPage(t, b, caughtUp, 200, "ok")
		b.FillDisk(0)
		scenario.AwaitAnswer(t, b, "SEND orders "+strings.Repeat("x", 10_000), "STORAGE_FULL")
		awaitPage(t, b, caughtUp, 503, "STORAGE_FULL")
		awaitPage(t, b, caughtUp+"&allow_full=true", 200, "warning")
	})
}
