package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// stream creates a stream and returns the client with it.
func stream(t *testing.T, s *harness.Server, c jetstream.StreamConfig) (jetstream.JetStream, jetstream.Stream) {
	t.Helper()
	js, err := jetstream.New(connectNATS(t, s), jetstream.WithDefaultTimeout(harness.Patience))
	if err != nil {
		t.Fatal(err)
	}
	made, err := js.CreateStream(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	return js, made
}

// reopen returns a stream and a consumer after a restart of the server.
func reopen(t *testing.T, s *harness.Server, name, consumer string) (jetstream.Stream, jetstream.Consumer) {
	t.Helper()
	js, err := jetstream.New(connectNATS(t, s), jetstream.WithDefaultTimeout(harness.Patience))
	if err != nil {
		t.Fatal(err)
	}
	known, err := js.Stream(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	c, err := known.Consumer(t.Context(), consumer)
	if err != nil {
		t.Fatal(err)
	}
	return known, c
}

func publish(t *testing.T, js jetstream.JetStream, subject string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if _, err := js.Publish(t.Context(), subject, []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
}

// fetch gets and acknowledges messages, and returns them as subject=text.
func fetch(t *testing.T, c jetstream.Consumer, n int) []string {
	t.Helper()
	batch, err := c.Fetch(n, jetstream.FetchMaxWait(harness.Patience)) // it ends when all have arrived
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for m := range batch.Messages() {
		if err := m.DoubleAck(t.Context()); err != nil {
			t.Error(err)
		}
		all = append(all, m.Subject()+"="+string(m.Data()))
	}
	if err := batch.Error(); err != nil {
		t.Error(err)
	}
	return all
}

func TestJetStreamConsumerContinuesAfterARestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}})
	publish(t, js, "orders.new", "a", "b", "c")
	publish(t, js, "orders.paid", "d")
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
	if diff := cmp.Diff([]string{"orders.new=a", "orders.new=b"}, fetch(t, all, 2)); diff != "" {
		t.Error(diff)
	}
	s.Kill()
	s.Restart()
	made, all = reopen(t, s, "ORDERS", "all")
	_, paid = reopen(t, s, "ORDERS", "paid")
	if diff := cmp.Diff([]string{"orders.new=c", "orders.paid=d"}, fetch(t, all, 2)); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]string{"orders.paid=d"}, fetch(t, paid, 1)); diff != "" {
		t.Error(diff)
	}
	info, err := made.Info(t.Context())
	if err != nil || info.State.Msgs != 4 || info.State.LastSeq != 4 || info.State.Consumers != 2 || info.Config.Subjects[0] != "orders.>" {
		t.Errorf("%+v, %v", info, err)
	}
}

func TestJetStreamWorkQueueKeepsWhatIsNotAcknowledged(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "WORK", Subjects: []string{"work.*"}, Retention: jetstream.WorkQueuePolicy})
	publish(t, js, "work.a", "1", "2", "3")
	publish(t, js, "work.b", "other")
	publish(t, js, "work.a", "5")
	c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "a", FilterSubject: "work.a", AckPolicy: jetstream.AckExplicitPolicy})
	if err != nil {
		t.Fatal(err)
	}
	_, err = made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "b", FilterSubject: "work.*", AckPolicy: jetstream.AckExplicitPolicy})
	var fault *jetstream.APIError
	if !errors.As(err, &fault) || fault.ErrorCode != 10100 {
		t.Errorf("a second consumer of the same messages: %v", err)
	}
	fetch(t, c, 2)
	harness.Eventually(t, "acknowledged messages are deleted", func() bool {
		info, err := made.Info(t.Context())
		return err == nil && info.State.Msgs == 3 && info.State.FirstSeq == 3
	})
	s.Kill()
	s.Restart()
	_, c = reopen(t, s, "WORK", "a")
	if diff := cmp.Diff([]string{"work.a=3", "work.a=5"}, fetch(t, c, 2)); diff != "" {
		t.Error(diff)
	}
	made, _ = reopen(t, s, "WORK", "a")
	harness.Eventually(t, "what is done is deleted", func() bool {
		info, err := made.Info(t.Context())
		return err == nil && info.State.FirstSeq == 4
	})
	b, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "b", FilterSubject: "work.b", AckPolicy: jetstream.AckExplicitPolicy})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"work.b=other"}, fetch(t, b, 1)); diff != "" {
		t.Errorf("a message that no consumer had was deleted: %s", diff)
	}
}

