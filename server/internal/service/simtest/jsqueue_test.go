package simtest

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestEveryBrokerShowsConsumersAndForwardsAdvisories(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		js, err := scenario.NewJetStream(scenario.DialNATS(t, brokers[0]))
		scenario.Must(t, err)
		events, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "EVENTS", Subjects: []string{"$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED.>"}})
		scenario.Must(t, err)
		_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy})
		scenario.Must(t, err)
		_, err = js.CreateConsumer(t.Context(), "W", jetstream.ConsumerConfig{Durable: "c"})
		scenario.Must(t, err)
		for range 2 * len(brokers) {
			_, err := js.Publish(t.Context(), "W", nil)
			scenario.Must(t, err)
		}
		for _, b := range brokers {
			got, err := b.HTTPClient().Get("http://" + b.HTTP + "/jsz?consumers=true")
			scenario.Must(t, err)
			page, err := io.ReadAll(got.Body)
			scenario.Must(t, err)
			scenario.Must(t, got.Body.Close())
			if !json.Valid(page) || !strings.Contains(string(page), `"num_pending":6`) || !strings.Contains(string(page), `"consumers":1`) {
				t.Errorf("/jsz of %s: %s", b.HTTP, page)
			}
		}
		for _, b := range brokers {
			nc := scenario.DialNATS(t, b)
			advisories, err := nc.SubscribeSync("$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED.W.c")
			scenario.Must(t, err)
			first, err := nc.Request("$JS.API.CONSUMER.MSG.NEXT.W.c", nil, harness.Patience)
			scenario.Must(t, err)
			second, err := nc.Request(first.Reply, []byte("+NXT"), harness.Patience)
			scenario.Must(t, err)
			scenario.Must(t, second.Term())
			_, err = advisories.NextMsg(harness.Patience)
			scenario.Must(t, err)
		}
		harness.Eventually(t, "the advisories are recorded", func() bool {
			info, err := events.Info(t.Context())
			return err == nil && info.State.Msgs == uint64(len(brokers))
		})
	})
}

func TestConsumerWithAFilterContinuesAfterAPurge(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		js, err := scenario.NewJetStream(scenario.DialNATS(t, sim.Start(t, scenario.Options(3)).Brokers[0]))
		scenario.Must(t, err)
		for _, name := range []string{"A", "B", "C"} { // some have another leader than the groups
			made, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{name + ".*"}})
			scenario.Must(t, err)
			c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c", FilterSubject: name + ".a"})
			scenario.Must(t, err)
			scenario.Pass(t, js, c, name+".a")
			_, err = js.Publish(t.Context(), name+".b", nil)
			scenario.Must(t, err)
			none, err := c.FetchNoWait(1)
			scenario.Must(t, err)
			<-none.Messages()
			scenario.Must(t, made.Purge(t.Context()))
			scenario.Pass(t, js, c, name+".a")
		}
	})
}

func TestIdleQueuesCauseNoTrafficBetweenBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		sent := func() (sum int) {
			for _, from := range c.Brokers {
				for _, to := range c.Others(from) {
					sum += c.Network.Sent(from.ID, to.ID)
				}
			}
			return sum
		}
		idleBytes := func(from, to int) int {
			for i := from; i < to; i++ {
				scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: fmt.Sprint("S", i), Retention: jetstream.WorkQueuePolicy, Replicas: 3})
			}
			<-time.After(10 * time.Second)
			before := sent()
			<-time.After(10 * time.Second)
			return sent() - before
		}
		few, many := idleBytes(0, 1), idleBytes(1, 10)
		if many > 2*few {
			t.Errorf("the brokers exchange %d bytes with one queue, and %d bytes with ten", few, many)
		}
	})
}
