package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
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
		if err := c.checkpoint(c.ctx); err != nil && c.ctx.Err() == nil {
			c.log.Warn("positions of consumer groups were not copied to the metadata store; will retry", "err", err)
		}
	}
}

// lastCheckpoint copies changed positions when the server stops. With replicas, the next coordinator does that.
func (c *Coordinator) lastCheckpoint() {
	if c.stateLog.IsReplicated() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), lastCheckpointTime)
	defer cancel()
	if err := c.checkpoint(ctx); err != nil {
		c.log.Warn("positions of some consumer groups were not copied to the metadata store; they remain in "+topicName, "err", err)
	}
}

// lastCheckpointTime limits how long a stop takes because of lastCheckpoint.
const lastCheckpointTime = 3 * time.Second

func (g *Group) hasChanged() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed && !g.meta.Volatile
}

// inherit marks a group as one of an earlier term, with its last checkpoint.
func (g *Group) inherit(last catalog.Checkpoint) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inherited, g.checkpointParts = true, last.Parts
	g.inheritStreamLocked()
	if g.coordinator.stateLog.IsReplicated() && !slices.Equal(g.copyPositionsLocked(), last.Positions) {
		g.changed = true
	}
}

func (g *Group) copyPositionsLocked() (all []catalog.Position) {
	for _, p := range g.confirmedLocked() {
		all = append(all, catalog.Position{Topic: p.Topic, TopicID: p.TopicID, Partition: p.ID, Next: p.Next})
	}
	return all
}

// checkpoint copies the positions of the groups that have changed since their last copy. Groups share transactions,
// because each transaction waits for a disk.
func (c *Coordinator) checkpoint(ctx context.Context) error {
	changed := slices.DeleteFunc(c.all(), func(g *Group) bool { return !g.hasChanged() })
	for groups := range slices.Chunk(changed, catalog.CheckpointPuts) {
		store, err := c.broker.Metadata(ctx)
		if err != nil {
			return err
		}
		copies := make([]*catalog.Checkpoint, len(groups))
		for i, g := range groups {
			g.mu.Lock()
			copies[i] = &catalog.Checkpoint{GroupID: g.meta.ID, Positions: g.copyPositionsLocked(), Parts: g.checkpointParts}
			g.changed = len(g.commits) > 0
			g.mu.Unlock()
		}
		err = catalog.SaveCheckpoints(ctx, store, copies...)
		for i, g := range groups {
			g.mu.Lock()
			g.checkpointParts, g.changed = copies[i].Parts, g.changed || err != nil
			g.mu.Unlock()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ErrInService is the error of Restore if the groups are loaded.
var ErrInService = errcode.New(errcode.BadArgs, "the consumer groups are in service; there is nothing to restore", "use GROUP SEEK to move positions")

// Restore replaces the log with the state of the groups, which cannot be read, by an empty one. The groups continue at the
// positions that were copied to the metadata store, up to half a minute before the log was lost.
func (c *Coordinator) Restore(ctx context.Context) (done []answer.RestoredGroup, _ *errcode.Error) {
	c.loading.Lock()
	defer c.loading.Unlock()
	if c.broker.InCluster() { // a log that only waits for its leader or for replicas must not be given up
		err := c.loadLocked()
		lost := errors.Is(err, errUnreadable) || errors.Is(err, catalog.ErrRestoring)
		if errors.Is(err, statelog.ErrNoTerm) || err != nil && !lost && c.storage.hasSiblings() { // the operator may mean another home
			return done, errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("the log of the consumer groups is not lost: %v", err), "start the brokers that are down")
		}
	}
	select {
	case <-c.stateLog.Serving():
		return done, ErrInService
	default:
	}
	store, err := c.broker.Metadata(ctx)
	if err != nil {
		return done, errcode.From(err, errcode.MetadataUnavailable)
	}
	copies, err := catalog.Checkpoints(ctx, store)
	if err == nil {
		err = catalog.BeginRestore(ctx, store, c.home.ID())
	}
	if err == nil {
		err = c.stateLog.Replace(ctx, c.storage.renew)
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
		case <-time.After(c.stateLog.Timeout()):
			return done, errUnconfirmed
		}
		done = append(done, answer.RestoredGroup{Name: s.Name, Partitions: s.Partitions, Lag: s.Lag})
	}
	if err := catalog.EndRestore(ctx, store, c.home.ID()); err != nil {
		return done, errcode.From(err, errcode.MetadataUnavailable)
	}
	c.log.Warn("consumer groups continue at the positions in the metadata store", "groups", len(done))
	c.stateLog.Serve()
	return done, nil
}
