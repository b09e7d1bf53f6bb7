// Package patterntree finds the subjects and patterns that overlap a pattern. Package live routes single subjects.
package patterntree

import (
	"maps"
	"slices"
	"strings"
)

// Tree finds values by their patterns. Each level stands for one token. Its zero value is empty. It is not safe for
// concurrent changes.
type Tree[T comparable] struct {
	values   map[T]bool // with a pattern that ends here
	children map[string]*Tree[T]
}

// IsEmpty reports whether the tree has no values.
func (t *Tree[T]) IsEmpty() bool { return len(t.values) == 0 && len(t.children) == 0 }

// Add adds a value under a pattern.
func (t *Tree[T]) Add(pattern string, value T) {
	for token := range strings.SplitSeq(pattern, ".") {
		if t.children == nil {
			t.children = make(map[string]*Tree[T])
		}
		if t.children[token] == nil {
			t.children[token] = new(Tree[T])
		}
		t = t.children[token]
	}
	if t.values == nil {
		t.values = make(map[T]bool)
	}
	t.values[value] = true
}

// Remove undoes Add. It ignores a pattern or value that the tree does not have.
func (t *Tree[T]) Remove(pattern string, value T) {
	token, rest, more := strings.Cut(pattern, ".")
	child := t.children[token]
	switch {
	case child == nil:
		return
	case more:
		child.Remove(rest, value)
	default:
		delete(child.values, value)
	}
	if child.IsEmpty() {
		delete(t.children, token)
	}
}

// Collect adds the values to found that have a pattern for which address.Overlap holds.
func (t *Tree[T]) Collect(pattern string, found map[T]bool) {
	token, rest, more := strings.Cut(pattern, ".")
	visit := func(child *Tree[T]) {
		switch {
		case child == nil:
		case more:
			child.Collect(rest, found)
		default:
			maps.Copy(found, child.values)
		}
	}
	if tail := t.children[">"]; tail != nil {
		maps.Copy(found, tail.values)
	}
	if token != "*" && pattern != ">" {
		visit(t.children[token])
		visit(t.children["*"])
		return
	}
	for _, child := range t.children {
		visit(child)
		if pattern == ">" {
			child.Collect(pattern, found)
		}
	}
}

// CollectCovering adds the values to found that have a pattern which matches every subject of the given pattern.
func (t *Tree[T]) CollectCovering(pattern string, found map[T]bool) {
	if tail := t.children[">"]; tail != nil {
		maps.Copy(found, tail.values)
	}
	token, rest, more := strings.Cut(pattern, ".")
	if token == ">" {
		return
	}
	for _, name := range slices.Compact([]string{"*", token}) {
		switch child := t.children[name]; {
		case child == nil:
		case more:
			child.CollectCovering(rest, found)
		default:
			maps.Copy(found, child.values)
		}
	}
}
