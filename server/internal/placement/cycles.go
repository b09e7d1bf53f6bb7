package placement

import (
	"math"
	"slices"
)

// Placement is a minimum-cost flow problem, and a flow is optimal if no cycle of changes has a negative cost. A graph of
// all partitions would be too large, so this one has only the brokers, and the cheapest change between each two. One more
// node, the hub, closes a path from a broker that ends with one less to a broker that ends with one more.
type graph struct {
	*search
	held  [][]*part
	costs [][]int64 // by source and target
	steps [][][]step
}

const noEdge = math.MaxInt64

// weights turn the unevenness of a score into one number with its effort. They only guide the search; the score decides.
var weights = [2][2]int64{replicas: {1 << 36, 1 << 27}, leaders: {1 << 18, 1 << 9}}

// cancelCycles makes the steps of cycles that improve the score, and reports whether there were any.
func (s *search) cancelCycles(withChains bool) (improved bool) {
	g := s.newGraph()
	if withChains {
		g.addChains()
	}
	for cycle := g.negativeCycle(); cycle != nil; cycle = g.negativeCycle() {
		var steps []step
		var edges [][2]int
		current := true
		for i, from := range cycle {
			to := cycle[(i+1)%len(cycle)]
			if max(from, to) == len(s.brokers) {
				continue
			}
			if g.costOf(g.steps[from][to]) != g.costs[from][to] {
				g.renew(from, to)
				current = false
			}
			steps, edges = append(steps, g.steps[from][to]...), append(edges, [2]int{from, to})
		}
		if !current {
			continue
		}
		before := s.score
		if !s.takeAll(steps, func() bool { return s.score.isBetter(&before, s.withLeaders) }) {
			for _, e := range edges { // the steps interfere with each other
				g.costs[e[0]][e[1]] = noEdge
			}
			continue
		}
		improved = true
		for _, st := range steps {
			g.held[st.to] = append(g.held[st.to], st.part)
		}
		for _, e := range edges {
			g.renew(e[0], e[1])
		}
	}
	return improved
}

func (s *search) newGraph() *graph {
	n := len(s.brokers) + 1
	g := &graph{search: s, held: s.holdings(s.parts)}
	for range n {
		g.costs, g.steps = append(g.costs, slices.Repeat([]int64{noEdge}, n)), append(g.steps, make([][]step, n))
	}
	for from, held := range g.held {
		for _, p := range held {
			for _, to := range s.targets(p, from) {
				g.offer(step{p, from, to})
			}
		}
	}
	return g
}

// offer makes a step the edge between its brokers if it is the cheapest so far.
func (g *graph) offer(st step) {
	if cost := g.unevenness(st) + g.effortOf(st); cost < g.costs[st.from][st.to] {
		g.costs[st.from][st.to], g.steps[st.from][st.to] = cost, append(g.steps[st.from][st.to][:0], st)
	}
}

// renew finds the cheapest step between two brokers again.
func (g *graph) renew(from, to int) {
	g.costs[from][to] = noEdge
	for _, p := range g.held[from] {
		if g.allows(p, from, to) {
			g.offer(step{p, from, to})
		}
	}
}

// addChains offers chains as edges. As separate edges their steps would seem to change the topic's counts on the way.
func (g *graph) addChains() {
	for _, t := range g.topics {
		chains := g.newChains(t)
		for _, from := range g.active {
			for _, to := range chains.explore(from) {
				if last := chains.last[to]; last.from == from || g.unevenness(step{last.part, from, to}) >= g.costs[from][to] {
					continue
				}
				if steps := chains.to(to); g.costOf(steps) < g.costs[from][to] {
					g.costs[from][to], g.steps[from][to] = g.costOf(steps), steps
				}
			}
		}
	}
}

// costOf returns the cost of a chain, or noEdge if it is not possible.
func (g *graph) costOf(steps []step) int64 {
	cost := g.unevenness(step{steps[0].part, steps[0].from, steps[len(steps)-1].to})
	for _, st := range steps {
		if !g.allows(st.part, st.from, st.to) {
			return noEdge
		}
		cost += g.effortOf(st)
	}
	return cost
}

// unevenness returns what a step adds to it, without the total of the search's role. The edges of the hub have that.
func (g *graph) unevenness(st step) (cost int64) {
	total, topics := g.ranks()
	growth := func(count []int32) int64 {
		if count == nil {
			return 0
		}
		return int64(count[st.to] - count[st.from] + 1)
	}
	count := &st.part.topic.count
	if g.role == replicas && g.withLeaders && st.part.at[0] == st.from {
		cost = weights[leaders][total]*growth(g.total[leaders]) + weights[leaders][topics]*growth(count[leaders])
	}
	return cost + weights[g.role][topics]*growth(count[g.role])
}

// negativeCycle returns the nodes of a cycle with a negative cost, or nil. It is the algorithm of Bellman and Ford.
func (g *graph) negativeCycle() []int {
	hub := len(g.brokers)
	total, _ := g.ranks()
	for _, b := range g.active {
		n, weight := int64(g.total[g.role][b]), weights[g.role][total]
		g.costs[hub][b], g.costs[b][hub] = -weight*(n-1), weight*n
	}
	distance, parent, due := make([]int64, hub+1), slices.Repeat([]int{-1}, hub+1), slices.Repeat([]bool{true}, hub+1)
	for slices.Contains(due, true) {
		for from := hub; from >= 0; from-- {
			if !due[from] {
				continue
			}
			due[from] = false
			for to, cost := range g.costs[from] {
				if cost == noEdge || distance[from]+cost >= distance[to] {
					continue
				}
				for b := from; b >= 0; b = parent[b] {
					if b == to {
						return pathTo(parent, to, from)
					}
				}
				distance[to], parent[to], due[to] = distance[from]+cost, from, true
			}
		}
	}
	return nil
}

// pathTo returns the nodes from an ancestor to its descendant.
func pathTo(parent []int, ancestor, node int) []int {
	path := []int{node}
	for node != ancestor {
		node = parent[node]
		path = append(path, node)
	}
	slices.Reverse(path)
	return path
}
