package coordinator

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// DeletePositions removes the positions of a group in a topic that its members do not read. It is stored on return.
func (c *Coordinator) DeletePositions(ctx context.Context, name, topic string) *errcode.Error {
	g, fault := c.groups.find(ctx, name)
	if fault == nil {
		fault = g.checkOffsetsUnneeded(ctx, topic)
	}
	if fault == nil {
		fault = c.env.readersChange(ctx, nil, topic)
	}
	if fault != nil {
		return fault
	}
	g.mu.Lock()
	positions := g.state.Positions()
	i := slices.IndexFunc(positions, func(p group.StoredPosition) bool { return p.Topic == topic })
	_, isFixed := g.progress.fixedPattern()
	switch {
	case g.isFrozenLocked():
		fault = g.checkFrozenLocked()
	case i < 0:
		fault = errcode.New(errcode.UnknownTopic, fmt.Sprintf("group %s has no committed offset in topic %.64s", name, topic), "GROUP LAG shows its topics")
	case isFixed:
		fault = errcode.New(errcode.BadArgs, fmt.Sprintf("all members of group %s read topic %s", name, topic), "GROUP SEEK resets its offsets")
	case g.kinds.currentLocked().subscribesLocked(topic):
		fault = errcode.New(errcode.GroupActive, fmt.Sprintf("a member of group %s reads topic %s", name, topic), "stop it first")
	}
	if fault != nil {
		g.mu.Unlock()
		return fault
	}
	g.native.forgetPatternsLocked()
	g.updateTopicsLocked(time.Now())
	var removed []group.Position
	for _, p := range positions {
		if p.Topic == topic {
			removed = append(removed, p.Position)
		}
	}
	change := g.positions.newCommitLocked(nil, removed)
	_, _ = g.state.Step(time.Now(), group.Forget{Topic: topic, TopicID: positions[i].TopicID}) // the snapshot stores it
	g.positions.changed = true
	g.scheduleLocked(0) // it may expire now
	stored := make(chan *errcode.Error, 1)
	done := func(err *errcode.Error) { stored <- err }
	if g.sharesRecords() { // a failure must not bring the positions back without their acknowledgements
		g.delivery.forgetLocked(topicRef{topic, positions[i].TopicID})
		g.snapshotLocked(g.holdAndReportLocked(done))
	} else {
		g.snapshotLocked(g.positions.trackLocked(change, done))
	}
	g.mu.Unlock()
	return <-stored
}

// holdAndReportLocked returns the callback for a snapshot that stays in effect after a failure, and is then stored again.
func (g *Group) holdAndReportLocked(done func(*errcode.Error)) func(*errcode.Error) {
	release := g.positions.holdLocked()
	return func(err *errcode.Error) {
		release(err)
		if err != nil {
			err = errcode.Wrap(errcode.StorageUnknown, err, "the offsets were deleted, but a restart may undo that: "+err.What, "check with GROUP LAG")
		}
		done(err)
	}
}

func (g *Group) forget(ref topicRef) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.meta.TopicID == ref.id { // the whole group is deleted, see checkStream
		return
	}
	effects, _ := g.state.Step(time.Now(), group.Forget{Topic: ref.name, TopicID: ref.id}) // cannot fail
	if len(effects) == 0 {
		return
	}
	maps.DeleteFunc(g.positions.hidden, func(log entry.LogID, _ group.Range) bool { return log.TopicID == ref.id })
	g.delivery.forgetLocked(ref)
	g.positions.changed = true
	g.runLocked(effects)
	if g.meta.Transient {
		g.scheduleLocked(0)
	}
}

func (s *sender) forgetLocked(ref topicRef) {
	for _, p := range append([]*sharedPartition(nil), s.parts.list...) {
		if p.name.Topic == ref.name && p.topicID == ref.id {
			s.removeWithTopicLocked(p)
		}
	}
}
