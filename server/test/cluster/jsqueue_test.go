package cluster

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestEveryBrokerShowsConsumersAndPassesOnAdvisories(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	brokers := start(t, 3)
	js, err := jetstream.New(dial(t, brokers[0]))
	must(err)
	events, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "EVENTS", Subjects: []string{"$JS.EVENT.ADVISORY.>"}})
	must(err)
	_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy})
	must(err)
	_, err = js.CreateConsumer(t.Context(), "W", jetstream.ConsumerConfig{Durable: "c"})
	must(err)
	for range 2 * len(brokers) {
		_, err := js.Publish(t.Context(), "W", nil)
		must(err)
	}
	for _, b := range brokers {
		got, err := http.Get("http://" + b.HTTP + "/jsz?consumers=true")
		must(err)
		page, err := io.ReadAll(got.Body)
		must(err)
		must(got.Body.Close())
		if !json.Valid(page) || !strings.Contains(string(page), `"num_pending":6`) || !strings.Contains(string(page), `"consumers":1`) {
			t.Errorf("/jsz of %s: %s", b.HTTP, page)
		}
	}
	for _, b := range brokers {
		nc := dial(t, b)
		advisories, err := nc.SubscribeSync("$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED.W.c")
		must(err)
		first, err := nc.Request("$JS.API.CONSUMER.MSG.NEXT.W.c", nil, harness.Patience)
		must(err)
		second, err := nc.Request(first.Reply, []byte("+NXT"), harness.Patience)
		must(err)
		must(second.Term())
		_, err = advisories.NextMsg(harness.Patience)
		must(err)
	}
	harness.Eventually(t, "the advisories are recorded", func() bool {
		info, err := events.Info(t.Context())
		return err == nil && info.State.Msgs == uint64(len(brokers))
	})
}
