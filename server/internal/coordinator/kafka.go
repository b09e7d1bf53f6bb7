package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/classic"
)

// This file runs the members that use Kafka's protocol. They share the positions with those of package group, but a
// group has only one kind of members at a time.

// kafkaGroup is guarded by the mutex of its Group. Its methods that only read accept nil.
type kafkaGroup struct {
	state     *classic.Group
	saved     *classic.Record            // the last one in the state log; may be nil
	owners    map[group.Partition]string // according to saved
	committed map[string]time.Time       // by member: its last commit
	tickets   classic.Ticket
	waiting   map[classic.Ticket]chan classic.Answer // each has one slot
	used      bool                                   // a client has changed something in this term
}

func newKafkaGroup(saved *classic.Record) *kafkaGroup {
	k := &kafkaGroup{state: classic.New(time.Now(), *cmp.Or(saved, &classic.Record{})), waiting: make(map[classic.Ticket]chan classic.Answer)}
	if saved != nil {
		k.save(saved)
	}
	return k
}

func (k *kafkaGroup) save(r *classic.Record) {
	before := k.committed
	k.saved, k.owners, k.committed = r, make(map[group.Partition]string), make(map[string]time.Time)
	for _, m := range r.Members {
		if k.committed[m.ID] = before[m.ID]; r.Type == classic.Consumer {
			for _, p := range classic.Assigned(m.Assignment) {
				k.owners[p] = m.ID
			}
		}
	}
}

func (k *kafkaGroup) members() int {
	if k == nil {
		return 0
	}
	return k.state.Members()
}

func (k *kafkaGroup) subscribes(topic string) bool { return k != nil && k.state.Subscribes(topic) }

func (k *kafkaGroup) isUntouched() bool { return k == nil || !k.used }

func (k *kafkaGroup) owner(p group.Partition) string {
	if k == nil || !k.state.Has(k.owners[p]) {
		return ""
	}
	return k.owners[p]
}

// describe adds the members to the description of their group.
func (k *kafkaGroup) describe(info *answer.GroupInfo) {
	r, state := k.state.Record(), k.state.State()
	info.Kafka = &answer.KafkaInfo{State: string(state), ProtocolType: r.Type, Protocol: r.Protocol}
	if info.Settled = state == classic.Stable; !info.Settled {
		info.Kafka.RebalanceSeconds = time.Since(k.state.Began()).Round(time.Millisecond).Seconds()
	}
	owned := make(map[string]int)
	for _, id := range k.owners {
		owned[id]++
	}
	for _, m := range r.Members {
		one := answer.MemberInfo{
			ID: m.ID, Connected: true, Topics: append([]string{}, m.Topics...), Partitions: owned[m.ID], Address: m.Address, ClientName: m.Client,
			LastCommit: k.committed[m.ID].UTC().Truncate(time.Millisecond),
		}
		if since := cmp.Or(k.committed[m.ID], k.state.Began()); !since.IsZero() {
			one.IdleSeconds = time.Since(since).Round(time.Millisecond).Seconds()
		}
		info.MemberList = append(info.MemberList, one)
	}
}

func (g *Group) errKafka() *errcode.Error {
	return errcode.New(errcode.BadSetting, fmt.Sprintf("group %s has %d members that use Kafka's protocol", g.meta.Name, g.kafka.members()),
		"stop them first, or use another group; the members of a group use one protocol at a time")
}

// isOursLocked reports whether the group has members of our own protocol, or can have no others.
func (g *Group) isOursLocked() bool {
	return g.sharesRecords() || len(g.members) > 0 || g.state.Members() > 0
}

