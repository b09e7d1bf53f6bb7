package bench

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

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
