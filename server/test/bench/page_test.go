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
	text := fmt.Sprintf("%s\n%s\n![The ratios of the first table](%s)\n", run, tables(results), chartName)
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

func medianOf(readings []reading, field func(reading) float64) float64 {
	var values []float64
	for _, s := range readings {
		values = append(values, field(s))
	}
	return median(values)
}

// speed is higher for the faster system: records per second, or publishes per ms at the median latency.
func (r result) speed(s reading) float64 {
	if r.kind == byLatency {
		return 1 / median(s.latencies)
	}
	return s.rate
}

func (r result) ratio() float64 { return medianOf(r.ours, r.speed) / medianOf(r.theirs, r.speed) }

// needed returns the ratio that meets the goal in this run, and the goal as a text.
func (r result) needed() (float64, string) {
	theirs := medianOf(r.theirs, r.speed)
	switch r.kind {
	case byLatency:
		most := 1/theirs + median(r.bare)
		return 1 / most / theirs, "≤ " + figure(most) + " ms"
	case byRateOrDisk:
		least := 0.9 * median(r.bare) * 1e6 / (1 << 10)
		return min(r.goal, least/theirs), fmt.Sprintf("≥ %v, or %s", r.goal, rateText(least))
	}
	return r.goal, fmt.Sprint("≥ ", r.goal)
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

// tables returns the results in Markdown: the speeds, the limits of the disk, and the times of delivery.
func tables(results []result) string {
	var speeds, deliveries string
	bare := map[rowKind][]float64{}
	for _, r := range results {
		if bare[r.kind] = append(bare[r.kind], r.bare...); r.kind == byDelivery {
			deliveries += deliveryLine(r.id, "Trunkline, "+r.load, r.ours) + deliveryLine(r.id, r.beside(), r.theirs)
		} else {
			speeds += r.line()
		}
	}
	var parts, disk []string
	if speeds != "" {
		parts = append(parts, "| row | load | beside | Trunkline | peer | ratio | CPU, µs | memory, MiB |\n|---|---|---|---|---|---|---|---|\n"+speeds)
	}
	if all := bare[byLatency]; all != nil {
		disk = append(disk, fmt.Sprintf("one small sync takes %s ms", figure(median(all))))
	}
	if all := bare[byRateOrDisk]; all != nil {
		disk = append(disk, fmt.Sprintf("a file that is synced after each MiB takes %.0f MB/s", median(all)))
	}
	if disk != nil {
		parts = append(parts, "The disk alone: "+strings.Join(disk, ", and ")+".\n")
	}
	if deliveries != "" {
		parts = append(parts, "| row | from publish to delivery, ms | p50 | p99 | p99.9 | CPU, µs | memory, MiB |\n|---|---|---|---|---|---|---|\n"+deliveries)
	}
	return strings.Join(parts, "\n")
}

func cpuOf(readings []reading) string {
	return figure(medianOf(readings, func(s reading) float64 { return s.server }))
}

func memoryOf(readings []reading) string {
	return fmt.Sprintf("%.0f", medianOf(readings, func(s reading) float64 { return s.mib }))
}

func (r result) beside() string {
	peer := r.peer()
	if r.servers > 1 {
		peer += fmt.Sprint(" × ", r.servers)
	}
	if r.cold {
		peer += ", cold"
	}
	return peer
}

func (r result) line() string {
	value := func(readings []reading) string {
		if r.kind == byLatency {
			return figure(1/medianOf(readings, r.speed)) + " ms"
		}
		return rateText(medianOf(readings, r.speed))
	}
	var ratios []float64
	for i := range r.ours {
		ratios = append(ratios, r.speed(r.ours[i])/r.speed(r.theirs[i]))
	}
	ratio := fmt.Sprintf("%.2f (%.2f to %.2f)", r.ratio(), slices.Min(ratios), slices.Max(ratios))
	return fmt.Sprintf("| %s | %s | %s | %s | %s | %s | %s / %s | %s / %s |\n", r.id, r.load, r.beside(), value(r.ours), value(r.theirs),
		ratio, cpuOf(r.ours), cpuOf(r.theirs), memoryOf(r.ours), memoryOf(r.theirs))
}

// goals returns the table for contributors.
func goals(results []result) string {
	text := "| row | goal for the ratio |\n|---|---|\n"
	for _, r := range results {
		if r.kind != byDelivery {
			text += fmt.Sprintf("| %s | %s |\n", r.id, r.goalText())
		}
	}
	return text
}

func (r result) goalText() string {
	needed, goal := r.needed()
	if r.ratio() < needed {
		goal = "**missed:** " + goal
	}
	if r.kind == bySameClient {
		goal += r.costGoal("CPU", 0.7, func(s reading) float64 { return s.server }) + r.costGoal("memory", 0.25, func(s reading) float64 { return s.mib })
	}
	return goal
}

// costGoal compares a cost of the servers with the largest ratio that meets its goal.
func (r result) costGoal(name string, most float64, cost func(reading) float64) string {
	ratio := medianOf(r.ours, cost) / medianOf(r.theirs, cost)
	if ratio > most {
		return fmt.Sprintf("; **missed:** %s %.2f, not ≤ %v", name, ratio, most)
	}
	return fmt.Sprintf("; %s %.2f ≤ %v", name, ratio, most)
}

// deliveryLine has the percentiles of the records of all rounds.
func deliveryLine(id, system string, readings []reading) string {
	var all []float64
	for _, s := range readings {
		all = append(all, s.latencies...)
	}
	slices.Sort(all)
	at := func(perMille int) string { return figure(all[len(all)*perMille/1000]) }
	return fmt.Sprintf("| %s | %s | %s | %s | %s | %s | %s |\n", id, system, at(500), at(990), at(999), cpuOf(readings), memoryOf(readings))
}

// chart draws the ratios as bars on a logarithmic scale. It has a background of its own, for light and dark pages.
func chart(results []result) string {
	results = slices.DeleteFunc(slices.Clone(results), func(r result) bool { return r.kind == byDelivery })
	const width, top, step, one, doubling = 860, 50, 20, 570, 64
	x := func(ratio float64) float64 { return one + doubling*min(max(math.Log2(ratio), -2), 3) }
	bottom := top + step*len(results)
	var b strings.Builder
	add := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	add(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12" fill="#1f2328">`, width, bottom+28)
	add(`<rect width="%d" height="%d" rx="6" fill="#f6f8fa"/>`, width, bottom+28)
	add(`<text x="12" y="22" font-size="14" font-weight="bold">Speed of Trunkline, divided by that of its peer</text>`)
	add(`<text x="12" y="39">Trunkline syncs every copy, and the peers do not. An orange bar means that Trunkline is slower.</text>`)
	for ratio := 0.25; ratio <= 8; ratio *= 2 {
		add(`<path d="M%.0f %dV%d" stroke="#c5ccd3"/><text x="%.0[1]f" y="%[4]d" text-anchor="middle">%v</text>`, x(ratio), top, bottom, bottom+16, ratio)
	}
	for i, r := range results {
		y, color, note := top+step*i, "#2f7ed8", ""
		if r.ratio() < 1 {
			color, note = "#e8830c", " slower"
		}
		add(`<text x="12" y="%d">%s</text><text x="42" y="%[1]d">%[3]s</text><text x="340" y="%[1]d">%[4]s</text>`,
			y+14, r.id, strings.ReplaceAll(r.load, "`", ""), r.beside())
		add(`<rect x="%.1f" y="%d" width="%.1f" height="12" fill="%s"/>`, min(one, x(r.ratio())), y+4, math.Abs(x(r.ratio())-one), color)
		add(`<text x="%.0f" y="%d">%.2f%s</text>`, x(8)+10, y+14, r.ratio(), note)
	}
	add(`</svg>`)
	return b.String()
}

func TestPageMarksMissedGoalsAndKeepsItsText(t *testing.T) {
	of := func(id string, ours, theirs, bare float64) result {
		one := func(v float64) []reading { return []reading{{rate: v, latencies: []float64{v}, server: 2, mib: 30}} }
		return result{rows[slices.IndexFunc(rows, func(r row) bool { return r.id == id })], one(ours), one(theirs), []float64{bare}, false}
	}
	old, err := os.ReadFile("../../../docs/benchmarks.md")
	must(t, err)
	path := filepath.Join(t.TempDir(), "page.md")
	must(t, os.WriteFile(path, old, 0o644))
	for _, c := range []struct {
		result
		want string
	}{
		{of("1", 1200, 1000, 0), "| 1.20 k/s | 1.00 k/s | 1.20 (1.20 to 1.20) | 2.00 / 2.00 | 30 / 30 |"},
		{of("2", 2e6, 1e6, 0), "| 2 | **missed:** ≥ 2.5 |"},
		{of("4", 0.6, 0.5, 0.2), "| 0.60 ms | 0.50 ms | 0.83 (0.83 to 0.83) |"},
		{of("4", 0.6, 0.5, 0.2), "| 4 | ≤ 0.70 ms |"},
		{of("4", 0.8, 0.5, 0.2), "| **missed:** ≤ 0.70 ms |"},
		{of("5a", 460e3, 900e3, 512), "| ≥ 1.2, or 450 k/s |"},
		{of("5a", 440e3, 300e3, 512), "| ≥ 1.2, or 450 k/s |"},
		{of("5a", 440e3, 900e3, 512), "| **missed:** ≥ 1.2, or 450 k/s |"},
		{of("12a", 2, 1, 0), "| ≥ 1; **missed:** CPU 1.00, not ≤ 0.7; **missed:** memory 1.00, not ≤ 0.25 |"},
		{of("11b", 1, 25, 0), "| 11b | Kafka × 3 | 25.0 | 25.0 | 25.0 |"},
	} {
		must(t, writePage(path, describeRun(1, time.Second), []result{c.result}))
		page, _ := os.ReadFile(path)
		if !strings.Contains(string(page)+goals([]result{c.result}), c.want) || string(generated.ReplaceAll(page, nil)) != string(generated.ReplaceAll(old, nil)) {
			t.Errorf("want %q and the old text in\n%s", c.want, page)
		}
		svg, _ := os.ReadFile(filepath.Join(filepath.Dir(path), chartName))
		if err := xml.Unmarshal(svg, new(struct{})); err != nil || strings.Contains(string(svg), "slower<") != (c.kind != byDelivery && c.ratio() < 1) {
			t.Errorf("row %s: %v\n%s", c.id, err, svg)
		}
	}
	must(t, os.WriteFile(path, nil, 0o644))
	if writePage(path, "", nil) == nil {
		t.Error("a page without the marks was written")
	}
}
