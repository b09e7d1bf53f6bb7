package coordinator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Delete deletes a group with its positions. It needs force if records could be deleted with it, and to end its members
// and pending changes.
func (c *Coordinator) Delete(ctx context.Context, name string, force bool) *errcode.Error {
	g, fault := c.groups.find(ctx, name)
	if fault != nil {
		return fault
	}
	done, fault := c.env.admitChange(g.isCopiable, name+" cannot be deleted")
	if fault != nil {
		return fault
	}
	defer done()
	if !force {
		if fault := g.checkUnforcedDeletion(ctx); fault != nil {
			return fault
		}
	}
	return g.delete(ctx, func() bool { return !force && g.isInUseLocked() })
}

func (g *Group) isInUseLocked() bool {
	members := g.kinds.statusLocked()
	return members.active > 0 || members.detached || len(g.pending.transactions) > 0
}

// delete deletes the group unless it is in use. inUse is called with the group locked.
func (g *Group) delete(ctx context.Context, inUse func() bool) *errcode.Error {
	var store metadata.Store
	var err error
	if !g.meta.Volatile {
		store, err = g.env.confirmedStore(ctx)
	}
	if err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	g.native.awaitLeaving()
	if err := g.env.readersChange(ctx, g.patterns(), g.topicsRead()...); err != nil {
		return err
	}
	g.admin.Lock()
	defer g.admin.Unlock()
	g.mu.Lock()
	switch {
	case g.deleted: // another group may have the name now
		defer g.mu.Unlock()
		return g.errDeleted("try again")
	case inUse():
		defer g.mu.Unlock()
		return g.errActive()
	}
	g.deleted = true // no new members
	meta := g.meta
	positions := catalog.Checkpoint{GroupID: g.meta.ID, Parts: g.positions.checkpointParts}
	g.mu.Unlock()
	if err := g.progress.storeRedriven(ctx); err != nil {
		g.afterDelete(err)
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	if !meta.Volatile {
		err = catalog.DeleteGroup(ctx, store, meta)
	}
	if err == nil && !meta.Volatile {
		if err := catalog.SaveCheckpoints(ctx, store, &positions); err != nil {
			g.env.log.Warn("the committed offsets of a deleted consumer group remain in the metadata store", "group", meta.Name, "err", err)
		}
	}
	g.afterDelete(err)
	if err != nil {
		return metadataFailed(meta.Name, "deleted", err)
	}
	g.registry.remove(g)
	g.env.log.Info("consumer group is deleted", "group", meta.Name)
	g.env.reportChange(g.asConsumer(), nil)
	return nil
}

// afterDelete ends all memberships, or lets the group go on if it could not be deleted.
func (g *Group) afterDelete(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err != nil {
		g.deleted = false
		g.scheduleLocked(0)
		if len(g.native.members) > 0 {
			g.delivery.startLocked()
		}
		return
	}
	g.kinds.endLocked(ending{cause: groupDeleted})
	g.stopTimer()
}

// errActive reports that the group has pending changes or members. Some may be away and still have their partitions.
func (g *Group) errActive() *errcode.Error {
	n := g.kinds.statusLocked().total
	if n == 0 && len(g.pending.transactions) > 0 {
		var ids []string
		for _, t := range g.pending.transactions {
			ids = append(ids, fmt.Sprintf("%.64q", t.ID))
		}
		return errcode.New(errcode.GroupActive, fmt.Sprintf("group %s takes part in the open transaction %s", g.meta.Name, slices.Min(ids)),
			"wait for it to finish, end it with trunkline transaction abort, or add force=true")
	}
	return errcode.New(errcode.GroupActive, fmt.Sprintf("group %s has %d members", g.meta.Name, n), "stop them, or add force=true")
}

// checkUsableLocked returns a retriable error after the term, and during a deletion.
func (g *groupCore) checkUsableLocked() *errcode.Error {
	if err := g.env.stateLog.Ended(); err != nil {
		return err
	}
	if g.deleted { // the deletion may still fail
		return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("group %s is being deleted", g.meta.Name), "try again")
	}
	return nil
}

func (g *groupCore) errDeleted(advice string) *errcode.Error {
	return errcode.New(errcode.UnknownGroup, fmt.Sprintf("group %s was just deleted", g.meta.Name), advice)
}

// transientTime is how long a transient group exists without members and positions.
const transientTime = time.Minute

// lifeLeftLocked returns how long the group exists if it stays unused. It returns false if it does not expire.
func (g *Group) lifeLeftLocked(now time.Time) (_ time.Duration, expires bool) {
	life := min(g.set.Inactive, group.Forever)
	if g.meta.Transient && !g.state.HasPositions() {
		life = transientTime
		if g.inherited && !g.kinds.wasUsedLocked() && !g.topics.areAwaited { // restarts must not prolong it
			life = 0
		}
	} else if life == 0 {
		return 0, false
	}
	return life - now.Sub(g.idleFrom), !g.isInUseLocked()
}

// expireLocked deletes a group that had no members for too long.
func (g *Group) expireLocked(now time.Time) {
	if _, expires := g.lifeLeftLocked(now); !expires {
		return
	}
	if g.awaitsPromotionLocked() || g.delivered.isBusyLocked(now) {
		g.idleFrom = now
	}
	env := g.env
	name := g.meta.Name
	if left, _ := g.lifeLeftLocked(now); left > 0 || !env.stateLog.Runs() { // Restore may be about to set its positions
		g.scheduleLocked(max(left, 0))
		return
	}
	env.log.Info("consumer group has had no members for too long", "group", name, "idle", now.Sub(g.idleFrom).Round(time.Second).String())
	used := func() bool {
		left, expires := g.lifeLeftLocked(time.Now())
		return !expires || g.meta.Transient && left > 0
	}
	env.tasks.Go(func() {
		if err := g.delete(env.ctx, used); err != nil { // not by name: that may be another group now
			env.log.Warn("inactive consumer group was not deleted; will retry", "group", name, "err", err)
			g.mu.Lock()
			defer g.mu.Unlock()
			g.scheduleLocked(time.Minute)
		}
	})
}
