package switchover

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// cluster is a State with a log, which stands for all of its data.
type cluster struct {
	State
	log      []int
	complete int64 // the term of the source's fence at which the mirror has last found the copy complete
}

// command is one run of the command. It reads the two states at different moments.
type command struct {
	target   int
	abandons bool
	read     [2]*State // by cluster
}

type message struct {
	to   int
	step Step
}

// walk has two clusters, any number of commands, and a network that delays, repeats and loses steps.
type walk struct {
	t        *testing.T
	random   *rand.Rand
	clusters [2]cluster
	commands []*command
	network  []message
	acked    []int
	history  []string
	switches int
}

func newWalk(t *testing.T, seed uint64) *walk {
	w := &walk{t: t, random: rand.New(rand.NewPCG(seed, 0))}
	w.clusters[0].Role = Primary
	w.clusters[1].Role = Standby
	return w
}

func (w *walk) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s\nhistory: %q", fmt.Sprintf(format, args...), w.history)
}

// acceptsWrites includes Promoting, in which the topics become writable one after the other.
func (c *cluster) acceptsWrites() bool { return c.Role == Primary || c.Role == Promoting }

func (w *walk) write(at int) {
	if c := &w.clusters[at]; c.acceptsWrites() {
		record := len(w.acked)
		c.log = append(c.log, record)
		w.acked = append(w.acked, record)
	}
}

// copyOne lets the mirror of a cluster copy a record, or find the copy complete.
func (w *walk) copyOne(at int) {
	own, source := &w.clusters[at], &w.clusters[1-at]
	switch {
	case !own.Role.Follows():
	case len(own.log) < len(source.log):
		own.log = append(own.log, source.log[len(own.log)])
	case source.Role == Fenced:
		own.complete = source.Term
	}
}

func (w *walk) deliver(m message) {
	c := &w.clusters[m.to]
	if m.step.Action == Promote && c.complete != m.step.Term {
		return
	}
	next, err := c.Apply(m.step)
	if err != nil {
		return
	}
	w.history = append(w.history, fmt.Sprintf("%d: %v", m.to, m.step))
	c.State = next
	if m.step.Action == Promote {
		w.switches++
	}
}

// advance lets a command read one state, or send its next step.
func (w *walk) advance(c *command) {
	at := w.random.IntN(2)
	if c.read[at] != nil {
		at = 1 - at
	}
	if c.read[at] == nil {
		c.read[at] = new(w.clusters[at].State)
		return
	}
	next := Next
	if c.abandons {
		next = NextToAbandon
	}
	move, err := next(*c.read[c.target], *c.read[1-c.target])
	c.read = [2]*State{}
	if err == nil && move.Action != "" {
		w.network = append(w.network, message{move.cluster(c.target), move.Step})
	}
}

func (m Move) cluster(target int) int {
	if m.AtTarget {
		return target
	}
	return 1 - target
}

func (w *walk) step() {
	switch n := w.random.IntN(100); {
	case n < 5:
		w.write(w.random.IntN(2))
	case n < 25:
		w.copyOne(w.random.IntN(2))
	case n < 28:
		w.commands = append(w.commands, &command{target: w.random.IntN(2), abandons: w.random.IntN(3) == 0})
	case n < 31 && len(w.commands) > 0: // a command is killed
		i := w.random.IntN(len(w.commands))
		w.commands = slices.Delete(w.commands, i, i+1)
	case n < 70 && len(w.commands) > 0:
		w.advance(w.commands[w.random.IntN(len(w.commands))])
	case len(w.network) > 0:
		i := w.random.IntN(len(w.network))
		if w.random.IntN(5) > 0 {
			w.deliver(w.network[i])
		}
		if w.random.IntN(5) > 0 {
			w.network = slices.Delete(w.network, i, i+1)
		}
	}
}

func (w *walk) check() {
	a, b := &w.clusters[0], &w.clusters[1]
	if a.acceptsWrites() && b.acceptsWrites() {
		w.fail("both clusters accept writes: %v and %v", a.State, b.State)
	}
	for _, c := range w.clusters {
		if c.acceptsWrites() && !slices.Equal(c.log, w.acked) {
			w.fail("the primary has %v, and %v were acknowledged", c.log, w.acked)
		}
	}
}

// run runs one command without faults, and returns its error.
func (w *walk) run(target int, next func(target, other State) (Move, error)) error {
	for range 10 {
		for range len(w.acked) + 1 {
			w.copyOne(target)
		}
		move, err := next(w.clusters[target].State, w.clusters[1-target].State)
		if err != nil || move.Action == "" {
			return err
		}
		w.deliver(message{move.cluster(target), move.Step})
	}
	w.fail("the command does not end")
	return nil
}

// complete makes a cluster the only primary. It follows the advice in the errors of the command.
func (w *walk) complete(target int) {
	if w.run(target, Next) != nil {
		if err := w.run(1-target, Next); err != nil {
			w.fail("neither cluster can become the primary: %v", err)
		}
	}
	if err := w.run(target, Next); err != nil {
		w.fail("switch over: %v", err)
	}
	if w.clusters[target].Role != Primary || w.clusters[1-target].Role != Standby {
		w.fail("the roles at the end are %v and %v", w.clusters[target].State, w.clusters[1-target].State)
	}
}

const walks, walkSteps = 2000, 600

func TestRandomWalksHaveOneWriterAndLoseNothing(t *testing.T) {
	switches := 0
	for seed := range uint64(walks) {
		w := newWalk(t, seed)
		w.history = []string{fmt.Sprint("seed ", seed)}
		for range walkSteps {
			w.step()
			w.check()
		}
		switches += w.switches
		w.complete(w.random.IntN(2))
		w.check()
	}
	if switches < walks {
		t.Errorf("%d walks have switched only %d times", walks, switches)
	}
}

func TestAbandoningLeavesNoFenceUnlessTheStandbyWasPromoted(t *testing.T) {
	for seed := range uint64(walks) {
		w := newWalk(t, seed)
		for range w.random.IntN(walkSteps) {
			w.step()
		}
		target := w.random.IntN(2)
		wasStandby := w.clusters[target].Role.Follows()
		err := w.run(target, NextToAbandon)
		if (err == nil) != wasStandby || err == nil && !w.clusters[1-target].acceptsWrites() {
			w.fail("seed %d: got %v, with the roles %v and %v", seed, err, w.clusters[target].State, w.clusters[1-target].State)
		}
		w.commands = nil
		for range walkSteps { // the network still has steps
			w.step()
			w.check()
		}
	}
}

func TestClusterThatWasForcedLastBecomesTheOnlyPrimary(t *testing.T) {
	for seed := range uint64(walks) {
		w := newWalk(t, seed)
		w.history = []string{fmt.Sprint("seed ", seed)}
		for range w.random.IntN(walkSteps) {
			w.step()
		}
		winner := w.random.IntN(2)
		w.deliver(message{winner, Step{Force, w.clusters[1-winner].Term}})
		if err := w.run(winner, Next); err != nil || w.clusters[1-winner].Role != Standby {
			w.fail("got %v, and the other cluster is %v", err, w.clusters[1-winner].State)
		}
	}
}
