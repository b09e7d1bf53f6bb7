package placement

import (
	"math"
	"slices"
)

// improve looks for a plan with a better score. If it finds none, it leaves the plan as it is.
func (c *cluster) improve() {
	reorder := &search{cluster: c, role: leaders, withLeaders: true}
	// No order evens out the leaders if, for example, one broker has most of the partitions with a single replica.
	exchange := func() {
		for s := (&search{cluster: c, role: replicas, withLeaders: true}); !c.isAllEven(leaders) && s.cancelCycles(false); {
			reorder.run()
		}
	}
	c.attempt(func() {
		c.spreadRacks()
		(&search{cluster: c, role: replicas, totalFirst: c.goal == Balance}).run()
		evenReplicas := c.isAllEven(replicas) // otherwise the leaders of some topics cannot be even either
		reorder.totalFirst = c.goal == Balance && !evenReplicas
		reorder.run()
		// The exchange does not find every gain, and may find other ones without a broker. A restart must cause no copy.
		if slices.ContainsFunc(c.brokers, func(b Broker) bool { return b.State == Away }) {
			return
		}
		if evenReplicas || !c.isEven(leaders, nil, c.total[leaders]) {
			exchange()
		}
		if evenReplicas && !c.isAllEven(leaders) { // an uneven topic can hide from the exchange that the total needs it
			c.attempt(func() {
				reorder.levelAll()
				exchange()
			})
		}
	})
	c.spreadSeconds()
}

// attempt calls change, and undoes its steps unless the score is better afterwards.
func (c *cluster) attempt(change func()) {
	start := c.score
	var saved []int
	for _, p := range c.parts {
		saved = append(saved, p.at...)
	}
	if change(); c.score.isBetter(&start, true) {
		return
	}
	for _, p := range c.parts {
		if !slices.Equal(p.at, saved[:len(p.at)]) {
			c.change(p, func() { copy(p.at, saved) })
		}
		saved = saved[len(p.at):]
	}
}

// search evens out one role.
type search struct {
	*cluster
	role        role
	withLeaders bool  // the leaders are part of the score
	totalFirst  bool  // the fast rules expect that topics must stay uneven for an even total
	buffer      []int // of targets
}

// step passes a role in a partition from one broker to another.
type step struct {
	part     *part
	from, to int
}

// levelAll evens out each topic, and then the total as far as single steps can without making a topic less even.
func (s *search) levelAll() {
	for _, t := range s.topics {
		if count := t.count[s.role]; !s.isEven(s.role, t.parts, count) {
			s.level(t.parts, count, true, 0)
			s.level(t.parts, count, false, 0)
			s.levelByChains(t)
		}
	}
	s.level(s.parts, s.total[s.role], true, 0)
	s.level(s.parts, s.total[s.role], false, 0)
}

// run makes most steps by the fast rules of levelAll. The slower search for cycles corrects them.
func (s *search) run() {
	s.levelAll()
	// Racks or fixed partitions can prevent both kinds of evenness. The topics then give way, all by about the same amount.
	for excess := int32(1); s.totalFirst && s.level(s.parts, s.total[s.role], false, excess); {
		excess += 1 + excess/4
	}
	if s.isAllEven(s.role) && !slices.ContainsFunc(s.parts, func(p *part) bool { return p.leader >= 0 && p.isChanged() }) {
		return // no effort can be saved
	}
	for s.cancelCycles(false) || !s.isAllEven(s.role) && s.cancelCycles(true) {
	}
}

// allows reports whether a step is possible. No step reduces the racks of a partition.
func (s *search) allows(p *part, from, to int) bool {
	source, target := &s.brokers[from], &s.brokers[to]
	if source.State != Active || target.State != Active {
		return false
	}
	if s.role == leaders {
		return p.at[0] == from && slices.Contains(p.at[1:], to) && (s.goal == Balance || from != p.leader)
	}
	if (target.Full || s.goal == Repair && slices.Contains(p.origin, from)) && !slices.Contains(p.origin, to) || s.isBarred(p, to) {
		return false
	}
	if target.Slow && !slices.Contains(p.origin, to) && !s.sharesRack(p.at, from, from) {
		return false
	}
	return !slices.Contains(p.at, to) && slices.Contains(p.at, from) && (!s.sharesRack(p.at, to, from) || s.sharesRack(p.at, from, from))
}

// targets returns the brokers to which a step is possible. The result is valid until the next call.
func (s *search) targets(p *part, from int) []int {
	candidates, anywhere := s.active, false
	switch {
	case s.role == leaders:
		candidates = p.at
	case s.goal == Repair && slices.Contains(p.origin, from):
		candidates = p.origin
	case s.isInEachRack(p):
		candidates = s.activeIn[s.rack[from]]
	default:
		anywhere = s.brokers[from].State == Active && len(p.barred) == 0
	}
	// Most time is spent here. A broker in a rack without a copy needs no closer look.
	var racks uint64
	for _, b := range p.at {
		racks |= 1 << (s.rack[b] & 63)
	}
	targets := s.buffer[:0]
	for _, to := range candidates {
		if anywhere && racks&(1<<(s.rack[to]&63)) == 0 && !s.brokers[to].Full && !s.brokers[to].Slow || s.allows(p, from, to) {
			targets = append(targets, to)
		}
	}
	s.buffer = targets
	return targets
}

func (s *search) effortOf(st step) int64 {
	return st.part.effort(s.role, st.to) - st.part.effort(s.role, st.from)
}

// take makes a step. The step in the other direction undoes it.
func (s *search) take(st step) {
	at := st.part.at
	s.change(st.part, func() {
		i := slices.Index(at, st.from)
		if s.role == leaders {
			at[slices.Index(at, st.to)] = st.from
		}
		at[i] = st.to
	})
}