// runKafkaLocked carries out the effects of the state machine.
func (g *Group) runKafkaLocked() {
	k := g.kafka
	effects := k.state.Effects()
	for _, s := range effects.Stores {
		k.save(&s.Record)
		if k.used, g.idleFrom = true, time.Now(); len(s.Record.Members) == 0 {
			g.scheduleLocked(0) // it may expire now
		}
		g.env.log.Info("consumer group is rebalanced", "group", g.meta.Name, "generation", s.Record.Generation, "members", len(s.Record.Members), "protocol", "kafka")
		e := g.entryLocked(nil, true)
		e.Classic = k.saved
		g.store(e, func(err *errcode.Error) {
			time.AfterFunc(0, func() { g.kafkaStored(s.Serial, err) }) // the state log must not wait for the group
		})
	}
	for _, a := range effects.Answers {
		k.waiting[a.Ticket] <- a // does not block
		delete(k.waiting, a.Ticket)
	}
	if at := k.state.Deadline(); !at.IsZero() {
		g.scheduleLocked(max(time.Until(at), 0))
	}
}

func (g *Group) kafkaStored(serial uint64, err *errcode.Error) {
	if err != nil && g.env.stateLog.Ended() == nil {
		g.env.log.Error("the members of a consumer group were not stored; they join again", "group", g.meta.Name, "err", err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.kafka.state.Stored(time.Now(), serial, err == nil)
	g.runKafkaLocked()
}

func everyone(*classic.Member) bool { return true }

func (g *Group) expelKafkaLocked(match func(*classic.Member) bool) {
	if g.kafka != nil {
		g.kafka.state.Expel(time.Now(), match)
		g.runKafkaLocked()
	}
}

// openKafka returns a group for a request that may change it. Only that waits for the metadata store, or for the disk.
func (c *Coordinator) openKafka(ctx context.Context, name string, create bool) (*Group, *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err == nil {
		return g, c.env.broker.Levels().Prepare(broker.KafkaLevel, "a group of Kafka's clients")
	}
	if err.Code != errcode.UnknownGroup || !create {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.env.stateLog.Timeout())
	defer cancel()
	g, _, err = c.groups.ensure(ctx, catalog.Group{Name: name, Settings: group.DefaultSettings().Text(), Transient: true})
	return g, err
}

// withKafka calls f with the group locked, and a state machine for Kafka's members.
func (g *Group) withKafka(f func(k *kafkaGroup, now time.Time)) *errcode.Error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.env.stateLog.Ended(); err != nil {
		return err
	}
	if g.deleted { // the deletion may still fail
		return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("group %s is being deleted", g.meta.Name), "try again")
	}
	if g.kafka == nil {
		g.kafka = newKafkaGroup(nil)
	}
	f(g.kafka, time.Now())
	return nil
}

// takeOverLocked prepares a change by one of Kafka's clients. The topics of earlier members would get start positions.
func (g *Group) takeOverLocked(now time.Time) {
	g.kafka.used, g.idleFrom = true, now
	if len(g.patterns) > 0 {
		g.forgetPatternsLocked()
		g.updateTopicsLocked(now)
		g.saveLocked(group.Save{Members: true}, nil)
	}
}

// await runs a request that gets an Answer, and waits for that.
func (g *Group) await(ctx context.Context, refusal classic.Code, step func(now time.Time, t classic.Ticket)) (classic.Answer, *errcode.Error) {
	got := make(chan classic.Answer, 1)
	err := g.withKafka(func(k *kafkaGroup, now time.Time) {
		if g.isOursLocked() {
			got <- classic.Answer{Code: refusal}
			return
		}
		k.tickets++
		k.waiting[k.tickets] = got
		step(now, k.tickets)
		g.runKafkaLocked()
	})
	if err != nil {
		return classic.Answer{}, err
	}
	select {
	case a := <-got:
		return a, nil
	case <-g.env.ctx.Done():
		return classic.Answer{}, g.env.stateLog.Ended()
	case <-ctx.Done():
		return classic.Answer{}, errShuttingDown // or the client has gone
	}
}

