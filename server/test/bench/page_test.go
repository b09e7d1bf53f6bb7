package bench

import (
	"encoding/xml"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	nats "github.com/nats-io/nats-server/v2/server"
	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

const chartName = "benchmarks.svg"

// generatedBy matches the part of a page that a target of make replaces.
func generatedBy(target string) *regexp.Regexp {
	return regexp.MustCompile(`(?s)(<!-- make ` + target + ` writes from here -->\n).*?(<!-- to here -->\n)`)
}

// writePage writes the results and the goals as a page, and the chart beside it.
func writePage(path, run string, results []result) error {
	text := fmt.Sprintf("%s%s\n![The ratio of each load](%s)\n%s\n%s", run, summary(results), chartName, tables(results), goals(results))
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(filepath.Dir(path), chartName), []byte(chart(results)), 0o644)
}

func replaceGenerated(path, target, text string) error {
	old, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	at := generatedBy(target).FindSubmatchIndex(old)
	if at == nil {
		return fmt.Errorf("%s has no place for the results", path)
	}
	return os.WriteFile(path, fmt.Appendf(nil, "%s\n%s\n%s", old[:at[3]], text, old[at[4]:]), 0o644)
}

// describeRun returns the lines about the machine and the programs.
func describeRun(rounds string) string {
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info) // cannot fail
	commit, err := exec.Command("git", "describe", "--always", "--dirty").Output()
	if err != nil {
		commit = []byte("unknown")
	}
	return fmt.Sprintf("Machine: %s, %.0f GiB, %s.\nTrunkline %s, Kafka %s, nats-server %s. Rounds: %s.\n",
		strings.TrimPrefix(machine()[0], "machine: "), float64(info.Totalram)*float64(info.Unit)/(1<<30), fileSystem(os.TempDir()),
		strings.TrimSpace(string(commit)), kafkad.Version, nats.VERSION, rounds)
}

