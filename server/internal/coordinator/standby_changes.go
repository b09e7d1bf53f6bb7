package coordinator

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Cursor says how far a reader has the changes of one coordinator. It is valid for one term. The zero value has nothing.
type Cursor struct {
	Stamp    uint64 `json:"stamp,omitempty"`
	Removals uint64 `json:"removals,omitempty"` // counts the deleted groups, plus 1
}

// Changed has the groups that have changed after a cursor.
type Changed struct {
	Cursor Cursor                `json:"cursor"`
	Groups []backup.ChangedGroup `json:"groups,omitempty"`
	Names  []string              `json:"names"`          // of all groups, sorted; null if none was deleted
	IsCut  bool                  `json:"more,omitempty"` // further groups have changed
}

// changeStamps numbers the changes of groups. A group only notes that it has changed, and gets its stamp from the next
// reader. So without a standby, a change costs one atomic write.
type changeStamps struct {
	mu   sync.Mutex // guards last, and the stamps of all groups
	last uint64
}

// noteChange makes the readers of changes get the group again.
func (g *groupCore) noteChange() {
	g.isStamped.Store(false)
	g.countChange()
}

// changedPositionsMax limits the size of a Changed, which has at least one group.
const changedPositionsMax = 20_000

// ChangedGroups returns the groups that a standby copies, as far as they have changed. With confirms, they include all that
// was acknowledged before the call.
func (c *Coordinator) ChangedGroups(ctx context.Context, after Cursor, confirms bool) (result Changed, fault *errcode.Error) {
	fault = c.Wait(ctx)
	if fault == nil && confirms {
		fault = c.env.stateLog.CheckRole(ctx)
	}
	if fault != nil {
		return result, fault
	}
	result.Cursor = Cursor{Stamp: after.Stamp, Removals: c.groups.removals.Load() + 1}
	if result.Cursor.Removals != after.Removals {
		all := c.groups.all()
		result.Names = make([]string, len(all))
		for i, g := range all {
			result.Names[i] = g.meta.Name
		}
		slices.Sort(result.Names)
	}
	positions := 0
	for _, one := range c.stamps.changedAfter(c.groups, after.Stamp) {
		result.IsCut = positions >= changedPositionsMax
		if result.IsCut {
			break
		}
		exported := c.exportChanged(one.group)
		positions += 1 + len(exported.State.Positions)
		result.Groups = append(result.Groups, exported)
		result.Cursor.Stamp = one.stamp
	}
	return result, nil
}

type stampedGroup struct {
	group *Group
	stamp uint64
}

// changedAfter returns the groups with later stamps, in the order of these.
func (cs *changeStamps) changedAfter(groups *registry, after uint64) (changed []stampedGroup) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, g := range groups.all() {
		if !g.isCopiable {
			continue
		}
		if !g.isStamped.Swap(true) {
			cs.last++
			g.stamp = cs.last
		}
		if g.stamp > after {
			changed = append(changed, stampedGroup{g, g.stamp})
		}
	}
	slices.SortFunc(changed, func(a, b stampedGroup) int { return cmp.Compare(a.stamp, b.stamp) })
	return changed
}

// exportChanged works like Export, but waits for no log. A position in an offline log stays as it is stored.
func (c *Coordinator) exportChanged(g *Group) backup.ChangedGroup {
	_ = c.comparePositions(g) // a standby stops the copy of a log that has lost records
	exported := c.export(g)
	g.mu.Lock()
	defer g.mu.Unlock()
	return backup.ChangedGroup{Group: exported, ID: g.meta.ID, Mirror: g.meta.Mirror}
}
