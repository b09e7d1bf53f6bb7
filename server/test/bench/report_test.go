package bench

import (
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

var headlineColumns = []column{withDefaults, withoutFsync, withFsync, onCloudDisk}

// finding is the result of a headline load in one column.
type finding struct {
	estimate
	id, load, peer string
	column         column
	ours, theirs   string // speeds, with their units
	marks          string // see result.marks
	isPeerCold     bool
	isDetail       bool // only the manual shows it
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
	r = r.inReadme()
	intro := "Each figure is the speed of Trunkline " + release + " divided by that of the other system, so 2.0 means twice the rate or\n" +
		"half the latency. By default, only Trunkline waits for fsync. All processes share one small machine.\n"
	notes := "Trunkline is slower where the figure is bold. \"Level\" means that the 95 % confidence interval includes 1, and a range\n" +
		"shows that interval where it is wide. A dash means that the combination is not measured.\n"
	if slices.ContainsFunc(r.findings, func(f finding) bool { return f.isPeerCold }) {
		notes += "\"Cold\" means that Kafka's JVM was still compiling in a load, which favours Trunkline.\n"
	}
	return intro + r.disks() + "\n" + r.ratioTable() + "\n" + notes, nil
}

func (r report) inReadme() report {
	r.findings = slices.DeleteFunc(slices.Clone(r.findings), func(f finding) bool { return f.isDetail })
	return r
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

// ratioTable has a line for each load, and a column for each durability.
func (r report) ratioTable() string {
	heads := []string{"Client and load", "Compared with"}
	for _, c := range headlineColumns {
		heads = append(heads, string(c))
	}
	var lines string
	listed := map[string]bool{}
	for _, f := range r.findings {
		if listed[f.load] {
			continue
		}
		listed[f.load] = true
		cells := []string{f.load, f.peer}
		for _, c := range headlineColumns {
			cells = append(cells, r.cellOf(f.load, c))
		}
		lines += tableLine(cells...)
	}
	return table(lines, heads...)
}

// cellOf returns the result of a load in a column, or a dash if the load does not run with that durability.
func (r report) cellOf(load string, c column) string {
	for _, f := range r.findings {
		if f.load == load && f.column == c {
			return f.cell()
		}
	}
	return "–"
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
		{estimate: slower, id: "3", load: "detail", peer: "Kafka", column: withDefaults, isDetail: true},
	}
	for _, c := range []struct {
		name            string
		report          report
		readme, details string // parts of them; an empty readme is refused
	}{
		{"one line for each load", report{findings: findings},
			"| live | nats-server | 2.0 | – | – | – |\n| write | Kafka | – | – | 2.0 | **0.5** (0.4 to 0.6) |\n\n",
			"| write | Both with fsync | 2/s | 1/s | 2.0† | 2.00 (1.90 to 2.11) | 3 | 2 |\n"},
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
