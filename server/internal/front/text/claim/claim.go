// Package claim tracks the partitions of a member that has sent CONSUME, and decides what its commits mean.
//
// Such a commit names a record, but no generation, and that record may have waited in the client's pipe while its partition
// was assigned again. That is harmless as long as the offset means the same record, and the group has not moved back.
// After a GROUP SEEK, a truncation or the replacement of a topic, the commit could pass records that the client has not
// processed yet. The uncommitted offsets of the earlier deliveries are then ambiguous. Clients commit in the order of
// delivery, so the first commit that does not ascend within these offsets belongs to the new deliveries.
//
// In a transaction, a commit stands for the results of its records. So it must neither repeat a committed record, nor pass
// a record whose transaction has failed.
//
// The package has no I/O, and its types are not safe for concurrent use.
package claim

import (
	"cmp"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Claim is a member's progress in one partition.
type Claim struct {
	group.Position // Next follows the last record that was delivered since the assignment
	TopicID        string

	generation  group.Generation // the generation of the assignment
	start       record.Offset    // the first offset of the assignment
	committed   record.Offset    // the highest offset that the client has asked to commit, or start
	truncations uint64           // the number of the log's truncations at the last delivery

	// The client may still commit the offsets from named to the higher of Next and reached.
	named     record.Offset // follows the last record that the client has committed
	reached   record.Offset // the highest Next of earlier assignments, if its offsets still mean the same records
	ambiguous group.Range

	failed      record.Offset // follows the first record of a failed transaction; without effect unless it is above committed
	isUncertain bool          // the outcome of a transaction is unknown since the assignment
}

// Deliver notes a record that is sent to the client. truncations is the number of its log's truncations.
func (c *Claim) Deliver(off record.Offset, truncations uint64) {
	if truncations != c.truncations || off < c.Next {
		c.truncations = truncations
		if off < max(c.reached, c.Next) {
			c.doubtUncommitted()
			c.committed = min(c.committed, off)
			c.start = min(c.start, off)
			c.named = off
		}
	}
	c.Next = off + 1
}

// doubtUncommitted makes the offsets ambiguous that the client may still commit for the deliveries so far.
func (c *Claim) doubtUncommitted() {
	uncommitted := group.Range{From: c.named, To: max(c.reached, c.Next)}
	c.reached = 0
	switch {
	case isEmpty(c.ambiguous):
		c.ambiguous = uncommitted
	case !isEmpty(uncommitted):
		c.ambiguous = group.Range{From: min(c.ambiguous.From, uncommitted.From), To: max(c.ambiguous.To, uncommitted.To)}
	}
}

func isEmpty(r group.Range) bool { return r.From >= r.To }

// Set has the claims of one member. The zero value is empty.
type Set struct {
	owned    map[string]map[partition.ID]*Claim // the claims, indexed by topic and partition
	released map[group.Partition]*Claim         // lost claims with uncommitted deliveries, at most releasedMax
}

// releasedMax bounds the memory of a member that does not commit while topics come and go.
const releasedMax = 4096

// Assign adds a partition, or restarts one that the member has.
func (s *Set) Assign(generation group.Generation, at group.StoredPosition) {
	if s.owned == nil {
		s.owned = make(map[string]map[partition.ID]*Claim)
		s.released = make(map[group.Partition]*Claim)
	}
	if s.owned[at.Topic] == nil {
		s.owned[at.Topic] = make(map[partition.ID]*Claim)
	}
	c := cmp.Or(s.owned[at.Topic][at.ID], s.released[at.Partition], new(Claim))
	delete(s.released, at.Partition)
	s.owned[at.Topic][at.ID] = c
	c.reached = max(c.reached, c.Next)
	if at.Next < c.committed || at.TopicID != c.TopicID {
		c.doubtUncommitted()
		c.failed = 0
	}
	if c.named >= c.reached { // no delivery is outstanding
		c.named = at.Next
		c.reached = 0
	}
	c.isUncertain = false
	c.Position = at.Position
	c.TopicID = at.TopicID
	c.generation = generation
	c.start = at.Next
	c.committed = at.Next
}

// Release removes a partition, and reports whether the member had it.
func (s *Set) Release(at group.Partition) bool {
	c := s.owned[at.Topic][at.ID]
	if c == nil {
		return false
	}
	delete(s.owned[at.Topic], at.ID)
	if len(s.owned[at.Topic]) == 0 {
		delete(s.owned, at.Topic)
	}
	mayBeCommitted := c.named < max(c.reached, c.Next) || !isEmpty(c.ambiguous) || c.failed > c.committed
	if mayBeCommitted && len(s.released) < releasedMax {
		s.released[at] = c
	}
	return true
}

// Topics returns the topics in which the member has partitions, in order.
func (s *Set) Topics() []string { return slices.Sorted(maps.Keys(s.owned)) }

// Of returns the claims in a topic, ordered by partition.
func (s *Set) Of(topic string) []*Claim {
	return slices.SortedFunc(maps.Values(s.owned[topic]), func(a, b *Claim) int { return cmp.Compare(a.ID, b.ID) })
}

// Find returns the claim to a partition, or nil.
func (s *Set) Find(at group.Partition) *Claim { return s.owned[at.Topic][at.ID] }
