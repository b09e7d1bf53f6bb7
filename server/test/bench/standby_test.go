package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const (
	standbyRoundTrip      = 50 * time.Millisecond
	standbyBytesPerSecond = 10e6
	standbyLoadTime       = 20 * time.Second
	// standbyWidth is the number of topics, each with one partition and one group.
	standbyWidth = 1000
)

// BenchmarkStandby measures a mirror with the option trunkline between two single servers.
func BenchmarkStandby(b *testing.B) {
	describe()
	for _, partitions := range []int{1, 12} {
		b.Run(fmt.Sprint("speed-", partitions), func(b *testing.B) { measureStandbySpeed(b, partitions) })
		b.Run(fmt.Sprint("lag-", partitions), func(b *testing.B) { measureStandbyLag(b, partitions) })
	}
	b.Run("wide", measureWideStandby)
}

func dialServer(tb testing.TB, s *harness.Server) *trunkline.Client {
	client, err := trunkline.Dial(tb.Context(), s.Client)
	must(tb, err)
	tb.Cleanup(func() { _ = client.Close() }) // the server may have ended
	return client
}

func measureStandbySpeed(b *testing.B, partitions int) {
	primary := harness.Start(b, "--kafka", harness.FreeAddress(b))
	must(b, dialServer(b, primary).CreateTopic(b.Context(), "t", trunkline.TopicConfig{Partitions: partitions}))
	log := fillKafkaTopic(b, primary.Kafka, "t")
	var ours, theirs, quotients []float64
	for b.Loop() {
		for range mirrorPairs {
			rate, _ := log.mirrorFrom(b, "trunkline", primary.Client)
			other, _ := log.mirrorFrom(b, "kafka", primary.Kafka)
			ours = append(ours, rate)
			theirs = append(theirs, other)
			quotients = append(quotients, rate/other)
		}
	}
	b.Logf("MiB/s with trunkline: %.0f; with kafka: %.0f", ours, theirs)
	b.ReportMetric(median(ours), "MiB/s")
	b.ReportMetric(median(theirs), "kafka-MiB/s")
	b.ReportMetric(median(quotients), "ratio")
}

// standbyPair has two servers with an entry for each other.
type standbyPair struct {
	primary, standby     *harness.Server
	toPrimary, toStandby *trunkline.Client
}

// startStandbyPair calls fill before the mirrors start. They reach each other through proxies with a round-trip time.
func startStandbyPair(b *testing.B, fill func(*harness.Server, *trunkline.Client)) standbyPair {
	const entry = "mirrors: [{name: other, trunkline: %q}]"
	config := settingsFile(b, "mirrors: []")
	p := standbyPair{primary: harness.Start(b, "-c", config)}
	p.toPrimary = dialServer(b, p.primary)
	fill(p.primary, p.toPrimary)
	p.standby = harness.Start(b, "-c", settingsFile(b, fmt.Sprintf(entry, startDelayingProxy(b, p.primary.Client, standbyRoundTrip/2))))
	p.toStandby = dialServer(b, p.standby)
	must(b, os.WriteFile(config, fmt.Appendf(nil, entry, startDelayingProxy(b, p.standby.Client, standbyRoundTrip/2)), 0o600))
	must(b, syscall.Kill(p.primary.PID(), syscall.SIGHUP))
	testcluster.Await(b, "the standby is synced", func() error {
		m, err := p.toStandby.MirrorInfo(b.Context(), "other")
		if err == nil && (m.State != "synced" || m.Standby.PeerRole == "") {
			return fmt.Errorf("it is %s: %s", m.State, m.Error)
		}
		return err
	})
	return p
}

// measureStandbyLag measures the time from the timestamp of a record until a reader of the standby has it.
func measureStandbyLag(b *testing.B, partitions int) {
	p := startStandbyPair(b, func(_ *harness.Server, c *trunkline.Client) {
		must(b, c.CreateTopic(b.Context(), "t", trunkline.TopicConfig{Partitions: partitions}))
	})
	const records = int(standbyBytesPerSecond * standbyLoadTime / time.Second / mirrorValueBytes)
	for b.Loop() {
		consumer, err := p.toStandby.NewConsumer(b.Context(), []string{"t@latest"})
		must(b, err)
		var load sync.WaitGroup
		load.Go(func() { produceSteadily(b, p.toPrimary, partitions, records) })
		var lags []float64
		for r, err := range consumer.Records(b.Context()) {
			must(b, err)
			if lags = append(lags, time.Since(r.Timestamp).Seconds()); len(lags) == records {
				break
			}
		}
		load.Wait()
		consumer.Close()
		b.ReportMetric(median(lags), "median-s")
		b.ReportMetric(slices.Max(lags), "max-s")
	}
}

