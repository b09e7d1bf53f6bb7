package coordinator

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// A group is frozen in a fenced cluster, and while it follows a group of the primary cluster. It then admits no member,
// delivers nothing, refuses commits and acknowledgements, and does not expire. So nothing that it confirms can be missing
// in the other cluster.

// thawCheck is how often a frozen group with work to do looks whether it may continue.
const thawCheck = time.Second

// checkFrozenLocked returns the refusal of a change to a frozen group, or nil.
func (g *groupCore) checkFrozenLocked() *errcode.Error {
	if mirror := g.env.broker.Links().Fence(); mirror != "" && g.isCopiable {
		return setting.ErrFenced("group "+g.meta.Name+" is read-only", mirror)
	}
	return g.checkFollowsLocked()
}

// isCopiable is false for the groups that only this cluster has.
func isCopiable(meta *catalog.Group) bool { return !meta.Volatile && !group.IsLock(meta.Name) }

// checkFollowsLocked is checkFrozenLocked for the changes of an open transaction, which a fence admits.
func (g *groupCore) checkFollowsLocked() *errcode.Error {
	if fault := g.checkIntact(); fault != nil {
		return fault
	}
	mirror := g.meta.Mirror
	if t := g.copiedStreamLocked(); t != nil && t.Set.IsKept {
		return t.Set.CheckWritable(t.Meta.Name)
	}
	if mirror == "" || !g.env.broker.Links().Follows(mirror) {
		return g.checkLocalLocked()
	}
	if g.readsPromotedLocked() {
		return nil
	}
	return setting.ErrFollows("group "+g.meta.Name, mirror)
}

// copiedStreamLocked returns the stream of a consumer that a standby has copied, or nil.
func (g *groupCore) copiedStreamLocked() *broker.Topic {
	if g.meta.Mirror == "" || g.meta.Consumer == nil {
		return nil
	}
	topic, _, _ := strings.Cut(g.meta.Name, ":")
	return g.env.topics.lookup(topic)
}

// skipsKeptLocked reports whether a topic is the kept copy of a deleted topic, and the group must not read it. Only a group
// that was created in this cluster reads such a copy, and only if a member names it.
func (ts *topicSet) skipsKeptLocked(name string) bool {
	if len(ts.group.env.broker.Links().Current().Links) == 0 { // most clusters need no lookup
		return false
	}
	if t := ts.group.env.topics.lookup(name); t == nil || !t.Set.IsKept {
		return false
	}
	isNamed := slices.Contains(ts.patternsLocked(), name) || ts.group.state.KafkaReads(name)
	return ts.group.meta.Mirror != "" || !isNamed
}

// checkLocalLocked refuses a standby's own group that reads the copy of a queue.
func (g *groupCore) checkLocalLocked() *errcode.Error {
	if len(g.env.broker.Links().Current().Links) == 0 {
		return nil
	}
	for at := range g.state.Partitions() {
		if fault := g.env.checkLocalReader(at.Topic); fault != nil {
			return fault
		}
	}
	return nil
}

// checkLocalReader refuses a local group in a standby's copy of a work queue or an interest stream. The promotion would delete
// the messages that the group has finished, although no worker has got them.
func (env *environment) checkLocalReader(topic string) *errcode.Error {
	t := env.topics.lookup(topic)
	if t == nil || !t.Meta.IsQueue() || !t.Meta.Mirror.IsReadOnly() || !env.broker.Links().Follows(t.Meta.Mirror.Mirror) {
		return nil
	}
	return errcode.New(errcode.TopicMirrored, fmt.Sprintf("no local group can read %s, because it is a queue that mirror %s copies", topic, t.Set.Mirror),
		"read it without a group, or use the primary cluster")
}

// readsPromotedLocked reports whether the group's clients may have moved here with one of its topics. The clients
// of a topic that the primary has deleted stay there with their other topics.
func (g *groupCore) readsPromotedLocked() bool {
	isPromoted := func(t *broker.Topic) bool {
		return t != nil && t.Meta.Mirror.Mirror == g.meta.Mirror && t.Set.Mirror == ""
	}
	for at := range g.state.Partitions() {
		if t := g.env.topics.lookup(at.Topic); isPromoted(t) && !t.Meta.Mirror.LacksSource() {
			return true
		}
	}
	topic, _, isScoped := strings.Cut(g.meta.Name, ":")
	return isScoped && isPromoted(g.env.topics.lookup(topic))
}

func (g *groupCore) isFrozenLocked() bool { return g.checkFrozenLocked() != nil }

func (g *groupCore) checkFrozen() *errcode.Error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.checkFrozenLocked()
}

// admitChange is broker.Links.Admit for a client's change to the metadata of a group.
func (env *environment) admitChange(isCopiable bool, refusal string) (done func(), _ *errcode.Error) {
	if !isCopiable {
		return func() {}, nil
	}
	return env.broker.Links().Admit("group " + refusal)
}

// admitAlteration works like admitChange, and also refuses a group that follows its source.
func (g *Group) admitAlteration() (done func(), _ *errcode.Error) {
	if fault := g.checkFrozen(); fault != nil {
		return nil, fault
	}
	return g.env.admitChange(g.isCopiable, g.meta.Name+" cannot be changed")
}

// checkNewTransaction refuses a transaction that would begin in a fenced cluster.
func (env *environment) checkNewTransaction() *errcode.Error {
	if mirror := env.broker.Links().Fence(); mirror != "" {
		return setting.ErrFenced("no transaction can begin", mirror)
	}
	return nil
}

// ConfirmFence returns nil when the coordinator has the fence, its transactions have ended, and its groups are stored.
func (c *Coordinator) ConfirmFence(ctx context.Context) *errcode.Error {
	if fault := c.Wait(ctx); fault != nil {
		return fault
	}
	if c.env.broker.Links().Fence() == "" {
		return errcode.New(errcode.StorageUnavailable, "the coordinator of "+c.env.address()+" does not have the fence", "try again")
	}
	if open := c.transactions.List(0); len(open) > 0 {
		return errcode.New(errcode.StorageUnavailable,
			fmt.Sprintf("transaction %.64q has not ended; wait for it, or end it with trunkline transaction abort", open[0].Name), "try again")
	}
	for _, g := range c.groups.all() {
		g.mu.Lock() // waits for a change that has begun before the fence
		g.delivery.saveInFlightLocked(nil)
		g.mu.Unlock()
	}
	if !c.env.stateLog.IsIdle() {
		return c.env.stateLog.Flush(ctx)
	}
	return c.env.stateLog.CheckRole(ctx)
}
