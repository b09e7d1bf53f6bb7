package bench

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// fillBucket creates the bucket b with a value for each of its keys.
func fillBucket(tb testing.TB, js jetstream.JetStream, keys int) jetstream.KeyValue {
	kv, err := js.CreateKeyValue(tb.Context(), jetstream.KeyValueConfig{Bucket: "b"})
	must(tb, err)
	for i, value := 0, make([]byte, recordBytes); i < keys; i++ {
		_, err := js.PublishAsync(fmt.Sprint("$KV.b.key.", i), value, jetstream.WithStallWait(harness.Patience))
		must(tb, err)
	}
	<-js.PublishAsyncComplete()
	status, err := kv.Status(tb.Context())
	if must(tb, err); status.Values() != uint64(keys) {
		tb.Fatalf("the bucket has %d of %d keys", status.Values(), keys)
	}
	return kv
}

// BenchmarkBucket compares gets and puts of random keys with those of nats-server, which does not sync.
func BenchmarkBucket(b *testing.B) {
	describe()
	const keys = 100_000
	var buckets [2]jetstream.KeyValue
	for i, s := range []streamServers{startTrunkline(b, 1).streams(), startJetStream(b, 1)} {
		buckets[i] = fillBucket(b, s.connect(b, 0), keys)
	}
	value := make([]byte, recordBytes)
	get := func(kv jetstream.KeyValue, key string) error { _, err := kv.Get(b.Context(), key); return err }
	put := func(kv jetstream.KeyValue, key string) error { _, err := kv.Put(b.Context(), key, value); return err }
	for _, load := range []struct {
		name    string
		callers int
		call    func(jetstream.KeyValue, string) error
	}{{"get-1", 1, get}, {"get-64", 64, get}, {"put-64", 64, put}, {"get-64-after-puts", 64, get}} {
		var ratios, ours []float64
		for round := range 1 + *roundCount {
			var rates [2]float64
			for _, i := range []int{round % 2, 1 - round%2} {
				settle(*roundTime)
				var callers errgroup.Group
				counts, begin := make([]int, load.callers), time.Now()
				for n := range counts {
					callers.Go(func() (err error) {
						for ; err == nil && time.Since(begin) < *roundTime; counts[n]++ {
							err = load.call(buckets[i], fmt.Sprint("key.", rand.IntN(keys)))
						}
						return err
					})
				}
				must(b, callers.Wait())
				for _, n := range counts {
					rates[i] += float64(n) / time.Since(begin).Seconds()
				}
			}
			if round > 0 {
				ratios, ours = append(ratios, rates[0]/rates[1]), append(ours, rates[0])
			}
		}
		fmt.Printf("%s: %s × nats-server, %.0f/s\n", load.name, spread(ratios), median(ours))
		b.ReportMetric(median(ratios), load.name+"/nats")
	}
}

// BenchmarkManyKeys measures the resident memory of a million keys beside that of 100,000, and the first get after a kill.
func BenchmarkManyKeys(b *testing.B) {
	describe()
	const few, many = 100_000, 1_000_000
	var filled, restarted [2]float64
	for i, keys := range []int{few, many} {
		s := harness.Start(b)
		resident := func(kv jetstream.KeyValue) float64 {
			for range few {
				_, err := kv.Get(b.Context(), fmt.Sprint("key.", rand.IntN(keys)))
				must(b, err)
			}
			rss, _, err := memory(s.PID())
			must(b, err)
			return rss * (1 << 20)
		}
		filled[i] = resident(fillBucket(b, streamServers{addresses: []string{s.Client}}.connect(b, 0), keys))
		s.Kill()
		begin := time.Now()
		s.Restart()
		kv, err := streamServers{addresses: []string{s.Client}}.connect(b, 0).KeyValue(b.Context(), "b")
		must(b, err)
		_, err = kv.Get(b.Context(), "key.1")
		must(b, err)
		b.ReportMetric(time.Since(begin).Seconds(), fmt.Sprintf("s/first-get-of-%d", keys))
		restarted[i] = resident(kv)
		s.Kill()
	}
	b.ReportMetric((filled[1]-filled[0])/(many-few), "B/key")
	b.ReportMetric((restarted[1]-restarted[0])/(many-few), "B/key-after-restart")
}
