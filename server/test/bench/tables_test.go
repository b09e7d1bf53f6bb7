package bench

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
)

// noisePercent is the largest difference at which two systems count as level.
const noisePercent = 8

// section is a table of the page. All its rows have the same peer.
type section struct{ title, rows string }

var sections = []section{
	{"Producing with Kafka's Java client", "13,15"},
	{"Producing with librdkafka", "14,16"},
	{"Producing with Go clients", "5,6,8,12a,12c"},
	{"Consuming with Go clients", "9,12b"},
	{"Share groups", "21"},
	{"Latency compared with Kafka", "11b,18"},
	{"Small transactions", "20"},
	{"Publishing with nats.go", "1,3"},
	{"Consuming with nats.go", "2"},
	{"Latency compared with JetStream", "4,11a"},
	{"The overhead of transactions", "19"},
}

// chapter is a section with its results, of which there is at least one.
type chapter struct {
	title, peer string
	results     []result
}

func chapters(results []result) (all []chapter) {
	for _, s := range sections {
		own := slices.DeleteFunc(slices.Clone(results), func(r result) bool { return !r.isIn(s.rows) })
		slices.SortStableFunc(own, func(a, b result) int { return cmp.Compare(a.servers, b.servers) })
		if len(own) > 0 {
			all = append(all, chapter{s.title, own[0].peer(), own})
		}
	}
	return all
}

// peerChapters leaves out the comparison of Trunkline with itself.
func peerChapters(results []result) []chapter {
	return slices.DeleteFunc(chapters(results), func(c chapter) bool { return c.peer == idempotent })
}

// summary counts the loads of each column, and shows the main loads.
func summary(results []result) string {
	intro := fmt.Sprintf("The table counts the loads in which Trunkline is ahead, level (within %d %%) or behind, with their ratios.", noisePercent)
	return titled("Summary", intro, countTable(results)) + durabilityTable(results)
}

// useTable counts the loads of each section.
func useTable(results []result) string {
	var lines string
	for _, c := range peerChapters(results) {
		lines += tableLine(append([]string{c.title, c.peer}, counts(c.results)...)...)
	}
	const intro = "In this table and the following tables, all systems have their default durability unless noted."
	return titled("All loads with default durability", intro, table(lines, "Use", "Compared with", "Ahead", "Level", "Behind"))
}

// counts returns the cells for the results in which Trunkline is ahead, level and behind.
func counts(results []result) []string {
	var ahead, level, behind []float64
	for _, r := range results {
		switch {
		case r.isLevel():
			level = append(level, r.ratio())
		case r.ratio() > 1:
			ahead = append(ahead, r.ratio())
		default:
			behind = append(behind, r.ratio())
		}
	}
	return []string{countText(ahead), countText(level), countText(behind)}
}

// isLevel judges the ratio as the page prints it.
func (r result) isLevel() bool { return math.Abs(math.Round(100*r.ratio())-100) <= noisePercent }

func (r result) isBehind() bool { return r.ratio() < 1 && !r.isLevel() }

func countText(ratios []float64) string {
	switch len(ratios) {
	case 0:
		return "–"
	case 1:
		return fmt.Sprintf("1 load (%.2f)", ratios[0])
	}
	return fmt.Sprintf("%d loads (%s)", len(ratios), rangeText(ratios))
}

func rangeText(ratios []float64) string {
	return fmt.Sprintf("%.2f to %.2f", slices.Min(ratios), slices.Max(ratios))
}

// tables returns all results in Markdown: the speeds, the limits of the machine, and the costs.
func tables(results []result) string {
	text := useTable(results)
	for _, c := range chapters(results) {
		peer := c.peer
		if c.peer == idempotent {
			peer = "Without transactions"
		}
		text += titled(c.title, "", speedTable(c.results, peer))
	}
	return text + percentileTable(ordered(results)) + bareTable(results) + diskTable(results) + costTable(ordered(results))
}

// otherBuildTables compares this build with that of the flag -other.
func otherBuildTables(results []result) string {
	results = besideOtherBuild(results)
	return titled("Compared with the other build", "", speedTable(results, "Other build")) + percentileTable(results) + costTable(results)
}

