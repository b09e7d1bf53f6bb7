package bench

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	shareWorkers = 8
	shareRecords = 100_000 // for each second of a round
	// shareRecordsMin gives each worker several fetches, however short the round is.
	shareRecordsMin = 20_000
	// shareJoinTime limits the wait until each worker has had records. Kafka's limit of locks can leave a worker without any.
	shareJoinTime = 10 * time.Second
)

// prepareWorkers starts share consumers that stay in their group for all rounds, because Kafka assigns partitions only
// with heartbeats. Each round first produces the records that it consumes.
func (l defaultLoad) prepareWorkers(tb testing.TB, s logServers, d *driver, length time.Duration) turn {
	topic := newTopic(tb, s, l.partitions)
	l.batchBytes = javaLargeBatch // the records are produced sooner
	group := newName()
	startAtEarliest(tb, s.kafkaAddress(), group)
	d.share(tb, s.kafkaAddress(), topic, group, l.workers)
	records := max(perSecond(shareRecords, length), shareRecordsMin)
	kafka, isKafka := s.(*kafkaServers)
	oneRound := func(_ int, timed func(func() reading)) {
		d.open(tb, l.producerSet(s.kafkaAddress(), topic))
		d.send(tb, records, 0)
		d.close(tb)
		timed(func() reading { return d.work(tb, group, math.MaxInt64, records+l.partitions) })
		d.pause(tb, group)
		switch failures := d.execute(tb, "failures", group).records; {
		case failures > 0 && isKafka: // this happens with cold brokers
			fmt.Printf("Kafka has refused %d acknowledgement requests\n", failures)
		case failures > 0:
			tb.Errorf("Trunkline has refused %d acknowledgement requests", failures)
		}
	}
	warmUp := func(length time.Duration) (rate float64) {
		for end := time.Now().Add(length); rate == 0 || time.Now().Before(end); {
			rate = contender{processes: s.running(), turn: oneRound}.measure(tb, 0, 0).rate
		}
		return rate
	}
	warmUp(5 * length)
	for end := time.Now().Add(shareJoinTime); d.pause(tb, group) < l.workers; warmUp(0) {
		if time.Now().After(end) {
			fmt.Printf("only %d share consumers have received records so far\n", d.pause(tb, group))
			break
		}
	}
	if isKafka && !kafka.hasShared {
		kafka.hasShared = true
		length *= time.Duration(*roundCount)
		kafka.warmUpWith(tb, length, func() float64 { return warmUp(length) })
	}
	return oneRound
}

func startAtEarliest(tb testing.TB, address, group string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	must(tb, err)
	defer client.Close()
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: new("earliest")}},
	}}
	response, err := request.RequestWith(tb.Context(), client)
	must(tb, err)
	must(tb, kerr.ErrorForCode(response.Resources[0].ErrorCode))
}

// share creates share consumers, which last until the end of tb.
func (d *driver) share(tb testing.TB, address, topic, group string, count int) {
	d.execute(tb, "share", group, address, topic, count)
	tb.Cleanup(func() {
		if !tb.Failed() { // otherwise the driver is stopped
			d.execute(tb, "leave", group)
		}
	})
}

// work lets the share consumers of a group receive records until either limit. Call pause afterwards.
func (d *driver) work(tb testing.TB, group string, length time.Duration, records int) reading {
	r := d.execute(tb, "work", group, length.Nanoseconds(), records)
	r.valueBytes = 0
	return r
}

// pause waits until all acknowledgements are confirmed, and returns the number of consumers that have ever had a record.
func (d *driver) pause(tb testing.TB, group string) int { return d.execute(tb, "pause", group).records }

// BenchmarkShareKeyOrder measures how fast share consumers advance through the records of one key with order=key. Kafka
// has no such order, so there is no peer.
func BenchmarkShareKeyOrder(b *testing.B) {
	const rateMax = 20_000 // records per second, which one round trip for each record cannot reach
	describe()
	length := time.Duration(*roundCount) * *roundTime
	clients := newDrivers(b)
	for _, servers := range []int{1, copies} {
		b.Run(fmt.Sprint(servers, "-servers"), func(b *testing.B) {
			s := startTrunkline(b, servers)
			topic := newTopic(b, s, 1)
			fillTopic(b, s.brokers[0], topic, perSecond(rateMax, length)+keyWarmUp, 1)
			for _, workers := range []int{1, shareWorkers} {
				run := func(client string, measure func(b *testing.B, group string) float64) {
					b.Run(fmt.Sprint(client, "-", workers), func(b *testing.B) {
						for b.Loop() {
							group := topic + ":" + newName()
							createGroup(b, s.brokers[0], group, "ack=explicit order=key")
							b.ReportMetric(measure(b, group), "records/s")
						}
						b.ReportMetric(0, "ns/op")
					})
				}
				run("franz-go", func(b *testing.B, group string) float64 {
					return franz(s.kafkaAddress()).advanceKey(b, workers, length, kgo.ConsumeTopics(topic), kgo.ShareGroup(group))
				})
				run("Java", func(b *testing.B, group string) float64 {
					d := clients.get(b, java)
					d.share(b, s.kafkaAddress(), topic, group, workers)
					d.work(b, group, math.MaxInt64, keyWarmUp)
					d.pause(b, group)
					defer d.pause(b, group)
					begin := time.Now()
					return float64(d.work(b, group, length, math.MaxInt).records) / time.Since(begin).Seconds()
				})
			}
		})
	}
}

// keyWarmUp is the number of records before the timed part of BenchmarkShareKeyOrder.
const keyWarmUp = 20

// advanceKey returns the records per second that share consumers accept. They must receive consecutive offsets.
func (k franz) advanceKey(tb testing.TB, workers int, length time.Duration, options ...kgo.Opt) float64 {
	ctx, check := limited(tb, length)
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	var next atomic.Int64
	warm := make(chan struct{})
	for range workers {
		client, err := kgo.NewClient(append(options, kgo.SeedBrokers(string(k)))...)
		must(tb, err)
		tb.Cleanup(client.Close)
		running.Go(func() {
			for fetches := client.PollFetches(ctx); ctx.Err() == nil; fetches = client.PollFetches(ctx) {
				check(fetches.Err())
				for _, r := range fetches.Records() {
					if want := next.Add(1) - 1; r.Offset != want {
						check(fmt.Errorf("got offset %d, want %d", r.Offset, want))
					} else if want == keyWarmUp {
						close(warm)
					}
					r.Ack(kgo.AckAccept)
				}
			}
		})
	}
	select {
	case <-warm:
	case <-ctx.Done():
		tb.Fatalf("the workers have received only %d records", next.Load())
	}
	begin := time.Now()
	first := next.Load()
	<-time.After(length)
	return float64(next.Load()-first) / time.Since(begin).Seconds()
}
