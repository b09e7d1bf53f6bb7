package bench

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// gapMin is the factor from which a difference in the wide comparison is more than noise.
const gapMin = 1.5

// rowCost is the cost of one unit of a row's work, such as a request or a key, in one trial.
type rowCost struct {
	row       string
	guarantee string  // the stronger guarantee for which Trunkline pays in this row, if any
	amount    float64 // the servers' CPU time in seconds, or their memory in bytes
	elapsed   float64 // in seconds; 0 if amount is memory
	hasFailed bool
}

// trialKind is one of the four trials of a round.
type trialKind int

const (
	oursSmall trialKind = iota
	oursLarge
	peerSmall
	peerLarge
)

// rowCosts has the costs of a row by trial. The cost of a trial that has not run the row is zero.
type rowCosts struct {
	name, guarantee string
	trials          [4]rowCost
}

// loadCosts has the rows of a load, in the order in which they ran.
type loadCosts struct {
	name, note string
	peer       string // empty if only Trunkline has the feature
	rows       []rowCosts
}

// add keeps the lowest cost of all rounds, because disturbances only add to a cost. A failure in any round stays visible.
func (l *loadCosts) add(s trialKind, trial []rowCost) {
	for _, next := range trial {
		i := slices.IndexFunc(l.rows, func(r rowCosts) bool { return r.name == next.row })
		if i < 0 {
			i = len(l.rows)
			l.rows = append(l.rows, rowCosts{name: next.row, guarantee: next.guarantee})
		}
		best := &l.rows[i].trials[s]
		if best.row == "" || next.hasFailed {
			*best = next
			continue
		}
		best.amount = min(best.amount, next.amount)
		best.elapsed = min(best.elapsed, next.elapsed)
	}
}

// quotient divides the cost of one trial by that of another. It returns 0 unless both have a cost.
func (r rowCosts) quotient(dividend, divisor trialKind) float64 {
	if r.trials[dividend].amount <= 0 || r.trials[divisor].amount <= 0 {
		return 0
	}
	return r.trials[dividend].amount / r.trials[divisor].amount
}

// ratio is above 1 if Trunkline is cheaper at the size 10 N.
func (r rowCosts) ratio() float64 { return r.quotient(peerLarge, oursLarge) }

func (r rowCosts) isBehind() bool { return r.ratio() > 0 && r.ratio() < 1/gapMin }

func (r rowCosts) hasFailed() bool {
	return slices.ContainsFunc(r.trials[:], func(c rowCost) bool { return c.hasFailed })
}

// wideTables returns the results of the wide comparison in Markdown.
func wideTables(all []loadCosts) string {
	const intro = "Costs are the servers' CPU time for one unit of work at the size 10 N. The ratio is the peer's cost divided by\n" +
		"Trunkline's. The growth is the cost of a unit at 10 N divided by that at N."
	text := titled("Summary", intro, wideSummary(all))
	text += titled(fmt.Sprintf("Rows more than %v times behind", gapMin), "", behindTable(all))
	for _, l := range all {
		text += titled(l.name, l.note, l.table())
	}
	return text
}

// wideSummary counts the rows of each peer. The geometric mean includes the rows that pay for a stronger guarantee.
func wideSummary(all []loadCosts) string {
	var peers []string
	rowsByPeer := map[string][]rowCosts{}
	for _, l := range all {
		if !slices.Contains(peers, l.peer) {
			peers = append(peers, l.peer)
		}
		rowsByPeer[l.peer] = append(rowsByPeer[l.peer], l.rows...)
	}
	var lines string
	for _, peer := range peers {
		lines += summaryLine(cmp.Or(peer, "none"), rowsByPeer[peer])
	}
	return table(lines, "Peer", "Rows", "Ahead", "Level", "Behind", "Behind for a guarantee", "Failed", "Geometric mean")
}

func summaryLine(peer string, rows []rowCosts) string {
	var ratios []float64
	var ahead, level, behind, paying, failed int
	for _, r := range rows {
		if r.ratio() > 0 {
			ratios = append(ratios, r.ratio())
		}
		switch {
		case r.hasFailed():
			failed++
		case r.isBehind() && r.guarantee != "":
			paying++
		case r.isBehind():
			behind++
		case r.ratio() > gapMin:
			ahead++
		case r.ratio() > 0:
			level++
		}
	}
	cells := []string{peer}
	for _, count := range []int{len(rows), ahead, level, behind, paying, failed} {
		cells = append(cells, fmt.Sprint(count))
	}
	mean := "–"
	if ratios != nil {
		mean = fmt.Sprintf("%.2f", geometricMean(ratios))
	}
	return tableLine(append(cells, mean)...)
}

// behindTable has the worst row first.
func behindTable(all []loadCosts) string {
	var behind []rowCosts
	for _, l := range all {
		for _, r := range l.rows {
			if r.isBehind() {
				r.name = l.name + ": " + r.name
				behind = append(behind, r)
			}
		}
	}
	slices.SortStableFunc(behind, func(a, b rowCosts) int { return cmp.Compare(a.ratio(), b.ratio()) })
	return loadCosts{peer: "Peer", rows: behind}.table()
}

