package bench

import (
	"encoding/xml"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	nats "github.com/nats-io/nats-server/v2/server"
	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

const chartName = "benchmarks.svg"

// generated matches the part of the page that writePage replaces.
var generated = regexp.MustCompile(`(?s)(<!-- make bench-peers writes from here -->\n).*(<!-- to here -->\n)`)

// writePage replaces the results in a page, and the chart beside it.
func writePage(path, run string, results []result) error {
	text := fmt.Sprintf("%s\n%s\n![The ratios of both tables](%s)\n", run, tables(results), chartName)
	if err := replaceGenerated(path, text); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(filepath.Dir(path), chartName), []byte(chart(results)), 0o644)
}

func replaceGenerated(path, text string) error {
	old, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	at := generated.FindSubmatchIndex(old)
	if at == nil {
		return fmt.Errorf("%s has no place for the results", path)
	}
	return os.WriteFile(path, fmt.Appendf(nil, "%s\n%s\n%s", old[:at[3]], text, old[at[4]:]), 0o644)
}

// describeRun returns the lines about the machine and the programs.
func describeRun(rounds int, length time.Duration) string {
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info) // cannot fail
	commit, err := exec.Command("git", "describe", "--always", "--dirty").Output()
	if err != nil {
		commit = []byte("unknown")
	}
	return fmt.Sprintf("Machine: %s, %.0f GiB, %s.\nTrunkline %s, Kafka %s, nats-server %s. Rounds: %d of %v.\n",
		strings.TrimPrefix(machine()[0], "machine: "), float64(info.Totalram)*float64(info.Unit)/(1<<30), fileSystem(os.TempDir()),
		strings.TrimSpace(string(commit)), kafkad.Version, nats.VERSION, rounds, length)
}

// figure returns three significant digits, or all digits of a larger number.
func figure(v float64) string {
	return strconv.FormatFloat(v, 'f', min(max(2-int(math.Floor(math.Log10(max(v, 1e-3)))), 0), 2), 64)
}

func rateText(rate float64) string {
	if rate >= 1e6 {
		return figure(rate/1e6) + " M/s"
	}
	return figure(rate/1e3) + " k/s"
}

