package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// topicRef identifies a topic that may be deleted.
type topicRef struct{ name, id string }

const (
	// forgetRetry is the pause after the metadata store could not say whether a topic exists.
	forgetRetry = 5 * time.Second
	// forgetTimeout limits one request for that.
	forgetTimeout = 5 * time.Second
)

// missing adds the topics that are not served and in which a group has positions. With names, it looks only at these.
func (c *Coordinator) missing(all map[topicRef]bool, names []string) {
	only := make(map[string]bool, len(names))
	for _, name := range names {
		if t := c.broker.Topics().Lookup([]byte(name)); t == nil || c.knows(name, t.Meta.ID) {
			only[name] = true
		}
	}
	if names != nil && len(only) == 0 {
		return
	}
	for _, g := range c.all() {
		g.mu.Lock()
		for _, p := range g.state.Positions() {
			if len(only) > 0 && !only[p.Topic] {
				continue
			}
			if t := c.broker.Topics().Lookup([]byte(p.Topic)); t == nil || t.Meta.ID != p.TopicID {
				all[topicRef{p.Topic, p.TopicID}] = true
			}
		}
		g.mu.Unlock()
	}
}

// knows reports whether a group has a position in an earlier topic of this name.
func (c *Coordinator) knows(name, id string) bool {
	for _, g := range c.all() {
		g.mu.Lock()
		at := group.Partition{Topic: name}
		_, ok := g.state.Next(at)
		ok = ok && !g.state.HasPosition(at, id)
		g.mu.Unlock()
		if ok {
			return true
		}
	}
	return false
}

// forget removes the positions in topics that are deleted. It leaves the topics in the map about which the metadata store has
// given no answer.
func (c *Coordinator) forget(all map[topicRef]bool) {
	for ref := range all {
		deleted, err := c.isDeleted(ref)
		if err != nil {
			continue
		}
		delete(all, ref)
		if !deleted {
			continue
		}
		for name := range c.seen.Range {
			if name.(storage.Partition).TopicID == ref.id {
				c.seen.Delete(name)
			}
		}
		for _, g := range c.all() {
			g.forget(ref)
		}
	}
}

// isDeleted asks the metadata store, because a topic that exists may not be served.
func (c *Coordinator) isDeleted(ref topicRef) (bool, error) {
	if t := c.broker.Topics().Lookup([]byte(ref.name)); t != nil {
		return t.Meta.ID != ref.id, nil
	}
	id, err := c.storedTopicID(c.ctx, ref.name)
	return err == nil && id != ref.id, err
}

// storedTopicID returns the id of a topic in the metadata store, or "" if it does not exist.
func (c *Coordinator) storedTopicID(ctx context.Context, name string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	store, err := c.broker.Metadata(ctx)
	if err != nil {
		return "", err
	}
	meta, err := catalog.Get(ctx, store, name)
	if errors.Is(err, catalog.ErrUnknown) {
		return "", nil
	}
	return meta.ID, err
}

// DeletePositions removes the positions of a group in a topic that its members do not read. It is stored on return.
func (c *Coordinator) DeletePositions(ctx context.Context, name, topic string) *errcode.Error {
	g, fault := c.find(ctx, name)
	if fault == nil {
		fault = c.readersChange(ctx, topic)
	}
	if fault != nil {
		return fault
	}
	g.mu.Lock()
	positions := g.state.Positions()
	i := slices.IndexFunc(positions, func(p group.StoredPosition) bool { return p.Topic == topic })
	switch {
	case i < 0:
		fault = errcode.New(errcode.UnknownTopic, fmt.Sprintf("group %s has no position in topic %.64s", name, topic), "GROUP LAG shows its topics")
	case g.sharesRecords():
		fault = errcode.New(errcode.BadArgs, fmt.Sprintf("all members of group %s read topic %s", name, topic), "GROUP SEEK moves its positions")
	case g.readsLocked(topic) && (len(g.members) > 0 || g.state.Members() > 0), g.kafka.subscribes(topic):
		fault = errcode.New(errcode.GroupActive, fmt.Sprintf("a member of group %s reads topic %s", name, topic), "stop it first")
	}
	if fault != nil {
		g.mu.Unlock()
		return fault
	}
	g.forgetPatternsLocked()
	g.updateTopicsLocked(time.Now())
	var removed []group.Position
	for _, p := range positions {
		if p.Topic == topic {
			removed = append(removed, p.Position)
		}
	}
	change := g.newCommitLocked(nil, removed)
	_, _ = g.state.Step(time.Now(), group.Forget{Topic: topic, TopicID: positions[i].TopicID}) // the snapshot stores it
	g.changed = true
	g.scheduleLocked(0) // it may expire now
	stored := make(chan *errcode.Error, 1)
	g.snapshotLocked(g.trackLocked(change, func(err *errcode.Error) { stored <- err }))
	g.mu.Unlock()
	return <-stored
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
	if g.share != nil {
		g.share.forgetLocked(ref)
	}
	g.changed = true
	g.runLocked(effects)
	if g.meta.Transient {
		g.scheduleLocked(0)
	}
}

func (s *sharing) forgetLocked(ref topicRef) {
	for _, p := range append([]*sharedPartition(nil), s.list...) {
		if p.at.Topic == ref.name && p.topicID == ref.id {
			s.removeWithTopicLocked(p)
		}
	}
}
