package coordinator

import (
	"maps"
	"strings"
)

// filterTree finds groups by the patterns of their filters. Each level stands for one token. Its zero value is empty.
type filterTree struct {
	groups   groupSet // with a pattern that ends here
	children map[string]*filterTree
}

type groupSet = map[*Group]bool

func (t *filterTree) add(pattern string, g *Group) {
	for token := range strings.SplitSeq(pattern, ".") {
		if t.children[token] == nil {
			put(&t.children, token, new(filterTree))
		}
		t = t.children[token]
	}
	put(&t.groups, g, true)
}

func (t *filterTree) remove(pattern string, g *Group) {
	token, rest, more := strings.Cut(pattern, ".")
	child := t.children[token]
	switch {
	case child == nil: // the filter has this pattern twice
		return
	case more:
		child.remove(rest, g)
	default:
		delete(child.groups, g)
	}
	if len(child.groups) == 0 && len(child.children) == 0 {
		delete(t.children, token)
	}
}

// collect adds the groups to found that have a pattern for which address.Overlap holds.
func (t *filterTree) collect(pattern string, found groupSet) {
	token, rest, more := strings.Cut(pattern, ".")
	visit := func(child *filterTree) {
		switch {
		case child == nil:
		case more:
			child.collect(rest, found)
		default:
			maps.Copy(found, child.groups)
		}
	}
	if tail := t.children[">"]; tail != nil {
		maps.Copy(found, tail.groups)
	}
	if token != "*" && pattern != ">" {
		visit(t.children[token])
		visit(t.children["*"])
		return
	}
	for _, child := range t.children {
		visit(child)
		if pattern == ">" {
			child.collect(pattern, found)
		}
	}
}