func TestJetStreamConsumerHasAtMostItsLimitInFlight(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publish(t, js, "s", "1", "2", "3", "4", "5")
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
			l := s.Dial()
			defer func() { _ = l.Conn().Close() }()
			l.Send("GROUP INFO S:d\n")
			l.Read()
			return strings.Contains(l.Read(), `"members":0`)
		})
	}
}

func TestJetStreamStreamWithPartitionsKeepsTheOrderOfSubjects(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, Metadata: map[string]string{"trunkline.partitions": "4"}})
	const subjects, each = 20, 10
	for i := range each {
		for n := range subjects {
			publish(t, js, fmt.Sprintf("s.%d", n), fmt.Sprint(i))
		}
	}
	c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "d"})
	if err != nil {
		t.Fatal(err)
	}
	next := map[string]string{}
	for _, m := range fetch(t, c, subjects*each) {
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
}

// TestOlderJetStreamAPI uses push consumers, which the older API of nats.go has by default.
func TestOlderJetStreamAPI(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	nc := connectNATS(t, s)
	js, err := nc.JetStream(nats.MaxWait(harness.Patience))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.AddStream(&nats.StreamConfig{Name: "LOGS", Subjects: []string{"logs.>"}}); err != nil {
		t.Fatal(err)
	}
	const n = 500
	for i := range n {
		if _, err := js.PublishAsync("logs.a", fmt.Append(nil, i)); err != nil {
			t.Fatal(err)
		}
	}
	<-js.PublishAsyncComplete()
	for name, options := range map[string][]nats.SubOpt{
		"ephemeral": nil, "ordered": {nats.OrderedConsumer()}, "durable": {nats.Durable("d"), nats.ManualAck()}, "flow control": {nats.EnableFlowControl(), nats.IdleHeartbeat(time.Second)},
	} {
		t.Run(name, func(t *testing.T) {
			sub, err := js.SubscribeSync("logs.>", options...)
			if err != nil {
				t.Fatal(err)
			}
			for i := range n {
				m, err := sub.NextMsg(harness.Patience)
				if err != nil || string(m.Data) != fmt.Sprint(i) {
					t.Fatalf("message %d: %v, %v", i, m, err)
				}
				if name != "ordered" {
					if err := m.Ack(); err != nil {
						t.Fatal(err)
					}
				}
			}
			if err := sub.Unsubscribe(); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestJetStreamRefusesWhatTopicsCannotDo checks that no field of a configuration is ignored.
func TestJetStreamRefusesWhatTopicsCannotDo(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	for want, c := range map[string]jetstream.StreamConfig{
		"mirror": {Name: "A", Mirror: &jetstream.StreamSource{Name: "S"}}, "sources": {Name: "A", Sources: []*jetstream.StreamSource{{Name: "S"}}},
		"max_msgs_per_subject": {Name: "A", MaxMsgsPerSubject: 1, Metadata: map[string]string{"trunkline.partitions": "2"}}, "replicas": {Name: "A", Replicas: 5}, "overlap": {Name: "A", Subjects: []string{">"}},
		"discard": {Name: "A", DiscardNewPerSubject: true}, "no_ack": {Name: "A", NoAck: true}, "mirror direct": {Name: "A", MirrorDirect: true}, "already in use": {Name: "S", Subjects: []string{"s", "t"}},
	} {
		if _, err := js.CreateStream(ctx, c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("stream with %s: %v", want, err)
		}
	}
	for want, c := range map[string]jetstream.ConsumerConfig{
		"sample_freq": {SampleFrequency: "50%"}, "priority_groups": {PriorityPolicy: jetstream.PriorityPolicyOverflow, PriorityGroups: []string{"a"}}, "original": {ReplayPolicy: jetstream.ReplayOriginalPolicy},
	} {
		if _, err := made.CreateConsumer(ctx, c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("consumer with %s: %v", want, err)
		}
	}
	if err := made.DeleteMsg(ctx, 1); err == nil {
		t.Error("a message was deleted from the middle of a log")
	}
}

func TestJetStreamConsumerInfoCountsARefusedMessage(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publish(t, js, "s", "a", "b", "c")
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
}

func TestJetStreamAnswersRequestsAsNATSDoes(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	nc := connectNATS(t, s)
	for _, tt := range []struct{ name, subject, body, want string }{
		{"get from an unknown stream", "DIRECT.GET.NONE", `{"seq":1}`, nats.ErrNoResponders.Error()},
		{"other durable name", "CONSUMER.CREATE.S.a", `{"stream_name":"S","config":{"durable_name":"b"}}`, `"err_code":10017`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m, err := nc.Request("$JS.API."+tt.subject, []byte(tt.body), harness.Patience)
			if got := fmt.Sprint(err); err != nil && got != tt.want || err == nil && !strings.Contains(string(m.Data), tt.want) {
				t.Errorf("got %v, %v; want %s", m, err, tt.want)
			}
		})
	}
}

func TestJetStreamAcknowledgementCountsAfterARestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publish(t, js, "s", "first", "second")
	c, err := made.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "with:colon", AckPolicy: jetstream.AckExplicitPolicy})
	if err != nil {
		t.Fatal(err)
	}
	m, err := c.Next()
	if err != nil {
		t.Fatal(err)
	}
	s.Kill()
	s.Restart()
	nc := connectNATS(t, s)
	if harness.InCluster() { // an acknowledgement gets no answer while the coordinator changes
		harness.Eventually(t, "a broker runs the consumer", func() bool {
			info, err := nc.Request("$JS.API.CONSUMER.INFO.S.with:colon", nil, time.Second)
			return err == nil && !strings.Contains(string(info.Data), `"error"`)
		})
	}
	if _, err := nc.Request(m.Reply(), []byte("+ACK"), harness.Patience); err != nil {
		t.Fatal(err)
	}
	_, c = reopen(t, s, "S", "with:colon")
	if diff := cmp.Diff([]string{"s=second"}, fetch(t, c, 1)); diff != "" {
		t.Error(diff)
	}
}

