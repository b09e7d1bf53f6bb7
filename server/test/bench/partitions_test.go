package bench

import (
	"fmt"
	"testing"
	"time"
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
// in sync, and the processor time of the three brokers together.
func BenchmarkCreatePartitions(b *testing.B) {
	describe()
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
