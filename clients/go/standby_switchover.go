package trunkline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const (
	// The pause between two attempts is a twentieth of the time that the step has taken, because each attempt is audited.
	switchPauseMin, switchPauseMax, switchPauseShare = 50 * time.Millisecond, time.Second, 20
	// mirrorErrorPatience is how long a mirror may fail before the fence. It is enough for another broker to take the mirror over.
	mirrorErrorPatience = 30 * time.Second
	// firstCheckPatience is how long a switchover waits for the first report of a new or resumed standby.
	firstCheckPatience = 10 * time.Second
)

const checkStep = "check both clusters"

// ErrDiverged means that a switchover is complete, but that the topics in Switchover.Differences do not follow the new primary.
var ErrDiverged = errors.New("the former primary has topics that differ from those of the new primary")

type (
	// Standby describes the roles of two clusters in a Mirror with the option trunkline.
	Standby = answer.Standby
	// Difference describes a topic of a former primary that does not continue at the new primary.
	Difference = answer.Difference
)

// SwitchoverOptions configure SwitchOver.
type SwitchoverOptions struct {
	DryRun  bool // make all checks and return the steps, but change nothing
	Abandon bool // end an incomplete switchover, so that the other cluster stays the primary
	// Force accepts old transactions, and owners and consumers that are not copied. The warnings of the result name them.
	Force bool
	// Progress, unless it is nil, is called when the step or the reasons for which it waits change.
	Progress func(step string, reasons []string)
}

// Switchover is the result of SwitchOver.
type Switchover struct {
	Mirror     string   `json:"mirror"`
	PeerMirror string   `json:"peer_mirror"` // the other cluster's mirror of this cluster
	Steps      []string `json:"steps"`       // that were begun, or that a dry run would take; empty: there was nothing to do
	// RefusedSeconds is the time from the fence to the promotion. It is 0 unless this call has seen both.
	RefusedSeconds float64 `json:"refused_seconds,omitempty"`
	// Kept and PeerKept name the copies of deleted topics, which stay read-only in this cluster and in the other cluster.
	Kept        []string     `json:"kept,omitempty"`
	PeerKept    []string     `json:"peer_kept,omitempty"`
	Differences []Difference `json:"differences,omitempty"` // the other cluster's differences; in a dry run, as far as they are known
	Warnings    []string     `json:"warnings,omitempty"`
}

// SwitchOver makes the cluster of c the primary, and the source of its mirror the standby. The client other is connected to
// that source, and both clients need an administrator. A retry across the switch can be stored twice, and unacknowledged
// deliveries repeat.
//
// The call survives lost connections until ctx ends, unless a client has WithoutRetry. After an error, the other cluster may
// still refuse writes. Then repeat the call, with or without Abandon. The result is valid even with an error.
func (c *Client) SwitchOver(ctx context.Context, name string, other *Client, o SwitchoverOptions) (Switchover, error) {
	s := switcher{options: o, next: switchover.Next, begin: time.Now(), result: Switchover{Mirror: name, Steps: []string{}}}
	s.target = switchSide{client: c, label: "this cluster", name: name}
	s.other = switchSide{client: other, label: "the other cluster"}
	if o.Abandon {
		s.next = switchover.NextToAbandon
	}
	if err := checkField("mirror name", name); err != nil {
		return s.result, err
	}
	if err := s.run(ctx); err != nil {
		if ctx.Err() != nil && !errors.Is(err, ctx.Err()) { // the end of ctx has prevented a retry
			err = fmt.Errorf("%w, after %w", ctx.Err(), err)
		}
		if ctx.Err() != nil && len(s.reasons) > 0 {
			err = fmt.Errorf("%w (waiting: %s)", err, s.reasons[0])
		}
		return s.result, fmt.Errorf("switchover of mirror %s: %w%s", name, err, s.aftermath())
	}
	if isPlan := o.DryRun && len(s.result.Steps) > 0; len(s.result.Differences) > 0 && !isPlan {
		return s.result, ErrDiverged
	}
	return s.result, nil
}

