package bench

import (
	"context"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// BenchmarkStream compares the consumers of nats.go on this server with the same on nats-server, which does not sync.
func BenchmarkStream(b *testing.B) {
	const records = 200_000
	s := harness.Start(b)
	ours := fillStream(b, s.Client, records)
	address, _ := startPeerAs(b, peerJetStream+":"+b.TempDir())
	theirs := fillStream(b, address, records)
	for b.Loop() {
		explicit, ordered := ours.consume(b), ours.read(b)
		b.ReportMetric(explicit/theirs.consume(b), "explicit/nats")
		b.ReportMetric(ordered/theirs.read(b), "ordered/nats")
		b.ReportMetric(explicit, "explicit/s")
		b.ReportMetric(ordered, "ordered/s")
	}
	// A loop removes what was reported before it.
	b.ReportMetric(ours.published/theirs.published, "published/nats")
	b.ReportMetric(0, "ns/op")
}

// filledStream is a JetStream stream with records of 100 bytes.
type filledStream struct {
	jetstream.Stream
	records   int
	published float64 // per second
}

// fillStream creates a stream on the server at an address.
func fillStream(b *testing.B, address string, records int) filledStream {
	b.Helper()
	nc, err := nats.Connect("nats://" + address)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(nc.Close)
	js, err := jetstream.New(nc, jetstream.WithPublishAsyncMaxPending(1000))
	if err != nil {
		b.Fatal(err)
	}
	stream, err := js.CreateStream(b.Context(), jetstream.StreamConfig{Name: "T", Subjects: []string{"t"}, Storage: jetstream.FileStorage})
	if err != nil {
		b.Fatal(err)
	}
	value, begin := make([]byte, 100), time.Now()
	for range records {
		if _, err := js.PublishAsync("t", value, jetstream.WithStallWait(harness.Patience)); err != nil {
			b.Fatal(err)
		}
	}
	<-js.PublishAsyncComplete()
	return filledStream{stream, records, float64(records) / time.Since(begin).Seconds()}
}

// consume returns how many records per second a new pull consumer gets and acknowledges.
func (s filledStream) consume(b *testing.B) float64 {
	b.Helper()
	c, err := s.CreateConsumer(b.Context(), jetstream.ConsumerConfig{AckPolicy: jetstream.AckExplicitPolicy})
	if err != nil {
		b.Fatal(err)
	}
	return s.run(b, c, true)
}

// read returns how many records per second an ordered consumer gets.
func (s filledStream) read(b *testing.B) float64 {
	b.Helper()
	c, err := s.OrderedConsumer(b.Context(), jetstream.OrderedConsumerConfig{})
	if err != nil {
		b.Fatal(err)
	}
	return s.run(b, c, false)
}

func (s filledStream) run(b *testing.B, c jetstream.Consumer, acknowledge bool) float64 {
	b.Helper()
	finished, stop := context.WithTimeout(b.Context(), time.Minute)
	defer stop()
	done, begin := 0, time.Now()
	consuming, err := c.Consume(func(m jetstream.Msg) {
		if acknowledge {
			_ = m.Ack()
		}
		if done++; done == s.records {
			stop()
		}
	})
	if err != nil {
		b.Fatal(err)
	}
	defer consuming.Stop()
	<-finished.Done()
	if done < s.records {
		b.Fatalf("only %d of %d records came", done, s.records)
	}
	return float64(s.records) / time.Since(begin).Seconds()
}
