package bench

import (
	"context"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

const (
	wideTopic = "wide.records"
	// widePause follows each record, so that the consumer's next fetch is already waiting when the next record arrives.
	widePause = 5 * time.Millisecond
)

// wideLog is a server with one topic, in which every partition has a record.
type wideLog struct {
	*trunklineServers
	partitions, records int
}

// wideConsumer starts to read all partitions from their first record. Its function receive waits for count more records.
type wideConsumer func(tb testing.TB, log *wideLog) (receive func(count int), stop func())

// BenchmarkWideConsumer measures the server's CPU time per record, including its publish, while a consumer reads all
// partitions of a topic and only one partition receives records. A round has 50 records for each second of -round.
func BenchmarkWideConsumer(b *testing.B) {
	describe()
	clients := newDrivers(b)
	few, many := newWideLog(b, 20), newWideLog(b, 2000)
	for _, c := range []struct {
		name  string
		start wideConsumer
	}{
		{"librdkafka", clients.wideConsumer(librdkafka)},
		{"Java", clients.wideConsumer(java)},
		{"franz-go", wideFranz},
		{"FETCH", wideFetch},
		{"wildcard", wideSubscription},
	} {
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				narrow := few.cpuPerRecord(b, c.start, *roundCount, perSecond(50, *roundTime))
				wide := many.cpuPerRecord(b, c.start, *roundCount, perSecond(50, *roundTime))
				b.ReportMetric(narrow, "ms/record-20")
				b.ReportMetric(wide, "ms/record-2000")
				b.ReportMetric(wide/narrow, "ratio")
			}
		})
	}
}

func newWideLog(tb testing.TB, partitions int) *wideLog {
	log := &wideLog{trunklineServers: startTrunkline(tb, 1), partitions: partitions, records: partitions}
	log.create(tb, wideTopic, partitions)
	var publishers errgroup.Group
	publishers.SetLimit(100)
	for partition := range partitions {
		publishers.Go(func() error { return log.publish(tb.Context(), partition) })
	}
	must(tb, publishers.Wait())
	return log
}

func (l *wideLog) publish(ctx context.Context, partition int) error {
	_, err := l.client.PublishSync(ctx, fmt.Sprint(wideTopic, "/", partition), &trunkline.Message{Value: make([]byte, recordBytes)})
	return err
}

// cpuPerRecord returns the median of the rounds in ms, after a round to warm up. The consumer first reads the existing
// records, which shows that it reads every partition.
func (l *wideLog) cpuPerRecord(tb testing.TB, start wideConsumer, rounds, records int) float64 {
	receive, stop := start(tb, l)
	defer stop()
	receive(l.records)
	var millis []float64
	for range 1 + rounds {
		before, _ := l.usage(tb)
		for range records {
			must(tb, l.publish(tb.Context(), 0))
			l.records++
			receive(1)
			<-time.After(widePause)
		}
		after, _ := l.usage(tb)
		millis = append(millis, (after-before)*1e3/float64(records))
	}
	return median(millis[1:])
}

func (all drivers) wideConsumer(l library) wideConsumer {
	return func(tb testing.TB, log *wideLog) (func(int), func()) {
		d := all.get(tb, l)
		d.execute(tb, "assign", log.kafkaAddress(), wideTopic, log.partitions)
		return func(count int) { d.execute(tb, "receive", count) }, func() { d.close(tb) }
	}
}

func wideFranz(tb testing.TB, log *wideLog) (func(int), func()) {
	ctx, _ := limited(tb, *roundTime)
	c, err := kgo.NewClient(kgo.SeedBrokers(log.kafkaAddress()), kgo.ConsumeTopics(wideTopic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	must(tb, err)
	return func(count int) {
		for count > 0 {
			fetches := c.PollFetches(ctx)
			must(tb, fetches.Err())
			count -= fetches.NumRecords()
		}
	}, c.Close
}

func wideFetch(tb testing.TB, log *wideLog) (func(int), func()) {
	ctx, _ := limited(tb, *roundTime)
	c, err := log.client.NewConsumer(ctx, []string{wideTopic + "@earliest"})
	must(tb, err)
	return receiveFrom(tb, c.Records(ctx), c.Close)
}

func wideSubscription(tb testing.TB, log *wideLog) (func(int), func()) {
	ctx, _ := limited(tb, *roundTime)
	s, err := log.client.Subscribe(ctx, "wide.*@earliest")
	must(tb, err)
	return receiveFrom(tb, s.Messages(ctx), s.Stop)
}

// receiveFrom returns the functions of a wideConsumer for a reader of the Go client.
func receiveFrom(tb testing.TB, records iter.Seq2[*trunkline.Record, error], closeReader func()) (receive func(int), stop func()) {
	next, stopPulling := iter.Pull2(records)
	receive = func(count int) {
		for range count {
			_, err, ok := next()
			if err != nil || !ok {
				tb.Fatalf("the reader has ended: %v", err)
			}
		}
	}
	return receive, func() {
		stopPulling()
		closeReader()
	}
}

// TestWideConsumersAreMeasurable leaves out the JVM, which takes long to start.
func TestWideConsumersAreMeasurable(t *testing.T) {
	log := newWideLog(t, 3)
	for i, start := range []wideConsumer{wideFranz, wideFetch, wideSubscription, newDrivers(t).wideConsumer(librdkafka)} {
		if millis := log.cpuPerRecord(t, start, 1, 2); millis <= 0 {
			t.Errorf("consumer %d: %v ms", i, millis)
		}
	}
}
