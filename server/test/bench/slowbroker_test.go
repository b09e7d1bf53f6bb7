package bench

import (
	"context"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/server/test/harness/natsd"
)

const (
	degradedFlushTime = 50 * time.Millisecond
	degradedStreams   = 9
	adaptationTime    = 15 * time.Second // from the disk's degradation until the first publish that counts
	degradedSamples   = 11               // publishes that count, for each stream
)

// BenchmarkSlowBroker degrades the disk of the last of three servers, while a client of the first server publishes one
// message at a time. It reports the number of streams that still wait for that disk after adaptationTime. It then kills
// the second server, and reports the pause of the writes. It needs root.
func BenchmarkSlowBroker(b *testing.B) {
	describe()
	b.Run("trunkline", func(b *testing.B) {
		disk := newSlowDisk(b)
		c := startVotersOn(b, append(tempDirs(b, copies-1), disk.newDir(b)))
		c.streams().degrade(b, disk, func() { killBroker(c.brokers[1]) })
	})
	b.Run("jetstream", func(b *testing.B) {
		disk := newSlowDisk(b)
		servers := natsd.StartOn(b, append(tempDirs(b, copies-1), disk.newDir(b)), syncAlways)
		natsStreams(servers).degrade(b, disk, func() { servers[1].Signal(syscall.SIGKILL) })
	})
}

// degrade runs the steps of BenchmarkSlowBroker, and reports its figures.
func (s streamServers) degrade(b *testing.B, disk slowDisk, killFastServer func()) {
	streams := s.create(b, degradedStreams)
	js := s.connect(b, 0)
	disk.setFlushTime(b, degradedFlushTime)
	medians := adaptedMedians(b, js, streams)
	killFastServer()
	pauses := writePauses(b, js, streams)
	disk.setFlushTime(b, diskFlushTime) // shortens the cleanup

	var slow float64
	for _, millis := range medians {
		if millis > degradedFlushTime.Seconds()*1e3 {
			slow++
		}
	}
	b.Logf("ms for each stream: median publish %.1f, pause %.0f", medians, pauses)
	b.ReportMetric(slow, "slow-streams")
	b.ReportMetric(median(pauses), "ms-median-pause")
	b.ReportMetric(slices.Max(pauses), "ms-longest-pause")
	b.ReportMetric(0, "ns/op")
}

// adaptedMedians publishes to the streams in turn. It returns the median latency of each after adaptationTime, in ms.
func adaptedMedians(tb testing.TB, js jetstream.JetStream, streams []string) (medians []float64) {
	latencies := make([][]float64, len(streams))
	adapted := time.Now().Add(adaptationTime)
	for len(latencies[0]) < degradedSamples {
		counts := time.Now().After(adapted)
		for i, stream := range streams {
			begin := time.Now()
			_, err := js.Publish(tb.Context(), stream, make([]byte, recordBytes), jetstream.WithRetryAttempts(200)) // leaders may move
			must(tb, err)
			if counts {
				latencies[i] = append(latencies[i], millisecondsSince(begin))
			}
		}
	}
	for _, all := range latencies {
		medians = append(medians, median(all))
	}
	return medians
}

// writePauses returns the time in ms until each stream acknowledges a publish.
func writePauses(tb testing.TB, js jetstream.JetStream, streams []string) []float64 {
	ctx, cancel := context.WithTimeout(tb.Context(), runPatience)
	defer cancel()
	begin := time.Now()
	pauses := make([]float64, len(streams))
	var publishers errgroup.Group
	for i, stream := range streams {
		publishers.Go(func() error {
			err := publishUntilAcknowledged(ctx, js, stream)
			pauses[i] = millisecondsSince(begin)
			return err
		})
	}
	if err := publishers.Wait(); err != nil {
		tb.Fatalf("writes have not continued on all streams: %v; ms: %.0f", err, pauses)
	}
	return pauses
}

// publishUntilAcknowledged starts a publish after each publishRetry. The earlier publishes keep waiting, because the slow
// disk can take longer than that.
func publishUntilAcknowledged(ctx context.Context, js jetstream.JetStream, stream string) error {
	waiting, stop := context.WithCancel(ctx)
	defer stop()
	var attempts sync.WaitGroup
	defer attempts.Wait()
	for {
		attempts.Go(func() {
			if _, err := js.Publish(waiting, stream, make([]byte, recordBytes), jetstream.WithRetryAttempts(0)); err == nil {
				stop()
			}
		})
		select {
		case <-waiting.Done():
			return ctx.Err()
		case <-time.After(publishRetry):
		}
	}
}
