package coordinator

import (
	"maps"
	"strings"
)

// filterTree finds readers by the patterns of their filters. Each level stands for one token. Its zero value is empty.
type filterTree[T comparable] struct {
	readers  map[T]bool // with a pattern that ends here
	children map[string]*filterTree[T]
}

func (t *filterTree[T]) add(pattern string, reader T) {
	for token := range strings.SplitSeq(pattern, ".") {
		if t.children[token] == nil {
			put(&t.children, token, new(filterTree[T]))
		}
		t = t.children[token]
	}
	put(&t.readers, reader, true)
}

func (t *filterTree[T]) remove(pattern string, reader T) {
	token, rest, more := strings.Cut(pattern, ".")
	child := t.children[token]
	switch {
	case child == nil: // the filter has this pattern twice
		return
	case more:
		child.remove(rest, reader)
	default:
		delete(child.readers, reader)
	}
	if len(child.readers) == 0 && len(child.children) == 0 {
		delete(t.children, token)
	}
}

// collect adds the readers to found that have a pattern for which address.Overlap holds.
func (t *filterTree[T]) collect(pattern string, found map[T]bool) {
	token, rest, more := strings.Cut(pattern, ".")
	visit := func(child *filterTree[T]) {
		switch {
		case child == nil:
		case more:
			child.collect(rest, found)
		default:
			maps.Copy(found, child.readers)
		}
	}
	if tail := t.children[">"]; tail != nil {
		maps.Copy(found, tail.readers)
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
