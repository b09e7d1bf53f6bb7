package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Heartbeat is a ConsumerGroupHeartbeat. Names, Regex and the optional fields of Profile are zero if they have not changed.
type Heartbeat struct {
	Member  string // empty in a join: the coordinator chooses the id
	User    string // as in Joiner
	Epoch   group.Generation
	Profile group.KafkaProfile // without its Regex
	Regex   *string
	Owned   map[group.PartitionByID]bool // nil: not reported
}

// HeartbeatAnswer is the answer to a Heartbeat.
type HeartbeatAnswer struct {
	Member     string
	Epoch      group.Generation
	Interval   time.Duration           // until the next heartbeat
	Assignment []group.TopicPartitions // all that the member may read
}

// Selection names the versions of the topics and of the rules with which a subscription was resolved. It is not zero.
type Selection struct{ Topics, Rules uint64 }

// Subscriber resolves subscriptions.
type Subscriber interface {
	Selection() Selection
	// SelectTopics returns the topics of a subscription, in order. user is as in Heartbeat.
	SelectTopics(user string, names []string, regex string) ([]string, *errcode.Error)
}

const consumerProtocol = "group.protocol=consumer"

// ConsumerHeartbeat handles ConsumerGroupHeartbeat, and creates the group if necessary. The member is stored on return.
// The errors of group.Heartbeat are causes of its errors.
func (c *Coordinator) ConsumerHeartbeat(ctx context.Context, name string, r Heartbeat, from Subscriber) (HeartbeatAnswer, *errcode.Error) {
	isAnonymous := r.Member == ""
	if isAnonymous {
		r.Member = datadir.RandomID()
	}
	selection := from.Selection()
	g, event, err := c.prepareHeartbeat(ctx, name, &r, from)
	if err != nil {
		return HeartbeatAnswer{}, err
	}
	g.reselect(from)
	g.mu.Lock()
	change, err := g.heartbeatLocked(event, selection)
	answer := HeartbeatAnswer{Member: r.Member, Epoch: r.Epoch, Interval: g.set.Kafka.InEffect().Heartbeat}
	if m, ok := g.state.Kafka(r.Member); ok && !m.IsAway {
		answer.Epoch = m.Epoch
		answer.Assignment = g.state.Assignment(r.Member)
	}
	g.mu.Unlock()
	if err != nil {
		return HeartbeatAnswer{}, err
	}
	err = g.storeKafkaMembers(ctx, change)
	if err != nil && isAnonymous { // the client's next attempt is another member
		g.mu.Lock()
		defer g.mu.Unlock()
		g.native.kafka.removeLocked([]classicgroup.Identity{{ID: r.Member}})
	}
	return answer, err
}

// prepareHeartbeat finds the group, adds what the client has left out, and resolves the subscription. That may visit
// all topics, so the group is not locked meanwhile.
func (c *Coordinator) prepareHeartbeat(ctx context.Context, name string, r *Heartbeat, from Subscriber) (*Group, group.Heartbeat, *errcode.Error) {
	if r.Epoch == group.JoinEpoch {
		event := r.after(group.KafkaMember{})
		var err *errcode.Error
		event.Topics, err = from.SelectTopics(r.User, event.Profile.Names, event.Profile.Regex)
		if err != nil {
			return nil, event, err
		}
		g, err := c.openKafka(ctx, name, true)
		return g, event, err
	}
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return nil, group.Heartbeat{}, err
	}
	selection := from.Selection()
	g.mu.Lock()
	old, isMember := g.state.Kafka(r.Member)
	isMember = isMember && !g.state.IsForeign(r.Member, r.User) // a refusal would name its topics
	isResolved := isMember && g.native.kafka.sessions[r.Member].selection == selection
	g.mu.Unlock()
	event := r.after(old)
	isResolved = isResolved && event.Profile.Regex == old.Regex && slices.Equal(event.Profile.Names, old.Names)
	if isMember && !isResolved && r.Epoch > 0 {
		event.Topics, err = from.SelectTopics(r.User, event.Profile.Names, event.Profile.Regex)
	}
	return g, event, err
}

// after returns the event for a member whose earlier state is old.
func (r *Heartbeat) after(old group.KafkaMember) group.Heartbeat {
	p := r.Profile
	p.Instance = cmp.Or(p.Instance, old.Instance)
	p.Rack = cmp.Or(p.Rack, old.Rack)
	p.Assignor = cmp.Or(p.Assignor, old.Assignor)
	p.ReleaseMS = cmp.Or(p.ReleaseMS, old.ReleaseMS)
	p.Regex = *cmp.Or(r.Regex, &old.Regex)
	if p.Names == nil {
		p.Names = old.Names
	}
	return group.Heartbeat{Member: r.Member, User: r.User, Epoch: r.Epoch, Profile: p, Topics: old.Topics, Owned: r.Owned}
}

