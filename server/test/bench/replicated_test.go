package bench

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

var (
	roundTime  = flag.Duration("round", 30*time.Second, "length of a round of BenchmarkThreeCopies")
	roundCount = flag.Int("rounds", 3, "number of rounds of BenchmarkThreeCopies, after one to warm up")
	valueBytes = flag.Int("value", 1024, "bytes of a record's value in BenchmarkThreeCopies")
	batchLimit = flag.Int("batch", 1<<20, "bytes of a batch in BenchmarkThreeCopies; the default of Kafka's producer is 16384")
	// The load enforces this limit, because the clients count requests differently: ours per partition, franz-go per broker.
	batchesInFlight = flag.Int("inflight", 3, "full batches per partition without an answer in BenchmarkThreeCopies")
)

// The load of BenchmarkThreeCopies, for both systems.
const (
	copies            = 3
	copiesPartitions  = 12
	copiesLinger      = 5 * time.Millisecond // Kafka's default
	copiesBufferBytes = 1 << 30              // never reached
)

// copiesLoad describes a round.
type copiesLoad struct {
	value    []byte
	length   time.Duration
	bytesMax int64 // of one copy; the round ends early at this size, before the disk is full
}

// copiesResult is the result of a round.
type copiesResult struct {
	bytes, batches  int64 // of one copy; only values count
	took            time.Duration
	client, servers float64 // processor time in seconds
}

func newCopiesLoad(tb testing.TB, length time.Duration) copiesLoad {
	var fs unix.Statfs_t
	if err := unix.Statfs(os.TempDir(), &fs); err != nil {
		tb.Fatal(err)
	}
	free := int64(fs.Bavail) * fs.Bsize
	if free < 2<<30 || *valueBytes < 1 || *valueBytes > *batchLimit/2 || *batchLimit < 1<<10 || *batchLimit > 1<<20 || *roundCount < 1 {
		tb.Fatalf("need 2 GiB in %s (%d MiB are free), -batch from 1 KiB to 1 MiB, -value up to half of it, and a round", os.TempDir(), free>>20)
	}
	return copiesLoad{value: bytes.Repeat([]byte("v"), *valueBytes), length: length, bytesMax: free * 8 / 10 / copies}
}

// measure adds the time and the processor time of run to its result.
func (l copiesLoad) measure(tb testing.TB, servers []int, run func() (copiesResult, error)) copiesResult {
	used := func(pids ...int) (sum float64) {
		for _, pid := range pids {
			seconds, err := cpuSeconds(pid)
			if err != nil {
				tb.Fatal(err)
			}
			sum += seconds
		}
		return sum
	}
	unix.Sync()
	client, server, start := used(os.Getpid()), used(servers...), time.Now()
	r, err := run()
	if err != nil {
		tb.Fatal(err)
	}
	r.took, r.client, r.servers = time.Since(start), used(os.Getpid())-client, used(servers...)-server
	return r
}

// produce keeps all partitions busy for the round, and waits for all answers. send produces n records, and calls done for
// each.
func (l copiesLoad) produce(ctx context.Context, send func(partition, n int, done func(error))) (r copiesResult, _ error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stuck := time.AfterFunc(l.length+2*time.Minute, func() { fail(context.DeadlineExceeded) })
	defer stuck.Stop()
	const recordOverhead = 12
	records := *batchLimit / (len(l.value) + recordOverhead)
	ready := make(chan int, copiesPartitions*max(*batchesInFlight, 1)) // a partition for each batch that may be sent
	for i := range cap(ready) {
		ready <- i % copiesPartitions
	}
	for end, idle, stored := time.Now().Add(l.length), 0, int64(0); idle < cap(ready); {
		select {
		case <-ctx.Done():
			return r, context.Cause(ctx)
		case partition := <-ready:
			if stored > 0 && time.Now().After(end) || stored >= l.bytesMax {
				idle++
				continue
			}
			var answered atomic.Int64
			send(partition, records, func(err error) {
				if err != nil {
					fail(err)
				} else if answered.Add(1) == int64(records) {
					ready <- partition
				}
			})
			r.bytes, stored = r.bytes+int64(records*len(l.value)), stored+int64(*batchLimit)
		}
	}
	return r, nil
}

