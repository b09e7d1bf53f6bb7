package bench

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	cloudProducers  = 8
	cloudPartitions = 100
)

// BenchmarkCloudDisk measures a server on a slowDisk, and bare files as the limit. It needs root.
func BenchmarkCloudDisk(b *testing.B) {
	describe()
	b.Setenv("TMPDIR", b.TempDir()) // killed servers leave the directories of their sockets there
	b.Run("file", bareFileOnSlowDisk)
	clients := newDrivers(b)
	for _, l := range []library{java, librdkafka} {
		runOnSlowDisk(b, string(l)+"-keyless", func(b *testing.B, s cloudServer) { s.produce(b, clients.get(b, l), false) })
		runOnSlowDisk(b, string(l)+"-keyed", func(b *testing.B, s cloudServer) { s.produce(b, clients.get(b, l), true) })
	}
	runOnSlowDisk(b, "lone-1", func(b *testing.B, s cloudServer) { s.publishAlone(b, 1) })
	runOnSlowDisk(b, "lone-100", func(b *testing.B, s cloudServer) { s.publishAlone(b, cloudPartitions) })
}

// cloudServer is one broker on a disk of its own.
type cloudServer struct {
	*trunklineServers
	disk slowDisk
}

// runOnSlowDisk runs a load with each build.
func runOnSlowDisk(b *testing.B, name string, load func(*testing.B, cloudServer)) {
	b.Run(name, func(b *testing.B) {
		for _, build := range builds() {
			b.Run(build.name, func(b *testing.B) {
				disk := newSlowDisk(b)
				load(b, cloudServer{build.startOn(b, filepath.Join(disk.root, "data")), disk})
				b.ReportMetric(0, "ns/op")
			})
		}
	})
}

// reportThroughput measures write, which returns the bytes of its values. "share" is their part of the disk's bandwidth.
// "sustained-share" and the other figures include the writeback of the pages that write has left dirty.
func reportThroughput(b *testing.B, disk slowDisk, write func() int) {
	disk.sync(b)
	begin := time.Now()
	bytes := float64(write())
	b.ReportMetric(bytes/time.Since(begin).Seconds()/diskBytesPerSecond, "share")
	usage := disk.sync(b)
	seconds := time.Since(begin).Seconds()
	b.ReportMetric(bytes/seconds/diskBytesPerSecond, "sustained-share")
	b.ReportMetric(float64(usage.Operations)/seconds, "operations/s")
	b.ReportMetric(float64(usage.Flushes)/seconds, "flushes/s")
	b.ReportMetric(float64(usage.Bytes)/bytes, "bytes/byte")
}

func bareFileOnSlowDisk(b *testing.B) {
	disk := newSlowDisk(b)
	mib := perSecond(diskBytesPerSecond>>20, *roundTime)
	for b.Loop() {
		reportThroughput(b, disk, func() int {
			_, err := bareSyncs(disk.root, mib<<20)
			must(b, err)
			return mib << 20
		})
		took, err := bareSmallSync(disk.root, 100)
		must(b, err)
		b.ReportMetric(took, "ms-small-sync")
	}
	b.ReportMetric(0, "ns/op")
}

// produce sends as many bytes as the disk can write in two rounds, after a quarter of that to warm up.
func (s cloudServer) produce(b *testing.B, d *driver, keyed bool) {
	s.create(b, "t", cloudPartitions)
	d.open(b, producerSet{address: s.kafkaAddress(), topic: "t", partitions: cloudPartitions, count: cloudProducers, keyed: keyed})
	records := perSecond(diskBytesPerSecond/driverValueBytes/cloudProducers, 2**roundTime)
	d.send(b, records/4, 0)
	for b.Loop() {
		var sent reading
		before, _ := s.usage(b)
		reportThroughput(b, s.disk, func() int {
			sent = d.send(b, records, 0)
			return sent.records * driverValueBytes
		})
		after, _ := s.usage(b)
		b.ReportMetric((after-before)*1e6/float64(sent.records), "µs-server")
		b.ReportMetric(sent.driverSeconds*1e6/float64(sent.records), "µs-client")
	}
	d.close(b)
}

// publishAlone publishes to the partitions in turn, and waits for each acknowledgement.
func (s cloudServer) publishAlone(b *testing.B, partitions int) {
	s.create(b, "t", partitions)
	line := s.brokers[0].Dial()
	value := strings.Repeat("v", driverValueBytes)
	publish := func(count int) (latencies []float64) {
		for n := range count {
			begin := time.Now()
			answer := line.Ask(fmt.Sprintf("SEND t/%d %s", n%partitions, value))
			latencies = append(latencies, millisecondsSince(begin))
			if !strings.HasPrefix(answer, "+OK") || !strings.HasSuffix(answer, " disk") {
				b.Fatal(answer)
			}
		}
		return latencies
	}
	publish(partitions) // gives each partition its first segment
	count := perSecond(250, *roundTime)
	for b.Loop() {
		s.disk.sync(b)
		latencies := publish(count)
		usage := s.disk.sync(b)
		b.ReportMetric(median(latencies), "ms-p50")
		b.ReportMetric(percentile(latencies, 99), "ms-p99")
		b.ReportMetric(float64(usage.Flushes)/float64(count), "flushes/publish")
		b.ReportMetric(float64(usage.Operations)/float64(count), "operations/publish")
	}
}
