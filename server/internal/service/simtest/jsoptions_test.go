package simtest

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestStreamWithoutMaxMsgSizeFollowsTheServersLimit(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Config: "limits: {payload: 4MiB}\ntopics: {defaults: {message.bytes: 3MiB}}"})
		config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}}
		js, _ := scenario.CreateStream(t, c.Brokers[0], config)
		updated, err := js.UpdateStream(t.Context(), config)
		if err != nil || updated.CachedInfo().Config.MaxMsgSize != -1 {
			t.Fatalf("update: %+v, %v", updated, err)
		}
		wantSettings(t, c.Brokers[0], "S", "message.bytes=3145728")
		for size, fits := range map[int]bool{2 << 20: true, 3<<20 + 1: false} {
			if _, err := js.Publish(t.Context(), "s", make([]byte, size)); (err == nil) != fits {
				t.Errorf("%d bytes: %v", size, err)
			}
		}
	})
}

func TestStreamWithNoAckLeavesTheReplyToAService(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		js, stream := scenario.CreateStream(t, sim.StartServer(t), jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, NoAck: true})
		nc := js.Conn()
		if _, err := nc.Subscribe("s.served", func(m *nats.Msg) { _ = m.Respond([]byte("served")) }); err != nil {
			t.Fatal(err)
		}
		if m, err := nc.Request("s.served", nil, time.Second); err != nil || string(m.Data) != "served" {
			t.Errorf("the service's reply: %v, %v", m, err)
		}
		for _, header := range []nats.Header{nil, {"Nats-Expected-Stream": {"other"}}, {"Nats-Expected-Last-Sequence": {"9"}}} {
			if m, err := nc.RequestMsg(&nats.Msg{Subject: "s.other", Header: header}, time.Second); !errors.Is(err, nats.ErrTimeout) {
				t.Errorf("with %v: %v, %v", header, m, err)
			}
		}
		if info, err := stream.Info(t.Context()); err != nil || info.State.Msgs != 2 || !info.Config.NoAck {
			t.Errorf("%+v, %v", info, err)
		}
	})
}

// priorityConsumer creates the stream S and its consumer c with the priority group g.
func priorityConsumer(t *testing.T, c jetstream.ConsumerConfig) (jetstream.JetStream, jetstream.Stream, jetstream.Consumer) {
	js, stream := scenario.CreateStream(t, sim.StartServer(t), jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}})
	c.Durable = "c"
	c.AckWait = time.Hour
	c.PriorityGroups = []string{"g"}
	consumer, err := stream.CreateConsumer(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	return js, stream, consumer
}

// startFetch asks for one message of the group g. The result waits for its payload, or returns the error.
func startFetch(t *testing.T, c jetstream.Consumer, options ...jetstream.FetchOpt) func() string {
	batch, err := c.Fetch(1, append(options, jetstream.FetchPriorityGroup("g"), jetstream.FetchMaxWait(8*time.Second))...)
	if err != nil {
		t.Fatal(err)
	}
	return func() string {
		if m := <-batch.Messages(); m != nil {
			return string(m.Data())
		}
		return fmt.Sprint(batch.Error())
	}
}

func TestOverflowRequestIsServedWhenTheBacklogGrows(t *testing.T) {
	for _, filter := range []string{"", "s.a"} {
		sim.Run(t, func(t *testing.T) {
			js, _, c := priorityConsumer(t, jetstream.ConsumerConfig{PriorityPolicy: jetstream.PriorityPolicyOverflow, FilterSubject: filter})
			scenario.Publish(t, js, "s.a", "1", "2")
			got := []string{startFetch(t, c, jetstream.FetchMinPending(3))()}
			waiting := startFetch(t, c, jetstream.FetchMinPending(3))
			<-time.After(time.Second)
			scenario.Publish(t, js, "s.a", "3")
			got = append(got, waiting(), startFetch(t, c, jetstream.FetchMinAckPending(2))(), startFetch(t, c, jetstream.FetchMinAckPending(1))())
			if fmt.Sprint(got) != "[<nil> 1 <nil> 2]" {
				t.Errorf("with the filter %q: %v", filter, got)
			}
		})
	}
}

func TestPinMovesAfterItsTimeoutAndAfterUnpin(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		js, stream, first := priorityConsumer(t, jetstream.ConsumerConfig{PriorityPolicy: jetstream.PriorityPolicyPinned, PinnedTTL: 12 * time.Second})
		second, err := stream.Consumer(t.Context(), "c")
		if err != nil {
			t.Fatal(err)
		}
		scenario.Publish(t, js, "s.a", "1", "2", "3")
		got := []string{startFetch(t, first)(), startFetch(t, second)(), startFetch(t, second)(), startFetch(t, first)()}
		if err := stream.UnpinConsumer(t.Context(), "c", "g"); err != nil {
			t.Fatal(err)
		}
		got = append(got, startFetch(t, first)())
		if want := fmt.Sprint([]any{1, nil, 2, jetstream.ErrPinIDMismatch, 3}); fmt.Sprint(got) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	})
}

// The batch is larger than limits.pending, and the clients of all brokers read it in as many requests as they need.
func TestBatchOfDirectGetsDoesNotOverflowAConnection(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const messages = 40
		c := sim.Start(t, testcluster.Options{Config: "limits: {pending: 1MiB}"})
		js, _ := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
		scenario.Publish(t, js, "s", slices.Repeat([]string{strings.Repeat("x", 100<<10)}, messages)...)
		for _, b := range c.Brokers {
			nc := scenario.DialNATS(t, b)
			sub, err := nc.SubscribeSync(nats.NewInbox())
			for got, asks := 0, true; got < messages; {
				if asks && err == nil {
					err = nc.PublishRequest("$JS.API.DIRECT.GET.S", sub.Subject, fmt.Appendf(nil, `{"batch":99,"seq":%d}`, got+1))
				}
				if err != nil {
					t.Fatal(err)
				}
				m, err := sub.NextMsg(time.Minute)
				if err != nil {
					t.Fatalf("after %d messages: %v", got, err)
				}
				asks = m.Header.Get("Status") == "204"
				if !asks {
					got++
				}
				if seq := m.Header.Get("Nats-Sequence"); !asks && seq != fmt.Sprint(got) {
					t.Fatalf("message %d has the headers %v", got, m.Header)
				}
			}
		}
	})
}
