package bench

import (
	"bufio"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/s3server"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

var tierMiB = flag.Int("tier-mib", 1024, "MiB of history in the benchmarks of tiering")

const (
	tierRounds     = 3
	noiseRecords   = 63 // of 1 KiB, in a batch of nearly 64 KiB
	batchesPerMiB  = 16
	evictedAtOnce  = "tier=on local.bytes=0 segment.bytes=128MiB"
	coldReaders    = 100
	requestLatency = 30 * time.Millisecond
)

// noiseFrame returns a PRODUCE whose records no store can compress.
func noiseFrame(topic string) []byte {
	var builder record.Builder
	builder.Reset(nil)
	for range noiseRecords {
		r := record.Record{Timestamp: time.Now().UnixMilli(), Value: make([]byte, 1<<10)}
		rand.Read(r.Value)
		builder.Append(&r)
	}
	batch := builder.Finish(0, 0)
	return fmt.Appendf(nil, "PRODUCE %s/0 %d\r\n%s\r\n", topic, len(batch), []byte(batch))
}

func askOK(tb testing.TB, s *harness.Server, request string) {
	line := s.Dial()
	defer line.Conn().Close()
	if got := line.Ask(request); !strings.HasPrefix(got, "+OK") {
		tb.Fatalf("%s: %s", request, got)
	}
}

// publishNoise publishes at a rate in MB/s, or with 0 as fast as possible. It returns the rate of the acknowledgements.
func publishNoise(tb testing.TB, s *harness.Server, topic string, mib int, rate float64) float64 {
	nc, r, err := tcp(s.Client)
	must(tb, err)
	defer nc.Close()
	frame := noiseFrame(topic)
	count := mib * batchesPerMiB
	start := time.Now()
	var writer errgroup.Group
	writer.Go(func() (err error) {
		for i := 0; i < count && err == nil; i++ {
			if rate > 0 && i%batchesPerMiB == 0 {
				<-time.After(time.Duration(float64(i*len(frame))/rate*1e3) - time.Since(start))
			}
			_, err = nc.Write(frame)
		}
		return err
	})
	for i := range 1 + count { // INFO is the first line
		line, err := r.ReadString('\n')
		if err != nil || i > 0 && !strings.HasPrefix(line, "+OK") {
			tb.Fatalf("%q, %v", line, err)
		}
	}
	must(tb, writer.Wait())
	return speed(int64(count*len(frame)), time.Since(start))
}

// awaitLocal waits until the segments of a topic have at most so many bytes.
func awaitLocal(tb testing.TB, s *harness.Server, topic string, bytes int64) {
	harness.Eventually(tb, "the segments are evicted", func() bool {
		files, _ := filepath.Glob(filepath.Join(s.Data, "logs", topic+"-0", "*.log")) // the pattern is valid
		var sum int64
		for _, file := range files {
			if info, err := os.Stat(file); err == nil {
				sum += info.Size()
			}
		}
		return sum <= bytes
	})
}

// BenchmarkTierPublish offers half of the rate of an untiered topic to a tiered one. SeaweedFS shares the machine.
func BenchmarkTierPublish(b *testing.B) {
	describe()
	s := harness.StartIn(b, s3server.StartSeaweedFS(b).Env("bench"))
	var kept []float64
	for range tierRounds {
		askOK(b, s, "TOPIC CREATE plain")
		full := publishNoise(b, s, "plain", *tierMiB, 0)
		must(b, dropTopic(s, "plain"))
		askOK(b, s, "TOPIC CREATE tiered "+evictedAtOnce)
		got := publishNoise(b, s, "tiered", *tierMiB, full/2)
		end := time.Now()
		awaitLocal(b, s, "tiered", 128<<20)
		fmt.Printf("full load %.0f MB/s; tiered %.0f MB/s, whose uploads end %.1f s later\n", full, got, time.Since(end).Seconds())
		must(b, dropTopic(s, "tiered"))
		kept = append(kept, got/(full/2))
	}
	b.ReportMetric(median(kept), "kept")
}

// scanBatches reads some batches of the topic t with one FETCH at a time, and returns their size.
func scanBatches(s *harness.Server, first, count int) (bytes int64, _ error) {
	nc, _, err := tcp(s.Client)
	if err != nil {
		return 0, err
	}
	defer nc.Close()
	r := bufio.NewReader(nc) // a small one, so that the batches are not copied
	_, err = r.ReadString('\n')
	var batches record.Batch
	for next := record.Offset(first * noiseRecords); err == nil && next < record.Offset((first+count)*noiseRecords); {
		fmt.Fprintf(nc, "FETCH t/0@%d\r\n", next)
		line, _ := r.ReadString('\n')
		var base, end, start, size int
		if _, err := fmt.Sscanf(line, "BATCH t/0@%d %d %d %d", &base, &end, &start, &size); err != nil || base != int(next) {
			return 0, fmt.Errorf("offset %d: %q", next, line)
		}
		const after = len("\r\n+OK\r\n")
		batches = slices.Grow(batches[:0], size+after)[:size+after]
		_, err = io.ReadFull(r, batches)
		for rest := batches[:size]; err == nil && len(rest) > 0; rest = rest[rest.Size():] {
			next = rest.NextOffset()
		}
		bytes += int64(size)
	}
	return bytes, err
}

// downloadAll gets one object after the other, each with one request, and returns the rate.
func downloadAll(b *testing.B, from s3server.Endpoint) float64 {
	client := from.Client(b)
	var keys []string
	for o := range client.ListObjects(b.Context(), s3server.Bucket, minio.ListObjectsOptions{Recursive: true}) {
		must(b, o.Err)
		if o.Size > 1<<20 {
			keys = append(keys, o.Key)
		}
	}
	buffer := make([]byte, 1<<20)
	var bytes int64
	start := time.Now()
	for _, key := range keys {
		body, _, _, err := minio.Core{Client: client}.GetObject(b.Context(), s3server.Bucket, key, minio.GetObjectOptions{})
		must(b, err)
		n, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, body, buffer)
		must(b, errors.Join(err, body.Close()))
		bytes += n
	}
	return speed(bytes, time.Since(start))
}

