package sourcing

import (
	"cmp"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

// Node has what decides where the messages of a topic go.
type Node struct {
	Name      string // without dots
	Subjects  []string
	Sources   []setting.Source
	Transform setting.Transform
	Republish setting.Republish
}

// Nodes describes topics.
func Nodes(topics []*broker.Topic) (all []Node) {
	for _, t := range topics {
		if t.Set.IsKept {
			continue
		}
		c := &t.Set.Stream.Config
		n := Node{Name: address.Fold(t.Meta.Name), Subjects: t.Set.Patterns(), Transform: c.Transform, Republish: c.Republish}
		if !t.IsRecording() {
			n.Subjects = []string{t.Meta.Name}
		}
		if t.Set.Stream.HasSources() {
			n.Sources = setting.ParseSources(t.Meta.Stream).Config.All
		}
		all = append(all, n)
	}
	return all
}

// Graph has the ways on which the server copies messages between topics. It is immutable.
type Graph struct {
	byOrigin map[string][]*edge
}

// edge leads the messages of a topic to another topic.
type edge struct {
	from      string
	to        *Node
	filter    string
	transform *transform.Transform // nil: the subjects stay
	accepted  string               // the subjects that reach the other topic
	holder    string               // the stream whose configuration has the edge
	sourceKey string               // empty: it is republishing
}

// NewGraph keeps the nodes.
func NewGraph(nodes []Node) *Graph {
	g := &Graph{byOrigin: make(map[string][]*edge)}
	add := func(e edge, t setting.Transform) {
		e.filter = cmp.Or(t.Source, ">")
		e.transform = compile(t)
		g.byOrigin[e.from] = append(g.byOrigin[e.from], &e)
	}
	for i, n := range nodes {
		for _, s := range n.Sources {
			for _, t := range s.Selection() {
				add(edge{from: address.Fold(s.Name), to: &nodes[i], accepted: ">", holder: n.Name, sourceKey: s.Key()}, t)
			}
		}
	}
	var passing []*Node // the others end every way
	for i, n := range nodes {
		if g.byOrigin[n.Name] != nil || n.Republish.Destination != "" {
			passing = append(passing, &nodes[i])
		}
	}
	for _, n := range passing {
		if n.Republish.Destination == "" {
			continue
		}
		t := setting.Transform{Source: n.Republish.Source, Destination: n.Republish.Destination}
		published := cmp.Or(renamedTo(t), t.Source, ">")
		for _, to := range passing {
			for _, pattern := range to.Subjects {
				if to != n && address.RecordsSome([]string{pattern}, published) { // a stream never stores what it republishes
					add(edge{from: n.Name, to: to, accepted: pattern, holder: n.Name}, t)
				}
			}
		}
	}
	return g
}

// compile returns nil for a transform that changes no subject.
func compile(t setting.Transform) *transform.Transform {
	if t.Destination == "" || t.Destination == cmp.Or(t.Source, ">") {
		return nil
	}
	compiled, _ := transform.New(t.Source, t.Destination) // an invalid transform is never applied
	return compiled
}

// renamedTo returns a pattern for the results of a transform, or "" if it changes no subject.
func renamedTo(t setting.Transform) string {
	if compiled := compile(t); compiled != nil {
		return compiled.Pattern()
	}
	return ""
}

// anyResult ignores the input of a transform, so that a search meets only a few different patterns.
func anyResult(t *transform.Transform, _ string) string { return t.Pattern() }

// pass returns patterns for the subjects under which the edge stores the messages that match a pattern.
func (e *edge) pass(pattern string, resultOf func(*transform.Transform, string) string) []string {
	pattern, ok := intersect(pattern, e.filter)
	if !ok {
		return nil
	}
	if e.transform != nil {
		pattern = resultOf(e.transform, pattern)
	}
	pattern, ok = intersect(pattern, e.accepted)
	own := compile(e.to.Transform)
	shared, isRenamed := intersect(pattern, cmp.Or(e.to.Transform.Source, ">"))
	switch {
	case !ok:
		return nil
	case own == nil || !isRenamed:
		return []string{pattern}
	case shared == pattern:
		return []string{resultOf(own, shared)}
	}
	return []string{pattern, resultOf(own, shared)}
}

// intersect returns the pattern of the subjects that match both patterns.
func intersect(a, b string) (_ string, ok bool) {
	if !address.Overlap(a, b) {
		return "", false
	}
	both := strings.Split(a, ".")
	other := strings.Split(b, ".")
	for i := 0; i < min(len(both), len(other)) && other[i] != ">"; i++ {
		if both[i] == ">" {
			return strings.Join(append(both[:i], other[i:]...), "."), true
		}
		if both[i] == "*" {
			both[i] = other[i]
		}
	}
	return strings.Join(both, "."), true
}

// Covers reports whether a pattern matches all subjects of another one.
func Covers(pattern, other string) bool {
	shared, ok := intersect(pattern, other)
	return ok && shared == other
}

// cycleOf returns the topics through which a message can return to an edge, or nil.
func (g *Graph) cycleOf(first *edge) []string {
	type step struct {
		edge    *edge
		pattern string
	}
	seen := make(map[step]bool)
	var follow func(at step, path []string) []string
	follow = func(at step, path []string) []string {
		path = append(path, at.edge.to.Name)
		for _, pattern := range at.edge.pass(at.pattern, anyResult) {
			for _, e := range g.byOrigin[at.edge.to.Name] {
				next := step{e, pattern}
				if e == first && e.pass(pattern, anyResult) != nil {
					return path
				}
				if seen[next] {
					continue
				}
				seen[next] = true
				if cycle := follow(next, path); cycle != nil {
					return cycle
				}
			}
		}
		return nil
	}
	return follow(step{first, ">"}, []string{first.from})
}

// The limits of isFinite. A flow that exceeds them counts as a cycle.
const (
	hopsMax  = 64
	stepsMax = 4096
)

// isFinite reports whether all messages that pass an edge stop being copied. Unlike cycleOf, it follows the tokens that
// transforms keep, so a message may pass the edge again under another subject.
func (g *Graph) isFinite(first *edge) bool {
	steps := 0
	var ends func(at *edge, pattern string, hops int) bool
	ends = func(at *edge, pattern string, hops int) bool {
		for _, stored := range at.pass(pattern, (*transform.Transform).PatternFor) {
			steps++
			if hops == hopsMax || steps > stepsMax || !jetstream.IsSubject([]byte(stored)) {
				return false
			}
			for _, e := range g.byOrigin[at.to.Name] {
				if !ends(e, stored, hops+1) {
					return false
				}
			}
		}
		return true
	}
	return ends(first, ">", 0)
}

// Cycle is a way on which messages would be copied forever.
type Cycle struct {
	Holder    string // the stream whose configuration has the first step
	SourceKey string // of that step; empty: it is republishing
	Topics    []string
}

// Cycles returns a cycle for each source and each republishing that is a part of one.
func (g *Graph) Cycles() (all []Cycle) {
	for _, edges := range g.byOrigin {
		for _, e := range edges {
			if topics := g.cycleOf(e); topics != nil && !g.isFinite(e) {
				all = append(all, Cycle{e.holder, e.sourceKey, topics})
			}
		}
	}
	return all
}

// Err describes the cycle. It names no topic, because the reader may lack the permission for them.
func (Cycle) Err() *errcode.Error {
	return errcode.New(errcode.BadSetting, "detected cycle: sources or republishing would copy messages back to a stream that they have come from",
		"remove one of them, or give them subjects that do not overlap")
}
