package bench

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/buildinfo"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

var (
	timeLimit  = flag.Duration("limit", 2*time.Hour, "longest time that BenchmarkHeadline runs")
	readmePath = flag.String("readme", "", "README into which BenchmarkHeadline writes the results, if it runs all loads with full rounds")
)

const (
	headlineTarget = "bench-headline"
	fullRoundMin   = 5 * time.Second // results of shorter rounds are only printed
	cloudSuffix    = "-cloud"
)

// headline is a load of BenchmarkHeadline on one kind of disk.
type headline struct {
	row
	columns []column
}

var onlyDefaults = []column{withDefaults}

// readmeRows are the headline loads that the README shows too.
const readmeRows = "22a,22b,3,4,11a,13b,14b,15b"

// headlines are the loads of the manual. Like readmeRows, they are chosen before a run, and include loads in which
// Trunkline is slower. Never replace a load because of its result.
var headlines = withCloudRuns([]headline{
	{row{id: "22a", load: "nats.go: request and reply", servers: 1, isLive: true, onStreams: requestAndReply}, onlyDefaults},
	{row{id: "22b", load: "nats.go: live subject, 1 subscriber", servers: 1, isLive: true, onStreams: fanOut(1)}, onlyDefaults},
	{row{id: "22c", load: "nats.go: live subject, 50 subscribers", servers: 1, isLive: true, onStreams: fanOut(50)}, onlyDefaults},
	{row{id: "22d", load: "nats.go: live subject, 1 subscriber", servers: 2, isLive: true, onStreams: fanOut(1)}, onlyDefaults},
	{headlineRow("3"), columns},
	{headlineRow("4"), columns},
	{headlineRow("11a"), onlyDefaults},
	{headlineRow("12a"), columns},
	{headlineRow("13b"), columns},
	{headlineRow("13d"), []column{withDefaults, withoutFsync}},
	{headlineRow("14b"), columns},
	{headlineRow("15b"), columns},
	{headlineRow("16a"), []column{withDefaults, withoutFsync}},
	{headlineRow("18b"), onlyDefaults}, // its rounds are twice as long, and its reader would use up the cloud disk's bandwidth
})

// headlineRow returns a row of BenchmarkPeers for many long rounds.
func headlineRow(id string) row {
	r := selectRows(id)[0]
	if r.onDriver != nil && !r.onDriver.steady {
		load := *r.onDriver
		load.topicPerTurn = true
		r.onDriver = &load
	}
	if r.onStreams != nil {
		r.onStreams = viaEachServer(r.onStreams)
	}
	return r
}

// viaEachServer divides a turn among connections to all servers. Otherwise a round could compare a client of one system's
// leader with a client whose publishes the other system must forward.
func viaEachServer(load func(testing.TB, streamServers, time.Duration) turn) func(testing.TB, streamServers, time.Duration) turn {
	return func(tb testing.TB, s streamServers, length time.Duration) turn {
		part := load(tb, s, length/time.Duration(len(s.addresses)))
		return func(_ int, timed func(func() reading)) {
			timed(func() (sum reading) {
				for server := range s.addresses {
					part(server, func(work func() reading) {
						r := work()
						sum.records += r.records
						sum.valueBytes = r.valueBytes
						sum.latencies = append(sum.latencies, r.latencies...)
					})
				}
				return sum
			})
		}
	}
}

// withCloudRuns adds a run on the cloud disk after each load in which both systems wait for fsync.
func withCloudRuns(loads []headline) (all []headline) {
	for _, h := range loads {
		all = append(all, h)
		if slices.Contains(h.columns, withFsync) {
			h.id += cloudSuffix
			h.columns = []column{onCloudDisk}
			all = append(all, h)
		}
	}
	return all
}

// selectHeadlines returns the loads in a list such as "4,4-cloud,22". An empty list selects all.
func selectHeadlines(list string) ([]headline, error) {
	for id := range strings.SplitSeq(list, ",") {
		if !slices.ContainsFunc(headlines, func(h headline) bool { return h.isIn(id) }) {
			return nil, fmt.Errorf("%s is not a headline load", id)
		}
	}
	return slices.DeleteFunc(slices.Clone(headlines), func(h headline) bool { return !h.isIn(list) }), nil
}

// headlineRun is a run of BenchmarkHeadline.
type headlineRun struct {
	comparison
	lastStart time.Time // no step begins after this time, so that the run ends within its limit
}