// peakMiB returns the highest resident memory of a process.
func peakMiB(tb testing.TB, pid int) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	must(tb, err)
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var kib float64
	_, err = fmt.Sscan(rest, &kib)
	must(tb, err)
	return kib / 1024
}

// BenchmarkTierRead compares a scan of evicted records with a plain download, and measures the memory of many readers. Each
// round has a new process, and so an empty cache.
func BenchmarkTierRead(b *testing.B) {
	describe()
	store := s3server.StartSeaweedFS(b)
	slow := store.Proxy(b)
	slow.Set(s3server.Faults{Delay: requestLatency})
	s := harness.StartIn(b, store.Env("bench"))
	askOK(b, s, "TOPIC CREATE t "+evictedAtOnce)
	publishNoise(b, s, "t", *tierMiB, 0)
	askOK(b, s, "TOPIC ALTER t segment.time=1s local.time=1s")
	awaitLocal(b, s, "t", 0)
	batches := *tierMiB * batchesPerMiB
	restartWith := func(e s3server.Endpoint) {
		s.Term()
		s.Setenv(e.Env("bench")...)
		s.Restart()
		_, err := scanBatches(s, batches-1, 1) // waits for the plugin
		must(b, err)
	}
	for name, endpoint := range map[string]s3server.Endpoint{"direct": store.Endpoint, "30ms": slow.Endpoint} {
		var all []float64
		for range tierRounds {
			restartWith(endpoint)
			plain := downloadAll(b, endpoint)
			requests := slow.Requests.Load()
			start := time.Now()
			bytes, err := scanBatches(s, 0, batches)
			must(b, err)
			scan := speed(bytes, time.Since(start))
			core, _ := cpuSeconds(s.PID())
			plugin, _ := cpuSeconds(s.Plugin("objects", "s3"))
			fmt.Printf("%s: scan %.0f MB/s, download %.0f MB/s; processor: core %.2f s, plugin %.2f s; %d delayed requests\n",
				name, scan, plain, core, plugin, slow.Requests.Load()-requests)
			all = append(all, scan/plain)
		}
		b.ReportMetric(median(all), name+"-ratio")
	}

	restartWith(store.Endpoint)
	var readers errgroup.Group
	start := time.Now()
	for i := range coldReaders {
		readers.Go(func() error {
			_, err := scanBatches(s, i*(batches/coldReaders), batches/coldReaders)
			return err
		})
	}
	must(b, readers.Wait())
	b.ReportMetric(speed(int64(*tierMiB)<<20, time.Since(start)), "readers-MB/s")
	b.ReportMetric(peakMiB(b, s.PID()), "core-MiB")
	b.ReportMetric(peakMiB(b, s.Plugin("objects", "s3")), "plugin-MiB")
}

// BenchmarkTierMove moves two replicas with the same local part, one of which has ten times the history.
func BenchmarkTierMove(b *testing.B) {
	describe()
	env := append(s3server.StartSeaweedFS(b).Env("bench"), "TRUNKLINE_CLUSTER_BALANCE=off")
	c := testcluster.Start(b, testcluster.Options{Direct: true, Session: 10 * time.Second, LagMax: 10 * time.Second, Env: env})
	for topic, mib := range map[string]int{"short": 100, "long": 1000} {
		c.CreateTopic(topic, "partitions=1 replicas=1 tier=on local.bytes=64MiB segment.bytes=4MiB")
		leader := c.Broker(c.WaitInSync(topic)[0].Leader).Server
		publishNoise(b, leader, topic, mib, 0)
		awaitLocal(b, leader, topic, 69<<20)
	}
	move := func(topic string) float64 {
		to := c.Broker(c.WaitInSync(topic)[0].Leader%3 + 1)
		start := time.Now()
		must(b, to.Query(fmt.Sprintf("CLUSTER MOVE %s/0 to=%d", topic, to.ID), new(any)))
		to.WaitFor(topic, "it has moved", func(p testcluster.Partition) bool { return slices.Equal(p.Replicas, []int{to.ID}) })
		return time.Since(start).Seconds()
	}
	var all []float64
	for range tierRounds {
		short, long := move("short"), move("long")
		fmt.Printf("100 MiB of history: %.2f s; 1,000 MiB: %.2f s\n", short, long)
		all = append(all, long/short)
	}
	b.ReportMetric(median(all), "long/short")
}
