package simtest

import (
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

// With the fake clock, the test can detect a message that is delivered only by the consumer's periodic check, because
// it arrives late.
func TestConsumerOfARareSubjectIsWokenForIt(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		js, err := scenario.NewJetStream(scenario.DialNATS(t, sim.Start(t, scenario.Options(3)).Brokers[0]))
		scenario.Must(t, err)
		made, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
		scenario.Must(t, err)
		publish := func(subject string) {
			_, err := js.Publish(t.Context(), subject, nil)
			scenario.Must(t, err)
			<-time.After(30 * time.Millisecond)
		}
		config := jetstream.ConsumerConfig{Durable: "c", FilterSubject: "s.a.*", AckPolicy: jetstream.AckNonePolicy}
		c, err := made.CreateConsumer(t.Context(), config)
		scenario.Must(t, err)
		batch, err := c.Fetch(3)
		scenario.Must(t, err)
		for i, prefix := range []string{"s.a.", "s.a.", "s.b."} {
			for range 6 {
				publish("s.other")
			}
			config.FilterSubject = prefix + "*"
			_, err = made.UpdateConsumer(t.Context(), config)
			scenario.Must(t, err)
			publish(prefix + "1")
			if got := len(batch.Messages()); got != i+1 {
				t.Fatalf("%d messages, want %d", got, i+1)
			}
		}
	})
}

// The test allows far less time after each event than any periodic check would need.
func TestIdlePushConsumerFollowsEventsAndDeadlines(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const quiet, moment = 7 * time.Second, 100 * time.Millisecond
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		js, made := scenario.CreateStream(t, brokers[0], jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
		configure := func(subject string) {
			got := scenario.API(t, brokers[0], "CONSUMER.CREATE.S.c", fmt.Sprintf(`{"stream_name":"S","config":{"durable_name":"c","ack_policy":"none",`+
				`"filter_subject":"s.a","deliver_subject":%q,"idle_heartbeat":%d,"inactive_threshold":%d}}`, subject, 3*quiet, 2*quiet))
			if strings.Contains(got, `"error"`) {
				t.Fatal(got)
			}
		}
		nc := scenario.DialNATS(t, brokers[1])
		inbox := make(chan *nats.Msg, 10)
		subscribe := func(pattern string) *nats.Subscription {
			sub, err := nc.ChanSubscribe(pattern, inbox)
			scenario.Must(t, err)
			return sub
		}
		expect := func(after string, wait time.Duration, want string) {
			t.Helper()
			<-time.After(wait)
			got := ""
			for len(inbox) > 0 {
				m := <-inbox
				got += string(m.Data) + m.Header.Get("Status")
			}
			if got != want {
				t.Fatalf("after %s: got %q, want %q", after, got, want)
			}
		}

		configure("out.a")
		scenario.Publish(t, js, "s.a", "1")
		expect("the creation", quiet, "")
		sub := subscribe("out.*")
		expect("a subscription with a wildcard", moment, "1")
		scenario.Publish(t, js, "s.other", "x")
		expect("another subject", 3*quiet-2*moment, "")
		expect("the time of a heartbeat", 2*moment, "100")

		configure("next.a")
		scenario.Must(t, sub.Unsubscribe())
		scenario.Publish(t, js, "s.a", "2")
		expect("a new deliver subject", time.Second, "")
		sub = subscribe("next.a")
		expect("its subscription", moment, "2")

		_, err := made.PauseConsumer(t.Context(), "c", time.Now().Add(quiet))
		scenario.Must(t, err)
		scenario.Publish(t, js, "s.a", "3")
		expect("a pause", quiet-moment, "")
		expect("its end", 2*moment, "3")

		expect("some time", quiet, "")
		scenario.Must(t, sub.Unsubscribe())
		expect("the inactive threshold", 3*quiet, "")
		if got := scenario.API(t, brokers[0], "CONSUMER.INFO.S.c", ""); !strings.Contains(got, "consumer not found") {
			t.Fatalf("the consumer has not expired: %s", got)
		}
	})
}

func TestConsumerAtRestIsWokenAfterALeaderChange(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		_, made := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, Replicas: 3})
		scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "s.a", AckPolicy: jetstream.AckNonePolicy})
		c.WaitReplicated()
		coordinator := scenario.Coordinator(t, c.Brokers, "S:c")
		js, err := scenario.NewJetStream(scenario.DialNATS(t, coordinator))
		scenario.Must(t, err)
		_, consumer := scenario.Reopen(t, coordinator, "S", "c")
		batch, err := consumer.Fetch(4, jetstream.FetchMaxWait(time.Hour))
		scenario.Must(t, err)
		others := c.Others(coordinator)
		for i, leader := range []int{others[0].ID, others[1].ID, coordinator.ID} {
			scenario.Publish(t, js, "s.other", "x")
			<-time.After(3 * time.Second)
			rest := slices.DeleteFunc([]int{others[0].ID, others[1].ID, coordinator.ID}, func(id int) bool { return id == leader })
			scenario.Must(t, coordinator.Query(fmt.Sprintf("CLUSTER MOVE S/0 to=%d,%d,%d", leader, rest[0], rest[1]), new(any)))
			coordinator.WaitFor("S", "the leader has changed", func(p testcluster.Partition) bool { return p.Leader == leader })
			scenario.Publish(t, js, "s.a", "x")
			<-time.After(100 * time.Millisecond)
			if got := len(batch.Messages()); got != i+1 {
				t.Fatalf("%d messages after broker %d has become the leader, want %d", got, leader, i+1)
			}
		}
	})
}

// The test allows far less time after each event than the consumer's ack wait, or the longest rest of its sender.
func TestConsumerAtItsLimitContinuesWhenItsOpenMessageLeavesTheStream(t *testing.T) {
	const maxAge = 10 * time.Second
	for name, event := range map[string]func(*testing.T, jetstream.Stream){
		"purge": func(t *testing.T, s jetstream.Stream) {
			scenario.Must(t, s.Purge(t.Context(), jetstream.WithPurgeSequence(2)))
		},
		"deletion": func(t *testing.T, s jetstream.Stream) { scenario.Must(t, s.DeleteMsg(t.Context(), 1)) },
		"expiry":   func(*testing.T, jetstream.Stream) { <-time.After(maxAge - 8*time.Second) },
	} {
		for _, brokers := range []int{1, 3} {
			t.Run(fmt.Sprint(name, " with ", brokers), func(t *testing.T) {
				sim.Run(t, func(t *testing.T) {
					config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, MaxAge: maxAge}
					js, made := scenario.CreateStream(t, sim.Start(t, scenario.Options(brokers)).Brokers[0], config)
					limited := jetstream.ConsumerConfig{Durable: "c", FilterSubject: "s.a", MaxAckPending: 1, AckWait: time.Hour}
					c, err := made.CreateConsumer(t.Context(), limited)
					scenario.Must(t, err)
					batch, err := c.Fetch(2, jetstream.FetchMaxWait(time.Hour))
					scenario.Must(t, err)
					for range 2 {
						scenario.Publish(t, js, "s.a", "x")
						<-time.After(4 * time.Second)
					}
					before := len(batch.Messages())
					event(t, made)
					<-time.After(1500 * time.Millisecond)
					if after := len(batch.Messages()); before != 1 || after != 2 {
						t.Errorf("%d messages before the event and %d after it, want 1 and 2", before, after)
					}
				})
			})
		}
	}
}