// BenchmarkHeadline is make bench-headline. docs/reference/benchmarks.md describes the method.
func BenchmarkHeadline(b *testing.B) {
	describe()
	longestStep := 36 * *roundTime // starting Kafka, or preparing a load and running a round
	lastStart := time.Now().Add(*timeLimit - longestStep)
	chosen, err := selectHeadlines(*rowList)
	must(b, err)
	var chosenRows []row
	for _, h := range chosen {
		chosenRows = append(chosenRows, h.row)
	}
	rounds := fmt.Sprintf("%d to %d of %v", roundsMin, roundsMax, *roundTime)
	run := headlineRun{newComparison(b, rounds, fmt.Sprint(headlineTarget, " -round=", *roundTime), chosenRows), lastStart}
	for _, group := range run.missingGroups(chosen) {
		if run.hasTime() {
			b.Run(group[0].groupName(), func(b *testing.B) { run.runGroup(b, group) })
		}
	}
	results := newReport(chosen, run.saved.Rows)
	fmt.Print("\n", run.saved.Description, results.details())
	readme, err := results.readme(buildinfo.Version(""))
	if err != nil {
		b.Fatalf("the run is incomplete, because a load failed or the time ran out: %v; with -results, the same command measures only these", err)
	}
	if *readmePath == "" || *pagePath == "" || *rowList != "" || *roundTime < fullRoundMin {
		fmt.Printf("\nNo page was written. That needs -readme, -page, all loads, and rounds of at least %v.\n", fullRoundMin)
		return
	}
	must(b, replaceGenerated(*pagePath, headlineTarget, run.saved.Description+results.details()))
	must(b, replaceGenerated(*readmePath, headlineTarget, readme))
}

func (run headlineRun) hasTime() bool { return time.Now().Before(run.lastStart) }

func (h headline) isOnCloudDisk() bool { return slices.Contains(h.columns, onCloudDisk) }

// groupName is the same for loads that can share their site.
func (h headline) groupName() string {
	name := fmt.Sprint(h.servers, h.peer())
	if h.isOnCloudDisk() {
		name += cloudSuffix
	}
	return name
}

// missingGroups returns the loads that have no measurement, by their groupName.
func (run headlineRun) missingGroups(chosen []headline) (groups [][]headline) {
	for _, h := range chosen {
		if _, ok := run.saved.Rows[h.id]; ok {
			continue
		}
		i := slices.IndexFunc(groups, func(group []headline) bool { return group[0].groupName() == h.groupName() })
		if i < 0 {
			groups = append(groups, []headline{h})
		} else {
			groups[i] = append(groups[i], h)
		}
	}
	return groups
}

// site is what the loads of a group share.
type site struct {
	kafka *kafkaServers // nil if the peer is nats-server
	disks []slowDisk    // one for each server of a system; nil: all use the machine's disk
}

// newDirs returns the data directories for the n servers of a system.
func (s site) newDirs(tb testing.TB, n int) (dirs []string) {
	if s.disks == nil {
		return tempDirs(tb, n)
	}
	for _, d := range s.disks {
		dirs = append(dirs, d.newDir(tb))
	}
	return dirs
}

func (run headlineRun) runGroup(b *testing.B, group []headline) {
	var at site
	first := group[0]
	if first.isOnCloudDisk() {
		for range first.servers {
			at.disks = append(at.disks, newSlowDisk(b))
		}
	}
	if first.peer() == "Kafka" {
		at.kafka = startKafkaOn(b, at.newDirs(b, first.servers))
		limit := time.Duration(24+24*first.servers) * *roundTime // 4 or 8 minutes with full rounds
		if first.isOnCloudDisk() {
			at.kafka = at.kafka.withSyncs() // otherwise the warm-up would mostly wait for the writeback
			limit /= 2
		}
		at.kafka.warmUpLimit = min(limit, time.Until(run.lastStart))
		at.kafka.warmUp(b, run.drivers.get(b, java), roundsMin**roundTime)
	}
	for _, h := range group {
		if run.hasTime() {
			b.Run(h.id, func(b *testing.B) { run.runLoad(b, h, at) })
		}
	}
}

