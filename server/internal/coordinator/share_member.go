package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/share"
)

// ShareHeartbeat is a ShareGroupHeartbeat.
type ShareHeartbeat struct {
	Member  string
	User    string // as in Joiner
	Epoch   group.Generation
	Profile group.KafkaProfile                // its Names are nil and its Rack is empty if they have not changed
	Refusal func(isQueue bool) *errcode.Error // as in Joiner
	// MayDescribe and MayConsume report the user's permissions on a topic.
	MayDescribe, MayConsume func(topic string) bool
}

// shareMember is the Member for a share consumer. It is assigned partitions (share_assign.go), and gets their records
// through share sessions. It is not stored, so it joins the next coordinator again.
type shareMember struct {
	sessions        *shareSessions
	user            string
	profile         group.KafkaProfile
	topics          []group.TopicPartitions // the subscribed topics that exist, with all partitions
	target          share.Subscriber
	assignment      []group.TopicPartitions // as of its last heartbeat
	requestedAt     time.Time               // when one of its sessions last had a request; zero: not since its topics have changed
	wasAbsent       bool                    // see balanceLocked
	epoch, previous group.Generation
	kafkaSession    // for its memory and its last heartbeat
}

// ShareHeartbeat adds, renews or removes a share consumer, and creates the group if necessary. The answer has no
// assignment if the member knows it. The group's start in the assigned partitions is stored on return.
func (c *Coordinator) ShareHeartbeat(ctx context.Context, name string, r ShareHeartbeat) (HeartbeatAnswer, *errcode.Error) {
	g, fault := c.openShareGroup(ctx, name, &r)
	if fault != nil {
		return HeartbeatAnswer{}, fault
	}
	for _, topic := range r.Profile.Names {
		if t := c.env.topics.lookup(topic); t != nil && r.Epoch != group.LeaveEpoch {
			c.env.logs.refreshTopic(t) // "latest" is after everything that was acknowledged anywhere
		}
	}
	g.mu.Lock()
	a, fault := g.shareHeartbeatLocked(&r)
	isStarting := a.Assignment != nil && !g.positions.isStartStoredLocked()
	g.mu.Unlock()
	if isStarting { // the next coordinator would begin at a later "latest"
		fault = c.env.stateLog.Flush(ctx)
	}
	return a, fault
}

func (c *Coordinator) openShareGroup(ctx context.Context, name string, r *ShareHeartbeat) (*Group, *errcode.Error) {
	if pattern, _, scoped := strings.Cut(name, ":"); scoped {
		for _, topic := range r.Profile.Names {
			if !address.Match(pattern, topic) {
				return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("group %s is a queue of %s, so its members cannot read topic %s", name, pattern, topic),
					"name the group <topic>:<queue>, or choose a group.id without a colon")
			}
		}
	}
	if r.Epoch != group.JoinEpoch {
		return c.groups.lookup(ctx, name)
	}
	return c.ensureShareGroup(ctx, name)
}

// ensureShareGroup returns a group, and creates it as a share group if it does not exist.
func (c *Coordinator) ensureShareGroup(ctx context.Context, name string) (*Group, *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, c.env.stateLog.Timeout())
	defer cancel()
	g, _, fault := c.groups.ensure(ctx, catalog.Group{Name: name, Settings: c.env.shareSettings(name).Text(), Transient: true})
	return g, fault
}

// shareSettings returns the settings of a new share group. The queue of a stream that deletes finished messages gets no
// delivery limit, because it has no topic for dead letters, and its other workers do not expect a limit. A missing topic
// may become such a stream.
func (env *environment) shareSettings(name string) group.Settings {
	set := group.ShareSettings()
	pattern, _, isScoped := strings.Cut(name, ":")
	if !isScoped {
		return set
	}
	topics := env.topics.Matching(pattern)
	if len(topics) == 0 || slices.ContainsFunc(topics, func(t *broker.Topic) bool { return t.Meta.IsQueue() }) {
		set.Records.DeliverMax = 0
	}
	return set
}

// checkShareLocked returns an error unless share consumers can use the group.
func (g *Group) checkShareLocked() *errcode.Error {
	name := g.meta.Name
	switch {
	case g.meta.Volatile:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("consumer %s is kept only in memory, so share consumers cannot join it", name),
			"create it with a durable name")
	case g.meta.Consumer != nil && !g.set.Records.Explicit, g.hasSenderLocked() && g.sender.api.acksAll:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("consumer %s lacks ack=explicit, which share consumers need", name),
			"create it again with ack_policy explicit, as in: nats consumer add --ack explicit")
	}
	return g.set.CheckShareConsumers(name)
}

func (g *Group) shareHeartbeatLocked(r *ShareHeartbeat) (HeartbeatAnswer, *errcode.Error) {
	a := HeartbeatAnswer{Member: r.Member, Epoch: r.Epoch, Interval: g.set.Kafka.InEffect().Heartbeat}
	if fault := cmp.Or(g.checkUsableLocked(), g.checkShareLocked()); fault != nil {
		return a, fault
	}
	m, fault := g.shareMemberLocked(r)
	if fault != nil {
		return a, fault
	}
	if r.Epoch == group.LeaveEpoch {
		g.native.expelLocked(r.Member, time.Now(), "it has left")
		g.scheduleLocked(0)
		return a, nil
	}
	if fault := g.renewShareMemberLocked(m, r); fault != nil {
		return a, fault
	}
	a.Epoch = m.epoch
	if r.Epoch != m.epoch || r.Profile.Names != nil {
		a.Assignment = append([]group.TopicPartitions{}, m.assignment...)
	}
	return a, nil
}