func (l loadCosts) table() string {
	var lines string
	for _, r := range l.rows {
		ours := r.trials[oursLarge]
		theirs := r.trials[peerLarge]
		growth := quotientText(r.quotient(oursLarge, oursSmall))
		name := r.name
		if r.hasFailed() {
			name += " (**failed**)"
		}
		if l.peer == "" {
			lines += tableLine(name, ours.text(), growth, secondsText(ours.elapsed))
			continue
		}
		ratio := quotientText(r.ratio())
		if r.isBehind() {
			ratio = "**" + ratio + "**"
		}
		lines += tableLine(name, ours.text(), theirs.text(), ratio, quotientText(r.quotient(peerSmall, oursSmall)),
			growth+" / "+quotientText(r.quotient(peerLarge, peerSmall)), secondsText(ours.elapsed)+" / "+secondsText(theirs.elapsed), r.guarantee)
	}
	if l.peer == "" {
		return table(lines, "Row", "Trunkline", "Growth", "Elapsed")
	}
	return table(lines, "Row", "Trunkline", l.peer, "Ratio", "Ratio at N", "Growth, ours / peer", "Elapsed, ours / peer", "Stronger guarantee")
}

func (c rowCost) text() string {
	if c.amount > 0 && c.elapsed == 0 {
		return figure(c.amount/1024) + " KiB"
	}
	return secondsText(c.amount)
}

func secondsText(seconds float64) string {
	switch {
	case seconds <= 0:
		return "–"
	case seconds >= 1:
		return figure(seconds) + " s"
	case seconds >= 1e-3:
		return figure(seconds*1e3) + " ms"
	}
	return figure(seconds*1e6) + " µs"
}

func quotientText(q float64) string {
	switch {
	case q == 0:
		return "–"
	case q < 0.1:
		return fmt.Sprintf("%.2g", q)
	}
	return figure(q)
}

// madeUpLoad returns a load with one row, whose amounts by trial are also its elapsed times. A negative amount is a failure.
func madeUpLoad(name, peer, guarantee string, amounts ...float64) loadCosts {
	l := loadCosts{name: name, peer: peer}
	for s, amount := range amounts {
		l.add(trialKind(s), []rowCost{{row: "get", guarantee: guarantee, amount: max(amount, 0), elapsed: max(amount, 0), hasFailed: amount < 0}})
	}
	return l
}

func TestWideSummaryCountsEachRowOnce(t *testing.T) {
	ratio := func(r float64, guarantee string) loadCosts { return madeUpLoad("a", "Kafka", guarantee, 1, 1, 1, r) }
	for _, c := range []struct {
		name  string
		loads []loadCosts
		want  string
	}{
		{"ahead and behind", []loadCosts{ratio(8, ""), ratio(0.5, "")}, "| Kafka | 2 | 1 | 0 | 1 | 0 | 0 | 2.00 |"},
		{"the limits are level", []loadCosts{ratio(1.5, ""), ratio(1/1.5, "")}, "| Kafka | 2 | 0 | 2 | 0 | 0 | 0 | 1.00 |"},
		{"guarantees", []loadCosts{ratio(0.125, "fsync"), ratio(2, "fsync")}, "| Kafka | 2 | 1 | 0 | 0 | 1 | 0 | 0.50 |"},
		{"failure", []loadCosts{ratio(-1, ""), ratio(3, "")}, "| Kafka | 2 | 1 | 0 | 0 | 0 | 1 | 3.00 |"},
		{"no peer", []loadCosts{ratio(2, ""), madeUpLoad("b", "", "", 1, 1)}, "| 2.00 |\n| none | 1 | 0 | 0 | 0 | 0 | 0 | – |"},
	} {
		if got := wideSummary(c.loads); !strings.Contains(got, c.want) {
			t.Errorf("%s: want %q in\n%s", c.name, c.want, got)
		}
	}
}

func TestWideTablesShowCostsRatiosAndGrowth(t *testing.T) {
	memory := loadCosts{rows: []rowCosts{{name: "idle", trials: [4]rowCost{{amount: 1024}, {amount: 2048}}}}}
	for _, c := range []struct {
		name  string
		loads []loadCosts
		want  string
	}{
		{"ahead", []loadCosts{madeUpLoad("a", "Kafka", "", 1e-5, 2e-5, 1e-3, 3e-3)},
			"| get | 20.0 µs | 3.00 ms | 150 | 100 | 2.00 / 3.00 | 20.0 µs / 3.00 ms |  |"},
		{"worst row first", []loadCosts{madeUpLoad("a", "Kafka", "", 2, 2, 1, 1), madeUpLoad("b", "Kafka", "fsync", 1, 400, 1, 1)},
			"| b: get | 400 s | 1.00 s | **0.0025** | 1.00 | 400 / 1.00 | 400 s / 1.00 s | fsync |\n| a: get | 2.00 s | 1.00 s | **0.50** |"},
		{"failure", []loadCosts{madeUpLoad("a", "Kafka", "", 1, -1, 2, 2)}, "| get (**failed**) | – | 2.00 s | – | 2.00 | – / 1.00 |"},
		{"memory without a peer", []loadCosts{memory}, "| idle | 2.00 KiB | 2.00 | – |"},
	} {
		if got := wideTables(c.loads); !strings.Contains(got, c.want) {
			t.Errorf("%s: want %q in\n%s", c.name, c.want, got)
		}
	}
}

func TestAddKeepsTheLowestCostAndAnyFailure(t *testing.T) {
	slow := rowCost{row: "get", amount: 3, elapsed: 4}
	failed := rowCost{row: "get", hasFailed: true}
	for _, c := range []struct {
		name   string
		rounds []rowCost
		want   rowCost
	}{
		{"two rounds", []rowCost{slow, {row: "get", amount: 2, elapsed: 5}}, rowCost{row: "get", amount: 2, elapsed: 4}},
		{"failure first", []rowCost{failed, slow}, failed},
		{"failure last", []rowCost{slow, failed}, failed},
	} {
		var l loadCosts
		l.add(peerLarge, c.rounds)
		if len(l.rows) != 1 || l.rows[0].trials[peerLarge] != c.want {
			t.Errorf("%s: got %+v", c.name, l.rows)
		}
	}
}