// admitKafkaLocked returns an error if the group cannot take a heartbeat.
func (g *Group) admitKafkaLocked(e *group.Heartbeat) *errcode.Error {
	if err := g.checkUsableLocked(); err != nil || e.Epoch != group.JoinEpoch {
		return err
	}
	if g.sharesRecords() {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("group %s has share=records, so Kafka consumers cannot join it", g.meta.Name), "use another group")
	}
	if g.state.HasMember(e.Member) || g.state.MemberOfInstance(e.Profile.Instance) != "" {
		return nil
	}
	return cmp.Or(g.replaceClassicLocked(e), g.admitLocked("join again"))
}

// heartbeatLocked applies a heartbeat. It returns the change that must be stored before the answer, or 0.
func (g *Group) heartbeatLocked(e group.Heartbeat, selection Selection) (change uint64, _ *errcode.Error) {
	if err := g.admitKafkaLocked(&e); err != nil {
		return 0, err
	}
	k := &g.native.kafka
	now := time.Now()
	e.Session = g.set.Kafka.InEffect().Session
	session := cmp.Or(k.sessions[e.Member], &kafkaSession{joined: now})
	oldBytes := session.bytes
	if err := k.resizeLocked(session, memberBytes(e.Member, &e.Profile, e.Topics)); err != nil {
		return 0, err
	}
	old, _ := g.state.Kafka(e.Member)
	effects, err := g.state.Step(now, e)
	if err != nil {
		_ = k.resizeLocked(session, oldBytes) // after a failure, the next heartbeat counts the member again
		return 0, heartbeatRefusal(g.meta.Name, &e, err)
	}
	put(&k.sessions, e.Member, session)
	session.renewed = now
	k.used = true
	if m, _ := g.state.Kafka(e.Member); slices.Equal(m.Topics, e.Topics) { // else the heartbeat was outdated
		session.selection = selection
	}
	if e.Epoch == group.JoinEpoch {
		k.isConsumerType = true
		g.registry.joined.add(g)
		g.native.forgetPatternsLocked()
	}
	if len(effects) > 0 {
		k.changes++
		session.change = k.changes
		k.sweepLocked()
		g.topics.stale = g.topics.stale || !slices.Equal(old.Topics, e.Topics)
		g.markUnindexedLocked()
		g.scheduleLocked(0)
	}
	if session.change <= k.stored {
		return 0, nil
	}
	return session.change, nil
}

func heartbeatRefusal(name string, e *group.Heartbeat, err error) *errcode.Error {
	what := fmt.Sprintf("member %s of group %s: %v", cmp.Or(e.Profile.Instance, e.Member), name, err)
	switch {
	case errors.Is(err, group.ErrForeignMember):
		return errcode.Wrap(errcode.NotAllowed, err, what, "choose another id")
	case errors.Is(err, group.ErrInstanceInUse), errors.Is(err, group.ErrFencedInstance):
		advice := fmt.Sprintf("give each consumer its own group.instance.id; after a crash, the id is free within %v", e.Session)
		return errcode.Wrap(errcode.GroupActive, err, what, advice)
	}
	return errcode.Wrap(errcode.StaleGeneration, err, what, "join again")
}

// storePause returns the least time between two entries for the requests of members with so many bytes. Each entry has
// all members, so without it a rebalance would write bytes in proportion to the square of their number.
func storePause(bytes int) time.Duration {
	const bytesPerMS, longest = 4 << 10, 500 * time.Millisecond
	return min(time.Duration(bytes/bytesPerMS)*time.Millisecond, longest)
}

// storeKafkaMembers returns when a change is durable. An entry has all members, so concurrent requests share one.
func (g *Group) storeKafkaMembers(ctx context.Context, change uint64) *errcode.Error {
	if change == 0 {
		return nil
	}
	k := &g.native.kafka
	k.storing.Lock()
	defer k.storing.Unlock()
	if ctx.Err() != nil {
		return errUnconfirmed
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if change <= k.stored {
		return nil
	}
	if pause := time.Until(k.nextStore); pause > 0 {
		g.mu.Unlock()
		err := backoff.Sleep(ctx, pause)
		g.mu.Lock()
		if err != nil {
			return errUnconfirmed
		}
	}
	k.nextStore = time.Now().Add(storePause(k.bytes))
	included := k.changes
	stored := make(chan *errcode.Error, 1)
	g.saveLocked(group.Save{Members: true}, func(err *errcode.Error) { stored <- err })
	g.mu.Unlock()
	err := awaitStored(ctx, stored)
	g.mu.Lock()
	if err == nil {
		k.stored = included
	}
	return err
}
