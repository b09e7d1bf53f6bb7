package coordinator

import (
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

// A group never has members of both of Kafka's protocols. In a rolling update, the new members retry until the old ones
// have left. A static member does not leave when it stops, so its successor removes it.

// ErrOtherProtocol is the cause of the error for a member that must retry for that reason.
var ErrOtherProtocol = errors.New("the group has members with the other Kafka group protocol")

func (g *Group) errOtherProtocol(protocol string) *errcode.Error {
	return errcode.Wrap(errcode.GroupActive, ErrOtherProtocol, fmt.Sprintf("group %s still has members that use %s", g.meta.Name, protocol),
		"the new member waits until they have left; switch them too")
}

// isSameUser reports whether a user may replace the member of an owner. Both are empty without users.
func isSameUser(user, owner string) bool { return owner == "" || owner == user }

// replaceClassicLocked precedes a join with the consumer protocol.
func (g *Group) replaceClassicLocked(e *group.Heartbeat) *errcode.Error {
	k, ok := g.kinds.otherLocked(&g.native).(*classicMembers)
	if !ok || k.state.Head().Type != classicgroup.Consumer {
		return nil
	}
	if instance := e.Profile.Instance; instance != "" {
		k.state.Expel(time.Now(), func(m *classicgroup.Member) bool { return m.Instance == instance && isSameUser(e.User, m.User) })
		k.runLocked()
	}
	if status := k.statusLocked(); status.total > 0 {
		return g.errOtherProtocol(status.protocol)
	}
	return nil
}

// missedHeartbeatsMax is the number of missing heartbeats after which a classic member may replace a static one. If it
// replaced a running member, the two would displace each other in turn.
const missedHeartbeatsMax = 5

// replaceConsumer precedes a join with the classic protocol.
func (g *Group) replaceConsumer(j *classicgroup.Join) *errcode.Error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.checkUsableLocked(); err != nil || j.Type != classicgroup.Consumer {
		return err
	}
	k := &g.native.kafka
	id := g.state.MemberOfInstance(j.Instance)
	if m, ok := g.state.Kafka(id); ok && isSameUser(j.User, m.User) {
		isSilent := time.Since(k.sessions[id].renewed) > missedHeartbeatsMax*g.set.Kafka.InEffect().Heartbeat
		if m.IsAway || isSilent {
			k.removeLocked([]classicgroup.Identity{{ID: id}})
		}
	}
	if g.state.HasKafkaMembers() {
		return g.errOtherProtocol(consumerProtocol)
	}
	return nil
}
