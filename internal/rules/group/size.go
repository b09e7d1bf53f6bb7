package group

// Size counts the parts of a group's state that grow with its topics.
type Size struct {
	Positions  int
	Partitions int // number of partitions that members read
	NoteBytes  int // the sum of Note.ExtraBytes over the positions
}

// usualMetadataBytes is the length up to which a note counts as a part of its position. So a client whose short metadata
// varies in length does not make its group grow.
const usualMetadataBytes = 128

// ExtraBytes returns the bytes by which a note is longer than usual.
func (n Note) ExtraBytes() int { return max(len(n.Metadata)-usualMetadataBytes, 0) }

// Size returns the present size of the group in constant time.
func (g *Group) Size() Size { return Size{len(g.positions), len(g.partitions), g.noteBytes} }

// Holds reports whether the group has a position in a partition, or assigns it to its members.
func (g *Group) Holds(p Partition) bool {
	_, hasPosition := g.positions[p]
	return hasPosition || g.partitions[p] != nil
}

func (g *Group) setPosition(p Partition, at position) {
	g.noteBytes += at.note.ExtraBytes() - g.positions[p].note.ExtraBytes()
	g.positions[p] = at
}

func (g *Group) removePosition(p Partition) {
	g.noteBytes -= g.positions[p].note.ExtraBytes()
	delete(g.positions, p)
}
