package coordinator

import (
	"cmp"
	"maps"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

// classicMembers is the memberKind of Kafka's classic protocol, whose members assign the partitions themselves. The
// group's lock guards it.
type classicMembers struct {
	group     *groupCore
	state     *classicgroup.Group
	saved     *classicgroup.Record       // the last one in the state log; may be nil
	owners    map[group.Partition]string // according to saved
	committed map[string]time.Time       // by member: its last commit
	tickets   classicgroup.Ticket
	waiting   map[classicgroup.Ticket]chan classicgroup.Answer // each has one slot
	used      bool                                             // a client has changed something in this term
}

// classicLocked returns the members with Kafka's classic protocol, and adds that kind to the group if necessary.
func (g *Group) classicLocked() *classicMembers {
	g.registry.joined.add(g)
	for _, kind := range g.kinds {
		if k, ok := kind.(*classicMembers); ok {
			return k
		}
	}
	k := &classicMembers{
		group: &g.groupCore, state: classicgroup.New(time.Now(), classicgroup.Record{}),
		waiting: make(map[classicgroup.Ticket]chan classicgroup.Answer),
	}
	g.kinds = append(g.kinds, k)
	return k
}

// restoreLocked takes the members of an earlier term.
func (k *classicMembers) restoreLocked(saved *classicgroup.Record) {
	k.state = classicgroup.New(time.Now(), *saved)
	k.save(saved)
	k.runLocked()
}

func (k *classicMembers) statusLocked() memberStatus {
	n := k.state.Members()
	status := memberStatus{protocol: "the Kafka classic protocol", active: n, total: n, generation: int64(k.state.Head().Generation), used: k.used}
	if n > 0 {
		status.detached = true
		status.assigned = maps.Keys(k.owners)
	}
	return status
}

func (k *classicMembers) subscribesLocked(topic string) bool { return k.state.Subscribes(topic) }

func (k *classicMembers) ownerLocked(at group.Partition) string {
	if id := k.owners[at]; k.state.Has(id) {
		return id
	}
	return ""
}

func (k *classicMembers) describeLocked(info *answer.GroupInfo) {
	r := k.state.Record()
	state := k.state.State()
	info.Kafka = &answer.KafkaInfo{State: string(state), ProtocolType: r.Type, Protocol: r.Protocol}
	info.Settled = state == classicgroup.Stable
	if !info.Settled {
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
			one.IdleSeconds = idleSeconds(time.Since(since))
		}
		info.MemberList = append(info.MemberList, one)
	}
}

func (k *classicMembers) describeKafkaLocked(d *KafkaGroup, withMembers bool) {
	d.State = k.state.State()
	d.Record = k.state.Head()
	if withMembers && k.state.Members() > 0 {
		d.Record = k.state.Record()
	}
}

func (k *classicMembers) tickLocked(now time.Time) {
	k.state.Tick(now)
	k.runLocked()
}

func (k *classicMembers) endLocked(e ending) {
	switch e.cause {
	case termEnded: // the members are stored, and continue at the next coordinator
		return
	case rightsChanged, groupFollows:
		k.state.Expel(time.Now(), func(m *classicgroup.Member) bool { return e.refused(m.User) })
	case groupDeleted, positionsMoved: // clients read positions only after they have joined
		k.state.Expel(time.Now(), func(*classicgroup.Member) bool { return true })
	}
	k.runLocked()
}

func (k *classicMembers) snapshotLocked(e *entry.Entry) { e.Classic = k.saved }

// runLocked carries out the effects of the state machine.
func (k *classicMembers) runLocked() {
	effects := k.state.Effects()
	for _, s := range effects.Stores {
		k.save(&s.Record)
		k.used = true
		k.group.idleFrom = time.Now()
		if len(s.Record.Members) == 0 {
			k.group.scheduleLocked(0) // it may expire now
		}
		k.group.env.log.Info("consumer group is rebalanced", "group", k.group.meta.Name,
			"generation", s.Record.Generation, "members", len(s.Record.Members), "protocol", "kafka")
		e := k.group.effects.entryLocked(nil, true)
		e.Classic = k.saved
		k.group.store(e, func(err *errcode.Error) {
			time.AfterFunc(0, func() { k.noteStored(s.Serial, err) }) // the state log must not wait for the group
		})
	}
	for _, a := range effects.Answers {
		k.waiting[a.Ticket] <- a // does not block
		delete(k.waiting, a.Ticket)
	}
	k.recountLocked()
	if at := k.state.Deadline(); !at.IsZero() {
		k.group.scheduleLocked(max(time.Until(at), 0))
	}
}

// noteStored passes the outcome of an entry to the state machine.
func (k *classicMembers) noteStored(serial uint64, err *errcode.Error) {
	if err != nil && k.group.env.stateLog.Ended() == nil {
		k.group.env.log.Error("the members of a consumer group were not stored; they join again", "group", k.group.meta.Name, "err", err)
	}
	k.group.mu.Lock()
	defer k.group.mu.Unlock()
	k.state.Stored(time.Now(), serial, err == nil)
	k.runLocked()
}

func (k *classicMembers) save(r *classicgroup.Record) {
	before := k.committed
	k.saved = r
	k.owners = make(map[group.Partition]string)
	k.committed = make(map[string]time.Time)
	for _, m := range r.Members {
		k.committed[m.ID] = before[m.ID]
		if r.Type == classicgroup.Consumer {
			for _, p := range classicgroup.Assigned(m.Assignment) {
				k.owners[p] = m.ID
			}
		}
	}
}
