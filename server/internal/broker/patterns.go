package broker

import (
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// nameAndPatterns returns the name and the patterns of a topic, which may be nil.
func (t *Topic) nameAndPatterns() []string {
	if t == nil || isInternal(t.Meta.Name) {
		return nil
	}
	return append([]string{t.Meta.Name}, t.Set.Patterns()...)
}

// indexPatternsLocked replaces a version of a topic in byPattern. Each may be nil.
func (tt *Table) indexPatternsLocked(before, after *Topic) {
	for _, pattern := range before.nameAndPatterns() {
		tt.byPattern.Remove(pattern, before.Meta.Name)
	}
	for _, pattern := range after.nameAndPatterns() {
		tt.byPattern.Add(pattern, after.Meta.Name)
	}
}

// overlapping returns the topics of Stored whose name or patterns overlap one of some patterns, ordered by name.
func (tt *Table) overlapping(patterns ...string) (all []*Topic) {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	found := make(map[string]bool)
	for _, pattern := range patterns {
		tt.byPattern.Collect(pattern, found)
	}
	for _, name := range slices.Sorted(maps.Keys(found)) {
		all = append(all, tt.byName[name])
	}
	return all
}

// Storing returns the topics of All that store a subject which overlaps a pattern, ordered by name. It leaves out kept
// copies, and does not visit the other topics.
func (tt *Table) Storing(pattern string) []*Topic {
	return slices.DeleteFunc(tt.overlapping(pattern), func(t *Topic) bool {
		overlaps := func(subject string) bool { return address.Overlap(subject, pattern) }
		isFoundByName := t.IsRecording() && !slices.ContainsFunc(t.Set.Patterns(), overlaps)
		return t.Set.Restoring || t.Set.IsKept || isFoundByName
	})
}