// takeAll makes all steps if they are possible and accept then returns true. Otherwise it makes none.
func (s *search) takeAll(steps []step, accept func() bool) bool {
	n := 0
	for ; n < len(steps) && s.allows(steps[n].part, steps[n].from, steps[n].to); n++ {
		s.take(steps[n])
	}
	if n == len(steps) && accept() {
		return true
	}
	for _, st := range slices.Backward(steps[:n]) {
		s.take(step{st.part, st.to, st.from})
	}
	return false
}

// holdings returns the partitions in which each broker has the role, in the order in which it should give them up.
func (s *search) holdings(parts []*part) [][]*part {
	held := make([][]*part, len(s.brokers))
	var turns [5][]step
	for _, p := range parts {
		for i, b := range p.holders(s.role) {
			turn := 3
			switch effort := p.effort(s.role, b); {
			case effort > 0 || s.role == leaders && effort == 0: // the plan has chosen it, so another broker costs nothing
				turn = max(0, 2-i)
			case effort < 0 && (p.sticky || s.role == replicas):
				turn = 4
			}
			turns[turn] = append(turns[turn], step{part: p, from: b})
		}
	}
	for _, turn := range turns {
		for _, st := range turn {
			held[st.from] = append(held[st.from], st.part)
		}
	}
	return held
}

// level makes single steps from the broker with the highest count, if they make the counts more even, and reports
// whether it has made any. Within a topic, the target may end with excess more than the source had. With belowMean, only
// such brokers are targets, because the others will probably have to give.
func (s *search) level(parts []*part, count []int32, belowMean bool, excess int32) (changed bool) {
	if s.isEven(s.role, parts, count) {
		return false
	}
	held, total, sum := s.holdings(parts), s.total[s.role], 0
	for _, b := range s.active {
		sum += int(count[b])
	}
	load := func(b int) int64 { return int64(count[b])<<32 + int64(total[b]) }
	for {
		from, least := -1, int32(math.MaxInt32)
		for _, b := range s.active {
			least = min(least, count[b])
			if len(held[b]) > 0 && (from < 0 || load(b) > load(from) || load(b) == load(from) && held[b][0].order < held[from][0].order) {
				from = b
			}
		}
		if from < 0 || count[from]-least < 2 {
			return changed
		}
		p, best := held[from][0], -1
		held[from] = held[from][1:]
		inTopic := p.topic.count[s.role]
		for _, to := range s.targets(p, from) {
			if count[from]-count[to] >= 2 && (inTopic == nil || inTopic[to] < inTopic[from]+excess) && s.totalPermits(from, to) &&
				(!belowMean || int(count[to])*len(s.active) < sum) && (best < 0 || load(to) < load(best)) {
				best = to
			}
		}
		if best >= 0 {
			s.take(step{p, from, best})
			changed = true
		}
	}
}

// driftMax is how far the steps for the evenness of topics may drive two totals apart. With 0 they could not begin in an
// even cluster. Without a limit, cycles would have to undo most of them where the two kinds of evenness conflict.
const driftMax = 4

func (s *search) totalPermits(from, to int) bool {
	return !s.totalFirst || s.total[s.role][to]-s.total[s.role][from] < driftMax
}

// levelByChains evens out a topic where no single step does: the first broker gives to a second one, which gives another
// partition to a third one.
func (s *search) levelByChains(t *topic) {
	count := t.count[s.role]
	if s.isEven(s.role, t.parts, count) {
		return
	}
	chains := s.newChains(t)
	for _, from := range s.active {
		for slices.ContainsFunc(s.active, func(b int) bool { return count[from]-count[b] >= 2 }) {
			best := from
			for _, to := range chains.explore(from) {
				if count[to] < count[best] && s.totalPermits(from, to) {
					best = to
				}
			}
			if count[from]-count[best] < 2 || !s.takeAll(chains.to(best), func() bool { return true }) {
				break
			}
			chains = s.newChains(t)
		}
	}
}

// chains finds sequences of steps within one topic, in which each target is the next source.
type chains struct {
	steps   [][]step // from each broker, the cheapest one to each target
	last    []step   // of the shortest chain to each reached broker
	reached []int
	source  int
}

func (s *search) newChains(t *topic) *chains {
	n := len(s.brokers)
	c := &chains{steps: make([][]step, n), last: make([]step, n)}
	place := make([]int, n) // in c.steps[from], plus one
	for from, held := range s.holdings(t.parts) {
		for _, p := range held {
			for _, to := range s.targets(p, from) {
				if st := (step{p, from, to}); place[to] == 0 {
					c.steps[from] = append(c.steps[from], st)
					place[to] = len(c.steps[from])
				} else if other := &c.steps[from][place[to]-1]; s.effortOf(st) < s.effortOf(*other) {
					*other = st
				}
			}
		}
		for _, st := range c.steps[from] {
			place[st.to] = 0
		}
	}
	return c
}

// explore returns the brokers that chains from a source reach, the nearest first.
func (c *chains) explore(source int) []int {
	for _, b := range c.reached {
		c.last[b] = step{}
	}
	c.source, c.reached = source, append(c.reached[:0], source)
	for i := 0; i < len(c.reached) && len(c.reached) < len(c.last); i++ {
		for _, st := range c.steps[c.reached[i]] {
			if st.to != source && c.last[st.to].part == nil {
				c.last[st.to], c.reached = st, append(c.reached, st.to)
			}
		}
	}
	return c.reached[1:]
}

// to returns the chain to a broker that explore has reached.
func (c *chains) to(b int) (steps []step) {
	for ; b != c.source; b = c.last[b].from {
		steps = append(steps, c.last[b])
	}
	slices.Reverse(steps)
	return steps
}
