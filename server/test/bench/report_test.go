package bench

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// column is a pair of durabilities, that of Trunkline and that of its peer.
type column string

const (
	withoutFsync column = "Both without fsync"
	withFsync    column = "Both with fsync"
	withDefaults column = "Both with their defaults"
	onCloudDisk  column = "Both with fsync, on a cloud disk"
)

var headlineColumns = []column{withoutFsync, withFsync, withDefaults, onCloudDisk}

// finding is the result of a headline load in one column.
type finding struct {
	estimate
	id, load, peer string
	column         column
	ours, theirs   string // speeds, with their units
	marks          string // see result.marks
	isPeerCold     bool
}

// report has the results of BenchmarkHeadline.
type report struct {
	findings                    []finding // in the order of the loads
	missing                     []string  // ids of the loads that have not finished
	syncMillis, cloudSyncMillis float64   // median time of a small write with fsync; 0: not measured
}

// readme returns the section for the project's README. It refuses a report in which a load is missing.
func (r report) readme(release string) (string, error) {
	if len(r.missing) > 0 {
		return "", fmt.Errorf("the loads %s have no result", strings.Join(r.missing, ","))
	}
	intro := "The table counts the loads in which Trunkline " + release + " is faster or slower than Kafka or nats-server, with its\n" +
		"speed divided by theirs. By default, they do not wait for fsync. All processes share one small machine.\n"
	notes := "A load is level if the 95 % confidence interval of its ratio includes 1.\n"
	if slices.ContainsFunc(r.findings, func(f finding) bool { return f.isPeerCold }) {
		notes += "\"Cold\" means that Kafka's JVM was still compiling in a load, which favours Trunkline.\n"
	}
	return intro + r.disks() + "\n" + r.countTable() + "\n" + notes, nil
}

// disks returns a sentence for each disk that was measured.
func (r report) disks() (text string) {
	if r.syncMillis > 0 {
		text += "On the machine's disk, overwriting a block with fsync takes " + figure(r.syncMillis) + " ms.\n"
	}
	if r.cloudSyncMillis > 0 {
		text += "On the simulated cloud disk, it takes " + figure(r.cloudSyncMillis) + " ms.\n"
	}
	return text
}

// countTable has a line for each durability that was measured.
func (r report) countTable() string {
	var lines string
	for _, c := range headlineColumns {
		var faster, level, slower []finding
		for _, f := range r.findings {
			switch {
			case f.column != c:
			case f.isLevel():
				level = append(level, f)
			case f.ratio < 1:
				slower = append(slower, f)
			default:
				faster = append(faster, f)
			}
		}
		if len(faster)+len(level)+len(slower) > 0 {
			lines += tableLine(string(c), countAndRange(faster), strconv.Itoa(len(level)), countAndRange(slower))
		}
	}
	return table(lines, "Durability", "Faster", "Level", "Slower")
}

// countAndRange returns the number of findings, with their lowest and their highest ratio.
func countAndRange(all []finding) string {
	if len(all) == 0 {
		return "0"
	}
	byRatio := func(a, b finding) int { return cmp.Compare(a.ratio, b.ratio) }
	ratios := slices.Compact([]string{oneDecimal(slices.MinFunc(all, byRatio).ratio), oneDecimal(slices.MaxFunc(all, byRatio).ratio)})
	text := strings.Join(ratios, " to ")
	if slices.ContainsFunc(all, func(f finding) bool { return f.isPeerCold }) {
		text += ", cold"
	}
	return fmt.Sprintf("%d (%s)", len(all), text)
}

// details returns each ratio with its interval, for the manual and the terminal.
func (r report) details() string {
	var lines string
	for _, f := range r.findings {
		interval := fmt.Sprintf("%.2f (%.2f to %.2f)", f.ratio, f.low, f.high)
		lines += tableLine(f.load, string(f.column), f.ours, f.theirs, f.cell()+f.marks, interval, strconv.Itoa(f.rounds), f.id)
	}
	for _, id := range r.missing {
		lines += tableLine("**Not finished**", "–", "–", "–", "–", "–", "–", id)
	}
	return r.disks() + "\n" + table(lines, "Load", "Durability", "Trunkline", "Other system", "Result", "Ratio (95 % interval)", "Rounds", "Row")
}

