package group

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// The chunks of open records form a binary tree, whose order is unrelated to their offsets. Each chunk keeps a summary of its
// own records and a summary of its subtree. A change only discards the summaries that include it, and the next question
// computes these again. So a question visits only the chunks that have changed, or that contribute to its answer.

// summary has the extremes of some open records. A field without any such record has the value from emptySummary.
type summary struct {
	lowest, highest record.Offset
	unsent          record.Offset // lowest offset of a record without a delivery
	unnumbered      record.Offset // lowest offset of a delivered record whose first delivery has no number
	first           uint64        // lowest number of a first delivery among the other delivered records
	due             int64         // earliest end of a delivery or a delay, like openRecord.due
	hasInFlight     bool
}

var emptySummary = summary{
	lowest: math.MaxInt64, highest: -1, unsent: math.MaxInt64, unnumbered: math.MaxInt64, first: math.MaxUint64, due: math.MaxInt64,
}

// summaryOf returns the summary of one record.
func summaryOf(off record.Offset, o *openRecord) summary {
	s := emptySummary
	s.lowest = off
	s.highest = off
	s.hasInFlight = o.state == InFlight
	switch {
	case o.attempts == 0:
		s.unsent = off
	case o.first == 0:
		s.unnumbered = off
	default:
		s.first = o.first
	}
	if o.state != Available && o.due != 0 {
		s.due = o.due
	}
	return s
}

// add includes the records of another summary.
func (s *summary) add(other summary) {
	s.lowest = min(s.lowest, other.lowest)
	s.highest = max(s.highest, other.highest)
	s.unsent = min(s.unsent, other.unsent)
	s.unnumbered = min(s.unnumbered, other.unnumbered)
	s.first = min(s.first, other.first)
	s.due = min(s.due, other.due)
	s.hasInFlight = s.hasInFlight || other.hasInFlight
}

// treeNode is the part of a chunk that belongs to the tree.
type treeNode struct {
	slot       int  // index in openRecords.tree; the children are at 2*slot+1 and 2*slot+2
	hasOwn     bool // own is up to date
	hasSubtree bool // own and subtree are up to date, also in all descendants
	own        summary
	subtree    summary
}

// attach adds a chunk to the tree.
func (r *openRecords) attach(c *openChunk) {
	c.slot = len(r.tree)
	c.hasOwn = false
	r.tree = append(r.tree, c)
	r.discardSubtrees(c.slot)
}

// detach removes a chunk from the tree. The last chunk takes its slot.
func (r *openRecords) detach(c *openChunk) {
	last := len(r.tree) - 1
	r.discardSubtrees(last)
	r.discardSubtrees(c.slot)
	r.tree[last].slot = c.slot
	r.tree[c.slot] = r.tree[last]
	r.tree[last] = nil
	r.tree = r.tree[:last]
}

// discardSummaries is called when a record of a chunk has changed.
func (r *openRecords) discardSummaries(c *openChunk) {
	if c.hasOwn {
		c.hasOwn = false
		r.discardSubtrees(c.slot)
	}
}

// discardSubtrees discards the summaries of the subtrees that include a slot.
func (r *openRecords) discardSubtrees(slot int) {
	r.tree[slot].hasSubtree = false
	for slot > 0 && r.tree[(slot-1)/2].hasSubtree {
		slot = (slot - 1) / 2
		r.tree[slot].hasSubtree = false
	}
}

// summarize returns the summary of all open records.
func (r *openRecords) summarize() summary { return r.summarizeSubtree(0) }

func (r *openRecords) summarizeSubtree(slot int) summary {
	if slot >= len(r.tree) {
		return emptySummary
	}
	c := r.tree[slot]
	if !c.hasOwn {
		c.own = emptySummary
		for used := c.used; used != 0; used &= used - 1 {
			c.own.add(c.summarizeRecord(bits.TrailingZeros32(used)))
		}
		c.hasOwn = true
	}
	if !c.hasSubtree {
		c.subtree = c.own
		c.subtree.add(r.summarizeSubtree(2*slot + 1))
		c.subtree.add(r.summarizeSubtree(2*slot + 2))
		c.hasSubtree = true
	}
	return c.subtree
}

func (c *openChunk) summarizeRecord(i int) summary {
	return summaryOf(c.at*chunkRecords+record.Offset(i), &c.records[i])
}

// find returns the offsets of the records whose summaries match, ascending. The summary of several records must match if that
// of any of them does.
func (r *openRecords) find(matches func(summary) bool) (found []record.Offset) {
	chunks := r.appendMatching(nil, 0, matches)
	slices.SortFunc(chunks, func(a, b *openChunk) int { return cmp.Compare(a.at, b.at) })
	for _, c := range chunks {
		for used := c.used; used != 0; used &= used - 1 {
			if one := c.summarizeRecord(bits.TrailingZeros32(used)); matches(one) {
				found = append(found, one.lowest)
			}
		}
	}
	return found
}

// appendMatching appends the chunks of a subtree whose own summaries match.
func (r *openRecords) appendMatching(dst []*openChunk, slot int, matches func(summary) bool) []*openChunk {
	if slot >= len(r.tree) || !matches(r.summarizeSubtree(slot)) {
		return dst
	}
	if c := r.tree[slot]; matches(c.own) {
		dst = append(dst, c)
	}
	dst = r.appendMatching(dst, 2*slot+1, matches)
	return r.appendMatching(dst, 2*slot+2, matches)
}

// inFlightOffsets returns the offsets of the records in the state InFlight, ascending.
func (r *openRecords) inFlightOffsets() []record.Offset {
	return r.find(func(s summary) bool { return s.hasInFlight })
}

// unsentOffsets returns the offsets of the records without a delivery, ascending.
func (r *openRecords) unsentOffsets() []record.Offset {
	return r.find(func(s summary) bool { return s.unsent != emptySummary.unsent })
}
