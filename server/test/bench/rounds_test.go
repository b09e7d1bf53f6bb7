package bench

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

var (
	roundTime  = flag.Duration("round", 2*time.Second, "about how long each system runs in a round of BenchmarkPeers")
	roundCount = flag.Int("rounds", 5, "rounds of each row of BenchmarkPeers, after one to warm up")
	rowList    = flag.String("rows", "", "rows of BenchmarkPeers, such as 2,5,6a; empty: all")
	pagePath   = flag.String("page", "", "page into which BenchmarkPeers writes the results, if it runs all rows")
)

// turn is the part of one system in a round. It passes the work to be measured to timed, which it calls once.
type turn func(round int, timed func(work func() reading))

// reading is the result of a turn. The load sets the first three fields.
type reading struct {
	records       int
	latencies     []float64 // in ms
	driverSeconds float64   // processor time of a client outside this process

	rate           float64 // records per second
	server, client float64 // processor time per record in µs
	mib            float64 // memory of the servers at the end
}

// result has the readings of a row, by round.
type result struct {
	row
	ours, theirs []reading
	bare         []float64 // of the disk alone: MB/s for byRateOrDisk, ms for byLatency
	cold         bool      // see kafkaServers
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

// usage returns the processor time so far, and the resident memory. Shared pages count once.
func (p processes) usage(tb testing.TB) (seconds, mib float64) {
	for all, running := slices.Clone(p), programs(); len(all) > 0; all = all[1:] {
		for pid, child := range running {
			if child.parent == all[0] {
				all = append(all, pid)
			}
		}
		used, err := cpuSeconds(all[0])
		if err != nil {
			tb.Fatal(err)
		}
		_, pss, _ := memory(all[0]) // a process that has ended has none
		seconds, mib = seconds+used, mib+pss
	}
	return seconds, mib
}

// settle syncs all files, and waits until the other programs are idle, but at most for the length of a round. So no
// system pays for the compiler, the replication or the unsynced pages of another.
func settle(length time.Duration) {
	if length < 100*time.Millisecond {
		return // a warm-up, or a test, which must not wait for the files of other tests
	}
	unix.Sync()
	for end := time.Now().Add(length); time.Now().Before(end); {
		others := watchOthers(os.Getpid())
		if <-time.After(100 * time.Millisecond); others() <= othersMax {
			return
		}
	}
}

// contender is a system that is ready for a load.
type contender struct {
	processes
	turn turn
}

func (c contender) measure(tb testing.TB, round int, length time.Duration) (s reading) {
	c.turn(round, func(work func() reading) {
		settle(length)
		before, _ := c.usage(tb)
		own, err := clocked(os.Getpid(), func() error { s = work(); return nil })
		after, mib := c.usage(tb)
		if err != nil || s.records == 0 || tb.Failed() {
			tb.Fatalf("%d records, %v", s.records, err)
		}
		n := float64(s.records)
		s.rate, s.server, s.client, s.mib = n/own.took.Seconds(), (after-before)*1e6/n, own.client*1e6/n, mib
	})
	return s
}

// contender prepares the load of a row. streams is used if the row needs streams, and otherwise log.
func (r row) contender(tb testing.TB, log logServers, streams streamServers, length time.Duration) contender {
	if ours, ok := log.(*trunklineServers); ok && r.kind == bySameClient {
		log = viaKafka{ours}
	}
	if r.onLog != nil {
		return contender{log.running(), r.onLog(tb, log, length)}
	}
	return contender{streams.processes, r.onStreams(tb, streams, length)}
}

// compare runs a round to warm up, and then count rounds. The systems take turns to be first.
func (r row) compare(tb testing.TB, both [2]contender, count int, length time.Duration) result {
	all := result{row: r}
	for round := range 1 + count {
		var s [2]reading
		for _, i := range []int{round % 2, 1 - round%2} {
			s[i] = both[i].measure(tb, round, length)
		}
		if round > 0 {
			all.ours, all.theirs = append(all.ours, s[0]), append(all.theirs, s[1])
			all.bare = append(all.bare, r.measureDisk(tb, length))
		}
		fmt.Printf("row %s, round %d: Trunkline %v; %s %v\n", r.id, round, s[0], r.peer(), s[1])
	}
	return all
}

func (s reading) String() string {
	return fmt.Sprintf("%.0f/s, µs per record: servers %.2f, client %.2f", s.rate, s.server, s.client)
}

// measureDisk returns the limit of the disk on which the row's goal depends, or 0.
func (r row) measureDisk(tb testing.TB, length time.Duration) (limit float64) {
	var err error
	switch r.kind {
	case byRateOrDisk:
		settle(length)
		limit, err = bareSyncs(tb.TempDir(), perSecond(256<<20, length))
	case byLatency:
		settle(length)
		limit, err = bareSmallSync(tb.TempDir(), perSecond(500, length))
	}
	if err != nil {
		tb.Fatal(err)
	}
	return limit
}

// bareSmallSync returns the median time in ms to write 256 bytes and sync them. The file does not grow meanwhile.
func bareSmallSync(dir string, count int) (float64, error) {
	file, err := os.CreateTemp(dir, "bare")
	if err != nil {
		return 0, err
	}
	defer func() { _ = file.Close() }()
	piece, took := []byte(strings.Repeat("v", 256)), make([]float64, count)
	for i := 0; i < count && err == nil; i++ {
		_, err = file.Write(piece)
	}
	for i := 0; i < count && err == nil; i++ {
		begin := time.Now()
		if _, err = file.WriteAt(piece, int64(i*len(piece))); err == nil {
			err = unix.Fdatasync(int(file.Fd()))
		}
		took[i] = millisecondsSince(begin)
	}
	return median(took), err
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

// BenchmarkPeers is make bench-peers. docs/benchmarks.md describes the method.
func BenchmarkPeers(b *testing.B) {
	describe()
	chosen := slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return !r.isIn(*rowList) })
	if len(chosen) == 0 || *roundCount < 1 || *roundTime <= 0 {
		b.Fatalf("-rows %q selects nothing, or there is no round", *rowList)
	}
	b.Setenv("TMPDIR", b.TempDir()) // killed servers leave the directories of their sockets there
	results := make([]result, len(chosen))
	for _, servers := range []int{copies, 1} {
		for _, peer := range []string{"JetStream", "Kafka"} {
			isMine := func(r row) bool { return r.servers == servers && r.peer() == peer }
			if slices.ContainsFunc(chosen, isMine) {
				b.Run(fmt.Sprint(servers, peer), func(b *testing.B) { runRows(b, chosen, isMine, results) })
			}
		}
	}
	if slices.ContainsFunc(results, func(r result) bool { return r.ours == nil }) {
		b.Fatal("a row has no result")
	}
	fmt.Print("\n", tables(results), "\n", goals(results))
	if *pagePath != "" && *rowList == "" {
		must(b, writePage(*pagePath, describeRun(*roundCount, *roundTime), results))
		must(b, replaceGenerated("README.md", goals(results)))
	}
}