func produceSteadily(b *testing.B, client *trunkline.Client, partitions, records int) {
	producer, err := client.NewProducer()
	if err != nil {
		b.Error(err)
		return
	}
	m := &trunkline.Message{Value: make([]byte, mirrorValueBytes)}
	begin := time.Now()
	for n := 0; n < records && err == nil; n++ {
		if n%100 == 0 {
			<-time.After(time.Until(begin.Add(standbyLoadTime * time.Duration(n) / time.Duration(records))))
		}
		err = producer.Produce(b.Context(), "t/"+strconv.Itoa(n%partitions), m, nil)
	}
	if err := errors.Join(err, producer.Close(b.Context())); err != nil {
		b.Error(err)
	}
}

// measureWideStandby measures what an idle standby costs its primary, and then switches over and back.
func measureWideStandby(b *testing.B) {
	alone := 0.0
	p := startStandbyPair(b, func(s *harness.Server, c *trunkline.Client) {
		for i := range standbyWidth {
			name := fmt.Sprint("t", i)
			_, err := c.PublishSync(b.Context(), name, &trunkline.Message{Value: []byte("x")})
			must(b, err)
			must(b, c.CreateGroup(b.Context(), name, nil))
			_, err = c.Command(b.Context(), fmt.Sprintf("GROUP SEEK %s %s/0@1", name, name), nil)
			must(b, err)
		}
		alone = idlePercentWithPlugins(b, s)
	})
	for b.Loop() {
		idle := idlePercentWithPlugins(b, p.primary)
		var refused []float64
		for _, to := range [][2]*trunkline.Client{{p.toStandby, p.toPrimary}, {p.toPrimary, p.toStandby}} {
			result, err := to[0].SwitchOver(b.Context(), "other", to[1], trunkline.SwitchoverOptions{})
			must(b, err)
			refused = append(refused, result.RefusedSeconds)
		}
		b.ReportMetric(slices.Max(refused), "refused-s")
		b.ReportMetric(idle-alone, "idle-%")
		b.ReportMetric(idlePercentWithPlugins(b, p.primary)-alone, "idle-afterwards-%")
	}
}

// idlePercentWithPlugins works like idlePercent, and includes the server's own mirror.
func idlePercentWithPlugins(b *testing.B, s *harness.Server) float64 {
	const period = 4 * idleTime
	<-time.After(idleTime)
	before := processorTimeWithPlugins(b, []*harness.Server{s})
	<-time.After(period)
	return 100 * (processorTimeWithPlugins(b, []*harness.Server{s}) - before) / period.Seconds()
}

// startDelayingProxy returns the address of a proxy that delays each direction, but does not limit the bandwidth.
func startDelayingProxy(tb testing.TB, target string, delay time.Duration) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(tb, err)
	var tasks sync.WaitGroup
	tb.Cleanup(tasks.Wait)
	context.AfterFunc(tb.Context(), func() { _ = listener.Close() })
	tasks.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", target)
			if err != nil {
				_ = near.Close()
				continue
			}
			context.AfterFunc(tb.Context(), func() { _, _ = near.Close(), far.Close() })
			tasks.Go(func() { forwardDelayed(far, near, delay) })
			tasks.Go(func() { forwardDelayed(near, far, delay) })
		}
	})
	return listener.Addr().String()
}

func forwardDelayed(to io.WriteCloser, from io.Reader, delay time.Duration) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 1024)
	var writer sync.WaitGroup
	writer.Go(func() {
		for c := range chunks {
			<-time.After(time.Until(c.due))
			_, _ = to.Write(c.data) // the other direction notices the end
		}
		_ = to.Close()
	})
	buffer := make([]byte, 256<<10)
	for n, err := from.Read(buffer); err == nil; n, err = from.Read(buffer) {
		chunks <- chunk{slices.Clone(buffer[:n]), time.Now().Add(delay)}
	}
	close(chunks)
	writer.Wait()
}
