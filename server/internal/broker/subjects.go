package broker

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// This file keeps track of the subjects that the records of a topic may have. Readers get all records of a topic, so the
// permissions for these subjects apply to the whole topic.

// RecordedSubjects returns patterns for the subjects of the topic's records. They include the results of its transform,
// the subjects that it has recorded before, and those of copied records.
func (t *Topic) RecordedSubjects() []string {
	return append(t.ConfiguredSubjects(), t.Meta.Bridging.Subjects.All()...)
}

// ConfiguredSubjects returns patterns for the subjects that the topic gives to the messages that are published now.
func (t *Topic) ConfiguredSubjects() []string {
	if t.Transform != nil {
		return append(t.Set.Patterns(), t.Transform.Pattern())
	}
	return t.Set.Patterns()
}

// CopiedSubjects returns patterns for the subjects that copies of the topic's records have. A record without a subject has
// the topic's name.
func (t *Topic) CopiedSubjects() []string { return append(t.RecordedSubjects(), t.Meta.Name) }

// RecordedSubjects returns Topic.RecordedSubjects of the topics of Matching.
func (tt *Table) RecordedSubjects(pattern string) (subjects []string) {
	for _, t := range tt.Matching(pattern) {
		subjects = append(subjects, t.RecordedSubjects()...)
	}
	return subjects
}

// DeclaredSubjects returns the subjects that the user with a reference has made the topics of Matching record.
func (tt *Table) DeclaredSubjects(reference, pattern string) (subjects []string) {
	if t := tt.Lookup([]byte(pattern)); t != nil {
		return t.Meta.Bridging.Subjects[reference]
	}
	if !address.HasWildcard(pattern) {
		return nil
	}
	for _, t := range tt.Matching(pattern) {
		subjects = append(subjects, t.Meta.Bridging.Subjects[reference]...)
	}
	return subjects
}

// NoteCopies stores that a topic is about to get copies of records with some subjects, unless that is stored already.
func (b *Broker) NoteCopies(ctx context.Context, t *Topic, subjects []string) error {
	if t.Current().Meta.Bridging.Subjects.HasAll(bridging.Copied, subjects) {
		return nil
	}
	add := func(m *catalog.Topic) { m.Bridging.Subjects = m.Bridging.Subjects.With(bridging.Copied, subjects) }
	return b.AlterTopicWithID(ctx, t.Meta.Name, t.Meta.ID, Alteration{state: add})
}

// ForgetSubjects removes patterns that no record of t needs. It does nothing if t is outdated.
func (b *Broker) ForgetSubjects(ctx context.Context, t *Topic, patterns []string) error {
	remove := func(m *catalog.Topic) {
		if m.Version == t.Meta.Version {
			m.Bridging.Subjects = m.Bridging.Subjects.Without(patterns)
		}
	}
	return b.AlterTopicWithID(ctx, t.Meta.Name, t.Meta.ID, Alteration{state: remove})
}

// subjectsAfter returns the stored subjects of a topic after a user has changed its settings to set.
func (t *Topic) subjectsAfter(set *setting.Topic, reference string) bridging.Subjects {
	if set.Subjects == t.Set.Subjects && set.Stream.Config.Transform == t.Set.Stream.Config.Transform {
		return t.Meta.Bridging.Subjects
	}
	next := Topic{Set: *set, Transform: compileTransform(set)}
	dropped := PatternsNotIn(t.ConfiguredSubjects(), next.ConfiguredSubjects())
	subjects := t.Meta.Bridging.Subjects.With(bridging.Former, dropped)
	if t.Transform != nil { // the records do not show under which subjects they were published
		subjects = subjects.With(bridging.Copied, t.Set.Patterns())
	}
	return declare(subjects, reference, PatternsNotIn(set.Patterns(), t.Set.Patterns()))
}

// declare adds the subjects that a user makes a topic record. The reference is empty if the server acts for no user.
func declare(subjects bridging.Subjects, reference string, patterns []string) bridging.Subjects {
	if reference == "" {
		return subjects
	}
	return subjects.With(reference, patterns)
}

// PatternsNotIn returns the patterns that others does not list.
func PatternsNotIn(patterns, others []string) []string {
	others = slices.Sorted(slices.Values(others))
	return slices.DeleteFunc(slices.Clone(patterns), func(p string) bool {
		_, found := slices.BinarySearch(others, p)
		return found
	})
}
