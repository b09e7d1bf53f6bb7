package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func numbered(format string, n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf(format, i)
	}
	return all
}

func nextMessage(t *testing.T, sub *nats.Subscription) *nats.Msg {
	t.Helper()
	m, err := sub.NextMsg(harness.Patience)
	scenario.Must(t, err)
	return m
}

func subscribeSync(t *testing.T, nc *nats.Conn, subject string) *nats.Subscription {
	t.Helper()
	sub, err := nc.SubscribeSync(subject)
	scenario.Must(t, err)
	scenario.Must(t, nc.Flush())
	return sub
}

func TestManySubjectsAndOverlappingFiltersOutlastARestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, stream := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: numbered("s%d.>", 2000)})
		filters := append(numbered("s1.%d", 9998), "s1999.anna.*", "s1999.*.anna")
		scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "c", FilterSubjects: filters})
		for _, subject := range []string{"s1.9997", "s1.9998", "s1999.anna.anna", "s1999.b.c", "s1999.b.anna"} {
			scenario.Publish(t, js, subject, "")
		}
		s.Stop()
		s.Start()
		stream, c := scenario.Reopen(t, s, "S", "c")
		scenario.WantFetch(t, c, "s1.9997=", "s1999.anna.anna=", "s1999.b.anna=")
		c = scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{FilterSubjects: filters[:9999], DeliverPolicy: jetstream.DeliverLastPolicy})
		scenario.WantFetch(t, c, "s1999.anna.anna=")
	})
}

func TestValuesBeyondTheLastReleaseNeedLevel11(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(2))
		c.Broker(2).Stop() // the level does not rise without it
		b := c.Broker(1)
		b.Stop()
		sim.SetLevel(t, c, 10)
		b.Start()
		scenario.Request(t, b.Line(), "TOPIC CREATE many replicas=1 subjects="+strings.Join(numbered("s%d", 101), ","), "-ERR NOT_SUPPORTED '…0.8.0…'")
		scenario.Request(t, b.Line(), "TOPIC CREATE some replicas=1 subjects="+strings.Join(numbered("s%d", 100), ","), "+OK…")
		for _, setting := range []string{"max_deliver=1000001", "ack_wait=25h", "backoff=1ms", "max_ack_pending=-1", "inactive_threshold=1ms"} {
			scenario.Request(t, b.Line(), "GROUP CREATE some:g share=records ack=explicit "+setting, "-ERR NOT_SUPPORTED '…0.8.0…'")
		}
	})
}

func TestFirstMessageAfterAnAbandonedRequestCountsTheBacklog(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		nc := scenario.DialNATS(t, s)
		js, stream := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}})
		for _, filter := range []string{"", "s.a"} {
			c := scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{FilterSubject: filter, DeliverPolicy: jetstream.DeliverNewPolicy})
			abandoned := subscribeSync(t, nc, nats.NewInbox())
			next := "$JS.API.CONSUMER.MSG.NEXT.S." + c.CachedInfo().Name
			scenario.Must(t, nc.PublishRequest(next, abandoned.Subject, []byte(`{"batch":5,"expires":60000000000}`)))
			scenario.Must(t, abandoned.Unsubscribe())
			scenario.Must(t, nc.Flush())
			scenario.Publish(t, js, "s.a", "1", "2", "3", "4", "5")
			if m, err := scenario.PullOne(t, c).Metadata(); err != nil || m.NumPending != 4 {
				t.Errorf("filter %q: got %+v, %v", filter, m, err)
			}
		}
	})
}

func TestLastDeliveriesFillARequestInTheirOrder(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, stream := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		c := scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 1})
		scenario.Publish(t, js, "S", "1", "2", "3", "4", "5")
		scenario.WantFetch(t, c, "S=1", "S=2")
		scenario.PullOne(t, c)
		s.Kill()
		s.Start()
		_, c = scenario.Reopen(t, s, "S", "c")
		scenario.WantFetch(t, c, "S=4", "S=5")
	})
}

func TestHeartbeatNamesTheLastDeliveryAfterItsSubscriberWasAway(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		nc := scenario.DialNATS(t, s)
		js, _ := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		sub := subscribeSync(t, nc, "to")
		scenario.API(t, s, "CONSUMER.CREATE.S.c", `{"stream_name":"S","config":{"durable_name":"c","deliver_subject":"to","idle_heartbeat":1000000000}}`)
		scenario.Publish(t, js, "S", "1")
		nextMessage(t, sub)
		scenario.Must(t, sub.Unsubscribe())
		<-time.After(10 * time.Second)
		if h := nextMessage(t, subscribeSync(t, nc, "to")).Header; h.Get("Nats-Last-Consumer") != "1" || h.Get("Nats-Last-Stream") != "1" {
			t.Errorf("heartbeat: %v", h)
		}
		if got := scenario.API(t, s, "CONSUMER.CREATE.S.d", `{"stream_name":"S","config":{"deliver_subject":"S"}}`); !strings.Contains(got, "10081") {
			t.Errorf("a delivery into the stream itself: %s", got)
		}
	})
}

func TestPauseOfANewConsumerAndItsEndAreAdvised(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		sub := subscribeSync(t, scenario.DialNATS(t, s), "$JS.EVENT.ADVISORY.CONSUMER.PAUSE.>")
		_, stream := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "c", PauseUntil: new(time.Now().Add(5 * time.Second))})
		for _, want := range []string{`"paused":true`, `"paused":false`} {
			if got := string(nextMessage(t, sub).Data); !strings.Contains(got, want) {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	})
}

func TestExpiredPurgeOfAKeyLeavesNoMarker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		js, err := scenario.NewJetStream(scenario.DialNATS(t, sim.StartServer(t)))
		scenario.Must(t, err)
		kv, err := js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "b", LimitMarkerTTL: 2 * time.Second})
		scenario.Must(t, err)
		_, err = kv.Put(t.Context(), "a", nil)
		scenario.Must(t, err)
		scenario.Must(t, kv.Purge(t.Context(), "a", jetstream.PurgeTTL(2*time.Second)))
		<-time.After(10 * time.Second)
		if revision, err := kv.Put(t.Context(), "a", nil); err != nil || revision != 3 {
			t.Errorf("the next revision is %d, %v", revision, err)
		}
	})
}

func TestRestartDoesNotRepeatAMarkerThatHasExpired(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		open := func() jetstream.KeyValue {
			js, err := scenario.NewJetStream(scenario.DialNATS(t, s))
			scenario.Must(t, err)
			kv, err := js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "b", LimitMarkerTTL: time.Second})
			scenario.Must(t, err)
			return kv
		}
		kv := open()
		<-time.After(1100 * time.Millisecond) // the removals are then stored at the expiry
		_, err := kv.Create(t.Context(), "a", nil, jetstream.KeyTTL(time.Second))
		scenario.Must(t, err)
		<-time.After(2500 * time.Millisecond)
		s.Kill()
		s.Start()
		kv = open()
		<-time.After(10 * time.Second)
		if revision, err := kv.Put(t.Context(), "a", nil); err != nil || revision != 3 {
			t.Errorf("the next revision is %d, %v", revision, err)
		}
	})
}
