package mirror

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestDurableConsumersContinueAfterPromotion(t *testing.T) {
	t.Parallel()
	t.Run("nats-server", func(t *testing.T) {
		t.Parallel()
		server, from := startSource(t)
		moveConsumers(t, from, server.URL)
	})
	t.Run("Trunkline", func(t *testing.T) {
		t.Parallel()
		server := harness.Start(t)
		moveConsumers(t, newClient(t, scenario.DialNATS(t, server)), "nats://"+server.Client)
	})
}

func moveConsumers(t *testing.T, from client, url string) {
	type config = jetstream.ConsumerConfig
	rows := []struct {
		config        config
		before, after string
	}{
		{config{Durable: "unused"}, "", "a1"},
		{config{Durable: "half"}, "a1 b2", "a3"},
		{config{Durable: "filter", FilterSubject: "S.b"}, "b2", "b4 b6"},
		{config{Durable: "filters", FilterSubjects: []string{"S.a", "S.c"}}, "a1 a3", "a5 a7"},
		{config{Durable: "pending"}, "a1 b2? a3", "b2 a3 b4"},
		{config{Durable: "first-pending"}, "a1? b2", "a1 b2"},
		{config{Durable: "new", DeliverPolicy: jetstream.DeliverNewPolicy}, "", "b4"},
		{config{Durable: "new-pending", DeliverPolicy: jetstream.DeliverNewPolicy}, "b4?", "b4"},
		{config{Durable: "last", DeliverPolicy: jetstream.DeliverLastPolicy}, "", "a3"},
		{config{Durable: "last-pending", DeliverPolicy: jetstream.DeliverLastPolicy}, "a3?", "a3"},
		{config{Durable: "each", DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, FilterSubject: "S.*"}, "", "b2 a3 b4"},
		{config{Durable: "ahead", DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 7}, "", "a7"},
		{config{Durable: "backoff", MaxDeliver: 5, BackOff: []time.Duration{time.Minute, time.Hour}}, "a1", "b2"},
	}
	s := from.create(jetstream.StreamConfig{Name: "S"}, "a1 b2 a3")
	published := time.Now()
	harness.Eventually(t, "the consumers get a later timestamp", func() bool { return time.Since(published) > time.Millisecond })
	for _, row := range rows {
		from.consumer("S", row.config)
	}
	from.put("S", "b4 a5")
	for _, name := range []string{"changed", "deleted", "local"} {
		from.receive(from.consumer("S", config{Durable: name}), "a1")
	}
	from.create(jetstream.StreamConfig{Name: "INTEREST", Retention: jetstream.InterestPolicy}, "")
	fast, slow := from.consumer("INTEREST", config{Durable: "fast"}), from.consumer("INTEREST", config{Durable: "slow"})
	from.put("INTEREST", "a b c")
	from.create(jetstream.StreamConfig{Name: "QUEUE", Retention: jetstream.WorkQueuePolicy}, "a b c d e")
	from.receivePushed("a1")
	to := startTarget(t, mirrorConfig(url))
	to.awaitSynced()

	for _, row := range rows {
		from.receive(from.consumer("S", row.config), row.before)
	}
	from.receive(fast, "a b c")
	from.receive(slow, "a")
	from.receive(from.consumer("QUEUE", config{Durable: "worker"}), "a b? c d")
	changed := config{Durable: "changed", MaxDeliver: 7}
	scenario.Must(t, errors.Join(errorOf(s.UpdateConsumer(t.Context(), changed)), s.DeleteConsumer(t.Context(), "deleted")))
	to.receive(to.consumer("S", config{Durable: "local"}), "b2 a3")
	to.awaitTopic("S", answer.MirrorSynced, "keeps its local offsets")
	to.awaitTopic("S", answer.MirrorSynced, "consumer pending has 1 unacknowledged")
	to.promote()

	to.put("S", "b6 a7")
	for _, row := range rows {
		to.receive(to.consumer("S", row.config), row.after)
	}
	to.receive(to.consumer("S", changed), "b2")
	to.receive(to.consumer("S", config{Durable: "local"}), "b4")
	to.receivePushed("b2")
	expect(t, "the consumer is deleted", errors.Is(errorOf(to.Consumer(t.Context(), "S", "deleted")), jetstream.ErrConsumerNotFound), true)
	to.awaitSame(from, "INTEREST")
	to.receive(to.consumer("INTEREST", config{Durable: "slow"}), "b c")
	to.awaitCount("INTEREST", 0)
	to.receive(to.consumer("QUEUE", config{Durable: "worker"}), "b e")
}

// receivePushed checks and acknowledges the next message of a durable push consumer.
func (c client) receivePushed(want string) {
	c.t.Helper()
	js, err := c.Conn().JetStream(nats.MaxWait(harness.Patience))
	scenario.Must(c.t, err)
	subscription, err := js.SubscribeSync("S.>", nats.Durable("push"))
	scenario.Must(c.t, err)
	m, err := subscription.NextMsg(harness.Patience)
	scenario.Must(c.t, err)
	expect(c.t, "the pushed message", string(m.Data), want)
	scenario.Must(c.t, m.AckSync())
}

func TestCopiedConsumersOutliveTheSourceAndKeepFailedJobs(t *testing.T) {
	t.Parallel()
	const threshold = 5 * time.Second
	server, from := startSource(t)
	from.create(jetstream.StreamConfig{Name: "JOBS", Retention: jetstream.WorkQueuePolicy}, "a b c")
	from.create(jetstream.StreamConfig{Name: "LOG"}, "a")
	worker := from.consumer("JOBS", jetstream.ConsumerConfig{Durable: "worker", MaxDeliver: 1})
	scenario.Must(t, scenario.PullOne(t, worker).Nak())
	scenario.Must(t, scenario.PullOne(t, worker).DoubleAck(t.Context()))
	to := startTarget(t, mirrorConfig(server.URL))
	to.awaitSynced()
	idle := from.consumer("LOG", jetstream.ConsumerConfig{Durable: "idle", FilterSubject: "none", InactiveThreshold: threshold})
	pulling, err := idle.Consume(func(jetstream.Msg) {})
	scenario.Must(t, err)
	defer pulling.Stop()
	to.await("both consumers are copied", func(m answer.Mirror) bool { return m.Groups == 2 })
	server.Kill()

	to.create(jetstream.StreamConfig{Name: "CLOCK", MaxAge: threshold + 2*time.Second}, "a")
	to.awaitCount("CLOCK", 0)
	scenario.Must(t, errorOf(to.stream("LOG").Consumer(t.Context(), "idle")))
	to.promote("force=true")
	to.receive(to.consumer("JOBS", jetstream.ConsumerConfig{Durable: "worker", MaxDeliver: 1}), "a c")
}
