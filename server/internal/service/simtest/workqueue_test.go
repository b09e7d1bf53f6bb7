package simtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// queues are the policies with which acknowledgements delete messages.
var queues = []jetstream.RetentionPolicy{jetstream.WorkQueuePolicy, jetstream.InterestPolicy}

func TestQueueKeepsAFailedJobAfterMaxDeliverIsAdded(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		for i, policy := range queues {
			name := fmt.Sprint("W", i)
			js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: name, Retention: policy})
			scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c"})
			c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 1})
			scenario.Publish(t, js, name, "job")
			scenario.Must(t, scenario.PullOne(t, c).Nak())
			harness.Eventually(t, "the job is a dead letter", func() bool {
				failed, err := js.Stream(t.Context(), name+"_failed")
				return err == nil && scenario.StreamState(t, failed).Msgs == 1
			})
		}
	})
}

func TestWorkQueueDeliversWaitingJobsOfAnAddedSubject(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Retention: jetstream.WorkQueuePolicy})
		c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "w.a"})
		for _, subject := range []string{"w.b", "w.c", "w.a"} {
			scenario.Publish(t, js, subject, "1")
		}
		scenario.WantFetch(t, c, "w.a=1")
		scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", FilterSubjects: []string{"w.a", "w.b"}})
		s.Kill()
		s.Start()
		made, c = scenario.Reopen(t, s, "W", "c")
		scenario.StreamState(t, made)
		scenario.WantFetch(t, c, "w.b=1")
		scenario.Request(t, s.Line(), "GROUP ALTER W:c filter=w.*", "+OK…")
		scenario.StreamState(t, made)
		scenario.WantFetch(t, c, "w.c=1")
		// in a cluster, all coordinator partitions must have a coordinator again
		harness.Eventually(t, "no messages are left", func() bool { return scenario.StreamState(t, made).Msgs == 0 })
	})
}

func TestQueueSubscriptionGetsTheWaitingJobsOfAWorkQueue(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, _ := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "W", Subjects: []string{"w"}, Retention: jetstream.WorkQueuePolicy})
		scenario.Publish(t, js, "w", "job")
		l := s.Line()
		scenario.Request(t, l, "SUB W workers 1", "+OK")
		scenario.Expect(t, l, "HMSG W/0@0 …")
	})
}

func TestAcknowledgedJobsDoNotEvictAnOpenOne(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		large := strings.Repeat("x", 20_000)
		for i, config := range []jetstream.StreamConfig{
			{Retention: jetstream.WorkQueuePolicy, MaxMsgs: 3}, {Retention: jetstream.InterestPolicy, MaxMsgs: 3},
			{Retention: jetstream.WorkQueuePolicy, MaxBytes: 50_000}, {Retention: jetstream.InterestPolicy, MaxBytes: 50_000},
		} {
			name := fmt.Sprint("W", i)
			config.Name, config.Subjects = name, []string{name + ".*"}
			js, made := scenario.CreateStream(t, s, config)
			quick := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "quick", FilterSubject: name + ".a"})
			scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "idle", FilterSubject: name + ".b"})
			scenario.Publish(t, js, name+".b", "open")
			for range 8 {
				scenario.Publish(t, js, name+".a", large)
				scenario.Fetch(t, quick, 1)
			}
			if first := scenario.StreamState(t, made).FirstSeq; first != 1 {
				t.Errorf("%+v: the stream begins at %d", config, first)
			}
			scenario.Must(t, made.DeleteConsumer(t.Context(), "quick"))
			if first := scenario.StreamState(t, made).FirstSeq; first != 1 {
				t.Errorf("%+v: without the consumer, the stream begins at %d", config, first)
			}
			scenario.Publish(t, js, name+".b", large, large, large, large, large)
			if now := scenario.StreamState(t, made); config.MaxMsgs > 0 && now.Msgs != 3 || config.MaxBytes > 0 && now.Msgs != 2 {
				t.Errorf("%+v: open jobs exceed the limit: %+v", config, now)
			}
		}
	})
}

func TestIdleConsumerOfOtherSubjectsKeepsNoAcknowledgedJobs(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Retention: jetstream.WorkQueuePolicy})
		scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "idle", FilterSubject: "w.b"})
		scenario.Publish(t, js, "w.a", "1")
		scenario.Fetch(t, scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "w.a"}), 1)
		if left := scenario.StreamState(t, made).Msgs; left != 0 {
			t.Errorf("%d messages are left", left)
		}
	})
}

func TestConsumerWithAJobInFlightIsNotInactive(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		scenario.Publish(t, js, "S", "job")
		m := scenario.PullOne(t,
			scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "busy", InactiveThreshold: time.Second, AckWait: time.Hour}))
		scenario.Fetch(t, scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "later", InactiveThreshold: 2 * time.Second}), 1)
		gone := func(name string) bool {
			_, err := made.Consumer(t.Context(), name)
			return errors.Is(err, jetstream.ErrConsumerNotFound)
		}
		harness.Eventually(t, "the consumer without work is deleted", func() bool { return gone("later") })
		if gone("busy") {
			t.Fatal("the busy consumer was deleted")
		}
		scenario.Must(t, m.Ack())
		harness.Eventually(t, "the consumer is deleted after its work", func() bool { return gone("busy") })
	})
}

