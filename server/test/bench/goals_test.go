package bench

import (
	"fmt"
	"strings"
)

// goals returns the table for contributors.
func goals(results []result) string {
	text := "| row | goals |\n|---|---|\n"
	for _, r := range results {
		if verdicts := r.verdicts(); len(verdicts) > 0 {
			text += tableLine(r.id, strings.Join(verdicts, "; "))
		}
	}
	return text
}

// verdicts compares the result with each goal of its row for which the run has the readings.
func (r result) verdicts() (all []string) {
	if r.goal.bareShare > 0 && len(r.bare) > 0 {
		all = append(all, ratioVerdict("share of the bare server", r.bareShare(), r.goal.bareShare))
	}
	if r.goal.otherRatio > 0 && len(r.other) > 0 {
		all = append(all, ratioVerdict("ratio to the other build", r.ours.rate()/r.other.rate(), r.goal.otherRatio))
	}
	if len(r.theirs) > 0 {
		all = append(all, r.peerVerdicts()...)
	}
	all = append(all, r.equalVerdicts()...)
	if disk := r.diskPerCopy(r.ours); r.goal.disk > 0 && disk > 0 {
		all = append(all, costVerdict("disk", disk, r.goal.disk))
	}
	return all
}

func (r result) peerVerdicts() (all []string) {
	if r.goal.ratio > 0 {
		all = append(all, r.rateVerdict())
	}
	if r.goal.plusSync {
		all = append(all, r.latencyVerdict(median(r.diskLimits)))
	}
	if r.goal.plusMillis > 0 {
		all = append(all, r.latencyVerdict(r.goal.plusMillis))
	}
	if r.goal.cpu > 0 {
		all = append(all, costVerdict("CPU", r.ours.cpu()/r.theirs.cpu(), r.goal.cpu))
	}
	if r.goal.memory > 0 {
		all = append(all, costVerdict("memory", r.ours.memory()/r.theirs.memory(), r.goal.memory))
	}
	return all
}

// equalVerdicts judges the rates at equal durability.
func (r result) equalVerdicts() (all []string) {
	for _, c := range equalColumns {
		if pair, ok := r.in(c); ok && r.kind == byRate {
			all = append(all, ratioVerdict(strings.ToLower(string(c)), pair.ratio(), pair.equalRatioMin()))
		}
	}
	return all
}

func (r result) rateVerdict() string {
	met := r.ratio() >= r.goal.ratio
	if !met && r.goal.orBareFile {
		least := 0.9 * median(r.diskLimits) * 1e6 / float64(r.ours[0].valueBytes)
		return verdict(r.ours.rate() >= least, rateText(r.ours.rate()), "≥ "+rateText(least))
	}
	return ratioVerdict("ratio", r.ratio(), r.goal.ratio)
}

func ratioVerdict(name string, ratio, least float64) string {
	return verdict(ratio >= least, name+" "+figure(ratio), fmt.Sprint("≥ ", least))
}

func (r result) latencyVerdict(plusMillis float64) string {
	ours := r.latency(r.ours)
	most := r.latency(r.theirs) + plusMillis
	return verdict(ours <= most, figure(ours)+" ms", "≤ "+figure(most)+" ms")
}

func costVerdict(name string, cost, most float64) string {
	return verdict(cost <= most, name+" "+figure(cost), fmt.Sprint("≤ ", most))
}

func verdict(met bool, value, bound string) string {
	if met {
		return value + " " + bound
	}
	return "**missed:** " + value + ", not " + bound
}
