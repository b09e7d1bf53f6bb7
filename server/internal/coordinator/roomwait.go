package coordinator

import (
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// roomRetry is the pause before a group checks again whether its new partitions fit.
const roomRetry = 5 * time.Second

// admitTopicLocked returns how many partitions of a topic the group reads. If the new ones do not fit, these are only the
// partitions that the group has already. Otherwise it adds the new ones to size.
func (ts *topicSet) admitTopicLocked(t *broker.Topic, size *group.Size) (partitions int) {
	g := ts.group
	grown := *size
	for id := range partition.ID(t.Meta.Partitions) {
		if at := (group.Partition{Topic: t.Meta.Name, ID: id}); g.state.Holds(at) || ts.undecided[at] {
			partitions = int(id) + 1
		}
	}
	added := int(t.Meta.Partitions) - partitions
	if added == 0 {
		return partitions
	}
	grown.Positions += added
	grown.Partitions += added
	refused := g.growLocked(grown)
	if refused == 0 {
		*size = grown
		return int(t.Meta.Partitions)
	}
	if g.room.awaited == 0 || refused < g.room.awaited {
		g.room.awaited = refused
	}
	g.room.refusal = g.env.errNoRoom(fmt.Sprintf("group %s waits to read %d partitions of topic %s", g.meta.Name, added, t.Meta.Name))
	g.scheduleLocked(0)
	return partitions
}

// awaitRoomLocked reports that partitions did not fit, and has the group look at its topics again when some do.
func (g *Group) awaitRoomLocked() {
	if g.room.awaited == 0 {
		return
	}
	if fault := g.room.refusal; fault != nil {
		g.room.refusal = nil
		g.env.log.Warn("consumer group waits for memory", "group", g.meta.Name, "err", fault)
		for _, m := range g.native.members {
			if m != nil {
				m.Report(g.meta.Name, fault)
			}
		}
	}
	if g.env.groupBytes.Load()+g.room.awaited <= g.env.limitWithReserve() {
		g.topics.stale = true
	}
	g.scheduleLocked(roomRetry)
}

// awaitedLocked returns the first offset of each partition that did not fit, so that the group's lag includes them.
func (g *Group) awaitedLocked() (all []group.StoredPosition) {
	for _, t := range g.env.topics.All() {
		if !g.topics.readsLocked(t.Meta.Name) {
			continue
		}
		for id := range partition.ID(t.Meta.Partitions) {
			if at := (group.Partition{Topic: t.Meta.Name, ID: id}); !g.state.Holds(at) && !g.topics.undecided[at] {
				all = append(all, group.StoredPosition{Position: group.Position{Partition: at}, TopicID: t.Meta.ID})
			}
		}
	}
	return all
}