// cell returns the result as the manual shows it.
func (f finding) cell() string {
	text := oneDecimal(f.ratio)
	switch {
	case f.isLevel():
		text = "level"
	case f.ratio < 1:
		text = "**" + text + "**"
	}
	if !f.isPrecise() {
		text += " (" + oneDecimal(f.low) + " to " + oneDecimal(f.high) + ")"
	}
	if f.isPeerCold {
		text += ", cold"
	}
	return text
}

func oneDecimal(ratio float64) string {
	if ratio < 0.05 {
		return "< 0.1"
	}
	return fmt.Sprintf("%.1f", ratio)
}

func TestCellShowsOneDecimalOrLevel(t *testing.T) {
	for _, c := range []struct {
		name             string
		ratio, low, high float64
		isPeerCold       bool
		want             string
	}{
		{"faster", 1.74, 1.65, 1.83, false, "1.7"},
		{"slower", 0.82, 0.78, 0.86, false, "**0.8**"},
		{"slightly slower", 0.97, 0.96, 0.98, false, "**1.0**"},
		{"much slower", 0.04, 0.039, 0.041, false, "**< 0.1**"},
		{"level", 1.07, 0.99, 1.16, false, "level"},
		{"level and imprecise", 0.8, 0.5, 1.28, false, "level (0.5 to 1.3)"},
		{"faster and imprecise", 2, 1.6, 2.5, false, "2.0 (1.6 to 2.5)"},
		{"cold", 2, 1.9, 2.1, true, "2.0, cold"},
	} {
		f := finding{estimate: estimate{ratio: c.ratio, low: c.low, high: c.high}, isPeerCold: c.isPeerCold}
		if got := f.cell(); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestReportShowsDisksAndNeverHidesAMissingLoad(t *testing.T) {
	faster := estimate{2, 1.9, 2.11, 3}
	slower := estimate{0.5, 0.4, 0.625, 10}
	findings := []finding{
		{estimate: faster, id: "1", load: "live", peer: "nats-server", column: withDefaults},
		{estimate: faster, id: "2", load: "write", peer: "Kafka", column: withFsync, ours: "2/s", theirs: "1/s", marks: "†"},
		{estimate: slower, id: "2-cloud", load: "write", peer: "Kafka", column: onCloudDisk},
	}
	for _, c := range []struct {
		name            string
		report          report
		readme, details string // parts of them; an empty readme is refused
	}{
		{"one line for each durability", report{findings: findings},
			"| Both with their defaults | 1 (2.0) | 0 | 0 |\n| Both with fsync, on a cloud disk | 0 | 0 | 1 (0.5) |\n\n",
			"| write | Both with fsync | 2/s | 1/s | 2.0† | 2.00 (1.90 to 2.11) | 3 | 2 |\n"},
		{"a range", report{findings: []finding{
			findings[1], {estimate: estimate{3, 2, 4, 3}, column: withFsync}, {estimate: estimate{1, 0.9, 1.1, 3}, column: withFsync},
		}},
			"| Both with fsync | 2 (2.0 to 3.0) | 1 | 0 |", "level"},
		{"disks", report{findings: findings, syncMillis: 0.141, cloudSyncMillis: 2.3},
			"fsync takes 0.14 ms.\nOn the simulated cloud disk, it takes 2.30 ms.\n", "fsync takes 0.14 ms."},
		{"cold", report{findings: []finding{{estimate: faster, column: withFsync, isPeerCold: true}}}, `"Cold" means`, "2.0, cold"},
		{"missing", report{findings: findings, missing: []string{"3"}}, "", "| **Not finished** | – | – | – | – | – | – | 3 |"},
	} {
		readme, err := c.report.readme("0.7.0")
		if (err != nil) != (c.readme == "") || !strings.Contains(readme, c.readme) {
			t.Errorf("%s: got %v, want %q in\n%s", c.name, err, c.readme, readme)
		}
		if details := c.report.details(); !strings.Contains(details, c.details) {
			t.Errorf("%s: want %q in\n%s", c.name, c.details, details)
		}
		for line := range strings.SplitSeq(readme, "\n") {
			if !strings.HasPrefix(line, "|") && len([]rune(line)) > 120 {
				t.Errorf("%s: a line is too long for the README: %s", c.name, line)
			}
		}
	}
}
