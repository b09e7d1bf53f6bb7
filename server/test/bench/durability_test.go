package bench

import (
	"flag"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

const mainRows = "1,3,4,6d,11,12a,12c,13a,13b,14a,14b,15b,16b,18a"

var equalList = flag.String("equal", mainRows, "rows that BenchmarkPeers also measures at equal durability; empty: all")

// The contenders whose durability is not their default.
const (
	unsyncedName   = "this, no fsync"
	syncedPeerName = "peer, fsync"
)

var (
	equalColumns = []column{withoutFsync, withFsync}
	columns      = []column{withoutFsync, withFsync, withDefaults}
)

// in returns a result whose ours and theirs are the contenders of a column, and reports whether both have run.
func (r result) in(c column) (_ result, ok bool) {
	switch c {
	case withoutFsync:
		r.ours = r.unsynced
	case withFsync:
		r.theirs = r.syncedPeer
	case withDefaults:
	}
	return r, len(r.ours) > 0 && len(r.theirs) > 0 && r.peer() != idempotent
}

// isClientBound reports whether a load at full speed took more CPU time in the client than in Trunkline.
func (r result) isClientBound() bool {
	return r.kind == byRate && r.ours.median(func(s reading) float64 { return s.client / (s.client + s.server) }) > 0.5
}

// equalRatioMin is the goal for rates at equal durability.
func (r result) equalRatioMin() float64 {
	if r.isClientBound() {
		return 1
	}
	return 1.2
}

// ordered returns the results in the order of the page.
func ordered(results []result) (all []result) {
	for _, c := range chapters(results) {
		all = append(all, c.results...)
	}
	return all
}

// hasAllColumns reports whether the row has also run at equal durability.
func (r result) hasAllColumns() bool { return len(r.unsynced) > 0 && len(r.syncedPeer) > 0 }

// countTable counts the loads of each column in which Trunkline is ahead, level and behind.
func countTable(results []result) string {
	var lines string
	for _, c := range columns {
		var own []result
		for _, r := range results {
			if pair, ok := r.in(c); ok {
				own = append(own, pair)
			}
		}
		if len(own) > 0 {
			lines += tableLine(append([]string{string(c)}, counts(own)...)...)
		}
	}
	return table(lines, "Durability", "Ahead", "Level", "Behind")
}

// durabilityTable has the three columns of the main loads. The figures for the defaults are in the other tables.
func durabilityTable(results []result) string {
	var lines string
	for _, r := range ordered(results) {
		if !r.hasAllColumns() {
			continue
		}
		cells := []string{r.speedName()}
		for _, c := range equalColumns {
			pair, _ := r.in(c)
			cells = append(cells, fmt.Sprintf("%s (%s vs. %s)", pair.markedRatio(), pair.speedText(pair.ours), pair.speedText(pair.theirs)))
		}
		lines += tableLine(append(cells, r.markedRatio(), r.id)...)
	}
	const intro = "Trunkline's figure comes first. Loads with nats.go are compared with JetStream, and all others with Kafka."
	return titled("The main loads at equal durability", intro, table(lines, "Load", string(withoutFsync), string(withFsync), string(withDefaults), "Row"))
}

func TestColumnsShareTheirContenders(t *testing.T) {
	full := madeUp("13b", 100, 200, 0) // 300 without fsync, and 50 for the peer with fsync
	for _, c := range []struct {
		name   string
		result result
		column column
		want   float64 // 0: no ratio
	}{
		{"without fsync", full, withoutFsync, 1.5},
		{"with fsync", full, withFsync, 2},
		{"defaults", full, withDefaults, 0.5},
		{"other load without fsync", madeUp("13c", 100, 200, 0), withoutFsync, 0},
		{"other load with fsync", madeUp("13c", 100, 200, 0), withFsync, 0},
		{"Trunkline beside itself", madeUp("19a", 100, 200, 0), withDefaults, 0},
		{"other build", besideOtherBuild([]result{full})[0], withoutFsync, 0},
	} {
		pair, ok := c.result.in(c.column)
		if ok != (c.want > 0) || ok && pair.ratio() != c.want {
			t.Errorf("%s: got %+v, %v; want the ratio %v", c.name, pair, ok, c.want)
		}
	}
}

func TestGoalIsLowerWhereTheClientUsesMostCPU(t *testing.T) {
	for _, c := range []struct {
		name, id      string
		client        float64 // the server uses 2
		cell, verdict string
	}{
		{"client uses half", "13b", 2, "1.10", "**missed:** both with fsync 1.10, not ≥ 1.2"},
		{"client uses most", "13b", 3, "1.10†", "both with fsync 1.10 ≥ 1"},
		{"fixed rate", "18a", 3, "**0.91**", ""},
	} {
		r := madeUp(c.id, 110, 400, 0)
		r.ours[0].client = c.client
		pair, _ := r.in(withFsync)
		verdicts := r.equalVerdicts()
		if pair.markedRatio() != c.cell || c.verdict == "" && len(verdicts) > 0 || c.verdict != "" && !slices.Contains(verdicts, c.verdict) {
			t.Errorf("%s: got %q and %q", c.name, pair.markedRatio(), verdicts)
		}
	}
}

// TestOnlySyncedContendersCallFsync counts the fsyncs of each broker, while a publisher waits for every acknowledgement.
func TestOnlySyncedContendersCallFsync(t *testing.T) {
	const records = 50
	ours := startTrunkline(t, copies)
	for _, s := range []*trunklineServers{ours, ours.withoutSyncs()} {
		js := s.streams().connect(t, 0)
		for kind, subject := range map[string]string{"topic": newTopic(t, s, 1), "stream": s.streams().create(t, 1)[0]} {
			before := syncCounts(t, s.brokers)
			for range records {
				_, err := js.Publish(t.Context(), subject, nil)
				must(t, err)
			}
			for i, count := range syncCounts(t, s.brokers) {
				if syncs := count - before[i]; (syncs < records/2) != s.unsynced {
					t.Errorf("%s, unsynced %v: broker %d has called fsync %d times for %d records", kind, s.unsynced, i, syncs, records)
				}
			}
		}
	}
}

var syncCountLine = regexp.MustCompile(`(?m)^trunkline_sync_seconds_count (\d+)$`)

func syncCounts(tb testing.TB, brokers []*harness.Server) (counts []int) {
	for _, b := range brokers {
		response, err := http.Get("http://" + b.HTTP + "/metrics")
		must(tb, err)
		text, err := io.ReadAll(response.Body)
		must(tb, err)
		must(tb, response.Body.Close())
		match := syncCountLine.FindSubmatch(text)
		if match == nil {
			tb.Fatalf("the metrics do not count fsyncs:\n%s", text)
		}
		count, err := strconv.Atoi(string(match[1]))
		must(tb, err)
		counts = append(counts, count)
	}
	return counts
}
