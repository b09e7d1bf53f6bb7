package zookeeper

import "iter"

// prefixIndex has the keys below each prefix, so that a list visits no others.
type prefixIndex map[string]map[string]struct{}

func (x prefixIndex) add(key string) {
	for prefix := range prefixesOf(key) {
		if x[prefix] == nil {
			x[prefix] = make(map[string]struct{})
		}
		x[prefix][key] = struct{}{}
	}
}

func (x prefixIndex) remove(key string) {
	for prefix := range prefixesOf(key) {
		delete(x[prefix], key)
		if len(x[prefix]) == 0 {
			delete(x, prefix)
		}
	}
}

func prefixesOf(key string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for i := range len(key) {
			if key[i] == '/' && !yield(key[:i+1]) {
				return
			}
		}
	}
}
