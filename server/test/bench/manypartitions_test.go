package bench

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// sendWindow is the number of records that BenchmarkManyPartitions sends before it reads their answers.
const sendWindow = 500

// BenchmarkManyPartitions creates the partitions of -many on three voters. It sends a first and a second record to each
// partition, leaves the cluster idle, kills a broker, and at once sends a third record to each partition. Then it starts that
// broker again, and waits until it leads its partitions. At last it kills and restarts all brokers, and sends a fourth record.
func BenchmarkManyPartitions(b *testing.B) {
	describe()
	c := startVoters(b)
	c.timeStep("s-create", func() {
		c.create(*manyPartitions)
		c.settle()
	})
	c.timeStep("s-first", c.sendToEach)
	c.timeStep("s-second", c.sendToEach)

	settling := c.idleShare(*idleFor)  // the brokers still save the indexes and write times of all partitions
	share := c.idleShare(2 * *idleFor) // Go collects garbage at least every two minutes
	resident := c.residentMiB() / copies
	b.ReportMetric(share, "%-idle-broker")
	b.ReportMetric(resident, "MiB-broker")
	b.Logf("an idle broker uses %.1f %% of a core at first, then %.1f %%, and %.0f MiB", settling, share, resident)

	all := c.brokers
	victim := all[copies-1]
	victim.Kill()
	c.brokers = all[:copies-1]
	c.timeStep("s-after-kill", c.sendToEach)
	c.timeStep("s-rejoin", func() {
		victim.Restart()
		c.brokers = all
		c.settle()
	})
	for _, s := range all {
		s.Kill()
	}
	c.brokers = nil
	c.timeStep("s-after-crash", func() {
		var starts errgroup.Group
		for _, s := range all {
			starts.Go(s.Launch)
		}
		must(b, starts.Wait())
		c.brokers = all
		c.sendToEach()
	})
	b.ReportMetric(0, "ns/op")
}

// idleShare waits, and returns the percentage of a core that a broker has used meanwhile.
func (c *wideCluster) idleShare(period time.Duration) float64 {
	cpu := c.timeStep("", func() { <-time.After(period) })
	return 100 * cpu / period.Seconds() / copies
}

// timeStep reports the duration of a step, unless the unit is empty. It logs and returns the CPU seconds of all brokers.
func (c *wideCluster) timeStep(unit string, step func()) (cpu float64) {
	before := c.processorSeconds()
	begin := time.Now()
	step()
	took := time.Since(begin).Seconds()
	byKind := c.processorSeconds()
	for kind := range byKind {
		byKind[kind] -= before[kind]
		cpu += byKind[kind]
		byKind[kind] = math.Round(byKind[kind])
	}
	if unit != "" {
		c.b.ReportMetric(took, unit)
		c.b.Logf("%s: %.1f, with %.1f CPU seconds: %v", unit, took, cpu, byKind)
	}
	return cpu
}

// sendToEach returns when the first broker has acknowledged one record for each partition, on one connection.
func (c *wideCluster) sendToEach() {
	line := c.brokers[0].Dial()
	defer func() { _ = line.Conn().Close() }()
	deadline := time.Now().Add(settleMax)
	for window := range slices.Chunk(c.partitions, sendWindow) {
		for len(window) > 0 {
			var refusal string
			window, refusal = sendOnce(line, window)
			if refusal != "" && time.Now().After(deadline) {
				c.b.Fatalf("not within %s: %s", settleMax, refusal)
			}
		}
	}
}

// sendOnce sends a record to each partition. It returns the partitions that have refused it, and the last refusal.
func sendOnce(line *harness.Line, partitions []string) (refused []string, refusal string) {
	line.Send("SEND " + strings.Join(partitions, " record\nSEND ") + " record\n")
	for _, to := range partitions {
		if answer := line.Read(); !strings.HasPrefix(answer, "+OK") {
			refused = append(refused, to)
			refusal = answer
		}
	}
	return refused, refusal
}

// residentMiB returns the memory of all brokers and their plugins. Shared pages count once.
func (c *wideCluster) residentMiB() (sum float64) {
	for _, s := range c.brokers {
		pids := s.Plugins()
		pids["core"] = s.PID()
		for _, pid := range pids {
			_, share, err := memory(pid)
			must(c.b, err)
			sum += share
		}
	}
	return sum
}
