package group

import "github.com/trunkline-mq/trunkline/protocol/record"

// Advance sets the position of a partition whose records are shared, and how many were deleted before the group read them.
func (g *Group) Advance(p Partition, next record.Offset, skipped int64) {
	at := g.positions[p]
	at.next, at.skipped, at.note = next, skipped, Note{}
	g.positions[p] = at
}