// JoinKafka handles JoinGroup, and creates the group if necessary. It waits for the other members.
func (c *Coordinator) JoinKafka(ctx context.Context, name string, j classic.Join) (classic.Answer, *errcode.Error) {
	if code := j.Check(); code != classic.OK {
		return classic.Answer{Code: code}, nil
	}
	g, err := c.openKafka(ctx, name, j.ID == "")
	if err != nil {
		return classic.Answer{}, err
	}
	return g.await(ctx, classic.InconsistentProtocol, func(now time.Time, t classic.Ticket) {
		g.takeOverLocked(now)
		g.kafka.state.Join(now, t, j)
	})
}

// SyncKafka handles SyncGroup. It waits for the leader, and until the assignments are stored.
func (c *Coordinator) SyncKafka(ctx context.Context, name string, s classic.Sync) (classic.Answer, *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return classic.Answer{}, err
	}
	return g.await(ctx, classic.UnknownMember, func(now time.Time, t classic.Ticket) { g.kafka.state.Sync(now, t, s) })
}

// HeartbeatKafka handles Heartbeat.
func (c *Coordinator) HeartbeatKafka(ctx context.Context, name string, who classic.Identity, generation int32) (code classic.Code, _ *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err == nil {
		err = g.withKafka(func(k *kafkaGroup, now time.Time) { code = k.state.Heartbeat(now, who, generation) })
	}
	return code, err
}

// LeaveKafka handles LeaveGroup.
func (c *Coordinator) LeaveKafka(ctx context.Context, name string, all []classic.Identity) (codes []classic.Code, _ *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err == nil {
		err = g.withKafka(func(k *kafkaGroup, now time.Time) {
			codes = k.state.Leave(now, all)
			g.runKafkaLocked()
		})
	}
	return codes, err
}

// KafkaView is a group as Kafka's tools see it.
type KafkaView struct {
	Name  string
	State classic.State
	classic.Record
}

// ownProtocol is the name that Kafka's tools show for our way to assign partitions.
const ownProtocol = "trunkline"

// viewLocked describes the group without its members.
func (g *Group) viewLocked() KafkaView {
	v := KafkaView{Name: g.meta.Name, State: classic.Empty}
	if g.kafka != nil {
		v.State, v.Record = g.kafka.state.State(), g.kafka.state.Head()
	}
	if len(g.members) > 0 || g.state.Members() > 0 {
		v.State, v.Record = classic.Stable, classic.Record{Type: classic.Consumer, Protocol: ownProtocol}
	} else if v.Type == "" && !g.meta.Transient {
		v.Type = classic.Consumer
	}
	return v
}

// ListKafka describes all groups without their members. It reads no log.
func (c *Coordinator) ListKafka(ctx context.Context) (all []KafkaView, _ *errcode.Error) {
	if err := c.Wait(ctx); err != nil {
		return nil, err
	}
	for _, g := range c.groups.listed() {
		g.mu.Lock()
		all = append(all, g.viewLocked())
		g.mu.Unlock()
	}
	return all, nil
}

// DescribeKafka describes a group. Members of our own protocol look like Kafka's consumers.
func (c *Coordinator) DescribeKafka(ctx context.Context, name string) (KafkaView, *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return KafkaView{}, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	v := g.viewLocked()
	if g.kafka.members() > 0 {
		v.Record = g.kafka.state.Record()
		return v, nil
	}
	owned := make(map[string][]group.Partition)
	for _, p := range g.state.Positions() {
		id := g.state.Owner(p.Partition)
		owned[id] = append(owned[id], p.Partition)
	}
	for _, m := range g.membersLocked() {
		v.Members = append(v.Members, classic.Member{
			Identity: classic.Identity{ID: m.ID}, Client: m.ClientName, Address: m.Address,
			Protocols: []classic.Protocol{{Name: ownProtocol, Metadata: classic.EncodeSubscription(m.Topics)}}, Assignment: classic.EncodeAssignment(owned[m.ID]),
		})
	}
	return v, nil
}