// chart draws the ratios as bars on a logarithmic scale, with a panel for each column. It has a background of its own,
// for light and dark pages.
func chart(results []result) string {
	const width, top, step, firstOne, panel, doubling = 1040, 72, 20, 520, 190, 24
	x := func(column int, ratio float64) float64 {
		return float64(firstOne+column*panel) + doubling*min(max(math.Log2(ratio), -2), 3)
	}
	groups := peerChapters(results)
	bottom := top
	for _, c := range groups {
		bottom += step * (1 + len(c.results))
	}
	var b strings.Builder
	add := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	add(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12" fill="#1f2328">`, width, bottom+28)
	add(`<rect width="%d" height="%d" rx="6" fill="#f6f8fa"/>`, width, bottom+28)
	add(`<text x="12" y="22" font-size="14" font-weight="bold">Speed of Trunkline, divided by that of the other system</text>`)
	add(`<text x="12" y="39">By default, only Trunkline waits for fsync. Blue is ahead, grey is level, and orange is behind.</text>`)
	for i, c := range columns {
		add(`<text x="%.0f" y="%d" font-weight="bold">%s</text>`, x(i, 0.25), top-8, c)
		for _, ratio := range []float64{0.25, 1, 4} {
			add(`<path d="M%.0f %dV%d" stroke="#c5ccd3"/><text x="%.0[1]f" y="%[4]d" text-anchor="middle">%v</text>`,
				x(i, ratio), top, bottom, bottom+16, ratio)
		}
	}
	y := top
	for _, group := range groups {
		add(`<text x="12" y="%d"><tspan font-weight="bold">%s</tspan> (%s)</text>`, y+14, group.title, group.peer)
		y += step
		for _, r := range group.results {
			add(`<text x="24" y="%d">%s</text>`, y+14, strings.ReplaceAll(r.speedName(), "`", ""))
			for i, c := range columns {
				if pair, ok := r.in(c); ok {
					one, end := x(i, 1), x(i, pair.ratio())
					add(`<rect x="%.1f" y="%d" width="%.1f" height="12" fill="%s"/>`, min(one, end), y+4, math.Abs(end-one), pair.barColor())
					add(`<text x="%.0f" y="%d">%.2f</text>`, x(i, 8)+6, y+14, pair.ratio())
				}
			}
			y += step
		}
	}
	add(`</svg>`)
	return b.String()
}

func (r result) barColor() string {
	switch {
	case r.isLevel():
		return "#8c959f"
	case r.isBehind():
		return "#e8830c"
	}
	return "#2f7ed8"
}

// madeUp returns a result whose figures serve as both rates and latencies.
func madeUp(id string, ours, theirs, diskLimit float64) result {
	one := func(v float64) readings {
		return readings{{records: 1, valueBytes: 1024, diskWritten: 3072, rate: v, latencies: []float64{v}, server: 2, mib: 30}}
	}
	r := result{row: selectRows(id)[0], ours: one(ours), theirs: one(theirs), other: one(ours / 2), diskLimits: []float64{diskLimit}}
	if r.isIn(mainRows) {
		r.unsynced = one(3 * ours)
		r.syncedPeer = one(theirs / 4)
	}
	if r.hasBare {
		r.chooseBareMode(map[string]readings{"bare files": one(ours), "bare journal": one(2 * ours), "bare direct": one(ours / 2)})
	}
	return r
}

// With -artifacts, this test keeps its page.
func TestPageOfAFullRunHasEveryRow(t *testing.T) {
	var results []result
	for i, r := range rows {
		results = append(results, madeUp(r.id, float64(700+i%5*150), 1000, 1))
	}
	path := filepath.Join(t.ArtifactDir(), "page.md")
	must(t, writePage(path, "These results are made up.\n", results))
	page, err := os.ReadFile(path)
	must(t, err)
	for _, text := range []string{string(page), otherBuildTables(results)} {
		for _, r := range results {
			if strings.Count(text, ") | "+r.id+" |") != 1 {
				t.Errorf("row %s is not in exactly one table of speeds", r.id)
			}
		}
	}
	for _, c := range chapters(results) {
		for _, r := range c.results {
			if r.peer() != c.peer {
				t.Errorf("row %s is in a table for %s", r.id, c.peer)
			}
		}
	}
}

func TestPageMarksMissedGoals(t *testing.T) {
	path := filepath.Join(t.TempDir(), "page.md")
	for _, c := range []struct {
		result
		want string
	}{
		{madeUp("1", 1200, 1000, 0), "3 servers | 1.20 k/s | 1.00 k/s | 1.20 (1.20 to 1.20) | 1 |"},
		{madeUp("1", 1200, 1000, 0), "| 2.00 / 2.00 | 30 / 30 | 1.00 / 1.00 | 1 |"},
		{madeUp("1", 1200, 1000, 0), "| 1 | ratio to the other build 2.00 ≥ 1.3;"},
		{besideOtherBuild([]result{madeUp("1", 1200, 1000, 0)})[0], "| 1.20 k/s | 600/s | 2.00 "},
		{madeUp("3", 109, 100, 0), "| JetStream | 1 load (1.09) | – | – |"},
		{madeUp("3", 108, 100, 0), "| JetStream | – | 1 load (1.08) | – |"},
		{madeUp("3", 92, 100, 0), "| JetStream | – | 1 load (0.92) | – |"},
		{madeUp("3", 91, 100, 0), "| JetStream | – | – | 1 load (0.91) |"},
		{madeUp("13a", 100, 400, 0), "| Java: 1 partition | **0.75** (300/s vs. 400/s) | 1.00 (100/s vs. 100/s) | **0.25** | 13a |"},
		{madeUp("11b", 1, 24, 0), "3 servers, both with fsync | 1.00 / 6.00 |"},
		{madeUp("13a", 100, 100, 0), "| 100/s | 200/s (journal) | 0.50 | 13a |"},
		{madeUp("13a", 100, 100, 0), "**missed:** share of the bare server 0.50, not ≥ 0.95;"},
		{madeUp("2", 2e6, 1e6, 0), "| 2 | **missed:** ratio 2.00, not ≥ 2.5 |"},
		{madeUp("4", 0.6, 0.5, 0.2), "| 0.60 ms | 0.50 ms | **0.83** (0.83 to 0.83) |"},
		{madeUp("4", 0.6, 0.5, 0.2), "| 4 | 0.60 ms ≤ 0.70 ms |"},
		{madeUp("5a", 460e3, 900e3, 512), "| 460 k/s ≥ 450 k/s |"},
		{madeUp("5a", 440e3, 300e3, 512), "| ratio 1.47 ≥ 1.2 |"},
		{madeUp("5a", 440e3, 900e3, 512), "| **missed:** 440 k/s, not ≥ 450 k/s |"},
		{madeUp("11a", 0.8, 0.5, 0.2), "| **missed:** 0.80 ms, not ≤ 0.70 ms |"},
		{madeUp("11b", 1, 25, 0), "3 servers | 1.00 / 25.0 | 1.00 / 25.0 | 1.00 / 25.0 | 1.00 / 25.0 | – / – | 11b |"},
		{madeUp("12a", 2, 1, 0), "≥ 1; **missed:** CPU 1.00, not ≤ 0.7; **missed:** memory 1.00, not ≤ 0.25;"},
		{madeUp("13f", 2, 1, 0), "**missed:** disk 3.00, not ≤ 1.2 |"},
		{madeUp("16c", 2, 1, 0), "| 16c | disk 1.00 ≤ 1.2 |"},
		{madeUp("18a", 6, 5, 0), "| 18a | 6.00 ms ≤ 7.00 ms |"},
	} {
		must(t, writePage(path, describeRun("1 of 1s"), []result{c.result}))
		page, _ := os.ReadFile(path)
		if !strings.Contains(string(page), c.want) {
			t.Errorf("want %q in\n%s", c.want, page)
		}
		svg, _ := os.ReadFile(filepath.Join(filepath.Dir(path), chartName))
		if err := xml.Unmarshal(svg, new(struct{})); err != nil || !strings.Contains(string(svg), c.barColor()) {
			t.Errorf("row %s: %v\n%s", c.id, err, svg)
		}
	}
}

func TestReplaceGeneratedRefusesAPageWithoutMarks(t *testing.T) {
	path := filepath.Join(t.TempDir(), "page.md")
	must(t, os.WriteFile(path, nil, 0o644))
	if replaceGenerated(path, headlineTarget, "") == nil {
		t.Error("a page without the marks was written")
	}
}