// switchSide is one cluster of a switchover.
type switchSide struct {
	client      *Client
	label, name string
	mirror      Mirror    // from the last response; its Standby is nil only before the first response
	asked       time.Time // when that response was requested
	failing     time.Time // since when the mirror has an error; zero if it has none
}

func (c *switchSide) state() switchover.State {
	if c.mirror.Standby == nil {
		return switchover.State{}
	}
	return switchover.State{Role: switchover.Role(c.mirror.Standby.Role), Term: c.mirror.Standby.Term}
}

// hasCheckedSince reports whether the mirror has completed a check of its source that began after a time.
func (c *switchSide) hasCheckedSince(begin time.Time) bool {
	m := &c.mirror
	return m.Error == "" && m.Standby.PeerRole != "" && m.CheckedSeconds >= 0 && m.CheckedSeconds <= c.asked.Sub(begin).Seconds()
}

func (c *switchSide) about(texts ...string) (all []string) {
	for _, text := range texts {
		all = append(all, fmt.Sprintf("mirror %s of %s: %s", c.name, c.label, text))
	}
	return all
}

func (c *switchSide) refusal(texts ...string) error {
	return errors.New(c.about(strings.Join(texts, "; "))[0])
}

// switcher is one call of SwitchOver.
type switcher struct {
	options       SwitchoverOptions
	next          func(target, other switchover.State) (switchover.Move, error)
	target, other switchSide
	result        Switchover
	step          string
	reasons       []string // for which the step waits
	begin         time.Time
	stepBegin     time.Time
	fenceSent     time.Time // zero unless this call has begun the outage
}

func (s *switcher) run(ctx context.Context) error {
	s.report(checkStep, nil)
	if err := s.findPeerMirror(ctx); err != nil {
		return err
	}
	for {
		if err := s.readBoth(ctx); err != nil {
			return err
		}
		move, err := s.next(s.target.state(), s.other.state())
		if err != nil {
			return err
		}
		if move == (switchover.Move{}) {
			return s.conclude(ctx)
		}
		reasons, err := s.check(move)
		hasChanged := false
		switch {
		case err != nil:
		case len(reasons) > 0:
			s.report(checkStep, reasons)
		case s.options.DryRun:
			return s.plan()
		default:
			hasChanged, err = s.take(ctx, move)
		}
		if err == nil && !hasChanged {
			err = backoff.Sleep(ctx, min(max(time.Since(s.stepBegin)/switchPauseShare, switchPauseMin), switchPauseMax))
		}
		if err != nil {
			return err
		}
	}
}

func (s *switcher) report(step string, reasons []string) {
	if step != s.step {
		s.stepBegin = time.Now()
	}
	if s.options.Progress != nil && (step != s.step || !slices.Equal(reasons, s.reasons)) {
		s.options.Progress(step, reasons)
	}
	s.step = step
	s.reasons = reasons
}

// send sends a step to one cluster, or only reads its state. Repeating a step is safe, because it applies to one term only.
func (s *switcher) send(ctx context.Context, c *switchSide, step switchover.Step) error {
	text := "MIRROR SWITCH " + c.name
	if step.Action != "" {
		text += fmt.Sprintf(" %s %d", step.Action, step.Term)
	}
	asked := time.Now()
	a, _, err := c.client.askWhile(ctx, text, func(err error) bool {
		if isRepeatable(err) {
			s.report(s.step, c.about(err.Error()))
		}
		return isRepeatable(err)
	})
	var m Mirror
	if err == nil {
		err = decode(text, a.Data, &m)
	}
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", c.label, err)
	case m.Standby == nil:
		return violation("%s is answered without a role", text)
	case m.Standby.IsPartial:
		return c.refusal("it selects topics or groups, but a switchover needs a copy of the whole cluster")
	case m.Standby.Role != "" && m.Standby.Peer == "" && time.Since(s.begin) < firstCheckPatience: // it has just been resumed
		if err := backoff.Sleep(ctx, switchPauseMax/4); err != nil {
			return err
		}
		return s.send(ctx, c, switchover.Step{})
	case m.Standby.Role == "", m.Standby.Peer == "":
		return c.refusal("its role is not decided yet", cmp.Or(m.Error, "trunkline mirror info shows why"))
	case m.Error == "":
		c.failing = time.Time{}
	case c.failing.IsZero():
		c.failing = asked
	}
	c.mirror = m
	c.asked = asked
	return nil
}

