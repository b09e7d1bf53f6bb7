package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func awaitRecords(t *testing.T, b *testcluster.Broker, topic string, n int) {
	t.Helper()
	scenario.AwaitAnswer(t, b, "TOPIC LIST", strconv.Quote(topic))
	scenario.AwaitInSync(t, b, topic, 3)
	testcluster.Await(t, "the records of "+topic, func() error {
		if got := len(b.ReadAll(topic, 0)); got != n {
			return fmt.Errorf("there are %d, want %d", got, n)
		}
		return nil
	})
}

func TestWaitingPublishesOutliveTheirClient(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, first := startFirstOfThree(t)
		closed := scenario.DialNATS(t, first)
		for range 1000 {
			scenario.Must(t, closed.Publish("plain", make([]byte, 30)))
		}
		if closed.FlushTimeout(2*time.Second) == nil {
			t.Error("the flush has confirmed records that are not stored")
		}
		closed.Close()
		open := scenario.DialNATS(t, first)
		scenario.Must(t, open.Publish("plain", nil))
		c.Add()
		c.Add()
		awaitRecords(t, first, "plain", 1001)
		scenario.Must(t, errors.Join(open.Flush(), open.Flush())) // INFO follows the first PONG
		if got := open.DiscoveredServers(); len(got) != 3 {
			t.Errorf("the client has the brokers %v", got)
		}
	})
}

func TestRequestsRefusedByNewClusterCanBeRetried(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Brokers: 1, Config: "cluster: {size: 3}\nauth: {open_http: true}"})
		first := c.Brokers[0]
		post := func() int {
			res, err := first.HTTPClient().Post("http://"+first.HTTP+"/v1/topics/web/records", "application/json", strings.NewReader("1"))
			scenario.Must(t, err)
			scenario.Must(t, res.Body.Close())
			return res.StatusCode
		}
		const topic = `{"name":"restored","origin":"test","plan":{"kind":"murmur2"},"logs":[{}]}`
		restore := fmt.Sprintf("RESTORE BEGIN 0 %d\r\n%s", len(topic), topic)
		stream := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}}
		js, err := scenario.NewJetStream(scenario.DialNATS(t, first))
		scenario.Must(t, err)

		if got := post(); got != http.StatusServiceUnavailable {
			t.Errorf("the early POST gets %d", got)
		}
		scenario.Ask(t, first, restore, forming)
		_, err = js.CreateStream(t.Context(), stream)
		scenario.WantAPIError(t, err, 10008)

		c.Add()
		c.Add()
		scenario.CreateStream(t, first, stream)
		scenario.Ask(t, first, restore, "DATA")
		post()
		awaitRecords(t, first, "web", 1)
	})
}

func TestKafkaClientRetriesCreateTopicsUntilClusterHasFormed(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, first := startFirstOfThree(t)
		client, err := kgo.NewClient(kgo.SeedBrokers(first.Kafka), kgo.Dialer(c.DialContext))
		scenario.Must(t, err)
		defer client.Close()
		var creation sync.WaitGroup
		creation.Go(func() {
			request := kmsg.NewPtrCreateTopicsRequest()
			request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "orders", NumPartitions: 1, ReplicationFactor: 3}}
			if res, err := request.RequestWith(t.Context(), client); err != nil || kafkaconn.Code(res) != 0 {
				t.Errorf("got %+v, %v", res, err)
			}
		})
		<-time.After(20 * time.Second) // the first attempt is refused
		c.Add()
		c.Add()
		creation.Wait()
	})
}

// The first broker already has topics when the cluster starts to form, because otherwise there would be no job and no
// stream during the wait for the other brokers.
func TestDeadLettersAndImportsWaitForANewCluster(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Brokers: 1})
		first := c.Brokers[0]
		scenario.Request(t, scenario.CreateJobs(t, first, "dead_letter=dead"), "SEND jobs a", "+OK jobs/0@0 disk")
		js, _ := scenario.CreateStream(t, first, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
		scenario.Publish(t, js, "s.a", "1", "2")
		first.Stop()
		_, err := sim.Metadata(c).Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: "/cluster/expected", Value: []byte("3")}}})
		scenario.Must(t, err)
		serverFile := filepath.Join(t.TempDir(), "server")
		scenario.Must(t, os.WriteFile(serverFile, []byte(first.Address+"\n"), 0o600))
		c.SetConfig(fmt.Sprintf("bridges: [{name: b, nats: %q, server_file: %q, import: [{stream: S, to: imported}]}]", first.Address, serverFile))
		first.Start()

		ack := scenario.NextJob(t, scenario.SubscribeJobs(t, first), 0, 1)
		scenario.Must(t, scenario.DialNATS(t, first).Publish(ack, []byte("+TERM")))
		<-time.After(10 * time.Second)
		scenario.Ask(t, first, "TOPIC INFO dead", "-ERR")
		scenario.Ask(t, first, "TOPIC INFO imported", "-ERR")
		c.Add()
		c.Add()
		awaitRecords(t, first, "dead", 1)
		awaitRecords(t, first, "imported", 2)
	})
}

func TestRecoveredClusterDoesNotWaitForItsSizeAgain(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Config: "cluster: {size: 3}"})
		c.CreateTopic("orders", "partitions=1")
		for _, b := range c.Brokers {
			b.Stop()
		}
		emptyStore(t, c)
		c.SetConfig("cluster: {size: 5}")
		c.SetFlags("--recover-metadata")
		c.StartAll()
		for _, b := range c.Brokers {
			awaitPage(t, b, caughtUp, 200, "ok")
		}
		scenario.Ask(t, c.Brokers[0], "TOPIC CREATE later", "+OK")
	})
}

func TestStartAddsTheAdministratorAfterAnOutageOfTheStore(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, first := startFirstOfThree(t)
		first.Stop()
		c.SetConfig("auth: {admin: root, admin_password: a-long-password}")
		c.CutAnswersAfter(first.ID, testcluster.ZooKeeper, "/users/root")
		time.AfterFunc(30*time.Second, c.Heal)
		first.Start()
		if !strings.Contains(first.Log(), "auth.admin is not added yet") {
			t.Error("the first attempt has not failed")
		}
		scenario.Ask(t, first, "TOPIC LIST", "-ERR")
		scenario.Ask(t, first, "AUTH root a-long-password", "+OK")
	})
}
