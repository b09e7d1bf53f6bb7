package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func (ps *positionSet) checkpointLocked() (all []catalog.Position) {
	for _, p := range ps.confirmedLocked() {
		all = append(all, catalog.Position{Topic: p.Topic, TopicID: p.TopicID, Partition: p.ID, Next: p.Next})
	}
	return all
}

// checkpointer copies positions to the metadata store, where GROUP RESTORE finds them.
type checkpointer struct {
	env    *environment
	groups *registry
}

// checkpointInterval is how often changed positions are copied to the metadata store. That store takes some hundred
// changes a second in all, so it cannot have each commit.
const checkpointInterval = 30 * time.Second

// run copies changed positions until the term ends.
func (cp *checkpointer) run() {
	tick := time.NewTicker(checkpointInterval)
	defer tick.Stop()
	for {
		select {
		case <-cp.env.ctx.Done():
			cp.lastCheckpoint()
			return
		case <-tick.C:
		}
		cp.groups.storeHidden()
		if !slices.ContainsFunc(cp.groups.all(), (*Group).hasChanged) || cp.env.stateLog.Confirm(cp.env.ctx) != nil {
			continue
		}
		if err := cp.checkpoint(cp.env.ctx); err != nil && cp.env.ctx.Err() == nil {
			cp.env.log.Warn("committed offsets of consumer groups were not copied to the metadata store; will retry", "err", err)
		}
	}
}

// lastCheckpoint copies changed positions when the server stops. With replicas, the next coordinator does that.
func (cp *checkpointer) lastCheckpoint() {
	if cp.env.stateLog.IsReplicated() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), lastCheckpointTime)
	defer cancel()
	if err := cp.checkpoint(ctx); err != nil {
		cp.env.log.Warn("committed offsets of some consumer groups were not copied to the metadata store; they remain in "+topicName, "err", err)
	}
}

// lastCheckpointTime limits how long a stop takes because of lastCheckpoint.
const lastCheckpointTime = 3 * time.Second

// checkpoint copies the positions of the groups that have changed since their last copy. Groups share transactions,
// because each transaction waits for a disk.
func (cp *checkpointer) checkpoint(ctx context.Context) error {
	changed := slices.DeleteFunc(cp.groups.all(), func(g *Group) bool { return !g.hasChanged() })
	for groups := range slices.Chunk(changed, catalog.CheckpointPuts) {
		store, err := cp.env.metadata(ctx)
		if err != nil {
			return err
		}
		if err := saveCheckpoints(ctx, store, groups); err != nil {
			return err
		}
	}
	return nil
}

// saveCheckpoints copies the positions of some groups. It removes the copies of those that were deleted meanwhile.
func saveCheckpoints(ctx context.Context, store metadata.Store, groups []*Group) error {
	copies := make([]*catalog.Checkpoint, len(groups))
	for i, g := range groups {
		g.mu.Lock()
		copies[i] = &catalog.Checkpoint{GroupID: g.meta.ID, Positions: g.positions.checkpointLocked(), Parts: g.positions.checkpointParts}
		g.positions.changed = len(g.positions.commits) > 0
		g.mu.Unlock()
	}
	err := catalog.SaveCheckpoints(ctx, store, copies...)
	var obsolete []*catalog.Checkpoint
	for i, g := range groups {
		g.mu.Lock()
		g.positions.checkpointParts = copies[i].Parts
		g.positions.changed = g.positions.changed || err != nil
		if g.deleted {
			obsolete = append(obsolete, &catalog.Checkpoint{GroupID: g.meta.ID, Parts: copies[i].Parts})
			g.positions.changed = true // the deletion may still fail
		}
		g.mu.Unlock()
	}
	if err != nil {
		return err
	}
	return catalog.SaveCheckpoints(ctx, store, obsolete...)
}

func (g *Group) hasChanged() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.positions.changed && !g.meta.Volatile
}

// inherit marks a group as one of an earlier term, with its last checkpoint.
func (g *Group) inherit(last catalog.Checkpoint) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inherited = true
	g.positions.checkpointParts = last.Parts
	g.inheritStreamLocked()
	if g.env.stateLog.IsReplicated() && !slices.Equal(g.positions.checkpointLocked(), last.Positions) {
		g.positions.changed = true
	}
}
