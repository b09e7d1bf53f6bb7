// Package combined runs random scenarios in which all features meet, and checks them against a model. See README.md.
package combined

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"runtime/debug"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server/ats"

	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

var (
	runTime     = flag.Duration("time", 0, "run scenarios for this real time, and until each row has run")
	runCount    = flag.Int("scenarios", 0, "run this number of scenarios, and more until each row has run")
	firstSeed   = flag.Int64("seed", -1, "seed of the first scenario, which without -time and -scenarios is the only one; 0: random")
	onlyRows    = flag.String("rows", "", "regular expression; each scenario includes one of the rows that match")
	standbys    = flag.Bool("standby", false, "give each scenario a standby, as -time does")
	aimsAtPairs = flag.Bool("pairs", false, "let every second seed aim at a pair of a feature and a procedure")
	showSteps   = flag.Bool("steps", false, "print all steps")
	showLogs    = flag.Bool("logs", false, "print the logs of the brokers")
	showStacks  = flag.Bool("stacks", false, "print the goroutines at the moment of a finding")
)

const (
	quickScenarios = 15 // without flags
	// coverageScenarios is the number of scenarios after which a row that has not run is an error. A run continues
	// beyond its length for a missing row, so the speed of the machine does not decide.
	coverageScenarios = 1000
	pairsTime         = time.Hour       // a run of this length with -pairs must reach each pair of a feature and a procedure
	hangTimeout       = 5 * time.Minute // real time for one scenario
)

func TestFeaturesKeepPromisesTogether(t *testing.T) {
	if len(wantedRows()) == 0 {
		t.Fatalf("-rows: %q matches no row", *onlyRows)
	}
	t.Setenv("GODEBUG", os.Getenv("GODEBUG")+",tracebacklabels=1") // a panic shows the seed
	// This goroutine of nats-server waits for a global channel. Started in a bubble, it would stop the fake clock.
	ats.Register()
	defer ats.Unregister()
	seed := uint64(max(*firstSeed, 1))
	if *firstSeed == 0 {
		seed = 1 + rand.Uint64N(1e12)
	}
	r := &run{began: time.Now(), firstSeed: seed, counts: map[string]int{}, classes: map[string][]uint64{}}
	for ; r.continues(); seed++ {
		if r.skips(seed) {
			continue
		}
		r.add(t, seed, runScenario(t, seed))
		if r.scenarios == *runCount && len(r.missingRows()) > 0 {
			fmt.Printf("the run continues until these rows have taken effect: %q\n", r.missingRows())
			*onlyRows = "^(" + strings.Join(r.missingRows(), "|") + ")$" // the names have no special characters
		}
	}
	fmt.Print(r)
	if missing := r.missingRows(); isLong() && len(missing) > 0 && !t.Failed() {
		t.Errorf("these rows never took effect: %q", missing)
	}
	if missing := r.missingPairs(); needsAllPairs() && len(missing) > 0 {
		t.Errorf("these pairs neither took effect nor were refused: %q", missing)
	}
}

func isLong() bool { return *runTime > 0 || *runCount > 0 }

// standbyEvery is the distance between the seeds that always have a standby, which makes a scenario 2.5 times as costly.
const standbyEvery = 9

func hasStandby(seed uint64) bool { return *standbys || *runTime > 0 || seed%standbyEvery == 0 }

func repeatCommand(seed uint64) string {
	command := fmt.Sprintf("go test ./server/test/combined -seed %d -count 10 -failfast", seed)
	if hasStandby(seed) {
		command += " -standby"
	}
	if *aimsAtPairs {
		command += " -pairs"
	}
	if *onlyRows != "" {
		command += fmt.Sprintf(" -rows %q", *onlyRows)
	}
	return command
}

func runScenario(t *testing.T, seed uint64) *journal {
	watchdog := time.AfterFunc(hangTimeout, func() {
		debug.SetTraceback("all")
		panic("the fake clock stands still; look for a busy loop or a sync.Mutex. Repeat with: " + repeatCommand(seed))
	})
	defer watchdog.Stop()
	j := &journal{counts: map[string]int{}}
	pprof.Do(t.Context(), pprof.Labels("seed", fmt.Sprint(seed)), func(context.Context) {
		passed := t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				play(t, newPlan(seed), j)
			})
		})
		if !passed || *showSteps {
			fmt.Println("steps of", repeatCommand(seed))
			for _, e := range j.events {
				fmt.Println(e)
			}
		}
	})
	return j
}

