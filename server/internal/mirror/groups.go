package mirror

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const (
	// namesShownMax limits the names in one note.
	namesShownMax = 50
	// seekShownMax is the number of partitions for which a warning spells out a command.
	seekShownMax = 32
)

// CopiedGroup has the names of a group here and at the source.
type CopiedGroup struct{ LocalName, SourceName string }

// ListNames joins the first names in order, and counts the others.
func ListNames(names []string) string {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if more := len(names) - namesShownMax; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:namesShownMax], ", "), more)
	}
	return strings.Join(names, ", ")
}

// delay makes a promotion wait for a cause that needs an operator.
func (t *Topic) delay(reason string) {
	t.Pending = reason
	t.Warnings = append(t.Warnings, reason)
}

// FailGroups makes the topic wait, because its committed offsets do not follow the source. It does nothing for nil.
func (t *Topic) FailGroups(err error) {
	if err != nil {
		t.GroupsFailure = "the last attempt to copy committed offsets has failed: " + err.Error()
		t.delay(t.GroupsFailure)
	}
}

// positionsIn returns a group with only its positions in the topic.
func (t *Topic) positionsIn(g backup.Group) backup.Group {
	g.State.Positions = slices.DeleteFunc(slices.Clone(g.State.Positions), func(p backup.Position) bool { return p.Topic != t.Local.Name })
	return g
}

// noteKept reports a group whose local offsets differ from the source's. The advice must also be right after the
// promotion, when nothing would copy a deleted group again.
func (t *Topic) noteKept(g backup.Group) {
	var addresses []string
	for _, p := range t.positionsIn(g).State.Positions {
		addresses = append(addresses, fmt.Sprintf("%s/%d@%d", errcode.Quote(p.Topic), p.Partition, p.Next))
	}
	if len(addresses) > seekShownMax {
		addresses = []string{"with the offsets that the source shows"}
	}
	t.Warnings = append(t.Warnings, fmt.Sprintf("group %s keeps its local offsets, because it has been used for this topic here; "+
		"to continue at the source's offsets, stop its members and run trunkline group seek %s %s",
		g.Name, errcode.Quote(g.Name), strings.Join(addresses, " ")))
}