func TestDeletedMessagesAreNotPending(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", MaxMsgs: 3})
		c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxAckPending: 1, AckWait: time.Hour})
		scenario.Publish(t, js, "S", "1", "2")
		scenario.PullOne(t, c)
		scenario.Must(t, made.Purge(t.Context()))
		if info, err := c.Info(t.Context()); err != nil || info.NumAckPending != 0 || info.NumPending != 0 {
			t.Errorf("after a purge: %+v, %v", info, err)
		}
		scenario.Publish(t, js, "S", "3")
		scenario.PullOne(t, c)
		scenario.Publish(t, js, "S", "4", "5", "6")
		scenario.WantFetch(t, c, "S=4")
	})
}

func TestOnePendingMessageKeepsTheOrder(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxAckPending: 1})
		scenario.Publish(t, js, "S", "1", "2", "3")
		scenario.Must(t, scenario.PullOne(t, c).NakWithDelay(300*time.Millisecond))
		scenario.WantFetch(t, c, "S=1", "S=2", "S=3")
	})
}

func TestAdvisoriesAreSentAndRecorded(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		_, events := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "EVENTS", Subjects: []string{"$JS.EVENT.ADVISORY.CONSUMER.*.*.c"}})
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		sub, err := js.Conn().SubscribeSync("$JS.EVENT.ADVISORY.CONSUMER.*.S.c")
		scenario.Must(t, err)
		// the consumer has no member by then
		c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 1, AckWait: 3 * time.Second})
		scenario.Publish(t, js, "S", "1", "2")
		scenario.Must(t, scenario.PullOne(t, c).TermWithReason("bad"))
		scenario.PullOne(t, c)
		recorded := scenario.CreateConsumer(t, events, jetstream.ConsumerConfig{})
		for i, event := range []string{"CREATED", "MSG_TERMINATED", "MAX_DELIVERIES"} {
			stored := scenario.PullOne(t, recorded)
			m, err := sub.NextMsg(harness.Patience)
			scenario.Must(t, err)
			var got struct {
				Seq int `json:"stream_seq"`
			}
			scenario.Must(t, json.Unmarshal(m.Data, &got))
			if !strings.Contains(m.Subject, event) || got.Seq != i || stored.Subject() != m.Subject || string(stored.Data()) != string(m.Data) {
				t.Errorf("got %s %s, recorded %s %s", m.Subject, m.Data, stored.Subject(), stored.Data())
			}
		}
	})
}

func TestInterestStreamKeepsAJobInFlightWhenTheFilterChanges(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "I", Subjects: []string{"i.*"}, Retention: jetstream.InterestPolicy})
		c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c"})
		scenario.Publish(t, js, "i.a", "job")
		m := scenario.PullOne(t, c)
		scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "i.b"})
		scenario.StreamState(t, made)
		scenario.Must(t, m.Nak())
		scenario.WantFetch(t, c, "i.a=job")
	})
}

func TestFailedJobIsFoundByItsSequence(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "W", Subjects: []string{"w"}, Retention: jetstream.WorkQueuePolicy})
		scenario.Publish(t, js, "w", "job")
		scenario.Must(t, scenario.PullOne(t, scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 1})).Nak())
		harness.Eventually(t, "the job has left the queue", func() bool { return scenario.StreamState(t, made).Msgs == 0 })
		if m, err := made.GetMsg(t.Context(), 1); err != nil || m.Subject != "w" || string(m.Data) != "job" || len(m.Header) > 0 {
			t.Errorf("got %+v, %v", m, err)
		}
	})
}

func TestPushConsumerWaitsForItsQueueGroup(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		_, err := js.Conn().SubscribeSync("to")
		scenario.Must(t, err)
		scenario.Publish(t, js, "S", "1")
		c, err := made.CreatePushConsumer(t.Context(), jetstream.ConsumerConfig{
			Durable: strings.Repeat("c", 255), DeliverSubject: "to", DeliverGroup: "g", AckPolicy: jetstream.AckNonePolicy,
		})
		scenario.Must(t, err)
		if c.CachedInfo().PushBound {
			t.Error("a plain subscription counts as a member")
		}
		member, err := js.Conn().QueueSubscribeSync("to", "g")
		scenario.Must(t, err)
		_, err = member.NextMsg(harness.Patience)
		scenario.Must(t, err)
	})
}

func TestStartBeyondTheEndOutlastsARestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		_, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 3})
		s.Kill()
		s.Start()
		js, _ := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		scenario.Publish(t, js, "S", "1", "2", "3")
		_, c := scenario.Reopen(t, s, "S", "c")
		scenario.WantFetch(t, c, "S=3")
	})
}
