package combined

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// action is a row of the writers, the readers, the operations or the procedures.
type action struct {
	name      string
	run       func(*call) error // makes one attempt, and passes its outcome to the model
	fits      func(*kind) bool  // nil: all kinds
	needs     rights            // 0: only the administrator runs it
	survives  outage            // it must succeed in these outages too
	parts     parts
	global    bool   // it concerns all topics
	rare      bool   // it is costly, so few scenarios have it
	narrow    bool   // it needs a topic with one partition
	standby   bool   // it needs a standby
	tiers     bool   // it needs an object store
	procedure string // its column in the table of pairs; empty unless it is a procedure
	brokers   int    // the size of the cluster that it needs; 0: any
	companion string // a scenario with this row also has that one

	writer *writer
	list   func(*call) ([]model.Record, error)  // of a reader that returns the whole log
	finish func(*call) (missing []int, _ error) // of a reader that must get each record in the end
}

func (a *action) fitsKind(k *kind) bool {
	return (a.fits == nil || a.fits(k)) && (isNarrow(k) || !a.narrow)
}

func (a *action) transacts() bool { return a.writer != nil && a.writer.send == nil }

// step is an action with all its choices.
type step struct {
	action  *action
	topic   *topic
	other   *topic // for an action that concerns two; it may be the same
	user    *user
	shape   *shape // nil unless it writes
	key     string
	number  int           // for the action's own choices
	entry   int           // chooses the broker to which the client connects
	pinned  bool          // retries go to the same broker
	patient bool          // the client retries during faults, as far as progress is promised
	idle    time.Duration // passes before the step
	strike  *strike       // may be nil
	ending  ending
}

// ending is what follows a step.
type ending int

const (
	goOn ending = iota
	endFaults
	endFaultsAndAudit
)

// plan is a scenario. It depends only on its seed and the tables.
type plan struct {
	brokers int
	topics  []*topic
	users   []*user
	steps   []step
	roles   []*role  // of the concurrent clients
	drills  []*drill // if there are any, they take the place of the steps
	variant uint64   // for the choices that belong to no step

	hasStandby bool
	isStandby  bool // it describes the standby, which takes no steps
	hasBucket  bool // a procedure needs an object store
}

func (p *plan) hasTiers() bool {
	return p.hasBucket || slices.ContainsFunc(p.topics, func(t *topic) bool { return t.kind.tiered })
}

const stepsPerScenario = 60

// planner draws steps from a few rows of each table, so that these rows meet often (swarm testing).
type planner struct {
	*rand.Rand
	plan
	actions []*action // a row's share of the entries is its probability
	shapes  []*shape
	faults  []*fault
	bridges bool // rows with bridges may be chosen, which double the cost of a scenario
}

func pick[T any](p *planner, rows []T) T { return rows[p.IntN(len(rows))] }

// some returns between least and most different rows, or all if there are fewer.
func some[T any](p *planner, rows []T, least, most int) []T {
	rows = slices.Clone(rows)
	p.Shuffle(len(rows), reflect.Swapper(rows))
	return rows[:min(len(rows), least+p.IntN(most-least+1))]
}

func filter[T any](rows []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(rows), func(row T) bool { return !keep(row) })
}

func (p *planner) oneIn(n int) bool { return p.IntN(n) == 0 }

func allActionRows() []*action { return slices.Concat(writers, readers, operations, procedures) }

// newPlan draws plans until one uses the seed's own row several times. So consecutive seeds cover all rows.
func newPlan(seed uint64) plan {
	rows := wantedRows()
	row := rows[seed%uint64(len(rows))]
	random := rand.New(rand.NewPCG(seed, 0))
	if aimsAtPair(seed) {
		f, column := pairOf(seed)
		return drawPair(random, f, column)
	}
	if *aimsAtPairs {
		row = rows[seed/2%uint64(len(rows))]
	}
	if i := slices.IndexFunc(drills, func(d *drill) bool { return d.name == row }); i >= 0 {
		p := drawDrills(random, drills[i])
		p.hasStandby = hasStandby(seed)
		return p
	}
	needsStandby := slices.ContainsFunc(procedures, func(a *action) bool { return a.name == row && a.standby })
	for range 10_000 {
		p := drawPlan(random, needsStandby || hasStandby(seed))
		isRole := slices.ContainsFunc(p.roles, func(r *role) bool { return r.name == row })
		isChain := slices.ContainsFunc(p.topics, func(t *topic) bool { return p.chainOf(t) != nil && p.chainOf(t).name == row })
		if isRole || isChain || len(filter(p.steps, func(s step) bool { return s.uses(row) })) >= 4 {
			return p
		}
	}
	panic("no plan uses the row " + row)
}

