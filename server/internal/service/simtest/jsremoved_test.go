package simtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestJetStreamRemovedMessageIsNotDeliveredAgain(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, MaxMsgsPerSubject: 1})
		scenario.Publish(t, js, "s.other", "0")
		for _, key := range []string{"a", "b", "c", "d"} {
			scenario.Publish(t, js, "s."+key, "1")
		}
		c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{
			Durable: "c", DeliverPolicy: jetstream.DeliverByStartSequencePolicy,
			OptStartSeq: 2, MaxAckPending: 3, AckWait: time.Hour,
		})
		_, delayed, due := scenario.PullOne(t, c), scenario.PullOne(t, c), scenario.PullOne(t, c)
		scenario.Must(t, delayed.NakWithDelay(time.Hour))
		scenario.Must(t, due.Nak())
		scenario.Publish(t, js, "s.a", "2")
		scenario.Must(t, made.DeleteMsg(t.Context(), 3))
		scenario.Must(t, made.Purge(t.Context(), jetstream.WithPurgeSubject("s.c")))
		if info := scenario.ConsumerInfo(t, c); info.NumAckPending != 0 || info.NumPending != 2 {
			t.Errorf("after the removals: %+v", info)
		}
		scenario.WantFetch(t, c, "s.d=1", "s.a=2")
	})
}

func TestJetStreamPendingLeavesRemovedMessagesOut(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, MaxMsgsPerSubject: 2})
		all, some := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "all"}),
			scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "some", FilterSubject: "s.*"})
		scenario.Publish(t, js, "s.a", "1")
		scenario.Publish(t, js, "s.b", "2", "3", "4")
		scenario.Publish(t, js, "s.x.y", "5")
		scenario.Publish(t, js, "s.c", "6")
		var got []string
		pull := func() {
			for _, c := range []jetstream.Consumer{all, some} {
				before := scenario.ConsumerInfo(t, c).NumPending
				meta, err := scenario.PullOne(t, c).Metadata()
				scenario.Must(t, err)
				got = append(got, fmt.Sprintf("%d of %d, %d more", meta.Sequence.Stream, before, meta.NumPending))
			}
		}
		pull()
		scenario.Must(t, made.DeleteMsg(t.Context(), 4))
		pull()
		if diff := cmp.Diff([]string{"1 of 5, 4 more", "1 of 4, 3 more", "3 of 3, 2 more", "3 of 2, 1 more"}, got); diff != "" {
			t.Error(diff)
		}
	})
}

func TestJetStreamQueueRemovesJobsAfterAnOpenOne(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy})
		scenario.Publish(t, js, "W", "1", "2", "3")
		c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", AckWait: time.Hour})
		scenario.PullOne(t, c)
		scenario.WantFetch(t, c, "W=2", "W=3")
		scenario.Must(t, made.DeleteConsumer(t.Context(), "c"))
		s.Kill()
		s.Start()
		js, made = scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy})
		if now := scenario.StreamState(t, made); now.Msgs != 1 || now.FirstSeq != 1 || now.LastSeq != 3 {
			t.Errorf("got %+v", now)
		}
		scenario.Publish(t, js, "W", "4")
		scenario.WantFetch(t, scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c"}), "W=1", "W=4")
	})
}

func TestJetStreamInterestBeginsWithTheConsumer(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "I", Subjects: []string{"i.*"}, Retention: jetstream.InterestPolicy})
		scenario.Publish(t, js, "i.a", "1")
		scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "idle", FilterSubject: "i.a"})
		scenario.Publish(t, js, "i.a", "2")
		scenario.Publish(t, js, "i.b", "3")
		c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c"})
		scenario.Publish(t, js, "i.b", "4")
		scenario.WantFetch(t, c, "i.a=2", "i.b=4")
		if now := scenario.StreamState(t, made); now.Msgs != 1 || now.FirstSeq != 2 {
			t.Errorf("got %+v", now)
		}
	})
}

func TestJetStreamFullQueueHasRoomAfterAConfirmedAck(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s,
			jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy, MaxMsgs: 2, Discard: jetstream.DiscardNew})
		c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", AckWait: time.Hour})
		scenario.Publish(t, js, "W", "held")
		scenario.PullOne(t, c)
		for i := range 5 {
			scenario.Publish(t, js, "W", fmt.Sprint(i))
			if _, err := js.Publish(t.Context(), "W", nil); err == nil {
				t.Fatal("the full queue takes a job")
			}
			scenario.WantFetch(t, c, fmt.Sprint("W=", i))
		}
		scenario.Publish(t, js, "W", "waits")
		made, err := js.UpdateStream(t.Context(),
			jetstream.StreamConfig{Name: "W", Retention: jetstream.WorkQueuePolicy, MaxMsgs: 1, Discard: jetstream.DiscardNew})
		scenario.Must(t, err)
		if now := scenario.StreamState(t, made); now.Msgs != 2 {
			t.Errorf("a lower limit has removed a job: %+v", now)
		}
	})
}