// findPeerMirror finds the mirror by which the other cluster would copy the target.
func (s *switcher) findPeerMirror(ctx context.Context) error {
	if err := s.send(ctx, &s.target, switchover.Step{}); err != nil {
		return err
	}
	all, err := s.other.client.Mirrors(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", s.other.label, err)
	}
	advice := "add a mirror with the option trunkline to its configuration"
	for _, m := range all {
		switch {
		case m.Standby == nil:
		case m.Standby.Cluster != s.target.mirror.Standby.Peer:
			return s.wrongCluster(m.Standby.Cluster)
		case m.Standby.Peer == "":
			advice = fmt.Sprintf("its mirror %s has no role yet: %s", m.Name, cmp.Or(m.Error, "trunkline mirror info shows why"))
		case m.Standby.Peer == s.target.mirror.Standby.Cluster && (s.other.name == "" || !m.Standby.IsPartial):
			s.other.name = m.Name
		}
	}
	if s.other.name == "" {
		return errors.New("the other cluster has no mirror of this cluster, so it cannot become the standby; " + advice)
	}
	s.result.PeerMirror = s.other.name
	return checkField("mirror name", s.other.name)
}

func (s *switcher) wrongCluster(id string) error {
	return s.target.refusal(fmt.Sprintf("its source is the cluster %s, but the other cluster is %s", s.target.mirror.Standby.Peer, id))
}

func (s *switcher) readBoth(ctx context.Context) error {
	for _, c := range []*switchSide{&s.target, &s.other} {
		if err := s.send(ctx, c, switchover.Step{}); err != nil {
			return err
		}
		s.observe()
	}
	if id := s.other.mirror.Standby.Cluster; id != s.target.mirror.Standby.Peer { // an address may lead elsewhere after a reconnect
		return s.wrongCluster(id)
	}
	return nil
}

// observe stores what only some of the target's responses show.
func (s *switcher) observe() {
	if s.target.state().Role == switchover.Primary && !s.fenceSent.IsZero() && s.result.RefusedSeconds == 0 {
		s.result.RefusedSeconds = time.Since(s.fenceSent).Seconds()
	}
	if standby := s.target.mirror.Standby; standby.PeerRole != "" && (len(standby.Kept) > 0 || s.target.state().Role.Follows()) {
		s.result.Kept = standby.Kept
	}
}