// runLoad runs a round to warm up, and then rounds until each ratio is final. It saves nothing if the time runs out before.
func (run headlineRun) runLoad(b *testing.B, h headline, at site) {
	all := h.contenders(b, at, run.drivers, *roundTime)
	probeDir := at.newDirs(b, 1)[0]
	m := measurement{Readings: map[string]readings{}, PeerCold: at.kafka != nil && at.kafka.cold}
	for round := 0; len(all) > 0; round++ {
		if !run.hasTime() {
			b.Fatalf("the limit of %v leaves no time for round %d", *timeLimit, round)
		}
		h.runRound(b, all, round, *roundTime).addTo(m.Readings, round)
		settle(*roundTime)
		syncMillis, err := bareSmallSync(probeDir, 100)
		must(b, err)
		m.DiskLimits = append(m.DiskLimits, syncMillis)
		needed := h.neededContenders(m)
		all = slices.DeleteFunc(all, func(c contender) bool { return !slices.Contains(needed, c.name) })
	}
	run.saved.Rows[h.id] = m
	must(b, run.saved.save(*savedPath))
	b.ReportMetric(0, "ns/op")
}

// contenders starts the systems of all columns, and prepares the load for each.
func (h headline) contenders(tb testing.TB, at site, clients drivers, length time.Duration) (all []contender) {
	ours := thisBuild.startWith(tb, at.newDirs(tb, h.servers), func(_ int, broker *harness.Server) {
		if h.isLive {
			broker.Flags = []string{"--nats"} // as in a system that has replaced nats-server
		}
	})
	for _, name := range h.neededContenders(measurement{}) {
		var s system
		switch name {
		case thisName:
			s = system{name, ours, ours.streams()}
		case unsyncedName:
			s = system{name, ours.withoutSyncs(), ours.withoutSyncs().streams()}
		case syncedPeerName:
			s = h.syncingPeer(tb, at)
		default:
			s = h.defaultPeer(tb, at.kafka)
		}
		all = append(all, h.contender(tb, s, clients, length))
	}
	return all
}

// neededContenders returns the names of the contenders whose ratios need another round.
func (h headline) neededContenders(m measurement) []string {
	needed := map[string]bool{}
	for _, c := range h.columns {
		if _, isFinal := h.finding(m, c); !isFinal {
			ours, theirs := h.contenderNames(c)
			needed[ours] = true
			needed[theirs] = true
		}
	}
	return slices.Sorted(maps.Keys(needed))
}

func (h headline) contenderNames(c column) (ours, theirs string) {
	switch c {
	case withoutFsync:
		return unsyncedName, h.peer()
	case withDefaults:
		return thisName, h.peer()
	}
	return thisName, syncedPeerName
}

// finding returns the result in a column, or false if that needs another round.
func (h headline) finding(m measurement, c column) (finding, bool) {
	ourName, theirName := h.contenderNames(c)
	ours := m.Readings[ourName]
	theirs := m.Readings[theirName]
	var ratios []float64
	for i := range min(len(ours), len(theirs)) {
		ratios = append(ratios, h.speed(ours[i:i+1])/h.speed(theirs[i:i+1]))
	}
	e, isFinal := finalEstimate(ratios)
	if !isFinal {
		return finding{}, false
	}
	counted := result{row: h.row, ours: ours[:e.rounds], theirs: theirs[:e.rounds]}
	return finding{estimate: e, id: h.id, load: counted.speedName(), peer: h.peer(), column: c,
		ours: h.meanText(counted.ours), theirs: h.meanText(counted.theirs), marks: counted.marks(), isPeerCold: m.PeerCold,
		isDetail: !slices.Contains(strings.Split(readmeRows, ","), strings.TrimSuffix(h.id, cloudSuffix))}, true
}

// meanText returns the geometric mean of the rounds, so that the figures of two systems agree with their ratio.
func (h headline) meanText(all readings) string {
	var speeds []float64
	for i := range all {
		speeds = append(speeds, h.speed(all[i:i+1]))
	}
	if h.kind == byRate {
		return rateText(geometricMean(speeds))
	}
	return figure(1/geometricMean(speeds)) + " ms"
}

