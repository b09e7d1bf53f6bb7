package service

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

const (
	// formerTime limits the search for records with former subjects, because it delays the answer to an alteration.
	formerTime = 2 * time.Second
	// formerSubjectsMax limits the subjects of one partition that this search holds in memory.
	formerSubjectsMax = 100_000
)

// forgetFormerSubjects ends the effect of permissions for the subjects that a topic no longer records, if it has no
// records with them. If in doubt it keeps them, and the next alteration of the topic searches again.
func (s *Service) forgetFormerSubjects(ctx context.Context, name string) {
	t := s.opt.Broker.Topics().Lookup([]byte(name))
	if t == nil || s.users.Load().IsEmpty() {
		return
	}
	former := broker.PatternsNotIn(t.Meta.Bridging.Subjects.Removable(), t.ConfiguredSubjects())
	if len(former) == 0 {
		return
	}
	search, cancel := context.WithTimeout(ctx, formerTime)
	defer cancel()
	if unused := s.unusedSubjects(search, t, former); len(unused) > 0 {
		_ = s.opt.Broker.ForgetSubjects(ctx, t, unused) // after a failure, the permissions still apply
	}
}

// unusedSubjects returns those of the patterns that match no record outside the topic's present subjects. It returns nil
// if it cannot see all records.
func (s *Service) unusedSubjects(ctx context.Context, t *broker.Topic, patterns []string) []string {
	if t.RefreshAll(ctx) != nil {
		return nil
	}
	configured := t.ConfiguredSubjects()
	for id := range partition.ID(t.Meta.Partitions) {
		p, fault := t.Partition(id)
		if fault != nil || p.ReadBound() < p.HighWatermark() {
			return nil
		}
		stored, err := s.opt.Subjects.Of(p).Subjects(ctx, ">", formerSubjectsMax)
		if err != nil || len(stored) == formerSubjectsMax {
			return nil
		}
		for subject := range stored {
			if ctx.Err() != nil {
				return nil
			}
			matches := func(pattern string) bool { return address.Match(pattern, subject) }
			if !slices.ContainsFunc(configured, matches) {
				patterns = slices.DeleteFunc(patterns, matches)
			}
		}
	}
	return patterns
}
