package access

import (
	"maps"
	"slices"
)

// Index finds what clients have opened, such as sessions, by the user of their login. That is empty for anonymous clients.
type Index[T comparable] map[string]map[T]struct{}

// Add adds an item.
func (x Index[T]) Add(login string, item T) {
	if x[login] == nil {
		x[login] = make(map[T]struct{})
	}
	x[login][item] = struct{}{}
}

// Remove removes an item, if it was added.
func (x Index[T]) Remove(login string, item T) {
	delete(x[login], item)
	if len(x[login]) == 0 {
		delete(x, login)
	}
}

// Affected returns the items that a change concerns. anonymous is the user of anonymous clients.
func (x Index[T]) Affected(c Change, anonymous string) (items []T) {
	if c.Everybody {
		for _, some := range x {
			items = slices.AppendSeq(items, maps.Keys(some))
		}
		return items
	}
	for _, name := range c.Users {
		items = slices.AppendSeq(items, maps.Keys(x[name]))
		if name == anonymous {
			items = slices.AppendSeq(items, maps.Keys(x[""]))
		}
	}
	return items
}