// check returns the reasons for which a move must wait, or an error if the move needs an operator. A primary that has returned
// after a forced promotion is fenced without a check, because each write that it accepts is a further difference.
func (s *switcher) check(move switchover.Move) (reasons []string, _ error) {
	if s.options.Abandon {
		return nil, nil
	}
	for _, c := range []*switchSide{&s.target, &s.other} {
		if c.mirror.Standby.Stopped != "" && c.state().Role.Follows() {
			return nil, c.refusal("it has stopped: "+c.mirror.Standby.Stopped, "trunkline mirror resume accepts its source as it is")
		}
	}
	if s.target.state().Role != switchover.Standby {
		if s.options.DryRun && s.lacksComparison() && s.other.mirror.Error == "" && time.Since(s.begin) < firstCheckPatience {
			return s.other.about("its topics are being compared"), nil
		}
		return nil, nil
	}
	sides := []*switchSide{&s.target}
	if move.Action == switchover.Fence {
		sides = append(sides, &s.other)
	}
	mustBeReady := move.Action == switchover.Fence || s.options.DryRun
	for _, c := range sides {
		obstacles, pending := s.hindrances(c)
		switch isFresh := c.hasCheckedSince(s.begin); {
		case isFresh && len(obstacles) > 0 && move.Action != switchover.Lift:
			return nil, c.refusal(obstacles...)
		case len(obstacles) > 0 && move.Action == switchover.Promote: // the server would accept those that can be forced
			reasons = append(reasons, c.about(obstacles...)...)
		case !mustBeReady:
		case c.mirror.Error != "" && c.asked.Sub(c.failing) >= mirrorErrorPatience:
			return nil, c.refusal(c.mirror.Error)
		case !isFresh:
			reasons = append(reasons, c.about(cmp.Or(c.mirror.Error, "its source is being checked once more"))...)
		case c == &s.target:
			reasons = append(reasons, c.about(pending...)...)
		}
	}
	return reasons, nil
}

// lacksComparison reports whether a primary that has returned after a forced promotion has yet to report its differences.
func (s *switcher) lacksComparison() bool {
	other := s.other.state().Role
	isSuperseded := s.target.state().Role == switchover.Primary && (other == switchover.Primary || other == switchover.Fenced)
	return isSuperseded && (!s.other.hasCheckedSince(s.begin) || len(s.other.mirror.Standby.Pending) > 0)
}

// inactiveWarnings names the topics of the target that the other cluster did not have after a failover.
func (s *switcher) inactiveWarnings() (all []string) {
	for _, d := range s.target.mirror.Standby.Differences {
		if s.target.mirror.Keeps(d.Topic) {
			all = append(all, fmt.Sprintf("topic %s stays inactive and is not in backups, although no other cluster may have its records; "+
				"save them, or activate it after the switchover with trunkline mirror promote %s %s --force",
				d.Topic, errcode.Quote(s.target.name), errcode.Quote(d.Topic)))
		}
	}
	return s.target.about(all...)
}

// hindrances returns what refuses and what delays the switchover in one cluster. The risks that Force accepts become warnings.
func (s *switcher) hindrances(c *switchSide) (obstacles, pending []string) {
	standby := c.mirror.Standby
	obstacles = standby.Unforcible(standby.Obstacles)
	switch {
	case s.options.Force:
		isCurrent := c.hasCheckedSince(s.begin) || s.other.state().Role == switchover.Fenced
		for _, risk := range c.about(standby.Forcible...) {
			if isCurrent && !slices.Contains(s.result.Warnings, risk) {
				s.result.Warnings = append(s.result.Warnings, risk)
			}
		}
		return obstacles, standby.Unforcible(standby.Pending)
	case len(obstacles) == 0 && len(standby.Obstacles) > 0:
		return append(slices.Clone(standby.Obstacles), "to accept that, repeat the switchover with --force"), standby.Pending
	}
	return standby.Obstacles, standby.Pending
}

// addStep adds a move to the result, unless the move is being repeated, and returns its description.
func (s *switcher) addStep(move switchover.Move, c *switchSide, role switchover.Role) string {
	format := map[switchover.Action]string{
		switchover.Fence:   "fence %s, so that it refuses writes",
		switchover.Promote: "wait until the copy is complete, and promote %s",
		switchover.Demote:  "demote %s",
		switchover.Decline: "store that %s will not be promoted",
		switchover.Lift:    "lift the fence of %s",
		switchover.Finish:  "make the copies of %s writable",
	}[move.Action]
	if role == switchover.Rejoining {
		format = "wait until %s has become the standby"
	}
	text := fmt.Sprintf(format, c.label)
	if n := len(s.result.Steps); n == 0 || s.result.Steps[n-1] != text {
		s.result.Steps = append(s.result.Steps, text)
	}
	return text
}

