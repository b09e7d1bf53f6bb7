package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// checkpointInterval is how often changed positions are copied to the metadata store. That store takes some hundred changes a
// second in all, so it cannot have each commit.
const checkpointInterval = 30 * time.Second

// checkpoints copies changed positions until the term ends.
func (c *Coordinator) checkpoints() {
	tick := time.NewTicker(checkpointInterval)
	defer tick.Stop()
	for {
		select {
		case <-c.ctx.Done():
			c.lastCheckpoint()
			return
		case <-tick.C:
		}
		if !slices.ContainsFunc(c.all(), (*Group).hasChanged) || c.Confirm(c.ctx) != nil {
			continue
		}
		for _, g := range c.all() {
			if err := g.checkpoint(c.ctx); err != nil && c.ctx.Err() == nil {
				c.log.Warn("positions of consumer groups were not copied to the metadata store; will retry", "group", g.meta.Name, "err", err)
				break
			}
		}
	}
}

// lastCheckpoint copies changed positions when the server stops. With replicas, the next coordinator does that.
func (c *Coordinator) lastCheckpoint() {
	if c.isReplicated() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), lastCheckpointTime)
	defer cancel()
	for _, g := range c.all() {
		if g.checkpoint(ctx) != nil {
			return // the log has the positions, too
		}
	}
}

// lastCheckpointTime limits how long a stop takes because of lastCheckpoint.
const lastCheckpointTime = time.Second

func (g *Group) hasChanged() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed
}

// inherit marks a group as one of an earlier term, with its last checkpoint.
func (g *Group) inherit(last catalog.Checkpoint) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inherited, g.checkpointParts = true, last.Parts
	if g.coordinator.isReplicated() && !slices.Equal(g.copyPositionsLocked(), last.Positions) {
		g.changed = true
	}
}

func (g *Group) copyPositionsLocked() (all []catalog.Position) {
	for _, p := range g.state.Positions() {
		all = append(all, catalog.Position{Topic: p.Topic, TopicID: p.TopicID, Partition: p.ID, Next: p.Next})
	}
	return all
}

// checkpoint copies the positions if they have changed since the last copy.
func (g *Group) checkpoint(ctx context.Context) error {
	g.mu.Lock()
	changed, all := g.changed, catalog.Checkpoint{GroupID: g.meta.ID, Parts: g.checkpointParts}
	g.changed = false
	if changed {
		all.Positions = g.copyPositionsLocked()
	}
	g.mu.Unlock()
	if !changed {
		return nil
	}
	store, err := g.coordinator.broker.Metadata(ctx)
	if err == nil {
		all.Parts, err = catalog.SaveCheckpoint(ctx, store, all)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.checkpointParts = all.Parts
	g.changed = g.changed || err != nil
	return err
}

// Restored lists the groups that continue at the positions of their checkpoints.
type Restored struct {
	Groups []RestoredGroup `json:"groups"`
}

// RestoredGroup is a group after Restore.
type RestoredGroup struct {
	Name       string `json:"name"`
	Partitions int    `json:"partitions"` // with a position
	Lag        int64  `json:"lag"`        // records that the group reads again or for the first time
}

// Restore replaces the log with the state of all groups, which cannot be read, by an empty one. The groups continue at the
// positions that were copied to the metadata store, up to half a minute before the log was lost.
func (c *Coordinator) Restore(ctx context.Context) (Restored, *errcode.Error) {
	done := Restored{Groups: []RestoredGroup{}}
	c.loading.Lock()
	defer c.loading.Unlock()
	if c.broker.InCluster() { // a log that only waits for its leader or for replicas must not be given up
		if err := c.loadLocked(); errors.Is(err, errNoTerm) {
			return done, errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("the log of the consumer groups is not lost: %v", err), "start the brokers that are down")
		}
	}
	select {
	case <-c.loaded:
		return done, errcode.New(errcode.BadArgs, "the consumer groups are in service; there is nothing to restore", "use GROUP SEEK to move positions")
	default:
	}
	store, err := c.broker.Metadata(ctx)
	if err != nil {
		return done, errcode.From(err, errcode.MetadataUnavailable)
	}
	copies, err := catalog.Checkpoints(ctx, store)
	if err == nil {
		err = catalog.BeginRestore(ctx, store)
	}
	if err == nil {
		err = c.journal.renew(ctx)
	}
	if err != nil {
		return done, errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("the groups could not be restored: %v", err), "see the server's log, then try again")
	}
	if err := c.load(); err != nil {
		return done, errcode.From(err, errcode.StorageUnavailable)
	}
	for _, g := range c.all() {
		stored := make(chan *errcode.Error, 1)
		g.mu.Lock()
		var positions []group.StoredPosition
		for _, p := range copies[g.meta.ID].Positions {
			at := group.Position{Partition: group.Partition{Topic: p.Topic, ID: p.Partition}, Next: p.Next}
			positions = append(positions, group.StoredPosition{Position: at, TopicID: p.TopicID})
		}
		g.state.Restore(time.Now(), 0, positions, nil)
		if g.sharesRecords() {
			g.share.restore(positions, &entry.State{})
		}
		g.snapshotLocked(func(err *errcode.Error) { stored <- err })
		s := g.summaryLocked()
		g.mu.Unlock()
		select {
		case err := <-stored:
			if err != nil {
				return done, err
			}
		case <-time.After(c.journal.timeout):
			return done, errUnconfirmed
		}
		done.Groups = append(done.Groups, RestoredGroup{Name: s.Name, Partitions: s.Partitions, Lag: s.Lag})
	}
	if err := catalog.EndRestore(ctx, store); err != nil {
		return done, errcode.From(err, errcode.MetadataUnavailable)
	}
	c.log.Warn("consumer groups continue at the positions in the metadata store", "groups", len(done.Groups))
	close(c.loaded)
	return done, nil
}
