package simtest

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestRequestsReachServicesOfOtherBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		service := scenario.DialNATS(t, brokers[2])
		if _, err := service.QueueSubscribe("math.double", "q", func(m *nats.Msg) { _ = m.Respond(append(m.Data, m.Data...)) }); err != nil {
			t.Fatal(err)
		}
		if err := service.Flush(); err != nil {
			t.Fatal(err)
		}
		for i, b := range brokers {
			nc := scenario.DialNATS(t, b)
			harness.Eventually(t, "the broker knows of the service", func() bool {
				m, err := nc.Request("math.double", []byte("7"), harness.Patience)
				return err == nil && string(m.Data) == "77"
			})
			if _, err := nc.Request("nobody.home", nil, harness.Patience); err != nats.ErrNoResponders {
				t.Errorf("at broker %d: %v", i+1, err)
			}
		}
	})
}

func TestJetStreamWorksAtAnyBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		const messages = 300
		first, err := scenario.NewJetStream(scenario.DialNATS(t, brokers[0]))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := first.CreateStream(t.Context(), jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}}); err != nil {
			t.Fatal(err)
		}
		for i, b := range brokers {
			js, err := scenario.NewJetStream(scenario.DialNATS(t, b))
			if err != nil {
				t.Fatal(err)
			}
			for n := range messages / len(brokers) {
				if _, err := js.Publish(t.Context(), "orders.new", fmt.Appendf(nil, "%d-%d", i, n),
					jetstream.WithMsgID(fmt.Sprintf("%d-%d", i, n))); err != nil {
					t.Fatalf("publish at broker %d: %v", i+1, err)
				}
			}
			if ack, err := js.Publish(t.Context(), "orders.new", nil, jetstream.WithMsgID("0-0")); err != nil || !ack.Duplicate {
				t.Errorf("a repeated message at broker %d: %+v, %v", i+1, ack, err)
			}
		}
		seen := map[string]bool{}
		for i, b := range brokers { // each takes a third
			js, err := scenario.NewJetStream(scenario.DialNATS(t, b))
			if err != nil {
				t.Fatal(err)
			}
			c, err := js.CreateOrUpdateConsumer(t.Context(), "ORDERS", jetstream.ConsumerConfig{Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy})
			if err != nil {
				t.Fatalf("consumer at broker %d: %v", i+1, err)
			}
			batch, err := c.Fetch(messages/len(brokers), jetstream.FetchMaxWait(20*time.Second))
			if err != nil {
				t.Fatal(err)
			}
			for m := range batch.Messages() {
				if seen[string(m.Data())] {
					t.Errorf("%s is delivered twice", m.Data())
				}
				seen[string(m.Data())] = true
				if err := m.DoubleAck(t.Context()); err != nil {
					t.Errorf("acknowledge at broker %d: %v", i+1, err)
				}
			}
			if batch.Error() != nil {
				t.Error(batch.Error())
			}
		}
		if len(seen) != messages {
			t.Errorf("%d of %d messages were delivered", len(seen), messages)
		}
		info, err := first.Stream(t.Context(), "ORDERS")
		if err != nil {
			t.Fatal(err)
		}
		if n := info.CachedInfo().State.Msgs; n != messages {
			t.Errorf("the stream has %d messages", n)
		}
		for i, b := range brokers {
			acknowledgeInOneWrite(t, b, fmt.Sprint("a", i), fmt.Sprint("b", i))
		}
	})
}

// acknowledgeInOneWrite sends runs of acknowledgements for new consumers of ORDERS, and one with a malformed subject. The
// next request sees all of them, and a subscriber of their subjects gets them too.
func acknowledgeInOneWrite(t *testing.T, b *testcluster.Broker, names ...string) {
	t.Helper()
	const each, run = 300, 100
	nc := scenario.DialNATS(t, b)
	js, err := scenario.NewJetStream(nc)
	scenario.Must(t, err)
	var runs [each / run]string
	var consumers []jetstream.Consumer
	for _, name := range names {
		c, err := js.CreateConsumer(t.Context(), "ORDERS", jetstream.ConsumerConfig{Durable: name, AckPolicy: jetstream.AckExplicitPolicy, AckWait: time.Hour})
		scenario.Must(t, err)
		batch, err := c.Fetch(each, jetstream.FetchMaxWait(harness.Patience))
		scenario.Must(t, err)
		n := 0
		for m := range batch.Messages() {
			runs[n/run] += "PUB " + m.Reply() + " 4\n+ACK\n"
			n++
		}
		consumers = append(consumers, c)
	}
	copies, err := nc.SubscribeSync("$JS.ACK.ORDERS." + names[0] + ".>")
	scenario.Must(t, err)
	scenario.Must(t, nc.FlushTimeout(harness.Patience))
	l := b.Line()
	l.Send(strings.Join(runs[:], "") + "PUB $JS.ACK.ORDERS." + names[len(names)-1] + ".1 4\n+ACK\n")
	for range each * len(names) {
		if got := l.Read(); got != "+OK" {
			t.Fatalf("an acknowledgement gets %q", got)
		}
	}
	if got := l.Read(); !strings.HasPrefix(got, "-ERR BAD_ADDRESS") {
		t.Errorf("a malformed acknowledgement gets %q", got)
	}
	for _, c := range consumers {
		if info, err := c.Info(t.Context()); err != nil || info.AckFloor.Stream != each || info.NumAckPending != 0 {
			t.Errorf("after the acknowledgements: %+v, %v", info, err)
		}
	}
	if n, _, _ := copies.Pending(); n != each {
		t.Errorf("the subscriber has %d copies", n)
	}
}

