package simtest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestJetStreamConsumerContinuesAfterARestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}})
		scenario.Publish(t, js, "orders.new", "a", "b", "c")
		scenario.Publish(t, js, "orders.paid", "d")
		all, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "all"})
		if err != nil {
			t.Fatal(err)
		}
		paid, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "paid", FilterSubject: "orders.paid"})
		if err != nil {
			t.Fatal(err)
		}
		if paid.CachedInfo().NumPending != 1 || all.CachedInfo().NumPending != 4 {
			t.Errorf("%d and %d messages wait", paid.CachedInfo().NumPending, all.CachedInfo().NumPending)
		}
		if diff := cmp.Diff([]string{"orders.new=a", "orders.new=b"}, scenario.Fetch(t, all, 2)); diff != "" {
			t.Error(diff)
		}
		s.Kill()
		s.Start()
		made, all = scenario.Reopen(t, s, "ORDERS", "all")
		_, paid = scenario.Reopen(t, s, "ORDERS", "paid")
		if diff := cmp.Diff([]string{"orders.new=c", "orders.paid=d"}, scenario.Fetch(t, all, 2)); diff != "" {
			t.Error(diff)
		}
		if diff := cmp.Diff([]string{"orders.paid=d"}, scenario.Fetch(t, paid, 1)); diff != "" {
			t.Error(diff)
		}
		info, err := made.Info(t.Context())
		if err != nil || info.State.Msgs != 4 || info.State.LastSeq != 4 || info.State.Consumers != 2 || info.Config.Subjects[0] != "orders.>" {
			t.Errorf("%+v, %v", info, err)
		}
	})
}

func TestJetStreamWorkQueueKeepsUnacknowledgedMessages(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "WORK", Subjects: []string{"work.*"}, Retention: jetstream.WorkQueuePolicy})
		scenario.Publish(t, js, "work.a", "1", "2", "3")
		scenario.Publish(t, js, "work.b", "other")
		scenario.Publish(t, js, "work.a", "5")
		c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "a", FilterSubject: "work.a", AckPolicy: jetstream.AckExplicitPolicy})
		if err != nil {
			t.Fatal(err)
		}
		_, err = made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "b", FilterSubject: "work.*", AckPolicy: jetstream.AckExplicitPolicy})
		var fault *jetstream.APIError
		if !errors.As(err, &fault) || fault.ErrorCode != 10100 {
			t.Errorf("a second consumer of the same messages: %v", err)
		}
		scenario.Fetch(t, c, 2)
		harness.Eventually(t, "acknowledged messages are deleted", func() bool {
			info, err := made.Info(t.Context())
			return err == nil && info.State.Msgs == 3 && info.State.FirstSeq == 3
		})
		s.Kill()
		s.Start()
		_, c = scenario.Reopen(t, s, "WORK", "a")
		if diff := cmp.Diff([]string{"work.a=3", "work.a=5"}, scenario.Fetch(t, c, 2)); diff != "" {
			t.Error(diff)
		}
		made, _ = scenario.Reopen(t, s, "WORK", "a")
		harness.Eventually(t, "what is done is deleted", func() bool {
			info, err := made.Info(t.Context())
			return err == nil && info.State.FirstSeq == 4
		})
		b, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "b", FilterSubject: "work.b", AckPolicy: jetstream.AckExplicitPolicy})
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff([]string{"work.b=other"}, scenario.Fetch(t, b, 1)); diff != "" {
			t.Errorf("a message that no consumer had was deleted: %s", diff)
		}
	})
}

func TestJetStreamConsumerHasAtMostItsLimitInFlight(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
		scenario.Publish(t, js, "s", "1", "2", "3", "4", "5")
		c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "d", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 2})
		if err != nil {
			t.Fatal(err)
		}
		for round, want := range []int{2, 0} {
			batch, err := c.Fetch(5, jetstream.FetchMaxWait(2*time.Second))
			if err != nil {
				t.Fatal(err)
			}
			got := 0
			for range batch.Messages() {
				got++
			}
			if info, err := c.Info(t.Context()); err != nil || got != want || info.NumAckPending != 2 || info.NumPending != 3 {
				t.Errorf("round %d: got %d, %+v, %v", round, got, info, err)
			}
			harness.Eventually(t, "the server forgets that a client was there", func() bool {
				l := s.Line()
				defer func() { _ = l.Conn().Close() }()
				l.Send("GROUP INFO S:d\n")
				l.Read()
				return strings.Contains(l.Read(), `"members":0`)
			})
		}
	})
}

func TestJetStreamStreamWithPartitionsKeepsTheOrderOfSubjects(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s,
			jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, Metadata: map[string]string{"trunkline.partitions": "4"}})
		const subjects, each = 20, 10
		for i := range each {
			for n := range subjects {
				scenario.Publish(t, js, fmt.Sprintf("s.%d", n), fmt.Sprint(i))
			}
		}
		c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "d"})
		if err != nil {
			t.Fatal(err)
		}
		next := map[string]string{}
		for _, m := range scenario.Fetch(t, c, subjects*each) {
			subject, text, _ := strings.Cut(m, "=")
			if want := fmt.Sprint(len(next[subject])); text != want {
				t.Errorf("%s: got %s, want %s", subject, text, want)
			}
			next[subject] += "x"
		}
		if len(next) != subjects {
			t.Errorf("messages of %d subjects", len(next))
		}
		_, err = made.OrderedConsumer(t.Context(), jetstream.OrderedConsumerConfig{})
		if err == nil || !strings.Contains(err.Error(), "durable") {
			t.Errorf("an ordered consumer on four partitions: %v", err)
		}
	})
}

