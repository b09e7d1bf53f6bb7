package coordinator

import (
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

const (
	// gatherTime is the least time between two assignments, so that members that join together cause one.
	gatherTime = 50 * time.Millisecond
	// startRetry is the pause before a topic is looked at again whose partitions are offline.
	startRetry = time.Second
	// storeRetry is the pause before a start position is stored again, for example while the disk is full.
	storeRetry = time.Second
	// checksPerSession is how often a member's silence is checked. After the first check it gets a PING.
	checksPerSession = 4
)

// scheduleLocked has the group looked after within d. An earlier appointment stays.
func (g *groupCore) scheduleLocked(d time.Duration) {
	if d < 0 || g.deleted || g.env.ctx.Err() != nil {
		return
	}
	at := time.Now().Add(max(d, gatherTime))
	if !g.nextTick.IsZero() && !at.Before(g.nextTick) {
		return
	}
	g.nextTick = at
	if g.timer == nil {
		g.timer = time.AfterFunc(time.Until(at), g.effects.tick)
	} else {
		g.timer.Reset(time.Until(at))
	}
}

func (g *groupCore) stopTimer() {
	if g.timer != nil {
		g.timer.Stop()
	}
}

// tick looks after the group: it checks the members, computes the assignment and deletes an unused group.
func (g *Group) tick() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.deleted || g.env.ctx.Err() != nil {
		return
	}
	now := time.Now()
	g.nextTick = time.Time{}
	g.lookUpOldLocked(now)
	for _, kind := range g.kinds {
		kind.tickLocked(now)
	}
	g.awaitRoomLocked()
	switch {
	case !g.topics.hasChangesLocked():
	case g.isFrozenLocked(), g.isIdleQueueCopyLocked(): // new partitions would get positions
		g.scheduleLocked(thawCheck)
	default:
		g.followTopicsLocked(now)
	}
	g.reassignLocked()
	if g.positions.unstored && g.positions.storing == 0 {
		g.positions.unstored = false
		g.snapshotLocked(g.positions.holdLocked())
	}
	if g.positions.storing > 0 {
		return // the end of storing continues here
	}
	if g.awaitsCommitLocked() {
		g.scheduleLocked(0)
		return
	}
	g.delivery.tickLocked()
	before := g.state.Generation()
	effects, _ := g.state.Step(now, group.Tick{}) // cannot fail
	g.runLocked(effects)
	g.native.kafka.sweepLocked()
	g.topics.noteAwaitedStartsLocked()
	if g.state.Generation() != before {
		g.logMoves(effects)
	}
	if end := g.state.Deadline(); !end.IsZero() {
		g.scheduleLocked(max(time.Until(end), 0)) // it may have passed during this tick
	}
	for id, session := range g.native.sessions {
		if _, isSubscription := g.native.members[id].(*Consumer); isSubscription && g.sharesRecords() { // the sender checks it
			g.scheduleLocked(restTime)
		} else {
			g.scheduleLocked(session.timeout / checksPerSession)
		}
	}
	g.expireLocked(now)
}

// logMoves logs a rebalance.
func (g *Group) logMoves(effects []group.Effect) {
	assigned := 0
	revoked := 0
	for _, e := range effects {
		switch e := e.(type) {
		case group.Assign:
			assigned += len(e.Positions)
		case group.Revoke:
			revoked += len(e.Partitions)
		}
	}
	g.env.log.Info("consumer group is rebalanced", "group", g.meta.Name, "generation", int64(g.state.Generation()), "members", g.native.statusLocked().active,
		"assigned", assigned, "revoked", revoked)
}
