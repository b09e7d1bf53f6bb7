package service

import (
	"cmp"
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/cleaner"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
)

// Monitor reports numbers and findings for metrics and the console. Each method checks the caller's permissions.
type Monitor struct{ *Caller }

// Monitor returns the reports for the client's user.
func (c *Client) Monitor() Monitor { return Monitor{&c.Caller} }

// Status counts what one broker has.
type Status struct {
	Topics                   int
	Partitions               map[string]int // that the broker leads, by state: online, offline or opening
	StoredBytes              int64          // in its open logs, without the bucket
	Problems                 map[string]int // by kind; it has all kinds
	InCluster                bool
	HasSlowDisk              bool
	SlowDiskLag              int64 // committed records that the slow disk lacks
	ReadLocal, ReadForwarded int64 // see commitlog.ReadCounts
	Cleaner                  cleaner.Totals
	Tier                     TierUsage // with the topics that the client may describe, the oldest backlog first
}

// TierUsage describes how one broker uses the bucket of tiered storage.
type TierUsage = broker.TierUsage

// Status returns the numbers of this broker. It waits for no other process.
func (m Monitor) Status() (Status, *errcode.Error) {
	if err := m.Authorize(Describe, Cluster()); err != nil {
		return Status{}, err
	}
	counts := m.countPartitions()
	s := Status{
		Topics: int(counts[sumTopics]), StoredBytes: counts[sumStoredBytes],
		Partitions: map[string]int{"online": int(counts[sumOnline]), "offline": int(counts[sumOffline]), "opening": int(counts[sumOpening])},
		Problems:   make(map[string]int), InCluster: m.broker.InCluster(), Cleaner: m.broker.Cleaning().Cleaner().Totals(),
	}
	s.ReadLocal = m.broker.Reads().Local.Load()
	s.ReadForwarded = m.broker.Reads().Forwarded.Load()
	s.Tier = m.broker.Tiering().Usage()
	s.Tier.Topics = slices.DeleteFunc(s.Tier.Topics, func(t broker.TierTotals) bool { return m.isHidden(t.Topic) })
	slices.SortFunc(s.Tier.Topics, func(a, b broker.TierTotals) int {
		return cmp.Or(cmp.Compare(b.BacklogAge, a.BacklogAge), cmp.Compare(a.Topic, b.Topic))
	})
	for _, kind := range broker.ProblemKinds() {
		s.Problems[kind] = 0
	}
	for _, p := range m.broker.Health().Own().Problems {
		s.Problems[p.Kind] += p.Count
	}
	s.SlowDiskLag, s.HasSlowDisk = m.broker.Health().SlowDiskLag()
	return s, nil
}

// The indexes in the result of countPartitions.
const (
	sumTopics = iota
	sumOnline
	sumOffline
	sumOpening
	sumStoredBytes
)

// countPartitions counts all topics, and the partitions that this broker leads.
func (m Monitor) countPartitions() runningsum.Counts {
	self := m.broker.ID()
	return m.svc.partitions.OfLogs(m.broker, broker.Scope{}, func(t *broker.Topic) (runningsum.Counts, bool) {
		counts := runningsum.Counts{sumTopics: 1}
		for id := range partition.ID(t.Meta.Partitions) {
			if !t.IsLedBy(id, self) {
				continue
			}
			p, err := t.Open(id)
			switch {
			case err != nil, p != nil && p.Down() != nil:
				counts[sumOffline]++
			case p == nil:
				counts[sumOpening]++
			default:
				counts[sumOnline]++
				counts[sumStoredBytes] += p.LocalLog().Stats().Bytes
			}
		}
		return counts, counts[sumOffline]+counts[sumOpening] == 0
	})
}

// Mirrors describes the mirrors for metrics, with all their topics. It returns nil, without asking other brokers, if this
// broker has neither a configured mirror nor a read-only copy.
func (m Monitor) Mirrors(ctx context.Context) []answer.Mirror {
	if !m.May(Describe, Cluster()) {
		return nil
	}
	hasCopy := slices.ContainsFunc(m.broker.Topics().All(), func(t *broker.Topic) bool { return t.Set.Mirror != "" })
	if !hasCopy && len(m.svc.ownMirrors(ctx, mirrorArgs{})) == 0 {
		return nil
	}
	return m.svc.Mirrors(ctx)
}
