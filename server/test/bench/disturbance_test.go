package bench

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// A round is disturbed above either limit. docs/reference/benchmarks.md states these numbers.
const (
	stealPercentMax = 2
	probeMillisMax  = 50
)

// The probe is light, but a stall of more than 100 ms always delays a write beyond probeMillisMax.
const (
	probeBytes    = 4096
	probeInterval = 50 * time.Millisecond
)

// disturbance is what the machine did during a turn.
type disturbance struct {
	stealPercent float64 // of the time of all cores, during which the hypervisor did not run them
	probeMillis  float64 // the longest write of the disk probe, with its fsync
}

// causes returns the figures that exceed their limits.
func (d disturbance) causes() (all []string) {
	if d.stealPercent > stealPercentMax {
		all = append(all, fmt.Sprintf("steal %.1f %%", d.stealPercent))
	}
	if d.probeMillis > probeMillisMax {
		all = append(all, fmt.Sprintf("disk %.0f ms", d.probeMillis))
	}
	return all
}

func (d disturbance) isDisturbed() bool { return len(d.causes()) > 0 }

func (all readings) isDisturbed() bool { return slices.ContainsFunc(all, reading.isDisturbed) }

// disturbedRounds lists the rounds with their causes.
func (all readings) disturbedRounds() string {
	var rounds []string
	for i, s := range all {
		if s.isDisturbed() {
			rounds = append(rounds, fmt.Sprintf("%d: %s", i+1, strings.Join(s.causes(), ", ")))
		}
	}
	if len(rounds) == 0 {
		return "–"
	}
	return strings.Join(rounds, "; ")
}

// coreTicks is the time of all cores since the boot.
type coreTicks struct{ steal, total float64 }

// parseCoreTicks reads the first line of /proc/stat. The time of guests, which follows, is already part of the user time.
func parseCoreTicks(stat string) (coreTicks, error) {
	var user, nice, system, idle, iowait, irq, softirq, steal float64
	if _, err := fmt.Sscanf(stat, "cpu %f %f %f %f %f %f %f %f", &user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal); err != nil {
		return coreTicks{}, fmt.Errorf("parse /proc/stat: %w", err)
	}
	return coreTicks{steal: steal, total: user + nice + system + idle + iowait + irq + softirq + steal}, nil
}

func readCoreTicks(tb testing.TB) coreTicks {
	stat, err := os.ReadFile("/proc/stat")
	must(tb, err)
	ticks, err := parseCoreTicks(string(stat))
	must(tb, err)
	return ticks
}

func (t coreTicks) stealPercentSince(before coreTicks) float64 {
	return 100 * (t.steal - before.steal) / max(t.total-before.total, 1)
}

// diskProbe overwrites one block. Its file does not grow, so its fsync does not wait for the file system's journal.
type diskProbe struct {
	file   *os.File
	block  []byte
	millis []float64 // of each write during watch
}

func newDiskProbe(tb testing.TB) *diskProbe {
	file, err := os.CreateTemp("", "probe")
	must(tb, err)
	p := &diskProbe{file: file, block: make([]byte, probeBytes)}
	must(tb, p.write())
	return p
}

func (p *diskProbe) remove(tb testing.TB) {
	must(tb, errors.Join(p.file.Close(), os.Remove(p.file.Name())))
}

func (p *diskProbe) write() error {
	if _, err := p.file.WriteAt(p.block, 0); err != nil {
		return err
	}
	return unix.Fdatasync(int(p.file.Fd()))
}

// run writes at least once, and then until done is closed.
func (p *diskProbe) run(done <-chan struct{}) error {
	for {
		begin := time.Now()
		if err := p.write(); err != nil {
			return fmt.Errorf("probe the disk: %w", err)
		}
		p.millis = append(p.millis, millisecondsSince(begin))
		select {
		case <-done:
			return nil
		case <-time.After(probeInterval):
		}
	}
}

// watch runs work beside the probe.
func (p *diskProbe) watch(tb testing.TB, work func()) (d disturbance) {
	done := make(chan struct{})
	var prober errgroup.Group
	prober.Go(func() error { return p.run(done) })
	defer func() { // also if work fails the benchmark
		close(done)
		must(tb, prober.Wait())
		d.probeMillis = slices.Max(p.millis)
	}()
	before := readCoreTicks(tb)
	work()
	d.stealPercent = readCoreTicks(tb).stealPercentSince(before)
	return d
}

func (p *diskProbe) writtenBytes() float64 { return float64(len(p.millis) * probeBytes) }

func TestStealIsAShareOfAllCores(t *testing.T) {
	before := coreTicks{steal: 10, total: 1000}
	for _, c := range []struct {
		name, stat string
		want       float64 // -1: an error
	}{
		{"no steal", "cpu  500 0 100 590 0 0 0 10 0 0\ncpu0 1 2 3\n", 0},
		{"every field counts", "cpu  500 10 100 500 40 10 20 20 0 0\n", 5},
		{"guests count once", "cpu  500 10 100 500 40 10 20 20 300 5\n", 5},
		{"no tick has passed", "cpu  990 0 0 0 0 0 0 10 0 0\n", 0},
		{"steal is missing", "cpu  1 2 3 4\ncpu0 1 2 3 4\n", -1},
		{"empty", "", -1},
	} {
		after, err := parseCoreTicks(c.stat)
		if got := after.stealPercentSince(before); (err != nil) != (c.want < 0) || err == nil && got != c.want {
			t.Errorf("%s: got %v, %v; want %v", c.name, got, err, c.want)
		}
	}
}

func TestDisturbedRoundsAreMarkedAndStillCount(t *testing.T) {
	for _, c := range []struct {
		name string
		last disturbance
		want string
	}{
		{"quiet", disturbance{}, "–"},
		{"at both limits", disturbance{stealPercentMax, probeMillisMax}, "–"},
		{"steal", disturbance{8.5, 1}, "3: steal 8.5 %"},
		{"disk", disturbance{0, 138}, "3: disk 138 ms"},
		{"both", disturbance{3, 51}, "3: steal 3.0 %, disk 51 ms"},
	} {
		rounds := readings{{latencies: []float64{2}}, {latencies: []float64{3}}, {latencies: []float64{140}, disturbance: c.last}}
		quiet := readings{{latencies: []float64{1}}}
		r := result{row: selectRows("18b")[0], ours: rounds, theirs: quiet}
		want := "| 3.00 / 1.00 | 140 / 1.00 | 3.00 / 1.00 | 140 / 1.00 | " + c.want + " / – | 18b |"
		if got := percentileTable([]result{r}); !strings.Contains(got, want) {
			t.Errorf("%s: want %q in\n%s", c.name, want, got)
		}
		for _, r := range []result{r, {row: r.row, ours: quiet, theirs: rounds}} {
			if strings.HasSuffix(r.markedRatio(), "‡") != (c.want != "–") {
				t.Errorf("%s: the ratio is %s", c.name, r.markedRatio())
			}
		}
	}
}

func TestDiskProbeMeasuresEvenTheShortestTurn(t *testing.T) {
	probe := newDiskProbe(t)
	defer probe.remove(t)
	if d := probe.watch(t, func() {}); d.probeMillis <= 0 || probe.writtenBytes() < probeBytes {
		t.Errorf("%+v after %v bytes", d, probe.writtenBytes())
	}
}