func newReport(chosen []headline, measured map[string]measurement) (r report) {
	var syncs, cloudSyncs []float64
	for _, h := range chosen {
		m := measured[h.id]
		if len(h.neededContenders(m)) > 0 {
			r.missing = append(r.missing, h.id)
			continue
		}
		for _, c := range h.columns {
			f, _ := h.finding(m, c)
			r.findings = append(r.findings, f)
		}
		if h.isOnCloudDisk() {
			cloudSyncs = append(cloudSyncs, m.DiskLimits...)
		} else {
			syncs = append(syncs, m.DiskLimits...)
		}
	}
	if syncs != nil {
		r.syncMillis = median(syncs)
	}
	if cloudSyncs != nil {
		r.cloudSyncMillis = median(cloudSyncs)
	}
	return r
}

// madeUpRounds returns readings whose figures serve as both rates and latencies.
func madeUpRounds(figures ...float64) (all readings) {
	for _, v := range figures {
		all = append(all, reading{rate: v, latencies: []float64{v}})
	}
	return all
}

func TestSelectHeadlinesRejectsOtherRows(t *testing.T) {
	for list, want := range map[string]string{"22,4": "22a 22b 22c 22d 4", "4-cloud": "4-cloud", "4,13a": "", "18b-cloud": ""} {
		chosen, err := selectHeadlines(list)
		var ids []string
		for _, h := range chosen {
			ids = append(ids, h.id)
		}
		if got := strings.Join(ids, " "); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v", list, got, err)
		}
	}
}

func TestContenderRunsUntilAllItsRatiosAreFinal(t *testing.T) {
	h := headline{headlineRow("13b"), columns}
	for noisy, want := range map[string][]string{
		"":             nil,
		unsyncedName:   {"Kafka", unsyncedName},
		syncedPeerName: {syncedPeerName, thisName},
		thisName:       {"Kafka", syncedPeerName, thisName},
	} {
		m := measurement{Readings: map[string]readings{}}
		for _, name := range h.neededContenders(measurement{}) {
			m.Readings[name] = madeUpRounds(1, 1, 1)
		}
		m.Readings[noisy] = madeUpRounds(1, 2, 3)
		if got := h.neededContenders(m); !slices.Equal(got, want) {
			t.Errorf("noise in %q: got %q, want %q", noisy, got, want)
		}
		if missing := newReport([]headline{h}, map[string]measurement{h.id: m}).missing; (missing == nil) != (want == nil) {
			t.Errorf("noise in %q: the report misses %q", noisy, missing)
		}
	}
}

func TestHeadlineRunReplacesOnlyItsOwnResults(t *testing.T) {
	measured := map[string]measurement{}
	for _, h := range headlines {
		byName := map[string]readings{thisName: madeUpRounds(8, 8, 8), unsyncedName: madeUpRounds(16, 16, 16),
			h.peer(): madeUpRounds(4, 4, 4), syncedPeerName: madeUpRounds(2, 2, 2)}
		measured[h.id] = measurement{Readings: byName, DiskLimits: []float64{map[bool]float64{false: 0.1, true: 2}[h.isOnCloudDisk()]}}
	}
	results := newReport(headlines, measured)
	loads := len(slices.CompactFunc(results.inReadme().findings, func(a, b finding) bool { return a.load == b.load }))
	if loads != 8 || results.syncMillis != 0.1 || results.cloudSyncMillis != 2 {
		t.Errorf("%d loads, and fsyncs of %v and %v ms", loads, results.syncMillis, results.cloudSyncMillis)
	}
	readme, err := results.readme(buildinfo.Version(""))
	must(t, err)
	for _, c := range []struct{ source, text, want string }{
		{"README.md", readme, "3 servers, median | JetStream | **0.5** | "},
		{"docs/reference/benchmarks.md", results.details(), "| Both with their defaults | 8.00 ms | 4.00 ms | **0.5** | 0.50 (0.50 to 0.50) | 3 | 4 |"},
	} {
		old, err := os.ReadFile(filepath.Join("../../..", c.source))
		must(t, err)
		path := filepath.Join(t.TempDir(), "page.md")
		must(t, os.WriteFile(path, old, 0o644))
		must(t, replaceGenerated(path, headlineTarget, c.text))
		page, err := os.ReadFile(path)
		must(t, err)
		own := generatedBy(headlineTarget)
		keepsTheRest := string(own.ReplaceAll(page, nil)) == string(own.ReplaceAll(old, nil))
		if !strings.Contains(string(page), c.want) || !keepsTheRest {
			t.Errorf("%s: want %q and the old text in\n%s", c.source, c.want, page)
		}
	}
}