// An unsupported field of a stream or consumer configuration must cause an error instead of being ignored.
func TestJetStreamRejectsUnsupportedFeatures(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
		ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
		defer cancel()
		for want, c := range map[string]jetstream.StreamConfig{
			"mirror":               {Name: "A", Mirror: &jetstream.StreamSource{Name: "S"}},
			"external":             {Name: "A", Sources: []*jetstream.StreamSource{{Name: "S", Domain: "hub"}}},
			"max_msgs_per_subject": {Name: "A", MaxMsgsPerSubject: 1, Metadata: map[string]string{"trunkline.partitions": "2"}},
			"replicas":             {Name: "A", Replicas: 5}, "overlap": {Name: "A", Subjects: []string{">"}},
			"discard": {Name: "A", DiscardNewPerSubject: true}, "first_seq": {Name: "A", FirstSeq: 2},
			"mirror direct": {Name: "A", MirrorDirect: true}, "already in use": {Name: "S", Subjects: []string{"s", "t"}},
		} {
			if _, err := js.CreateStream(ctx, c); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("stream with %s: %v", want, err)
			}
		}
		for want, c := range map[string]jetstream.ConsumerConfig{
			"sample_freq": {SampleFrequency: "50%"}, "original": {ReplayPolicy: jetstream.ReplayOriginalPolicy},
			"flow_control": {AckPolicy: jetstream.AckFlowControlPolicy},
		} {
			if _, err := made.CreateConsumer(ctx, c); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("consumer with %s: %v", want, err)
			}
		}
		if err := made.DeleteMsg(ctx, 1); err == nil {
			t.Error("a message was deleted from the middle of a log")
		}
	})
}

func TestJetStreamConsumerInfoCountsARefusedMessage(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
		scenario.Publish(t, js, "s", "a", "b", "c")
		c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "d"})
		if err != nil {
			t.Fatal(err)
		}
		batch, err := c.Fetch(2)
		if err != nil {
			t.Fatal(err)
		}
		for m := range batch.Messages() {
			if err := m.NakWithDelay(time.Hour); err != nil {
				t.Error(err)
			}
		}
		harness.Eventually(t, "both messages are delayed", func() bool {
			info, err := c.Info(t.Context())
			return err == nil && info.NumAckPending == 2 && info.NumPending == 1 && info.Delivered.Stream == 2 && info.AckFloor.Consumer == 0
		})
	})
}

func TestJetStreamAcknowledgementCountsAfterARestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
		scenario.Publish(t, js, "s", "first", "second")
		c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "with:colon", AckPolicy: jetstream.AckExplicitPolicy})
		if err != nil {
			t.Fatal(err)
		}
		m, err := c.Next()
		if err != nil {
			t.Fatal(err)
		}
		s.Kill()
		s.Start()
		nc := scenario.DialNATS(t, s)
		if harness.InCluster() { // an acknowledgement gets no answer while the coordinator changes
			harness.Eventually(t, "a broker runs the consumer", func() bool {
				info, err := nc.Request("$JS.API.CONSUMER.INFO.S.with:colon", nil, time.Second)
				return err == nil && !strings.Contains(string(info.Data), `"error"`)
			})
		}
		if _, err := nc.Request(m.Reply(), []byte("+ACK"), harness.Patience); err != nil {
			t.Fatal(err)
		}
		_, c = scenario.Reopen(t, s, "S", "with:colon")
		if diff := cmp.Diff([]string{"s=second"}, scenario.Fetch(t, c, 1)); diff != "" {
			t.Error(diff)
		}
	})
}

func TestJetStreamInterestRetainsMessagesForAGroup(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "I", Subjects: []string{"i"}, Retention: jetstream.InterestPolicy})
		scenario.Publish(t, js, "i", "without a reader")
		gone := func() bool {
			info, err := made.Info(t.Context())
			return err == nil && info.State.Msgs == 0
		}
		harness.Eventually(t, "a message without consumers is deleted", gone)
		l := s.Line()
		scenario.Request(t, l, "JOIN readers I", "+OK m-… 0")
		scenario.Expect(t, l, "ASSIGN readers 1 I/0@1")
		scenario.Publish(t, js, "i", "for the group")
		info, err := made.Info(t.Context())
		if err != nil || info.State.Msgs != 1 {
			t.Errorf("%+v, %v", info, err)
		}
		scenario.Request(t, l, "COMMIT readers 1 I/0@2", "+OK")
		harness.Eventually(t, "a message is deleted when the group has read it", gone)
	})
}

// An ordered consumer would otherwise continue after messages that were sent and have not arrived.
func TestJetStreamConsumerInMemoryEndsWithTheServer(t *testing.T) {
	if harness.InCluster() {
		t.Skip("the consumer may run at another broker")
	}
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
		scenario.Publish(t, js, "s", "a", "b")
		for _, c := range []jetstream.ConsumerConfig{
			{Durable: "kept", MemoryStorage: true}, {Name: "lost", MemoryStorage: true, InactiveThreshold: time.Hour, AckPolicy: jetstream.AckNonePolicy},
		} {
			if _, err := made.CreateConsumer(t.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
		s.Kill()
		s.Start()
		made, _ = scenario.Reopen(t, s, "S", "kept")
		if _, err := made.Consumer(t.Context(), "lost"); !errors.Is(err, jetstream.ErrConsumerNotFound) {
			t.Errorf("after a restart: %v", err)
		}
		harness.Eventually(t, "the consumer is deleted", func() bool {
			info, err := made.Info(t.Context())
			return err == nil && info.State.Consumers == 1
		})
	})
}
