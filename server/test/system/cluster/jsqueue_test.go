package cluster

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestEveryBrokerShowsConsumersAndPassesOnAdvisories(t *testing.T) {
	t.Parallel()
	brokers := start(t, 3)
	js, err := newJetStream(dial(t, brokers[0]))
	succeed(t, err)
	events, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "EVENTS", Subjects: []string{"$JS.EVENT.ADVISORY.>"}})
	succeed(t, err)
	_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy})
	succeed(t, err)
	_, err = js.CreateConsumer(t.Context(), "W", jetstream.ConsumerConfig{Durable: "c"})
	succeed(t, err)
	for range 2 * len(brokers) {
		_, err := js.Publish(t.Context(), "W", nil)
		succeed(t, err)
	}
	for _, b := range brokers {
		got, err := http.Get("http://" + b.HTTP + "/jsz?consumers=true")
		succeed(t, err)
		page, err := io.ReadAll(got.Body)
		succeed(t, err)
		succeed(t, got.Body.Close())
		if !json.Valid(page) || !strings.Contains(string(page), `"num_pending":6`) || !strings.Contains(string(page), `"consumers":1`) {
			t.Errorf("/jsz of %s: %s", b.HTTP, page)
		}
	}
	for _, b := range brokers {
		nc := dial(t, b)
		advisories, err := nc.SubscribeSync("$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED.W.c")
		succeed(t, err)
		first, err := nc.Request("$JS.API.CONSUMER.MSG.NEXT.W.c", nil, harness.Patience)
		succeed(t, err)
		second, err := nc.Request(first.Reply, []byte("+NXT"), harness.Patience)
		succeed(t, err)
		succeed(t, second.Term())
		_, err = advisories.NextMsg(harness.Patience)
		succeed(t, err)
	}
	harness.Eventually(t, "the advisories are recorded", func() bool {
		info, err := events.Info(t.Context())
		return err == nil && info.State.Msgs == uint64(len(brokers))
	})
}

// pass publishes a message, and receives and acknowledges it.
func pass(t *testing.T, js jetstream.JetStream, c jetstream.Consumer, subject string) {
	t.Helper()
	_, err := js.Publish(t.Context(), subject, nil)
	succeed(t, err)
	m, err := c.Next(jetstream.FetchMaxWait(harness.Patience))
	succeed(t, err)
	succeed(t, m.DoubleAck(t.Context()))
}

func TestConsumerWithAFilterContinuesAfterAPurge(t *testing.T) {
	t.Parallel()
	js, err := newJetStream(dial(t, start(t, 3)[0]))
	succeed(t, err)
	for _, name := range []string{"A", "B", "C"} { // some have another leader than the groups
		made, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{name + ".*"}})
		succeed(t, err)
		c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c", FilterSubject: name + ".a"})
		succeed(t, err)
		pass(t, js, c, name+".a")
		_, err = js.Publish(t.Context(), name+".b", nil)
		succeed(t, err)
		none, err := c.FetchNoWait(1)
		succeed(t, err)
		<-none.Messages()
		succeed(t, made.Purge(t.Context()))
		pass(t, js, c, name+".a")
	}
}

func TestNextCoordinatorKeepsTheOpenJobOfALimitedQueue(t *testing.T) {
	t.Parallel()
	brokers := start(t, 3)
	js, err := newJetStream(dial(t, brokers[0], nats.NoReconnect()))
	succeed(t, err)
	made, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Retention: jetstream.WorkQueuePolicy, MaxMsgs: 2})
	succeed(t, err)
	c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c", FilterSubject: "w.a"})
	succeed(t, err)
	_, err = js.Publish(t.Context(), "w.b", nil)
	succeed(t, err)
	for range 5 {
		pass(t, js, c, "w.a")
	}
	old := coordinator(t, brokers, "W:c")
	old.Term()
	js, err = newJetStream(dial(t, brokers[(slices.Index(brokers, old)+1)%len(brokers)]))
	succeed(t, err)
	harness.Eventually(t, "another broker runs the consumer", func() bool {
		_, err := js.Consumer(t.Context(), "W", "c")
		return err == nil
	})
	made, err = js.Stream(t.Context(), "W")
	succeed(t, err)
	if state := made.CachedInfo().State; state.FirstSeq != 1 {
		t.Errorf("the open job was deleted: %+v", state)
	}
}

func TestNextCoordinatorKeepsPausesAndRemovedJobs(t *testing.T) {
	t.Parallel()
	brokers := start(t, 3)
	js, err := newJetStream(dial(t, brokers[0], nats.NoReconnect()))
	succeed(t, err)
	made, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Retention: jetstream.WorkQueuePolicy, Replicas: 3})
	succeed(t, err)
	c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c", FilterSubject: "w.a"})
	succeed(t, err)
	_, err = js.Publish(t.Context(), "w.b", nil)
	succeed(t, err)
	pass(t, js, c, "w.a")
	succeed(t, made.DeleteConsumer(t.Context(), "c"))
	_, err = made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "all", PauseUntil: new(time.Now().Add(time.Hour))})
	succeed(t, err)
	old := coordinator(t, brokers, "W:all")
	old.Kill()
	js, err = newJetStream(dial(t, brokers[(slices.Index(brokers, old)+1)%len(brokers)]))
	succeed(t, err)
	harness.Eventually(t, "another broker runs the consumer", func() bool {
		c, err = js.Consumer(t.Context(), "W", "all")
		return err == nil && c.CachedInfo().NumPending > 0
	})
	if info := c.CachedInfo(); !info.Paused || info.NumPending != 1 {
		t.Errorf("got %+v", info)
	}
	_, err = js.ResumeConsumer(t.Context(), "W", "all")
	succeed(t, err)
	if m, err := c.Next(jetstream.FetchMaxWait(harness.Patience)); err != nil || m.Subject() != "w.b" {
		t.Errorf("got %v, %v", m, err)
	}
}
