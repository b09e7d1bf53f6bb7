package bench

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// turn is the part of one system in a round. It passes the work to be measured to timed, which it calls once.
type turn func(round int, timed func(work func() reading))

// reading is the result of a turn. The load sets the first group of fields.
type reading struct {
	records       int
	valueBytes    int       // of each record; 0 if the load writes none
	latencies     []float64 // in ms
	driverSeconds float64   // processor time of a client outside this process

	rate                  float64 // records per second
	server, client        float64 // processor time per record in µs
	mib                   float64 // memory of the servers at the end
	diskRead, diskWritten float64 // bytes, with the writeback after the turn
	disturbance
}

// processes are children of this process. They stand for their descendants, too.
type processes []int

// started returns the processes that start has started.
func started(start func()) (all processes) {
	before := programs()
	start()
	for pid, p := range programs() {
		if _, old := before[pid]; !old && p.parent == os.Getpid() {
			all = append(all, pid)
		}
	}
	return all
}

// withDescendants returns the ids of the processes, and of all that they have started.
func (p processes) withDescendants() []int {
	all := slices.Clone(p)
	running := programs()
	for i := 0; i < len(all); i++ {
		for pid, child := range running {
			if child.parent == all[i] {
				all = append(all, pid)
			}
		}
	}
	return all
}

// usage returns the processor time so far, and the resident memory. Shared pages count once.
func (p processes) usage(tb testing.TB) (seconds, mib float64) {
	for _, pid := range p.withDescendants() {
		used, err := cpuSeconds(pid)
		if err != nil {
			tb.Fatal(err)
		}
		_, pss, _ := memory(pid) // a process that has ended has none
		seconds, mib = seconds+used, mib+pss
	}
	return seconds, mib
}

// settledLengthMin is the shortest round around which all files are synced. A shorter one is a warm-up, or a test, which
// must not wait for the files of other tests.
const settledLengthMin = 100 * time.Millisecond

// settle syncs all files, and waits until the other programs are idle, but at most for the length of a round. So no
// system pays for the compiler, the replication or the unsynced pages of another.
func settle(length time.Duration) {
	if length < settledLengthMin {
		return
	}
	unix.Sync()
	for end := time.Now().Add(length); time.Now().Before(end); {
		others := watchOthers(os.Getpid())
		if <-time.After(100 * time.Millisecond); others() <= othersMax {
			return
		}
	}
}

// system has the running servers of Trunkline or of a peer. A peer has either log or streams.
type system struct {
	name    string
	log     logServers
	streams streamServers
}

// contender is a system that is ready for a load.
type contender struct {
	processes
	name string
	turn turn
}

func (c contender) measure(tb testing.TB, round int, length time.Duration) (s reading) {
	c.turn(round, func(work func() reading) {
		probe := newDiskProbe(tb)
		defer probe.remove(tb)
		settle(length)
		readBefore, writtenBefore := deviceBytes(tb)
		before, _ := c.usage(tb)
		var own cost
		var err error
		disturbed := probe.watch(tb, func() {
			own, err = clocked(os.Getpid(), func() error { s = work(); return nil })
		})
		after, mib := c.usage(tb)
		if err != nil || s.records == 0 || tb.Failed() {
			tb.Fatalf("%d records, %v", s.records, err)
		}
		if length >= settledLengthMin {
			unix.Sync()
		}
		read, written := deviceBytes(tb)
		n := float64(s.records)
		s.rate = n / own.took.Seconds()
		s.server = (after - before) * 1e6 / n
		s.client = (own.client + s.driverSeconds) * 1e6 / n
		s.mib = mib
		s.diskRead = read - readBefore
		s.diskWritten = max(written-writtenBefore-probe.writtenBytes(), 0)
		s.disturbance = disturbed
	})
	return s
}

// contender prepares the load of a row.
func (r row) contender(tb testing.TB, s system, clients drivers, length time.Duration) contender {
	if ours, ok := s.log.(*trunklineServers); ok && r.sameClient {
		s.log = viaKafka{ours}
	}
	switch {
	case r.onStreams != nil:
		return contender{s.streams.processes, s.name, r.onStreams(tb, s.streams, length)}
	case r.onLog != nil:
		return contender{s.log.running(), s.name, r.onLog(tb, s.log, length)}
	default:
		d := clients.get(tb, r.onDriver.library)
		return contender{s.log.running(), s.name, r.onDriver.prepare(tb, s.log, d, length)}
	}
}

// compare runs a round to warm up, and then count rounds.
func (r row) compare(tb testing.TB, all []contender, count int, length time.Duration) measurement {
	byName := map[string]readings{}
	var diskLimits []float64
	for round := range 1 + count {
		r.runRound(tb, all, round, length).addTo(byName, round)
		if round > 0 {
			diskLimits = append(diskLimits, r.measureDisk(tb, length))
		}
	}
	return measurement{Readings: byName, DiskLimits: diskLimits}
}

// roundReadings are those of one round, by the name of the contender.
type roundReadings map[string]reading

// runRound gives each contender a turn. From round to round, another contender is first.
func (r row) runRound(tb testing.TB, all []contender, round int, length time.Duration) roundReadings {
	got := roundReadings{}
	for i := range all {
		c := all[(round+i)%len(all)]
		got[c.name] = c.measure(tb, round, length)
		fmt.Printf("row %s, round %d, %-15s %v\n", r.id, round, c.name+":", got[c.name])
	}
	return got
}

// addTo appends the readings, except those of round 0, which is the warm-up.
func (got roundReadings) addTo(byName map[string]readings, round int) {
	if round == 0 {
		return
	}
	for name, s := range got {
		byName[name] = append(byName[name], s)
	}
}

func (s reading) String() string {
	text := fmt.Sprintf("%.0f/s; µs per record: servers %.2f, client %.2f; MB: values %.0f, written %.0f, read %.0f",
		s.rate, s.server, s.client, float64(s.records*s.valueBytes)/1e6, s.diskWritten/1e6, s.diskRead/1e6)
	if len(s.latencies) > 0 {
		text += fmt.Sprintf("; ms: p50 %.2f, p99 %.2f", median(s.latencies), percentile(s.latencies, 99))
	}
	text += fmt.Sprintf("; steal %.1f %%, disk probe %.1f ms", s.stealPercent, s.probeMillis)
	if s.isDisturbed() {
		text += "; disturbed"
	}
	return text
}

func millisecondsSince(t time.Time) float64 { return time.Since(t).Seconds() * 1e3 }

// perSecond returns n for each second of length, and at least 1.
func perSecond(n int, length time.Duration) int { return max(int(float64(n)*length.Seconds()), 1) }

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