// drawDrills returns a plan with some drills. The brokers fail directly after the last of them.
func drawDrills(random *rand.Rand, last *drill) plan {
	p := &planner{Rand: random}
	p.brokers = pick(p, []int{1, 3, 3, 3})
	p.topics = []*topic{newTopic(kinds[0], 1)}
	p.variant = p.Uint64()
	if slices.Contains(faultDrills, last) {
		p.brokers = 3
		p.topics = []*topic{newTopic(filter(kinds, isTiered)[0], 1)}
		p.drills = []*drill{last}
		return p.plan
	}
	p.drills = append(some(p, filter(calmDrills, func(d *drill) bool { return d != last }), 6, 8), last)
	// A backup would wait for the open transactions of earlier drills.
	first := filter(p.drills, func(d *drill) bool { return slices.Contains(backupDrills, d) })
	p.drills = append(first, filter(p.drills, func(d *drill) bool { return !slices.Contains(first, d) })...)
	return p.plan
}

func (s step) uses(row string) bool {
	rows := []string{s.action.name, s.topic.kind.name, s.user.name}
	if s.shape != nil {
		rows = append(rows, s.shape.name)
	}
	if s.strike != nil {
		rows = append(rows, s.strike.fault.name, string(s.strike.moment), string(s.strike.target))
	}
	return slices.Contains(rows, row)
}

func drawPlan(random *rand.Rand, hasStandby bool) plan {
	p := &planner{Rand: random}
	p.hasStandby = hasStandby
	p.bridges = p.oneIn(3)
	p.brokers = pick(p, []int{1, 1, 3, 3, 3, 3, 3, 3, 3, 4})
	isDense := *aimsAtPairs && !p.oneIn(4) // a cheap scenario with more rows, so that a long run tries many combinations
	if isDense {
		p.brokers = 1
	}
	for i := range pick(p, []int{1, 1, 2, 2, 3}) {
		p.topics = append(p.topics, newTopic(pick(p, kinds), i+1))
	}
	p.users = some(p, users, 1, 3)
	p.variant = p.Uint64()
	if p.oneIn(2) && !isDense {
		p.roles = some(p, filter(roles, func(r *role) bool { return r.publishes }), 1, 2)
		p.roles = append(p.roles, some(p, filter(roles, func(r *role) bool { return !r.publishes }), 2, 4)...)
	}
	p.enable(writers, 4, 24)
	p.enable(readers, 3, 12)
	p.enable(operations, 4, 12)
	if hasStandby || p.oneIn(2) { // procedures are costly
		p.enable(procedures, 4, 5)
	}
	if isDense {
		p.enable(filter(allActionRows(), func(a *action) bool { return a.parts&(withWorkers|withShareGroup|withSource) != 0 }), 4, 16)
		p.enable(filter(procedures, func(a *action) bool { return a.standby || a.procedure == replacing }), 3, 4)
	}
	p.hasBucket = slices.ContainsFunc(p.actions, func(a *action) bool { return a.tiers })
	special := filter(shapes, func(s *shape) bool { return s.fits != nil && p.canWrite(s) })
	general := filter(shapes, func(s *shape) bool { return s.fits == nil })
	p.shapes = append(some(p, special, 1, 3), some(p, general, 1, 2)...)
	p.faults = some(p, filter(faults, p.canInject), 1, 3)
	active := 0
	for range stepsPerScenario {
		s := p.drawStep(pick(p, p.actions))
		strikesProcedure := s.action.procedure != "" && active < 2 && p.oneIn(3)
		if active == 0 && p.oneIn(8) || active == 1 && p.oneIn(14) || strikesProcedure {
			s.strike = p.drawStrike()
			if s.action.transacts() {
				s.strike.requests = 1 + p.Int32N(7) // a transaction has several, and the last one decides
			}
			active++
		}
		if active > 0 && p.oneIn(4) {
			s.ending = pick(p, []ending{endFaults, endFaultsAndAudit, endFaultsAndAudit})
			active = 0
		}
		s.topic.parts |= s.action.parts
		if s.shape == atSizeLimit {
			s.topic.sizeLimit = sizeLimit
		}
		p.steps = append(p.steps, s)
	}
	if p.brokers == stalledReplication.brokers {
		p.insert(stalledReplication, p.IntN(len(p.steps)))
	}
	if p.brokers > 1 {
		p.insert(measuredReads, len(p.steps))
	}
	if p.oneIn(2) { // the last audit then finds aborted records that were compacted, evicted or recovered
		p.insert(named(writers, "Kafka abort"), len(p.steps))
	}
	return p.plan
}

