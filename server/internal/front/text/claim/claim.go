// Package claim tracks the partitions of a member that has sent CONSUME, and decides what its commits mean.
//
// Such a commit names a record, but no generation, and that record may have waited in the client's pipe while its partition
// was assigned again. That is harmless as long as the offset means the same record, and the group has not moved back.
// After a GROUP SEEK, a truncation or the replacement of a topic, the commit could pass records that the client has not
// processed yet. The uncommitted offsets of the earlier deliveries are then ambiguous. Clients commit in the order of
// delivery, so the first commit that does not ascend within these offsets belongs to the new deliveries.
//
// The package has no I/O, and its types are not safe for concurrent use.
package claim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Claim is a member's progress in one partition.
type Claim struct {
	group.Position // Next follows the last record that was delivered since the assignment
	TopicID        string

	generation  group.Generation // of the assignment
	start       record.Offset    // of the assignment
	committed   record.Offset    // the highest offset that the client has asked to commit, or start
	reached     record.Offset    // the highest Next of earlier assignments, if its offsets still mean the same records
	truncations uint64           // of the log, at the last delivery
	ambiguous   group.Range
}

// Deliver notes a record that is sent to the client. truncations is the number of its log's truncations.
func (c *Claim) Deliver(off record.Offset, truncations uint64) {
	if truncations != c.truncations || off < c.Next {
		c.truncations = truncations
		if off < max(c.reached, c.Next) {
			c.doubtUncommitted()
			c.committed = min(c.committed, off)
			c.start = min(c.start, off)
		}
	}
	c.Next = off + 1
}

// doubtUncommitted makes the offsets ambiguous that the client may still commit for the deliveries so far.
func (c *Claim) doubtUncommitted() {
	uncommitted := group.Range{From: c.committed, To: max(c.reached, c.Next)}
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
	owned    map[string]map[partition.ID]*Claim // by topic
	released map[group.Partition]*Claim         // those with uncommitted deliveries, at most releasedMax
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
	}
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
	mayBeCommitted := c.committed < max(c.reached, c.Next) || !isEmpty(c.ambiguous)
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

// Commit is what a coordinator is asked to store. It has the positions of each generation apart, because a later generation
// would make the coordinator accept a position in a partition that it has assigned again.
type Commit map[group.Generation][]group.Position

// Delivered returns the commit of everything that was delivered from the member's partitions.
func (s *Set) Delivered() Commit {
	commit := Commit{}
	for _, claims := range s.owned {
		for _, c := range claims {
			if c.Next > c.start {
				commit[c.generation] = append(commit[c.generation], c.Position)
			}
		}
	}
	return commit
}

// Through returns the commit through some records, each of which is given as the position after it. A record that is
// committed already is refused in a transaction, because its results would be stored twice.
func (s *Set) Through(records []group.Position, inTransaction bool) (Commit, *errcode.Error) {
	highest := make(map[*Claim]record.Offset, len(records))
	for _, after := range records {
		c := s.Find(after.Partition)
		if err := c.check(after, inTransaction); err != nil {
			return nil, err
		}
		highest[c] = max(highest[c], after.Next, c.committed)
	}
	commit := Commit{}
	for c, next := range highest {
		c.ambiguous = group.Range{}
		commit[c.generation] = append(commit[c.generation], group.Position{Partition: c.Partition, Next: next})
	}
	return commit, nil
}

// check returns the error for a commit through the record before a position. c may be nil.
func (c *Claim) check(after group.Position, inTransaction bool) *errcode.Error {
	off := after.Next - 1
	refuse := func(code errcode.Code, what, hint string) *errcode.Error {
		return errcode.New(code, fmt.Sprintf("%s %s", address.AppendAddress(nil, after.Topic, after.ID, off), what), hint)
	}
	switch {
	case c == nil:
		return refuse(errcode.StaleGeneration, "is in a partition that this member does not have",
			"continue with the next record, because the partition’s owner gets the uncommitted ones")
	case c.ambiguous.From <= off && off < c.ambiguous.To:
		c.ambiguous.From = after.Next
		return refuse(errcode.StaleGeneration, "was also delivered before the group moved back",
			"repeat the COMMIT when you have processed the record since the newest ASSIGN")
	case off >= c.Next:
		return refuse(errcode.OffsetOutOfRange, "has not been delivered to this member since the newest ASSIGN", "commit the address in a MSG")
	case off < c.committed && inTransaction:
		return refuse(errcode.OffsetOutOfRange, "is committed already", "send ABORT, and continue with the next record")
	}
	return nil
}

// NoteCommitted records a commit that may take effect.
func (s *Set) NoteCommitted(commit Commit) {
	for generation, positions := range commit {
		for _, at := range positions {
			if c := s.Find(at.Partition); c != nil && c.generation == generation {
				c.committed = max(c.committed, at.Next)
			}
		}
	}
}