func TestJetStreamInterestKeepsWhatAGroupReads(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "I", Subjects: []string{"i"}, Retention: jetstream.InterestPolicy})
	publish(t, js, "i", "without a reader")
	gone := func() bool {
		info, err := made.Info(t.Context())
		return err == nil && info.State.Msgs == 0
	}
	harness.Eventually(t, "a message without consumers is deleted", gone)
	l := s.Dial()
	request(t, l, "JOIN readers I", "+OK m-… 0")
	expect(t, l, "ASSIGN readers 1 I/0@1")
	publish(t, js, "i", "for the group")
	info, err := made.Info(t.Context())
	if err != nil || info.State.Msgs != 1 {
		t.Errorf("%+v, %v", info, err)
	}
	request(t, l, "COMMIT readers 1 I/0@2", "+OK")
	harness.Eventually(t, "a message is deleted when the group has read it", gone)
}

// An ordered consumer would otherwise continue after messages that were sent and have not arrived.
func TestJetStreamConsumerInMemoryEndsWithTheServer(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	publish(t, js, "s", "a", "b")
	for _, c := range []jetstream.ConsumerConfig{
		{Durable: "kept", MemoryStorage: true}, {Name: "lost", MemoryStorage: true, InactiveThreshold: time.Hour, AckPolicy: jetstream.AckNonePolicy},
	} {
		if _, err := made.CreateConsumer(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	s.Kill()
	s.Restart()
	made, _ = reopen(t, s, "S", "kept")
	if _, err := made.Consumer(t.Context(), "lost"); !errors.Is(err, jetstream.ErrConsumerNotFound) {
		t.Errorf("after a restart: %v", err)
	}
	harness.Eventually(t, "the consumer is deleted", func() bool {
		info, err := made.Info(t.Context())
		return err == nil && info.State.Consumers == 1
	})
}

func TestLimitOfAStreamIsAppliedAfterAFailedTrim(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxMsgs: 1})
	checkpoint := filepath.Join(s.Data, "logs", kafkalog.LogStartCheckpointName)
	if err := errors.Join(os.RemoveAll(checkpoint), os.Mkdir(checkpoint, 0o700)); err != nil {
		t.Fatal(err)
	}
	publish(t, js, "s", "a", "b")
	harness.Eventually(t, "the trim is retried", func() bool { return strings.Contains(s.Stderr(), "cannot be applied or stored; will retry") })
	if _, err := made.GetMsg(t.Context(), 1); !errors.Is(err, jetstream.ErrMsgNotFound) {
		t.Errorf("the first message is not hidden: %v", err)
	}
	if err := os.Remove(checkpoint); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the first message is deleted", func() bool { return strings.Contains(s.Dial().Ask("GET S/0@0"), "OFFSET_OUT_OF_RANGE") })
}
