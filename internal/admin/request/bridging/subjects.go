package bridging

import (
	"maps"
	"slices"
	"strings"
)

// Subjects has sorted patterns for the subjects that the records of a topic may have, so that permissions can follow the
// records. The key is the reference of the user that made the topic record the subjects, or else Former or Copied. It
// is replaced, and never changed.
type Subjects map[string][]string

// The keys of Subjects that are no users. No reference begins with a space.
const (
	Former = " former" // the topic has recorded these subjects before
	Copied = " copied" // the records of these subjects came from elsewhere, or a transform may have renamed them
)

// subjectsBytesMax limits Subjects, which shares the metadata of its topic.
const subjectsBytesMax = 32 << 10

// Has reports whether the patterns of a user include a pattern, or a prefix of it with >.
func (s Subjects) Has(user, pattern string) bool {
	for depth := strings.Count(pattern, ".") + 1; depth >= 0; depth-- {
		if _, found := slices.BinarySearch(s[user], widened(pattern, depth)); found {
			return true
		}
	}
	return false
}

// HasAll works like Has for several patterns.
func (s Subjects) HasAll(user string, patterns []string) bool {
	return !slices.ContainsFunc(patterns, func(p string) bool { return !s.Has(user, p) })
}

// With adds patterns to those of a user. Beyond the size limit, wider patterns replace the longest ones.
func (s Subjects) With(user string, patterns []string) Subjects {
	patterns = slices.DeleteFunc(slices.Clone(patterns), func(p string) bool { return s.Has(user, p) })
	if len(patterns) == 0 {
		return s
	}
	next := Subjects{}
	maps.Copy(next, s)
	next[user] = sorted(slices.Concat(s[user], patterns))
	for depth := next.depth(); depth >= 0 && next.bytes() > subjectsBytesMax; depth-- {
		next = next.mapped(func(p string) string { return widened(p, depth) })
	}
	return next
}

// Without removes patterns for all users, except for those that Copied covers.
func (s Subjects) Without(patterns []string) Subjects {
	patterns = sorted(slices.DeleteFunc(slices.Clone(patterns), func(p string) bool { return s.Has(Copied, p) }))
	return s.mapped(func(p string) string {
		if _, found := slices.BinarySearch(patterns, p); found {
			return ""
		}
		return p
	})
}

// Removable returns the patterns that Without can remove, sorted.
func (s Subjects) Removable() []string {
	return slices.DeleteFunc(s.All(), func(p string) bool { return s.Has(Copied, p) })
}

// All returns the patterns of all users, sorted.
func (s Subjects) All() []string { return sorted(slices.Concat(slices.Collect(maps.Values(s))...)) }

// Translate returns the same patterns under other references.
func (s Subjects) Translate(translate func(reference string) string) (next Subjects) {
	for _, key := range slices.Sorted(maps.Keys(s)) {
		patterns := s[key]
		if key != Former && key != Copied {
			key = translate(key)
		}
		next = next.With(key, patterns)
	}
	return next
}

// mapped replaces each pattern, and leaves out those that become empty. It returns nil if none remains.
func (s Subjects) mapped(replace func(pattern string) string) Subjects {
	next := Subjects{}
	for user, patterns := range s {
		var kept []string
		for _, p := range patterns {
			if replaced := replace(p); replaced != "" {
				kept = append(kept, replaced)
			}
		}
		if kept != nil {
			next[user] = sorted(kept)
		}
	}
	if len(next) == 0 {
		return nil
	}
	return next
}

// depth returns the highest number of dots in a pattern.
func (s Subjects) depth() (dots int) {
	for _, p := range s.All() {
		dots = max(dots, strings.Count(p, "."))
	}
	return dots
}

func (s Subjects) bytes() (total int) {
	for user, patterns := range s {
		total += len(user) + len(strings.Join(patterns, `","`))
	}
	return total
}

// widened replaces the tokens after the first depth tokens of a pattern with >.
func widened(pattern string, depth int) string {
	tokens := strings.SplitN(pattern, ".", depth+1)
	if len(tokens) <= depth {
		return pattern
	}
	tokens[depth] = ">"
	return strings.Join(tokens, ".")
}

func sorted(patterns []string) []string {
	slices.Sort(patterns)
	return slices.Compact(patterns)
}