func TestEveryBrokerFindsTheNewestMessage(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		js := make([]jetstream.Stream, len(brokers))
		for i, b := range brokers {
			at, err := scenario.NewJetStream(scenario.DialNATS(t, b))
			if err != nil {
				t.Fatal(err)
			}
			if js[i], err = at.CreateOrUpdateStream(t.Context(), jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}}); err != nil {
				t.Fatal(err)
			}
		}
		for n := range 9 {
			scenario.Ask(t, brokers[n%3], fmt.Sprintf("SEND orders.new %d", n), "+OK")
			for i := range js {
				m, err := js[i].GetLastMsgForSubject(t.Context(), "orders.new")
				if err != nil || string(m.Data) != fmt.Sprint(n) {
					t.Fatalf("message %d at broker %d: %v %v", n, i+1, m, err)
				}
				if m, err = js[i].GetMsg(t.Context(), uint64(n+1)); err != nil || string(m.Data) != fmt.Sprint(n) {
					t.Fatalf("message %d by its number at broker %d: %v %v", n, i+1, m, err)
				}
				info, err := js[i].Info(t.Context())
				if err != nil || info.State.Msgs != uint64(n+1) {
					t.Fatalf("%d messages at broker %d: %v %v", n+1, i+1, info, err)
				}
			}
		}
	})
}

func TestJetStreamReportsUnavailableBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(2)).Brokers
		scenario.Ask(t, brokers[0], "GROUP CREATE any", "+OK any") // its broker runs the groups
		brokers[1].Stop()                                          // otherwise it would take the groups over
		scenario.AwaitAnswer(t, brokers[0], "CLUSTER INFO", `{"topic":"__groups","partition":0,"leader":1,"replicas":[1,2],"isr":[1],`)
		brokers[0].Kill()
		brokers[1].Start()
		var faults atomic.Int32
		js, err := scenario.NewJetStream(scenario.DialNATS(t, brokers[1], nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) { faults.Add(1) })))
		if err != nil {
			t.Fatal(err)
		}
		scenario.AwaitAnswer(t, brokers[1], "CLUSTER INFO", `{"topic":"__groups","partition":0,"leader":-1,`)
		_, err = js.Stream(t.Context(), "JOBS")
		if refused, ok := errors.AsType[*jetstream.APIError](err); !ok || refused.Code != 503 || !strings.Contains(refused.Description, "broker") {
			t.Errorf("got %v", err)
		}
		if n := faults.Load(); n > 0 {
			t.Errorf("%d errors without a request", n)
		}
	})
}

func TestJetStreamReplicasAreThoseOfTheTopic(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		js, err := scenario.NewJetStream(scenario.DialNATS(t, sim.Start(t, scenario.Options(3)).Brokers[0]))
		if err != nil {
			t.Fatal(err)
		}
		for i, step := range []struct {
			name        string
			update      bool
			asked, want int // want 0: it is refused
		}{
			{"A", false, 0, 3}, {"A", false, 1, 3}, {"A", false, 3, 3}, {"A", true, 1, 3}, {"A", true, 3, 3}, {"A", false, 0, 3},
			{"A", false, 2, 0}, {"A", true, 2, 2}, {"A", true, 3, 3}, {"B", false, 2, 2},
			{"B", false, 2, 2}, {"B", true, 3, 3}, {"C", false, 4, 0}, {"C", false, 2, 2},
		} {
			send, got := js.CreateStream, 0
			if step.update {
				send = js.UpdateStream
			}
			s, err := send(t.Context(), jetstream.StreamConfig{Name: step.name, Replicas: step.asked})
			if err == nil {
				got = s.CachedInfo().Config.Replicas
			}
			if got != step.want {
				t.Errorf("step %d, %+v: got %d, %v", i, step, got, err)
			}
		}
		for stream, ok := range map[string]bool{"A": true, "C": false} {
			if _, err := js.CreateConsumer(t.Context(), stream, jetstream.ConsumerConfig{Durable: "c", Replicas: 3}); (err == nil) != ok {
				t.Errorf("a consumer of %s with 3 replicas: %v", stream, err)
			}
		}
	})
}