// insert adds a step with an action, if that fits a topic.
func (p *planner) insert(a *action, index int) {
	if len(p.topicsFor(a)) == 0 {
		return
	}
	s := p.drawStep(a)
	if s.shape == atSizeLimit {
		s.topic.sizeLimit = sizeLimit
	}
	p.steps = slices.Insert(p.steps, index, s)
}

// enable adds some rows of a table to the scenario, which share a weight.
func (p *planner) enable(table []*action, most, weight int) {
	rows := some(p, filter(table, p.canRun), 2, most)
	for i := 0; i < len(rows); i++ { // a companion may have a companion
		isMissing := func(a *action) bool {
			return a.name == rows[i].companion && !slices.Contains(rows, a) && len(p.topicsFor(a)) > 0
		}
		rows = append(rows, filter(allActionRows(), isMissing)...)
	}
	p.actions = append(p.actions, slices.Repeat(rows, max(weight/len(rows), 1))...)
}

func (p *planner) canRun(a *action) bool {
	fits := len(p.topicsFor(a)) > 0 && (a.brokers == 0 || a.brokers == p.brokers) && (p.hasStandby || !a.standby)
	return fits && (p.bridges || a.parts&withBridges == 0) && (!a.rare || p.oneIn(4))
}

func (p *planner) canWrite(s *shape) bool {
	return slices.ContainsFunc(p.actions, func(a *action) bool {
		return a.writer != nil && slices.ContainsFunc(p.topics, func(t *topic) bool { return s.suits(t.kind, a.writer) })
	})
}

func (p *planner) canInject(f *fault) bool {
	hasBridge := slices.ContainsFunc(p.actions, func(a *action) bool { return a.parts&withBridges != 0 })
	return (p.brokers > 1 || !f.cluster) && (hasBridge || !f.bridges) && (p.hasTiers() || !f.tiers)
}

func (p *planner) topicsFor(a *action) []*topic {
	return filter(p.topics, func(t *topic) bool { return a.fitsKind(t.kind) })
}

func (p *planner) drawStep(a *action) step {
	s := step{
		action: a, topic: pick(p, p.topicsFor(a)), other: pick(p, p.topics), user: admin, key: pick(p, keys),
		number: p.IntN(1 << 30), entry: p.IntN(p.brokers), patient: p.oneIn(2),
	}
	if a.needs != 0 && !p.oneIn(3) {
		s.user = pick(p, p.users)
	}
	lacksRights := s.user.rights&a.needs != a.needs && (s.user.ownKey == "" || a.writer == nil)
	if lacksRights && p.oneIn(2) {
		s.user = admin // most requests should have an effect
	}
	if s.user.ownKey != "" && p.oneIn(2) {
		s.key = s.user.ownKey
	}
	if a.writer != nil {
		fitting := filter(p.shapes, func(r *shape) bool { return r.suits(s.topic.kind, a.writer) })
		s.shape = pick(p, append(fitting, ordinary))
	}
	if p.oneIn(16) {
		s.idle = 30 * time.Millisecond << p.IntN(8)
	}
	if (s.topic.kind.tiered || p.hasBucket) && p.oneIn(12) {
		s.idle = 2500 * time.Millisecond // so that later steps meet evicted records
	}
	return s
}

func (p *planner) drawStrike() *strike {
	return &strike{
		fault:    pick(p, p.faults),
		moment:   pick(p, []moment{before, inFlight, inFlight, atWrite, atWrite, after, after}),
		target:   pick(p, []target{atLeader, atLeader, atLeader, atFollower, atGroups, atTransactions}),
		writes:   1 + p.IntN(2<<p.IntN(3)),
		requests: pick(p, []int32{1, 1, 1, 1, 1, 2, 3, 4 + p.Int32N(8)}),
		delay:    time.Duration(1+p.IntN(250<<p.IntN(5))) * time.Microsecond,
	}
}

func TestPlanDependsOnlyOnSeed(t *testing.T) {
	first := newPlan(1)
	if !reflect.DeepEqual(first, newPlan(1)) {
		t.Error("one seed gives two plans")
	}
	if reflect.DeepEqual(first, newPlan(2)) {
		t.Error("two seeds give one plan")
	}
}