func speedTable(results []result, peer string) string {
	var lines string
	for _, r := range results {
		var rounds []float64
		for i := range r.ours {
			rounds = append(rounds, r.speed(r.ours[i:i+1])/r.speed(r.theirs[i:i+1]))
		}
		lines += tableLine(r.speedName(), r.speedText(r.ours), r.speedText(r.theirs), r.markedRatio()+" ("+rangeText(rounds)+")", r.id)
	}
	return table(lines, "Load", "Trunkline", peer, "Ratio", "Row")
}

func (r result) ratioText() string {
	if r.isBehind() {
		return fmt.Sprintf("**%.2f**", r.ratio())
	}
	return fmt.Sprintf("%.2f", r.ratio())
}

func (r result) markedRatio() string { return r.ratioText() + r.marks() }

// marks returns the marks that the page explains above its results.
func (r result) marks() (text string) {
	if r.isClientBound() {
		text += "†"
	}
	if r.ours.isDisturbed() || r.theirs.isDisturbed() {
		text += "‡"
	}
	return text
}

const pairNote = "Each cell has Trunkline's figure first, and then that of the system that it is compared with above."

func percentileTable(results []result) string {
	var lines string
	for _, r := range results {
		for _, c := range columns {
			pair, ok := r.in(c)
			if !ok || r.kind != byTail {
				continue
			}
			name := r.name()
			if c != withDefaults {
				name += ", " + strings.ToLower(string(c))
			}
			disturbed := pair.ours.disturbedRounds() + " / " + pair.theirs.disturbedRounds()
			lines += tableLine(name, pair.percentiles(50), pair.percentiles(99), pair.pair(readings.typicalTail), pair.percentiles(99.9), disturbed, r.id)
		}
	}
	heads := []string{"Load", "p50, ms", "p99, ms", "Median of the rounds' p99, ms", "p99.9, ms", "Disturbed rounds", "Row"}
	return titled("Latency percentiles", pairNote, table(lines, heads...))
}

func bareTable(results []result) string {
	const intro = "The [bare server](#the-bare-server) only writes batches and waits for fsync, so it shows about how fast a durable\n" +
		"server can be on this machine. The share is Trunkline's rate divided by that of the bare server's fastest mode."
	var lines string
	for _, r := range results {
		if len(r.bare) > 0 {
			bare := fmt.Sprintf("%s (%s)", rateText(r.bare.rate()), r.bareMode)
			lines += tableLine(r.load, rateText(r.ours.rate()), bare, figure(r.bareShare()), r.id)
		}
	}
	return titled("The limit with fsync", intro, table(lines, "Load", "Trunkline", "Bare server (mode)", "Share", "Row"))
}

func diskTable(results []result) string {
	var syncs, files []float64
	for _, r := range results {
		switch {
		case r.goal.orBareFile:
			files = append(files, r.diskLimits...)
		case r.goal.plusSync:
			syncs = append(syncs, r.diskLimits...)
		}
	}
	var lines string
	if syncs != nil {
		lines += tableLine("One small write with fsync", figure(median(syncs))+" ms")
	}
	if files != nil {
		lines += tableLine("Writing a file with fsync after each MiB", figure(median(files))+" MB/s")
	}
	return titled("The disk alone", "", table(lines, "Operation", "Result"))
}

func costTable(results []result) string {
	var lines string
	for _, r := range results {
		mib := fmt.Sprintf("%.0f / %.0f", r.ours.memory(), r.theirs.memory())
		disk := "–"
		if r.diskPerCopy(r.ours) > 0 {
			disk = r.pair(r.diskPerCopy)
		}
		lines += tableLine(r.name(), r.pair(readings.cpu), mib, disk, r.id)
	}
	return titled("Costs", pairNote+" Lower is better.", table(lines, "Load", "CPU per record, µs", "Memory, MiB", "Write amplification", "Row"))
}

// name distinguishes the result from all others.
func (r result) name() string {
	name := r.load
	if r.servers > 1 {
		name += fmt.Sprintf(", %d servers", r.servers)
	}
	if r.peerCold {
		name += " (cold)"
	}
	return name
}

// speedName also says which latency is compared.
func (r result) speedName() string {
	return r.name() + map[rowKind]string{byMedian: ", median", byTail: ", p99"}[r.kind]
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
