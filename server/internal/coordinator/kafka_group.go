package coordinator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

// openKafka returns a group for a request that may change it. Only that waits for the metadata store, or for the disk.
func (c *Coordinator) openKafka(ctx context.Context, name string, create bool) (*Group, *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err == nil {
		return g, nil
	}
	if err.Code != errcode.UnknownGroup || !create {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.env.stateLog.Timeout())
	defer cancel()
	g, _, err = c.groups.ensure(ctx, catalog.Group{Name: name, Settings: group.DefaultSettings().Text(), Transient: true})
	return g, err
}

// withClassic calls f with the group locked, and a state machine for Kafka's members.
func (g *Group) withClassic(f func(k *classicMembers, now time.Time)) *errcode.Error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.checkUsableLocked(); err != nil {
		return err
	}
	f(g.classicLocked(), time.Now())
	return nil
}

// takeOverLocked prepares a change by one of Kafka's clients. The topics of earlier members would get start positions.
func (g *Group) takeOverLocked(now time.Time) {
	g.idleFrom = now
	if len(g.topics.patterns) > 0 {
		g.native.forgetPatternsLocked()
		g.updateTopicsLocked(now)
		g.saveLocked(group.Save{Members: true}, nil)
	}
}

// await runs a request that gets an Answer, and waits for that. An error of checkRoom refuses the request.
func (g *Group) await(ctx context.Context, refusal classicgroup.Code, checkRoom func(*classicMembers) *errcode.Error,
	step func(k *classicMembers, now time.Time, t classicgroup.Ticket)) (classicgroup.Answer, *errcode.Error) {
	got := make(chan classicgroup.Answer, 1)
	var noRoom *errcode.Error
	err := g.withClassic(func(k *classicMembers, now time.Time) {
		if g.admitClassicLocked(k) != classicgroup.OK {
			got <- classicgroup.Answer{Code: refusal}
			return
		}
		noRoom = checkRoom(k)
		if noRoom != nil {
			return
		}
		k.tickets++
		k.waiting[k.tickets] = got
		step(k, now, k.tickets)
		k.runLocked()
	})
	if err := cmp.Or(err, noRoom); err != nil {
		return classicgroup.Answer{}, err
	}
	select {
	case a := <-got:
		return a, nil
	case <-g.env.ctx.Done():
		return classicgroup.Answer{}, g.env.stateLog.Ended()
	case <-ctx.Done():
		return classicgroup.Answer{}, errShuttingDown // or the client has gone
	}
}

// JoinKafka handles JoinGroup, and creates the group if necessary. It waits for the other members.
func (c *Coordinator) JoinKafka(ctx context.Context, name string, j classicgroup.Join) (classicgroup.Answer, *errcode.Error) {
	if code := j.Check(); code != classicgroup.OK {
		return classicgroup.Answer{Code: code}, nil
	}
	g, err := c.openKafka(ctx, name, j.ID == "")
	if err == nil {
		err = g.checkFrozen()
	}
	if err == nil {
		err = g.replaceConsumer(&j)
	}
	if err != nil {
		return classicgroup.Answer{}, err
	}
	checkRoom := func(k *classicMembers) *errcode.Error { return k.checkJoinFitsLocked(&j) }
	return g.await(ctx, classicgroup.InconsistentProtocol, checkRoom, func(k *classicMembers, now time.Time, t classicgroup.Ticket) {
		k.used = true
		g.native.kafka.isConsumerType = false
		g.takeOverLocked(now)
		k.state.Join(now, t, j)
	})
}

// SyncKafka handles SyncGroup. It waits for the leader, and until the assignments are stored.
func (c *Coordinator) SyncKafka(ctx context.Context, name string, s classicgroup.Sync) (classicgroup.Answer, *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return classicgroup.Answer{}, err
	}
	checkRoom := func(k *classicMembers) *errcode.Error { return k.checkAssignmentsFitLocked(s.Assignments) }
	return g.await(ctx, classicgroup.UnknownMember, checkRoom, func(k *classicMembers, now time.Time, t classicgroup.Ticket) { k.state.Sync(now, t, s) })
}

// HeartbeatKafka handles Heartbeat.
func (c *Coordinator) HeartbeatKafka(ctx context.Context, name string, who classicgroup.Identity, generation int32) (code classicgroup.Code, _ *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err == nil {
		err = g.withClassic(func(k *classicMembers, now time.Time) { code = k.state.Heartbeat(now, who, generation) })
	}
	return code, err
}

// LeaveKafka handles LeaveGroup. Administrators also send it for members with the consumer protocol.
func (c *Coordinator) LeaveKafka(ctx context.Context, name string, all []classicgroup.Identity) (codes []classicgroup.Code, _ *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return nil, err
	}
	var change uint64
	err = g.withClassic(func(k *classicMembers, now time.Time) {
		protocol, _ := g.kafkaProtocolLocked(k)
		codes, change = protocol.leaveLocked(now, all)
	})
	return codes, cmp.Or(err, g.storeKafkaMembers(ctx, change))
}

// KafkaGroup is a group as Kafka's tools see it.
type KafkaGroup struct {
	Name  string
	State classicgroup.State
	classicgroup.Record
	ConsumerState string // empty unless it is also a ConsumerGroup
	ShareState    string // empty unless share consumers can join it
	IsQueue       bool   // it is no share group in the first place, although it may have a ShareState
}

// ListKafka appends the descriptions of all groups to a list, without orphans and without members. It reads no log.
func (c *Coordinator) ListKafka(ctx context.Context, list []KafkaGroup) ([]KafkaGroup, *errcode.Error) {
	if err := c.Wait(ctx); err != nil {
		return nil, err
	}
	groups := c.groups.all()
	list = slices.Grow(list, len(groups))
	for _, g := range groups {
		g.mu.Lock()
		if !g.hasLostStreamLocked() {
			list = append(list, KafkaGroup{})
			g.describeKafkaLocked(&list[len(list)-1], false) // a local variable would be allocated for each group
		}
		g.mu.Unlock()
	}
	return list, nil
}

// DescribeKafka describes a group. Members of our own protocol look like Kafka's consumers.
func (c *Coordinator) DescribeKafka(ctx context.Context, name string) (KafkaGroup, *errcode.Error) {
	g, err := c.groups.lookup(ctx, name)
	if err != nil {
		return KafkaGroup{}, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	var d KafkaGroup
	g.describeKafkaLocked(&d, true)
	return d, nil
}

// describeKafkaLocked fills in an empty description.
func (g *Group) describeKafkaLocked(d *KafkaGroup, withMembers bool) {
	d.Name = g.meta.Name
	d.State = classicgroup.Empty
	current := g.kinds.currentLocked()
	isEmpty := current.statusLocked().total == 0
	for _, kind := range g.kinds {
		if isEmpty || kind == current { // an empty group shows what its last members left
			kind.describeKafkaLocked(d, withMembers)
		}
	}
	if d.Type == "" && !g.meta.Transient {
		d.Type = classicgroup.Consumer
	}
	if g.native.kafka.isConsumerType {
		d.Type = classicgroup.Consumer
		d.ConsumerState = g.native.consumerStateLocked()
	}
	if g.sharesRecords() && g.checkShareLocked() == nil { // the first check saves building an error for most groups
		d.ShareState = g.shareStateLocked()
		d.IsQueue = !g.isForShareConsumersLocked()
	}
}
