package bench

import (
	"fmt"
	"os"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// syncLoad is the disk's part of a row of BenchmarkPeers: each file gets one write and one sync per step.
type syncLoad struct {
	name         string
	files, bytes int
	period       time.Duration // between the starts of two steps; 0: as fast as possible
	overwrites   bool          // the file does not grow, as with filler or a journal
}

// javaBatchBytes is the size of a full batch of Java's producer with records of 1 KiB.
const javaBatchBytes = 15_600

// Java has five requests in flight. Each has at most 64 batches, and one per partition.
var syncLoads = []syncLoad{
	{name: "13a-half-of-the-requests", files: 1, bytes: 5 * javaBatchBytes / 2},
	{name: "13b-single-batches", files: 100, bytes: javaBatchBytes},
	{name: "13b-all-requests", files: 100, bytes: 5 * 64 * javaBatchBytes / 100},
	{name: "18a", files: 1, bytes: javaBatchBytes, period: 1500 * time.Microsecond},
	{name: "11a", files: copies, bytes: 256, period: time.Millisecond, overwrites: true},
}

// BenchmarkBareSyncs shows the limits that the disk and the kernel set, without a server and without a client.
func BenchmarkBareSyncs(b *testing.B) {
	describe()
	for _, load := range syncLoads {
		b.Run(load.name, load.run)
	}
}

func (l syncLoad) run(b *testing.B) {
	steps := min(4000, 256<<20/(l.files*l.bytes))
	files := l.create(b, steps)
	data := make([]byte, l.bytes)
	unix.Sync()
	_, writtenBefore := deviceBytes(b)
	usedBefore := ownProcessorTime(b)
	begin := time.Now()
	var latencies []float64
	for step := range steps {
		due := time.Now()
		if l.period > 0 {
			due = begin.Add(time.Duration(step) * l.period)
			sleepUntil(due)
		}
		must(b, writeAndSync(files, data, int64(step*l.bytes)))
		latencies = append(latencies, millisecondsSince(due))
	}
	bytes := float64(steps * l.files * l.bytes)
	_, written := deviceBytes(b)
	b.ReportMetric(bytes/1e6/time.Since(begin).Seconds(), "MB/s")
	b.ReportMetric(float64((ownProcessorTime(b)-usedBefore).Microseconds())/bytes*1024, "µs/KiB")
	b.ReportMetric((written-writtenBefore)/bytes, "bytes/byte")
	b.ReportMetric(median(latencies), "ms-p50")
	b.ReportMetric(percentile(latencies, 99), "ms-p99")
	b.ReportMetric(0, "ns/op")
}

// create returns files whose blocks are reserved.
func (l syncLoad) create(tb testing.TB, steps int) (files []*os.File) {
	dir := tb.TempDir()
	for i := range l.files {
		file, err := os.Create(fmt.Sprint(dir, "/", i))
		must(tb, err)
		tb.Cleanup(func() { must(tb, file.Close()) })
		must(tb, unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, int64(steps*l.bytes)))
		for step := 0; l.overwrites && step < steps; step++ {
			_, err = file.Write(make([]byte, l.bytes))
			must(tb, err)
		}
		files = append(files, file)
	}
	return files
}

func writeAndSync(files []*os.File, data []byte, at int64) error {
	var all errgroup.Group
	for _, file := range files {
		all.Go(func() error {
			_, err := file.WriteAt(data, at)
			if err != nil {
				return err
			}
			return unix.Fdatasync(int(file.Fd()))
		})
	}
	return all.Wait()
}

func ownProcessorTime(tb testing.TB) time.Duration {
	var own unix.Rusage
	must(tb, unix.Getrusage(unix.RUSAGE_SELF, &own))
	return time.Duration(own.Utime.Nano() + own.Stime.Nano())
}
