package integration

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// queues are the policies with which acknowledgements delete messages.
var queues = []jetstream.RetentionPolicy{jetstream.WorkQueuePolicy, jetstream.InterestPolicy}

func consumer(t *testing.T, of jetstream.Stream, c jetstream.ConsumerConfig) jetstream.Consumer {
	t.Helper()
	made, err := of.CreateOrUpdateConsumer(t.Context(), c)
	must(t, err)
	return made
}

func pullOne(t *testing.T, c jetstream.Consumer) jetstream.Msg {
	t.Helper()
	m, err := c.Next(jetstream.FetchMaxWait(harness.Patience))
	must(t, err)
	return m
}

// state returns the state of a stream after its limits were applied.
func state(t *testing.T, of jetstream.Stream) jetstream.StreamState {
	t.Helper()
	info, err := of.Info(t.Context())
	must(t, err)
	return info.State
}

func wantFetch(t *testing.T, c jetstream.Consumer, want ...string) {
	t.Helper()
	if diff := cmp.Diff(want, fetch(t, c, len(want))); diff != "" {
		t.Error(diff)
	}
}

func TestQueueKeepsAFailedJobAfterMaxDeliverIsAdded(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	for i, policy := range queues {
		name := fmt.Sprint("W", i)
		js, made := stream(t, s, jetstream.StreamConfig{Name: name, Retention: policy})
		consumer(t, made, jetstream.ConsumerConfig{Durable: "c"})
		c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 1})
		publish(t, js, name, "job")
		must(t, pullOne(t, c).Nak())
		harness.Eventually(t, "the job is a dead letter", func() bool {
			failed, err := js.Stream(t.Context(), name+"_failed")
			return err == nil && state(t, failed).Msgs == 1
		})
	}
}

func TestWorkQueueDeliversWaitingJobsOfAnAddedSubject(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Retention: jetstream.WorkQueuePolicy})
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "w.a"})
	for _, subject := range []string{"w.b", "w.c", "w.a"} {
		publish(t, js, subject, "1")
	}
	wantFetch(t, c, "w.a=1")
	consumer(t, made, jetstream.ConsumerConfig{Durable: "c", FilterSubjects: []string{"w.a", "w.b"}})
	s.Kill()
	s.Restart()
	made, c = reopen(t, s, "W", "c")
	state(t, made)
	wantFetch(t, c, "w.b=1")
	request(t, s.Dial(), "GROUP ALTER W:c filter=w.*", "+OK…")
	state(t, made)
	wantFetch(t, c, "w.c=1")
	harness.Eventually(t, "no messages are left", func() bool { return state(t, made).Msgs == 0 }) // in a cluster, all homes must have a coordinator again
}

func TestQueueSubscriptionGetsTheWaitingJobsOfAWorkQueue(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, _ := stream(t, s, jetstream.StreamConfig{Name: "W", Subjects: []string{"w"}, Retention: jetstream.WorkQueuePolicy})
	publish(t, js, "w", "job")
	l := s.Dial()
	request(t, l, "SUB W workers 1", "+OK")
	expect(t, l, "HMSG W/0@0 …")
}

