package broker

import (
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
)

// TopicSum adds up counts by the names of topics. It marks the topics that were created, altered or deleted by itself.
// Its zero value is ready, and is safe for concurrent use.
type TopicSum struct {
	runningsum.Sum[string]

	mu                     sync.Mutex
	hasBegun               bool
	creations, alterations uint64 // the arguments for the next calls of Table.Changed and Table.Altered
}

// Follow marks the topics that have changed. Call it before Total.
func (s *TopicSum) Follow(tt *Table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	created, creations, _, knowsCreated := tt.Changed(s.creations)
	altered, alterations, knowsAltered := tt.Altered(s.alterations)
	s.creations, s.alterations = creations, alterations
	if !s.hasBegun || !knowsCreated || !knowsAltered {
		s.hasBegun = true
		s.MarkAll()
		created = tt.Names()
	}
	for _, name := range slices.Concat(created, altered) {
		s.Mark(name)
	}
}

// OfLogs returns the sum over Table.All. measure may depend only on the topic, and on what commitlog.Partition.Arm covers.
// It returns false if its result must not be kept. In a cluster, it is called for all topics, because other brokers change
// their logs without a report.
func (s *TopicSum) OfLogs(tt *Table, measure func(*Topic) (_ runningsum.Counts, isLasting bool)) runningsum.Counts {
	s.Follow(tt)
	return s.Total(func(name string, m runningsum.Marker) (runningsum.Counts, bool) {
		t := tt.Lookup([]byte(name))
		if t == nil {
			return runningsum.Counts{}, true
		}
		isArmed := t.arm(m)
		counts, isLasting := measure(t)
		return counts, isArmed && isLasting
	})
}

// arm calls Arm of all partitions, and reports whether each of them reports its next change.
func (t *Topic) arm(m runningsum.Marker) bool {
	if t.state.replicas != nil {
		return false
	}
	for id := range partition.ID(t.Meta.Partitions) {
		if p, _ := t.Open(id); p == nil || !p.Arm(m) {
			return false
		}
	}
	return true
}
