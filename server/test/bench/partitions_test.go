package bench

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// BenchmarkIdleCluster reports the percentage of a core that one broker uses without requests, with its plugins.
func BenchmarkIdleCluster(b *testing.B) {
	describe()
	for _, partitions := range []int{0, *manyPartitions} {
		b.Run(fmt.Sprint("partitions=", partitions), func(b *testing.B) {
			c := startWide(b, partitions)
			c.settle()
			<-time.After(2 * idleTime)
			b.Logf("measuring; the first broker is process %d, with the plugins %v", c.brokers[0].PID(), c.brokers[0].Plugins())
			before := c.processorSeconds()
			<-time.After(*idleFor)
			sum := 0.0
			for kind, seconds := range c.processorSeconds() {
				percent := 100 * (seconds - before[kind]) / idleFor.Seconds() / copies
				b.ReportMetric(percent, "%-"+kind)
				sum += percent
			}
			b.ReportMetric(sum, "%-broker")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// processorSeconds returns the time that the processes of all brokers have used, by kind.
func (c *wideCluster) processorSeconds() map[string]float64 {
	all := make(map[string]float64)
	for _, s := range c.brokers {
		pids := s.Plugins()
		pids["core"] = s.PID()
		for kind, pid := range pids {
			seconds, err := cpuSeconds(pid)
			if err != nil {
				c.b.Fatal(err)
			}
			all[kind] += seconds
		}
	}
	return all
}

// BenchmarkCreatePartitions creates the topics of a large cluster one by one. It reports the time until all replicas are
// in sync, and the processor time of the three brokers together. "bare" only creates the same directories durably.
func BenchmarkCreatePartitions(b *testing.B) {
	describe()
	data := b.TempDir() // is removed last, because ext4 creates files slowly after many were deleted
	b.Run("bare", func(b *testing.B) { createBare(b, data) })
	b.Run("cluster", createInCluster)
}

func createInCluster(b *testing.B) {
	c := startWide(b, 0)
	before := c.processorSeconds()
	begin := time.Now()
	c.create(*manyPartitions)
	c.settle()
	b.ReportMetric(time.Since(begin).Seconds(), "s-in-sync")
	for kind, seconds := range c.processorSeconds() {
		b.ReportMetric(seconds-before[kind], "s-"+kind)
	}
	b.ReportMetric(0, "ns/op")
}

func createBare(b *testing.B, parent string) {
	data, err := os.MkdirTemp(parent, "")
	if err != nil {
		b.Fatal(err)
	}
	before, errBefore := cpuSeconds(os.Getpid())
	begin := time.Now()
	for first := 0; first < *manyPartitions; first += *topicPartitions {
		end := min(first+*topicPartitions, *manyPartitions)
		var brokers errgroup.Group
		for id := range copies {
			brokers.Go(func() error { return createBareTopic(filepath.Join(data, fmt.Sprint(id)), first, end) })
		}
		if err := brokers.Wait(); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(time.Since(begin).Seconds(), "s-durable")
	after, errAfter := cpuSeconds(os.Getpid())
	if err := errors.Join(errBefore, errAfter); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(after-before, "s-processor")
	b.ReportMetric(0, "ns/op")
}

// createBareTopic creates the directories [first, end) of one broker, and syncs their parents once.
func createBareTopic(data string, first, end int) error {
	const parallel = 32 // as in a broker
	disk := vfs.OS()
	tmp := filepath.Join(data, "tmp")
	logs := filepath.Join(data, "logs")
	if err := errors.Join(vfs.MakeDirs(disk, tmp), vfs.MakeDirs(disk, logs)); err != nil {
		return err
	}
	var tasks errgroup.Group
	tasks.SetLimit(parallel)
	for id := first; id < end; id++ {
		name := fmt.Sprint(id)
		tasks.Go(func() error { return createBarePartition(disk, filepath.Join(tmp, name), filepath.Join(logs, name)) })
	}
	return errors.Join(tasks.Wait(), disk.SyncDir(logs), disk.SyncDir(tmp))
}

// createBarePartition fills the directory tmp durably, and gives it its final name.
func createBarePartition(disk vfs.FS, tmp, final string) error {
	if err := disk.Mkdir(tmp); err != nil {
		return err
	}
	var files []vfs.File
	for i, size := range []int{44, 8, 0} { // topic id, leader epochs, segment
		f, err := disk.Open(filepath.Join(tmp, fmt.Sprint(i)), vfs.Create)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		if _, err := f.WriteAt(make([]byte, size), 0); err != nil {
			return err
		}
		files = append(files, f)
	}
	for _, f := range files {
		if err := f.Sync(); err != nil {
			return err
		}
	}
	return errors.Join(disk.SyncDir(tmp), disk.Rename(tmp, final))
}
