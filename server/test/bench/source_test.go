package bench

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// BenchmarkSource compares how fast a new stream copies a filled origin, on three servers of Trunkline and of nats-server.
func BenchmarkSource(b *testing.B) {
	describe()
	var rates [2][]float64
	for side, s := range []streamServers{startTrunkline(b, copies).streams(), startJetStream(b, copies)} {
		origin, records := s.fill(b, 3*time.Second)
		for round := range 3 {
			rates[side] = append(rates[side], copyRate(b, s, origin, fmt.Sprint("COPY", round), records))
		}
	}
	b.ReportMetric(median(rates[0]), "records/s")
	b.ReportMetric(median(rates[1]), "nats-records/s")
	b.ReportMetric(median(rates[0])/median(rates[1]), "ratio")
}

// copyRate returns the records per second from the request that creates a stream until it has all records of its origin.
func copyRate(b *testing.B, s streamServers, origin, name string, records int) float64 {
	js := s.connect(b, 0)
	config := jetstream.StreamConfig{Name: name, Replicas: len(s.addresses), Sources: []*jetstream.StreamSource{{Name: origin}}}
	begin := time.Now()
	stream, err := js.CreateStream(b.Context(), config)
	must(b, err)
	for {
		_, err := stream.GetMsg(b.Context(), uint64(records))
		if err == nil {
			break
		}
		if time.Since(begin) > 5*harness.Patience {
			b.Fatal(err)
		}
		<-time.After(5 * time.Millisecond)
	}
	took := time.Since(begin)
	must(b, js.DeleteStream(b.Context(), name))
	return float64(records) / took.Seconds()
}