// writeBareFiles writes three files at the same time, and syncs each after every MiB.
func writeBareFiles(tb testing.TB, l copiesLoad) copiesResult {
	dir, piece := tb.TempDir(), bytes.Repeat([]byte("v"), 1<<20)
	defer func() { _ = os.RemoveAll(dir) }()
	return l.measure(tb, nil, func() (copiesResult, error) {
		var writers errgroup.Group
		var pieces atomic.Int64
		end := time.Now().Add(l.length)
		for range copies {
			writers.Go(func() error {
				file, err := os.CreateTemp(dir, "bare")
				if err != nil {
					return err
				}
				defer func() { _ = file.Close() }()
				for at := int64(0); err == nil && at < l.bytesMax && (at == 0 || time.Now().Before(end)); at += int64(len(piece)) {
					if _, err = file.Write(piece); err == nil {
						err = unix.Fdatasync(int(file.Fd()))
					}
					pieces.Add(1)
				}
				return err
			})
		}
		err := writers.Wait()
		return copiesResult{bytes: pieces.Load() << 20 / copies, batches: pieces.Load() / copies}, err
	})
}

// BenchmarkThreeCopies compares three brokers that sync every copy with three brokers of Kafka, and with the disk alone.
// Only one system runs at a time, and each deletes its files after its turn.
func BenchmarkThreeCopies(b *testing.B) {
	describe()
	load := newCopiesLoad(b, *roundTime)
	kafka := startKafkaCluster(b)
	systems := []struct {
		name          string
		run           func(testing.TB, copiesLoad) copiesResult
		rate, cpu, of []float64 // by round: records/s, processor seconds per GB, and our rate divided by this one
	}{
		{name: "trunkline", run: produceToCluster},
		{name: "kafka", run: kafka.withSettings(nil)},
		{name: "bare-files", run: writeBareFiles},
		{name: "kafka-flush", run: kafka.withSettings(map[string]string{"flush.messages": "1"})},
	}
	for b.Loop() {
		for round := range 1 + *roundCount {
			for i := range systems {
				s := &systems[i]
				r := s.run(b, load)
				rate, gb, note := float64(r.bytes)/float64(len(load.value))/r.took.Seconds(), float64(r.bytes)/1e9, ""
				if r.took < load.length {
					note = "; ended early for lack of disk space"
				}
				if round == 0 {
					note += "; warm-up"
				} else {
					s.rate, s.cpu = append(s.rate, rate), append(s.cpu, (r.client+r.servers)/gb)
					s.of = append(s.of, systems[0].rate[len(s.of)]/rate)
				}
				fmt.Printf("round %d %-11s %8.0f records/s, %4.0f MB/s for %4.1f s, batches of %4d KiB, CPU s/GB: servers %5.2f, client %5.2f%s\n",
					round, s.name, rate, speed(r.bytes, r.took), r.took.Seconds(), r.bytes/max(r.batches, 1)>>10, r.servers/gb, r.client/gb, note)
			}
		}
	}
	for i, s := range systems {
		fmt.Printf("%-11s records/s %s; CPU s/GB %s; trunkline / this %s\n", s.name, spread(s.rate), spread(s.cpu), spread(s.of))
		if i > 0 {
			b.ReportMetric(median(s.of), "of-"+s.name)
		}
	}
	b.ReportMetric(0, "ns/op")
}

// TestThreeCopiesStopAtTheirLimitOfBytes leaves Kafka out, whose three brokers take long to start.
func TestThreeCopiesStopAtTheirLimitOfBytes(t *testing.T) {
	load := copiesLoad{value: make([]byte, 1024), length: time.Hour, bytesMax: 16 << 20}
	for _, r := range []copiesResult{produceToCluster(t, load), writeBareFiles(t, load)} {
		if r.bytes < load.bytesMax/2 || r.bytes > load.bytesMax || r.batches == 0 || r.client <= 0 {
			t.Errorf("%+v", r)
		}
	}
}