// runRows measures rows that have the same peer and number of servers. Each row gets new servers, except that Kafka keeps
// running: a restart would discard the code that the JVM has compiled.
func runRows(b *testing.B, chosen []row, isMine func(row) bool, results []result) {
	var kafka *kafkaServers
	for i, r := range chosen {
		if !isMine(r) || b.Failed() {
			continue
		}
		if r.onLog != nil && kafka == nil {
			kafka = startKafka(b, r.servers)
			kafka.warmUp(b, time.Duration(*roundCount)**roundTime)
		}
		b.Run(r.id, func(b *testing.B) {
			var nats streamServers
			if r.onStreams != nil {
				nats = startJetStream(b, r.servers)
			}
			ours := startTrunkline(b, r.servers)
			both := [2]contender{r.contender(b, ours, ours.streams(), *roundTime), r.contender(b, kafka, nats, *roundTime)}
			for b.Loop() {
				results[i] = r.compare(b, both, *roundCount, *roundTime)
				results[i].cold = kafka != nil && kafka.cold
			}
		})
	}
}

// TestEveryLoadIsMeasurable leaves out Kafka and clusters of nats-server, which take long to start.
func TestEveryLoadIsMeasurable(t *testing.T) {
	const length = 5 * time.Millisecond
	ours, nats := startTrunkline(t, copies), startJetStream(t, 1)
	for _, r := range rows {
		if !r.isIn("2,3,4,5a,6c,7,9b,10c,11,12b") { // the others differ only in numbers
			continue
		}
		all := []contender{r.contender(t, ours, ours.streams(), length)}
		if r.onStreams != nil {
			all = append(all, r.contender(t, nil, nats, length))
		}
		for _, c := range all {
			if s := c.measure(t, 1, length); s.rate <= 0 || s.mib < 1 || r.kind >= byLatency && len(s.latencies) != s.records {
				t.Errorf("row %s: %v, %v MiB, %d latencies", r.id, s, s.mib, len(s.latencies))
			}
		}
		if bare := r.measureDisk(t, length); (bare > 0) != r.isIn("4,5") {
			t.Errorf("row %s: the limit of the disk is %v", r.id, bare)
		}
	}
}
