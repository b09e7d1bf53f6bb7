package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestJetStreamRemovedMessageIsNotDeliveredAgain(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, MaxMsgsPerSubject: 1})
	publish(t, js, "s.other", "0")
	for _, key := range []string{"a", "b", "c", "d"} {
		publish(t, js, "s."+key, "1")
	}
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 2, MaxAckPending: 3, AckWait: time.Hour})
	_, delayed, due := pullOne(t, c), pullOne(t, c), pullOne(t, c)
	must(t, delayed.NakWithDelay(time.Hour))
	must(t, due.Nak())
	publish(t, js, "s.a", "2")
	must(t, made.DeleteMsg(t.Context(), 3))
	must(t, made.Purge(t.Context(), jetstream.WithPurgeSubject("s.c")))
	if info := consumerInfo(t, c); info.NumAckPending != 0 || info.NumPending != 2 {
		t.Errorf("after the removals: %+v", info)
	}
	wantFetch(t, c, "s.d=1", "s.a=2")
}

func TestJetStreamPendingLeavesRemovedMessagesOut(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, MaxMsgsPerSubject: 2})
	all, some := consumer(t, made, jetstream.ConsumerConfig{Durable: "all"}), consumer(t, made, jetstream.ConsumerConfig{Durable: "some", FilterSubject: "s.*"})
	publish(t, js, "s.a", "1")
	publish(t, js, "s.b", "2", "3", "4")
	publish(t, js, "s.x.y", "5")
	publish(t, js, "s.c", "6")
	var got []string
	pull := func() {
		for _, c := range []jetstream.Consumer{all, some} {
			before := consumerInfo(t, c).NumPending
			meta, err := pullOne(t, c).Metadata()
			must(t, err)
			got = append(got, fmt.Sprintf("%d of %d, %d more", meta.Sequence.Stream, before, meta.NumPending))
		}
	}
	pull()
	must(t, made.DeleteMsg(t.Context(), 4))
	pull()
	if diff := cmp.Diff([]string{"1 of 5, 4 more", "1 of 4, 3 more", "3 of 3, 2 more", "3 of 2, 1 more"}, got); diff != "" {
		t.Error(diff)
	}
}

func TestJetStreamQueueRemovesJobsAfterAnOpenOne(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy})
	publish(t, js, "W", "1", "2", "3")
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", AckWait: time.Hour})
	pullOne(t, c)
	wantFetch(t, c, "W=2", "W=3")
	must(t, made.DeleteConsumer(t.Context(), "c"))
	s.Kill()
	s.Restart()
	js, made = stream(t, s, jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy})
	if now := state(t, made); now.Msgs != 1 || now.FirstSeq != 1 || now.LastSeq != 3 {
		t.Errorf("got %+v", now)
	}
	publish(t, js, "W", "4")
	wantFetch(t, consumer(t, made, jetstream.ConsumerConfig{Durable: "c"}), "W=1", "W=4")
}

func TestJetStreamInterestBeginsWithTheConsumer(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "I", Subjects: []string{"i.*"}, Retention: jetstream.InterestPolicy})
	publish(t, js, "i.a", "1")
	consumer(t, made, jetstream.ConsumerConfig{Durable: "idle", FilterSubject: "i.a"})
	publish(t, js, "i.a", "2")
	publish(t, js, "i.b", "3")
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c"})
	publish(t, js, "i.b", "4")
	wantFetch(t, c, "i.a=2", "i.b=4")
	if now := state(t, made); now.Msgs != 1 || now.FirstSeq != 2 {
		t.Errorf("got %+v", now)
	}
}

func TestJetStreamFullQueueHasRoomAfterAConfirmedAck(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy, MaxMsgs: 2, Discard: jetstream.DiscardNew})
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", AckWait: time.Hour})
	publish(t, js, "W", "held")
	pullOne(t, c)
	for i := range 5 {
		publish(t, js, "W", fmt.Sprint(i))
		if _, err := js.Publish(t.Context(), "W", nil); err == nil {
			t.Fatal("the full queue takes a job")
		}
		wantFetch(t, c, fmt.Sprint("W=", i))
	}
	publish(t, js, "W", "waits")
	made, err := js.UpdateStream(t.Context(), jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy, MaxMsgs: 1, Discard: jetstream.DiscardNew})
	must(t, err)
	if now := state(t, made); now.Msgs != 2 {
		t.Errorf("a lower limit has removed a job: %+v", now)
	}
}

func TestJetStreamRemovedJobIsRedrivenFromItsDeadLetter(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy})
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 1, AckWait: time.Hour})
	publish(t, js, "W", "held", "failed")
	pullOne(t, c)
	must(t, pullOne(t, c).Nak())
	harness.Eventually(t, "the job has left the queue", func() bool { return state(t, made).Msgs == 1 })
	succeeds(t, s, nil, "group", "redrive", "W:c")
	wantFetch(t, c, "W=failed")
}
