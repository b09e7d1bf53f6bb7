package bench

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// BenchmarkSchedules measures the processor time of an idle server without and with 100,000 waiting messages. Then
// 1,000 further ones are due each second, and it measures how late a consumer gets them.
func BenchmarkSchedules(b *testing.B) {
	describe()
	const waiting, due, lead = 100_000, 15_000, 4 * time.Second
	s := harness.Start(b)
	js := streamServers{addresses: []string{s.Client}}.connect(b, 0,
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { b.Error(err) }))
	stream, err := js.CreateStream(b.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"due", "later.>"}, AllowMsgSchedules: true})
	must(b, err)
	b.ReportMetric(idlePercent(b, s.PID()), "%CPU-empty")
	publishSchedules(b, js, waiting, time.Now().Add(time.Hour))
	b.ReportMetric(idlePercent(b, s.PID()), "%CPU-waiting")

	consumer, err := stream.OrderedConsumer(b.Context(), jetstream.OrderedConsumerConfig{FilterSubjects: []string{"due"}})
	must(b, err)
	messages, err := consumer.Messages()
	must(b, err)
	defer messages.Stop()
	publishSchedules(b, js, due, time.Now().Add(lead))
	var lateMS []float64
	for range due {
		m, err := messages.Next(jetstream.NextMaxWait(lead + harness.Patience))
		must(b, err)
		at, err := time.Parse(time.RFC3339, m.Headers().Get("Due"))
		must(b, err)
		lateMS = append(lateMS, time.Since(at).Seconds()*1000)
	}
	b.ReportMetric(median(lateMS), "ms-late-p50")
	b.ReportMetric(percentile(lateMS, 99), "ms-late-p99")
}

// publishSchedules publishes one schedule for each millisecond from a time on, in random order.
func publishSchedules(b *testing.B, js jetstream.JetStream, count int, from time.Time) {
	for _, i := range rand.Perm(count) {
		at := from.Add(time.Duration(i) * time.Millisecond).Format(time.RFC3339Nano)
		header := nats.Header{"Nats-Schedule": {"@at " + at}, "Nats-Schedule-Target": {"due"}, "Due": {at}}
		m := &nats.Msg{Subject: fmt.Sprint("later.", from.Unix(), ".", i), Header: header, Data: make([]byte, recordBytes)}
		_, err := js.PublishMsgAsync(m, jetstream.WithStallWait(harness.Patience))
		must(b, err)
	}
	<-js.PublishAsyncComplete()
}

// idlePercent returns the share of a core that a process uses after its last writes are stored.
func idlePercent(b *testing.B, pid int) float64 {
	<-time.After(idleTime)
	before, err := cpuSeconds(pid)
	must(b, err)
	<-time.After(idleTime)
	after, err := cpuSeconds(pid)
	must(b, err)
	return 100 * (after - before) / idleTime.Seconds()
}