func TestAcknowledgedJobsDoNotEvictAnOpenOne(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	large := strings.Repeat("x", 20_000)
	for i, config := range []jetstream.StreamConfig{
		{Retention: jetstream.WorkQueuePolicy, MaxMsgs: 3}, {Retention: jetstream.InterestPolicy, MaxMsgs: 3},
		{Retention: jetstream.WorkQueuePolicy, MaxBytes: 50_000}, {Retention: jetstream.InterestPolicy, MaxBytes: 50_000},
	} {
		name := fmt.Sprint("W", i)
		config.Name, config.Subjects = name, []string{name + ".*"}
		js, made := stream(t, s, config)
		quick := consumer(t, made, jetstream.ConsumerConfig{Durable: "quick", FilterSubject: name + ".a"})
		consumer(t, made, jetstream.ConsumerConfig{Durable: "idle", FilterSubject: name + ".b"})
		publish(t, js, name+".b", "open")
		for range 8 {
			publish(t, js, name+".a", large)
			fetch(t, quick, 1)
		}
		if first := state(t, made).FirstSeq; first != 1 {
			t.Errorf("%+v: the stream begins at %d", config, first)
		}
		must(t, made.DeleteConsumer(t.Context(), "quick"))
		if first := state(t, made).FirstSeq; first != 1 {
			t.Errorf("%+v: without the consumer, the stream begins at %d", config, first)
		}
		publish(t, js, name+".b", large, large, large, large, large)
		if now := state(t, made); config.MaxMsgs > 0 && now.Msgs != 3 || config.MaxBytes > 0 && now.Msgs != 2 {
			t.Errorf("%+v: open jobs exceed the limit: %+v", config, now)
		}
	}
}

func TestIdleConsumerOfOtherSubjectsKeepsNoAcknowledgedJobs(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Retention: jetstream.WorkQueuePolicy})
	consumer(t, made, jetstream.ConsumerConfig{Durable: "idle", FilterSubject: "w.b"})
	publish(t, js, "w.a", "1")
	fetch(t, consumer(t, made, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "w.a"}), 1)
	if left := state(t, made).Msgs; left != 0 {
		t.Errorf("%d messages are left", left)
	}
}

func TestConsumerWithAJobInFlightIsNotInactive(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S"})
	publish(t, js, "S", "job")
	m := pullOne(t, consumer(t, made, jetstream.ConsumerConfig{Durable: "busy", InactiveThreshold: time.Second, AckWait: time.Hour}))
	fetch(t, consumer(t, made, jetstream.ConsumerConfig{Durable: "later", InactiveThreshold: 2 * time.Second}), 1)
	gone := func(name string) bool {
		_, err := made.Consumer(t.Context(), name)
		return errors.Is(err, jetstream.ErrConsumerNotFound)
	}
	harness.Eventually(t, "the consumer without work is deleted", func() bool { return gone("later") })
	if gone("busy") {
		t.Fatal("the busy consumer was deleted")
	}
	must(t, m.Ack())
	harness.Eventually(t, "the consumer is deleted after its work", func() bool { return gone("busy") })
}

func TestDeletedMessagesAreNotPending(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", MaxMsgs: 3})
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxAckPending: 1, AckWait: time.Hour})
	publish(t, js, "S", "1", "2")
	pullOne(t, c)
	must(t, made.Purge(t.Context()))
	if info, err := c.Info(t.Context()); err != nil || info.NumAckPending != 0 || info.NumPending != 0 {
		t.Errorf("after a purge: %+v, %v", info, err)
	}
	publish(t, js, "S", "3")
	pullOne(t, c)
	publish(t, js, "S", "4", "5", "6")
	wantFetch(t, c, "S=4")
}

func TestOnePendingMessageKeepsTheOrder(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S"})
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxAckPending: 1})
	publish(t, js, "S", "1", "2", "3")
	must(t, pullOne(t, c).NakWithDelay(300*time.Millisecond))
	wantFetch(t, c, "S=1", "S=2", "S=3")
}

func TestAdvisoriesAreSentAndRecorded(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	_, events := stream(t, s, jetstream.StreamConfig{Name: "EVENTS", Subjects: []string{"$JS.EVENT.ADVISORY.CONSUMER.>"}})
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S"})
	sub, err := js.Conn().SubscribeSync("$JS.EVENT.ADVISORY.CONSUMER.*.S.c")
	must(t, err)
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 1, AckWait: 3 * time.Second}) // the consumer has no member by then
	publish(t, js, "S", "1", "2")
	must(t, pullOne(t, c).TermWithReason("bad"))
	pullOne(t, c)
	recorded := consumer(t, events, jetstream.ConsumerConfig{})
	for i, event := range []string{"MSG_TERMINATED", "MAX_DELIVERIES"} {
		stored := pullOne(t, recorded)
		m, err := sub.NextMsg(harness.Patience)
		must(t, err)
		var got struct {
			Seq int `json:"stream_seq"`
		}
		must(t, json.Unmarshal(m.Data, &got))
		if !strings.Contains(m.Subject, event) || got.Seq != i+1 || stored.Subject() != m.Subject || string(stored.Data()) != string(m.Data) {
			t.Errorf("got %s %s, recorded %s %s", m.Subject, m.Data, stored.Subject(), stored.Data())
		}
	}
}

