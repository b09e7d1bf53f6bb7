package coordinator

import (
	"cmp"
	"context"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// A consumer of JetStream's API belongs to one topic, by its id. It is an orphan when that topic is deleted. Orphans
// are deleted in the background, or by the first request that finds them. So no fault between the two deletions leaves
// one.

// inheritStreamLocked takes the id of a consumer's topic from its position. Earlier versions store it only there.
func (g *groupCore) inheritStreamLocked() {
	if g.meta.Consumer != nil {
		topic, _, _ := strings.Cut(g.meta.Name, ":")
		g.meta.TopicID = cmp.Or(g.state.Stored(group.Partition{Topic: topic}).TopicID, g.meta.TopicID, g.env.streamID(g.meta.Name))
	}
}

// hasLostStreamLocked reports whether the group is an orphan, as far as this broker knows the topics.
func (g *groupCore) hasLostStreamLocked() bool {
	return g.meta.Consumer != nil && (g.meta.TopicID == "" || g.meta.TopicID != g.env.streamID(g.meta.Name))
}

// checkStream deletes an orphan, and then returns UNKNOWN_GROUP. It returns nil for other groups.
func (g *Group) checkStream(ctx context.Context) *errcode.Error {
	g.mu.Lock()
	isLost := g.hasLostStreamLocked()
	g.mu.Unlock()
	if !isLost {
		return nil
	}
	topic, _, _ := strings.Cut(g.meta.Name, ":")
	id, err := g.env.storedTopicID(ctx, topic) // this broker may lag
	if err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	g.mu.Lock()
	g.meta.TopicID = cmp.Or(g.meta.TopicID, id)
	exists := id != "" && id == g.meta.TopicID
	g.mu.Unlock()
	if exists {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, g.env.stateLog.Timeout())
	defer cancel()
	return cmp.Or(g.delete(ctx, func() bool { return false }), errUnknown(g.meta.Name))
}

// DeleteOrphans deletes the consumers of a deleted topic. It stops at the first failure of the metadata store.
func (c *Coordinator) DeleteOrphans(ctx context.Context, topic string) *errcode.Error {
	return deleteOrphans(ctx, c.groups.consumersOf(topic, nil))
}

func deleteOrphans(ctx context.Context, groups []*Group) (failure *errcode.Error) {
	for _, g := range groups {
		err := g.checkStream(ctx)
		if err == nil || err.Code == errcode.UnknownGroup {
			continue
		}
		failure = err
		if err.Code == errcode.MetadataUnavailable {
			break
		}
	}
	return failure
}
