package broker

import (
	"maps"
	"slices"
	"strings"
)

// claims is a tree of the tokens in the names and patterns of topics. It finds the topics that a pattern can concern,
// without a visit to the others. The zero value is empty.
type claims struct {
	topics []string           // whose name or pattern ends here
	next   map[string]*claims // by token
}

func tokensOf(pattern string) []string { return strings.Split(pattern, ".") }

func (c *claims) add(tokens []string, topic string) {
	if len(tokens) == 0 {
		c.topics = append(c.topics, topic)
		return
	}
	if c.next == nil {
		c.next = make(map[string]*claims)
	}
	if c.next[tokens[0]] == nil {
		c.next[tokens[0]] = new(claims)
	}
	c.next[tokens[0]].add(tokens[1:], topic)
}

func (c *claims) remove(tokens []string, topic string) {
	if len(tokens) == 0 {
		c.topics = slices.DeleteFunc(c.topics, func(name string) bool { return name == topic })
		return
	}
	child := c.next[tokens[0]]
	if child == nil {
		return
	}
	child.remove(tokens[1:], topic)
	if len(child.topics)+len(child.next) == 0 {
		delete(c.next, tokens[0])
	}
}

// collect adds the topics whose name or pattern has a subject in common with a pattern. c may be nil.
func (c *claims) collect(tokens []string, found map[string]bool) {
	if c == nil {
		return
	}
	if len(tokens) == 0 {
		for _, topic := range c.topics {
			found[topic] = true
		}
		return
	}
	c.next[">"].collect(nil, found)
	switch tokens[0] {
	case ">":
		for _, child := range c.next {
			child.collect(nil, found)
			child.collect(tokens, found)
		}
	case "*":
		for _, child := range c.next {
			child.collect(tokens[1:], found)
		}
	default:
		c.next[tokens[0]].collect(tokens[1:], found)
		c.next["*"].collect(tokens[1:], found)
	}
}

// claimed returns the name and the patterns of a topic, which may be nil.
func (t *Topic) claimed() []string {
	if t == nil || isInternal(t.Meta.Name) {
		return nil
	}
	return append([]string{t.Meta.Name}, t.Set.Patterns()...)
}

// replace replaces a version of a topic. Each may be nil.
func (c *claims) replace(before, after *Topic) {
	for _, pattern := range before.claimed() {
		c.remove(tokensOf(pattern), before.Meta.Name)
	}
	for _, pattern := range after.claimed() {
		c.add(tokensOf(pattern), after.Meta.Name)
	}
}

// overlapping returns the topics of Stored whose name or patterns overlap one of some patterns, ordered by name.
func (tt *Table) overlapping(patterns ...string) (all []*Topic) {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	found := make(map[string]bool)
	for _, pattern := range patterns {
		tt.claims.collect(tokensOf(pattern), found)
	}
	for _, name := range slices.Sorted(maps.Keys(found)) {
		all = append(all, tt.byName[name])
	}
	return all
}