func TestInterestStreamKeepsAJobInFlightWhenTheFilterChanges(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "I", Subjects: []string{"i.*"}, Retention: jetstream.InterestPolicy})
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c"})
	publish(t, js, "i.a", "job")
	m := pullOne(t, c)
	consumer(t, made, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "i.b"})
	state(t, made)
	must(t, m.Nak())
	wantFetch(t, c, "i.a=job")
}

func TestFailedJobIsFoundByItsSequence(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "W", Subjects: []string{"w"}, Retention: jetstream.WorkQueuePolicy})
	publish(t, js, "w", "job")
	must(t, pullOne(t, consumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 1})).Nak())
	harness.Eventually(t, "the job has left the queue", func() bool { return state(t, made).Msgs == 0 })
	if m, err := made.GetMsg(t.Context(), 1); err != nil || m.Subject != "w" || string(m.Data) != "job" || len(m.Header) > 0 {
		t.Errorf("got %+v, %v", m, err)
	}
}

func TestPushConsumerWaitsForItsQueueGroup(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S"})
	_, err := js.Conn().SubscribeSync("to")
	must(t, err)
	publish(t, js, "S", "1")
	c, err := made.CreatePushConsumer(t.Context(), jetstream.ConsumerConfig{
		Durable: strings.Repeat("c", 255), DeliverSubject: "to", DeliverGroup: "g", AckPolicy: jetstream.AckNonePolicy,
	})
	must(t, err)
	if c.CachedInfo().PushBound {
		t.Error("a plain subscription counts as a member")
	}
	member, err := js.Conn().QueueSubscribeSync("to", "g")
	must(t, err)
	_, err = member.NextMsg(harness.Patience)
	must(t, err)
}

func TestStartBeyondTheEndOutlastsARestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	_, made := stream(t, s, jetstream.StreamConfig{Name: "S"})
	consumer(t, made, jetstream.ConsumerConfig{Durable: "c", DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 3})
	s.Kill()
	s.Restart()
	js, _ := stream(t, s, jetstream.StreamConfig{Name: "S"})
	publish(t, js, "S", "1", "2", "3")
	_, c := reopen(t, s, "S", "c")
	wantFetch(t, c, "S=3")
}

func TestQueueStoresAcknowledgementsBeforeItDeletesJobs(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Retention: jetstream.WorkQueuePolicy})
	consumer(t, made, jetstream.ConsumerConfig{Durable: "other", FilterSubject: "w.b"})
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "w.a"})
	const rounds = 3
	for i := range rounds + 1 {
		publish(t, js, "w.a", fmt.Sprint(i))
	}
	for i := range rounds {
		m := pullOne(t, c)
		if string(m.Data()) != fmt.Sprint(i) {
			t.Fatalf("got job %s, want %d", m.Data(), i)
		}
		must(t, m.Ack())
		harness.Eventually(t, "the job is deleted", func() bool { return state(t, made).FirstSeq == uint64(i+2) })
		s.Kill()
		s.Restart()
		made, c = reopen(t, s, "W", "c")
		if got := succeeds(t, s, nil, "group", "ls", "--json").out; strings.Contains(got, "skipped") {
			t.Fatalf("a finished job counts as skipped: %s", got)
		}
	}
	wantFetch(t, c, fmt.Sprint("w.a=", rounds))
}
