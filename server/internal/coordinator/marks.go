package coordinator

import (
	"sync"
)

// groupMarks is a set of groups that needs no lock of the registry, so a locked group can add itself. Its zero value is
// empty.
type groupMarks struct{ groups sync.Map }

func (m *groupMarks) add(g *Group) { m.groups.LoadOrStore(g, nil) }

func (m *groupMarks) remove(g *Group) { m.groups.Delete(g) }

// all yields the groups in any order. The set may change meanwhile.
func (m *groupMarks) all(yield func(*Group) bool) {
	m.groups.Range(func(g, _ any) bool { return yield(g.(*Group)) })
}
