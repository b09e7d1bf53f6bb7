package broker

import (
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
)

// TopicSum adds up counts by the names of topics. It marks the topics that were created, altered or deleted by itself.
// Its zero value is ready, and is safe for concurrent use.
type TopicSum struct {
	runningsum.Sum[string]

	mu      sync.Mutex
	changes ChangeReader
}

// Follow marks the topics that have changed. Call it before Total. If it has to mark all topics, it also marks the results
// of otherNames, which may be nil.
func (s *TopicSum) Follow(tt *Table, otherNames func() []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	names, isComplete := s.changes.Next(tt)
	if !isComplete {
		s.MarkAll()
		names = tt.Names()
		if otherNames != nil {
			names = slices.Concat(names, otherNames())
		}
	}
	for _, name := range names {
		s.Mark(name)
	}
}

// Scope selects what a sum counts.
type Scope struct {
	View   access.View
	Broker int32 // the broker that the sum describes
}

// scopesKept limits the sums of a TopicSums that are not in use, because each needs memory for each of its topics.
const scopesKept = 32

// TopicSums has a TopicSum for each recently used scope. It reuses its sums, because partitions keep pointers to them. Its
// zero value is ready, and is safe for concurrent use.
type TopicSums struct {
	mu  sync.Mutex   // taken before the locks of package runningsum
	all []*scopedSum // the least recently used first
}

type scopedSum struct {
	TopicSum
	scope Scope
	users int
}

// Use returns the sum of a scope. The caller must call release after its last use of the sum.
func (s *TopicSums) Use(scope Scope) (_ *TopicSum, release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var sum *scopedSum
	if i := s.findLocked(scope); i >= 0 {
		sum = s.all[i]
		s.all = slices.Delete(s.all, i, i+1)
	} else {
		sum = new(scopedSum)
	}
	if sum.scope != scope {
		sum.scope = scope
		sum.changes = ChangeReader{} // the sum has no other user, so this needs no lock
	}
	sum.users++
	s.all = append(s.all, sum)
	return &sum.TopicSum, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		sum.users--
	}
}

// findLocked returns the index of the scope's sum, or else of a sum to reuse. It returns -1 if a new sum is needed.
func (s *TopicSums) findLocked(scope Scope) int {
	if i := slices.IndexFunc(s.all, func(sum *scopedSum) bool { return sum.scope == scope }); i >= 0 {
		return i
	}
	isOutdated := func(sum *scopedSum) bool {
		return sum.users == 0 && sum.scope.Broker == scope.Broker && sum.scope.View.User() == scope.View.User()
	}
	if i := slices.IndexFunc(s.all, isOutdated); i >= 0 || len(s.all) < scopesKept {
		return i
	}
	return slices.IndexFunc(s.all, func(sum *scopedSum) bool { return sum.users == 0 })
}

// Each calls f for each sum. f must use only the methods of runningsum.Sum.
func (s *TopicSums) Each(f func(*runningsum.Sum[string])) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sum := range s.all {
		f(&sum.Sum)
	}
}

// OfTopics returns the sum over the topics of Table.All that a scope's view shows. measure may depend only on the scope, the
// topic and its assignments.
func (s *TopicSums) OfTopics(tt *Table, scope Scope, measure func(*Topic) runningsum.Counts) runningsum.Counts {
	return s.total(tt, scope, func(t *Topic, _ runningsum.Marker) (runningsum.Counts, bool) { return measure(t), true })
}

// OfLogs works like OfTopics, but measure may also depend on what commitlog.Partition.Arm covers in the partitions for which
// Topic.IsLedBy names this broker. measure returns false if its result must not be kept.
func (s *TopicSums) OfLogs(b *Broker, scope Scope, measure func(*Topic) (_ runningsum.Counts, isLasting bool)) runningsum.Counts {
	return s.total(b.Topics(), scope, func(t *Topic, m runningsum.Marker) (runningsum.Counts, bool) {
		isArmed := t.armLogs(b.ID(), m)
		counts, isLasting := measure(t)
		return counts, isArmed && isLasting
	})
}

func (s *TopicSums) total(tt *Table, scope Scope, measure func(*Topic, runningsum.Marker) (runningsum.Counts, bool)) runningsum.Counts {
	sum, release := s.Use(scope)
	defer release()
	sum.Follow(tt, nil)
	return sum.Total(func(name string, m runningsum.Marker) (runningsum.Counts, bool) {
		t := tt.Lookup([]byte(name))
		if t == nil || !scope.View.ShowsStream(name) {
			return runningsum.Counts{}, true
		}
		t.ArmAssignments(m)
		return measure(t, m)
	})
}

// ArmAssignments marks a member of a sum at the next change of one of the topic's assignments.
func (t *Topic) ArmAssignments(m runningsum.Marker) {
	if t.state.replicas != nil {
		t.state.assigned.Arm(m)
	}
}

// NoteAssignment reports that an assignment of a topic has changed.
func (tt *Table) NoteAssignment(topicID string) {
	if t := tt.ByID(topicID); t != nil {
		t.state.assigned.Fire()
	}
}

// armLogs calls Arm of the partitions that a broker leads, and reports whether each of them reports its next change.
func (t *Topic) armLogs(self int32, m runningsum.Marker) bool {
	for id := range partition.ID(t.Meta.Partitions) {
		if !t.IsLedBy(id, self) {
			continue
		}
		if p, _ := t.Open(id); p == nil || !p.Arm(m) {
			return false
		}
	}
	return true
}