// run sums up scenarios.
type run struct {
	began            time.Time
	firstSeed        uint64
	scenarios, steps int
	counts           map[string]int
	classes          map[string][]uint64 // seeds, by the class of their finding
}

func (r *run) continues() bool {
	switch {
	case len(r.classes) > 0 && flag.Lookup("test.failfast").Value.String() == "true":
		return false
	case isLong():
		return time.Since(r.began) < *runTime || r.scenarios < *runCount || len(r.missingRows()) > 0 && r.scenarios < coverageScenarios
	case *firstSeed >= 0:
		return r.scenarios == 0
	}
	return r.scenarios < quickScenarios
}

func (r *run) add(t *testing.T, seed uint64, j *journal) {
	r.scenarios++
	r.steps += j.stepCount
	for row, count := range j.counts {
		r.counts[row] += count
	}
	if j.finding == nil {
		return
	}
	class := j.finding.class()
	if len(r.classes[class]) == 0 {
		// At once, because a later scenario may end the program.
		fmt.Printf("FAILURE with seed %d: %s\nrepeat with: %s\n\n", seed, j.finding, repeatCommand(seed))
		t.Fail()
	}
	r.classes[class] = append(r.classes[class], seed)
}

// table has the names of the rows of a table.
type table struct {
	name string
	rows []string
}

func tableOf[T any](name string, rows []T, nameOf func(T) string) table {
	t := table{name: name}
	for _, row := range rows {
		t.rows = append(t.rows, nameOf(row))
	}
	return t
}

func tables() []table {
	actionName := func(a *action) string { return a.name }
	return []table{
		tableOf("kinds", kinds, func(k *kind) string { return k.name }),
		tableOf("users", users, func(u *user) string { return u.name }),
		tableOf("drills", drills, func(d *drill) string { return d.name }),
		tableOf("writers", writers, actionName),
		tableOf("readers", readers, actionName),
		tableOf("records", shapes, func(s *shape) string { return s.name }),
		tableOf("operations", operations, actionName),
		tableOf("procedures", procedures, actionName),
		tableOf("second streams", chains, func(c *chain) string { return c.name }),
		tableOf("faults", faults, func(f *fault) string { return f.name }),
		tableOf("concurrent clients", roles, func(r *role) string { return r.name }),
		tableOf("targets of faults", targets, func(t target) string { return string(t) }),
		tableOf("moments of faults", moments, func(m moment) string { return string(m) }),
	}
}

func allRows() (rows []string) {
	for _, t := range tables() {
		rows = append(rows, t.rows...)
	}
	return rows
}

// wantedRows returns the rows that the seeds take turns to include.
func wantedRows() []string {
	wanted, err := regexp.Compile(*onlyRows)
	if err != nil {
		return nil
	}
	return filter(allRows(), wanted.MatchString)
}

func (r *run) missingRows() []string {
	return filter(wantedRows(), func(row string) bool { return r.counts[row] == 0 })
}

func (r *run) String() string {
	var text strings.Builder
	injected := 0
	for _, f := range faults {
		injected += r.counts[f.name]
	}
	elapsed := time.Since(r.began)
	rate := func(count int) float64 { return float64(count) / elapsed.Minutes() }
	fmt.Fprintf(&text, "%d scenarios from seed %d in %s; per minute: %.0f scenarios, %.0f steps, %.0f injected faults\n",
		r.scenarios, r.firstSeed, elapsed.Round(time.Second), rate(r.scenarios), rate(r.steps), rate(injected))
	if r.scenarios == 1 {
		return text.String()
	}
	for _, t := range tables() {
		var counts []string
		for _, row := range t.rows {
			counts = append(counts, fmt.Sprint(row, " ", r.counts[row]))
		}
		fmt.Fprintf(&text, "%s: %s\n", t.name, strings.Join(counts, ", "))
	}
	text.WriteString(r.pairTable())
	for class, seeds := range r.classes {
		fmt.Fprintf(&text, "%6d scenarios fail with %s, first %v\n", len(seeds), class, seeds[:min(len(seeds), 3)])
	}
	return text.String()
}

func TestRowsHaveDifferentNames(t *testing.T) {
	rows := allRows()
	for i, row := range rows {
		if slices.Contains(rows[:i], row) {
			t.Errorf("two rows have the name %q", row)
		}
	}
}