func (s *switcher) sideOf(move switchover.Move) *switchSide {
	if move.AtTarget {
		return &s.target
	}
	return &s.other
}

// take sends a move, and reports whether it has changed the state.
func (s *switcher) take(ctx context.Context, move switchover.Move) (hasChanged bool, _ error) {
	c := s.sideOf(move)
	before := c.state()
	if step := s.addStep(move, c, before.Role); step != s.step {
		s.report(step, nil)
	}
	if move.Action == switchover.Fence && s.target.state().Role == switchover.Standby {
		s.fenceSent = time.Now()
	}
	if err := s.send(ctx, c, move.Step); err != nil {
		return false, err
	}
	s.observe()
	if c.state() != before {
		s.reasons = nil
		return true, nil
	}
	reasons := slices.Concat(c.mirror.Standby.Pending, c.mirror.Standby.Unforcible(c.mirror.Standby.Obstacles))
	if len(reasons) == 0 && move.Action == switchover.Promote && c.mirror.Standby.Fence != move.Term {
		reasons = []string{"its source has not confirmed the fence yet"}
	}
	s.report(s.step, c.about(reasons...))
	return false, nil
}

// plan adds the steps that a dry run would take.
func (s *switcher) plan() error {
	states := map[*switchSide]switchover.State{&s.target: s.target.state(), &s.other: s.other.state()}
	s.result.Warnings = append(s.result.Warnings, s.target.about(s.target.mirror.Warnings...)...)
	if !s.options.Abandon {
		s.result.Differences = s.other.mirror.Standby.Differences
		s.result.Warnings = append(s.result.Warnings, s.inactiveWarnings()...)
	}
	if s.lacksComparison() {
		s.result.Warnings = append(s.result.Warnings, s.other.about("it has not compared all its topics, so the switchover may find further differences")...)
	}
	for {
		move, err := s.next(states[&s.target], states[&s.other])
		if err != nil || move == (switchover.Move{}) {
			return err
		}
		c := s.sideOf(move)
		s.addStep(move, c, states[c].Role)
		if states[c], err = states[c].Apply(move.Step); err != nil {
			return err
		}
	}
}

// conclude adds what the new standby has found. Its report may be later than its role.
func (s *switcher) conclude(ctx context.Context) error {
	if s.options.Abandon {
		return nil
	}
	m := &s.other.mirror
	for begin := time.Now(); m.Standby.PeerRole == "" && m.Error == "" && time.Since(begin) < firstCheckPatience; {
		if backoff.Sleep(ctx, switchPauseMin) != nil || s.send(ctx, &s.other, switchover.Step{}) != nil {
			break // the switchover is complete nevertheless
		}
	}
	s.result.PeerKept = m.Standby.Kept
	s.result.Differences = m.Standby.Differences
	warnings := slices.Concat(m.Warnings, m.Standby.Obstacles)
	if m.Error != "" || m.Standby.PeerRole == "" {
		warnings = append(warnings, cmp.Or(m.Error, "it has not checked its source yet, so trunkline mirror info may show further differences"))
	}
	s.result.Warnings = slices.Concat(s.result.Warnings, s.target.about(s.target.mirror.Warnings...), s.inactiveWarnings(), s.other.about(warnings...))
	return nil
}

// aftermath describes the state in which an error has left the clusters.
func (s *switcher) aftermath() string {
	const waysOut = "; repeat the command to continue, or add --abandon to lift the fence"
	target, other := s.target.state().Role, s.other.state().Role
	switch {
	case target == switchover.Standby && other == switchover.Fenced:
		return "; the primary is still fenced, and refuses writes" + waysOut
	case target == switchover.Standby && !s.fenceSent.IsZero():
		return "; the primary may be fenced" + waysOut
	case target == switchover.Promoting, target == switchover.Primary && other != switchover.Standby && len(s.result.Steps) > 0:
		return "; this cluster has been promoted, but the switchover is incomplete; repeat the command without --abandon"
	}
	return ""
}
