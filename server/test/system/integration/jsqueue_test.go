package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestQueueStoresAcknowledgementsBeforeItDeletesJobs(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "W", Subjects: []string{"w.*"}, Retention: jetstream.WorkQueuePolicy})
	scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "other", FilterSubject: "w.b"})
	c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", FilterSubject: "w.a"})
	const rounds = 3
	for i := range rounds + 1 {
		scenario.Publish(t, js, "w.a", fmt.Sprint(i))
	}
	for i := range rounds {
		m := scenario.PullOne(t, c)
		if string(m.Data()) != fmt.Sprint(i) {
			t.Fatalf("got job %s, want %d", m.Data(), i)
		}
		scenario.Must(t, m.Ack())
		harness.Eventually(t, "the job is deleted", func() bool { return scenario.StreamState(t, made).FirstSeq == uint64(i+2) })
		s.Kill()
		s.Restart()
		made, c = scenario.Reopen(t, s, "W", "c")
		if got := succeeds(t, s, nil, "group", "ls", "--json").out; strings.Contains(got, "skipped") {
			t.Fatalf("a finished job counts as skipped: %s", got)
		}
	}
	scenario.WantFetch(t, c, fmt.Sprint("w.a=", rounds))
}