func tableLine(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

// tableHead returns the head of a table of results, with the columns that only this table has.
func tableHead(own ...string) string {
	columns := slices.Concat([]string{"Row", "Load", "Compared with"}, own, []string{"CPU, µs", "Memory, MiB", "Write amplification"})
	return tableLine(columns...) + strings.Repeat("|---", len(columns)) + "|\n"
}

// tables returns the results in Markdown: the speeds, the latencies at a fixed rate, and the limits of the disk.
func tables(results []result) string {
	var speeds, tails string
	for _, r := range results {
		if r.kind == byTail {
			tails += r.line(r.percentiles(50), r.percentiles(99), r.percentiles(99.9))
		} else {
			speeds += r.line(r.speedText(r.ours), r.speedText(r.theirs))
		}
	}
	var parts []string
	if speeds != "" {
		parts = append(parts, tableHead("Trunkline", "Other system", "Ratio")+speeds)
	}
	if tails != "" {
		parts = append(parts, "Latency at a fixed rate, Trunkline / other system:\n", tableHead("p50, ms", "p99, ms", "p99.9, ms", "Ratio at p99")+tails)
	}
	if limits := diskLimits(results); limits != nil {
		parts = append(parts, "The disk alone: "+strings.Join(limits, ", and ")+".\n")
	}
	return strings.Join(parts, "\n")
}

// bareTable compares Trunkline with the fastest mode of the bare server.
func bareTable(results []result) string {
	var lines string
	for _, r := range results {
		if len(r.bare) > 0 {
			lines += tableLine(r.load, rateText(r.ours.rate()), rateText(r.bare.rate()), string(r.bareMode), figure(r.bareShare()), r.id)
		}
	}
	return table(lines, "Load", "Trunkline", "Bare server", "Mode", "Share", "Row")
}

// table puts a head above the lines. Without lines, it is empty.
func table(lines string, columns ...string) string {
	if lines == "" {
		return ""
	}
	return tableLine(columns...) + strings.Repeat("|---", len(columns)) + "|\n" + lines
}

func diskLimits(results []result) (limits []string) {
	var syncs, files []float64
	for _, r := range results {
		switch {
		case r.goal.orBareFile:
			files = append(files, r.diskLimits...)
		case r.goal.plusSync:
			syncs = append(syncs, r.diskLimits...)
		}
	}
	if syncs != nil {
		limits = append(limits, fmt.Sprintf("one small fsync takes %s ms", figure(median(syncs))))
	}
	if files != nil {
		limits = append(limits, fmt.Sprintf("writing a file with fsync after each MiB reaches %.0f MB/s", median(files)))
	}
	return limits
}

// line returns the row's line of a table, with its own cells before the ratio.
func (r result) line(own ...string) string {
	var ratios []float64
	for i := range r.ours {
		ratios = append(ratios, r.speed(r.ours[i:i+1])/r.speed(r.theirs[i:i+1]))
	}
	ratio := fmt.Sprintf("%.2f (%.2f to %.2f)", r.ratio(), slices.Min(ratios), slices.Max(ratios))
	mib := fmt.Sprintf("%.0f / %.0f", r.ours.memory(), r.theirs.memory())
	disk := "–"
	if r.diskPerCopy(r.ours) > 0 {
		disk = r.pair(r.diskPerCopy)
	}
	return tableLine(slices.Concat([]string{r.id, r.load, r.beside}, own, []string{ratio, r.pair(readings.cpu), mib, disk})...)
}

// pair returns a figure of both systems.
func (r result) pair(value func(readings) float64) string {
	return figure(value(r.ours)) + " / " + figure(value(r.theirs))
}

func (r result) percentiles(percent float64) string {
	return r.pair(func(all readings) float64 { return all.percentile(percent) })
}

func (r result) speedText(all readings) string {
	if r.kind == byRate {
		return rateText(all.rate())
	}
	return figure(r.latency(all)) + " ms"
}

// chart draws the ratios as bars on a logarithmic scale. It has a background of its own, for light and dark pages.
func chart(results []result) string {
	const width, top, step, one, doubling = 900, 50, 20, 640, 56
	x := func(ratio float64) float64 { return one + doubling*min(max(math.Log2(ratio), -2), 3) }
	bottom := top + step*len(results)
	var b strings.Builder
	add := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	add(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12" fill="#1f2328">`, width, bottom+28)
	add(`<rect width="%d" height="%d" rx="6" fill="#f6f8fa"/>`, width, bottom+28)
	add(`<text x="12" y="22" font-size="14" font-weight="bold">Speed of Trunkline, divided by that of the other system</text>`)
	add(`<text x="12" y="39">Trunkline waits for fsync on every replica, and the others do not unless noted. An orange bar means that Trunkline is slower.</text>`)
	for ratio := 0.25; ratio <= 8; ratio *= 2 {
		add(`<path d="M%.0f %dV%d" stroke="#c5ccd3"/><text x="%.0[1]f" y="%[4]d" text-anchor="middle">%v</text>`, x(ratio), top, bottom, bottom+16, ratio)
	}
	for i, r := range results {
		y, color, note := top+step*i, "#2f7ed8", ""
		load := strings.ReplaceAll(r.load, "`", "")
		if r.kind == byTail {
			load += ", p99"
		}
		if r.ratio() < 1 {
			color, note = "#e8830c", " slower"
		}
		add(`<text x="12" y="%d">%s</text><text x="42" y="%[1]d">%[3]s</text><text x="380" y="%[1]d">%[4]s</text>`,
			y+14, r.id, load, r.beside)
		add(`<rect x="%.1f" y="%d" width="%.1f" height="12" fill="%s"/>`, min(one, x(r.ratio())), y+4, math.Abs(x(r.ratio())-one), color)
		add(`<text x="%.0f" y="%d">%.2f%s</text>`, x(8)+10, y+14, r.ratio(), note)
	}
	add(`</svg>`)
	return b.String()
}

func TestPageMarksMissedGoalsAndKeepsItsText(t *testing.T) {
	of := func(id string, ours, theirs, bare float64) result {
		one := func(v float64) readings {
			return readings{{records: 1, valueBytes: 1024, diskWritten: 3072, rate: v, latencies: []float64{v}, server: 2, mib: 30}}
		}
		r := selectRows(id)[0]
		return result{row: r, beside: r.withServers(r.peer()), ours: one(ours), theirs: one(theirs), other: one(ours / 2), diskLimits: []float64{bare}}
	}
	old, err := os.ReadFile("../../../docs/reference/benchmarks.md")
	must(t, err)
	path := filepath.Join(t.TempDir(), "page.md")
	must(t, os.WriteFile(path, old, 0o644))
	for _, c := range []struct {
		result
		want string
	}{
		{of("1", 1200, 1000, 0), "| 1.20 k/s | 1.00 k/s | 1.20 (1.20 to 1.20) | 2.00 / 2.00 | 30 / 30 | 1.00 / 1.00 |"},
		{besideOtherBuild([]result{of("1", 1200, 1000, 0)})[0], "| other build × 3 | 1.20 k/s | 0.60 k/s | 2.00 "},
		{of("2", 2e6, 1e6, 0), "| 2 | **missed:** ratio 2.00, not ≥ 2.5 |"},
		{of("4", 0.6, 0.5, 0.2), "| 0.60 ms | 0.50 ms | 0.83 (0.83 to 0.83) |"},
		{of("4", 0.6, 0.5, 0.2), "| 4 | 0.60 ms ≤ 0.70 ms |"},
		{of("5a", 460e3, 900e3, 512), "| 460 k/s ≥ 450 k/s |"},
		{of("5a", 440e3, 300e3, 512), "| ratio 1.47 ≥ 1.2 |"},
		{of("5a", 440e3, 900e3, 512), "| **missed:** 440 k/s, not ≥ 450 k/s |"},
		{of("11a", 0.8, 0.5, 0.2), "| **missed:** 0.80 ms, not ≤ 0.70 ms |"},
		{of("11b", 1, 25, 0), "| Kafka × 3 | 1.00 / 25.0 | 1.00 / 25.0 | 1.00 / 25.0 | 25.00 "},
		{of("12a", 2, 1, 0), "≥ 1; **missed:** CPU 1.00, not ≤ 0.7; **missed:** memory 1.00, not ≤ 0.25 |"},
		{of("13f", 2, 1, 0), "**missed:** disk 3.00, not ≤ 1.2 |"},
		{of("16c", 2, 1, 0), "| 16c | disk 1.00 ≤ 1.2 |"},
		{of("18a", 6, 5, 0), "| 18a | 6.00 ms ≤ 7.00 ms |"},
	} {
		must(t, writePage(path, describeRun(1, time.Second), []result{c.result}))
		page, _ := os.ReadFile(path)
		if !strings.Contains(string(page)+goals([]result{c.result}), c.want) || string(generated.ReplaceAll(page, nil)) != string(generated.ReplaceAll(old, nil)) {
			t.Errorf("want %q and the old text in\n%s", c.want, page)
		}
		svg, _ := os.ReadFile(filepath.Join(filepath.Dir(path), chartName))
		if err := xml.Unmarshal(svg, new(struct{})); err != nil || strings.Contains(string(svg), "slower<") != (c.ratio() < 1) {
			t.Errorf("row %s: %v\n%s", c.id, err, svg)
		}
	}
	must(t, os.WriteFile(path, nil, 0o644))
	if writePage(path, "", nil) == nil {
		t.Error("a page without the marks was written")
	}
}