// shareMemberLocked returns the member of a heartbeat. A joining member is not added yet.
func (g *Group) shareMemberLocked(r *ShareHeartbeat) (*shareMember, *errcode.Error) {
	known := g.native.members[r.Member]
	m, _ := known.(*shareMember)
	var err error
	switch {
	case known == nil && r.Epoch == group.JoinEpoch:
		return &shareMember{sessions: &g.sender.shares, user: r.User}, g.admitLocked("join again")
	case known == nil:
		err = group.ErrUnknownMember
	case m == nil || !isSameUser(r.User, m.user):
		err = group.ErrForeignMember
	case r.Epoch > group.JoinEpoch && r.Epoch != m.epoch && r.Epoch != m.previous:
		err = group.ErrFencedEpoch
	default:
		return m, nil
	}
	return nil, heartbeatRefusal(g.meta.Name, &group.Heartbeat{Member: r.Member}, err)
}

// renewShareMemberLocked applies the subscription of a heartbeat, and updates the member's assignment.
func (g *Group) renewShareMemberLocked(m *shareMember, r *ShareHeartbeat) *errcode.Error {
	profile := r.Profile
	profile.Rack = cmp.Or(profile.Rack, m.profile.Rack)
	if profile.Names == nil {
		profile.Names = m.profile.Names
	}
	if letters := g.set.Records.DeadLetter; slices.Contains(profile.Names, letters) {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("topic %s has the dead letters of group %s", letters, g.meta.Name), "read it with another group")
	}
	patterns := slices.DeleteFunc(slices.Clone(profile.Names), func(topic string) bool { return !r.MayConsume(topic) })
	for _, topic := range patterns {
		if fault := g.env.checkLocalReader(topic); fault != nil {
			return fault
		}
	}
	if pattern, isFixed := g.progress.fixedPattern(); isFixed {
		patterns = []string{pattern}
	}
	if fault := g.native.kafka.resizeLocked(&m.kafkaSession, memberBytes(r.Member, &profile, patterns)); fault != nil {
		return fault
	}
	now := time.Now()
	topics := g.env.partitionsOf(profile.Names, r.MayDescribe)
	hasNewTopic := m.noteCreatedLocked(topics)
	m.profile = profile
	if m.renewed.After(m.sessions.comparedAt) {
		m.sessions.comparedAt = m.renewed
	}
	m.renewed = now
	s := cmp.Or(g.native.sessions[r.Member], &session{joined: now, refusal: r.Refusal})
	s.client = answer.Client{Address: profile.Address, Name: profile.Client}
	s.timeout = g.set.Kafka.InEffect().Session
	if g.native.members[r.Member] == nil || hasNewTopic || !slices.Equal(g.topics.patterns[r.Member], patterns) {
		g.native.addLocked(r.Member, m, s, patterns)
		g.registry.joined.add(g)
		g.updateTopicsLocked(now)
		if len(topics) < len(profile.Names) { // the next coordinator must also read a later topic from its first record
			g.saveLocked(group.Save{Members: true}, nil)
		}
	}
	g.scheduleLocked(s.timeout / checksPerSession)
	m.subscribeLocked(topics, r.MayConsume)
	m.sessions.balanceLocked()
	m.assignLocked(r.Epoch)
	return nil
}

// noteCreatedLocked has the topics read from their first record that have appeared during the member's subscription, and
// reports whether there are any. The topicWatcher does that too, but the start must be stored before the assignment.
func (m *shareMember) noteCreatedLocked(next []group.TopicPartitions) (found bool) {
	known := make(map[string]bool, len(m.topics))
	for _, t := range m.topics {
		known[t.ID] = true
	}
	for _, t := range next {
		if !known[t.ID] && slices.Contains(m.profile.Names, t.Name) {
			m.sessions.sender.topics.noteCreatedLocked(t.ID)
			found = true
		}
	}
	return found
}

// partitionsOf returns all partitions of the topics that exist and are allowed.
func (env *environment) partitionsOf(topics []string, isAllowed func(topic string) bool) (all []group.TopicPartitions) {
	for _, name := range topics {
		t := env.topics.lookup(name)
		if t == nil || !isAllowed(name) {
			continue
		}
		one := group.TopicPartitions{Name: name, ID: t.Meta.ID, Partitions: make([]int32, t.Meta.Partitions)}
		for id := range t.Meta.Partitions {
			one.Partitions[id] = id
		}
		all = append(all, one)
	}
	return all
}

func (m *shareMember) releaseLocked() {
	m.sessions.isUnbalanced = true
	_ = m.sessions.sender.native.kafka.resizeLocked(&m.kafkaSession, 0)
}

// The member learns of its end from the answer to its next heartbeat, and owns no partitions.

func (m *shareMember) Fence(_, _ string)                                     { m.releaseLocked() }
func (m *shareMember) Moved(string)                                          { m.releaseLocked() }
func (m *shareMember) Idle(now time.Time) time.Duration                      { return now.Sub(m.renewed) }
func (*shareMember) Ping()                                                   {}
func (*shareMember) Report(string, *errcode.Error)                           {}
func (*shareMember) Assign(string, group.Generation, []group.StoredPosition) {}
func (*shareMember) Revoke(string, group.Generation, []group.Partition)      {}

// shareStateLocked returns Kafka's name for the state of a share group.
func (g *Group) shareStateLocked() string {
	if len(g.native.members) == 0 {
		return string(classicgroup.Empty)
	}
	return string(classicgroup.Stable)
}

// isForShareConsumersLocked reports whether only share consumers can join a group, or one has created or used it.
func (g *Group) isForShareConsumersLocked() bool {
	_, isQueue := g.progress.fixedPattern()
	return !isQueue || g.meta.Transient || g.sender.shares.epoch > 0
}
