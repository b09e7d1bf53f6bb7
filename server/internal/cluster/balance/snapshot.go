package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// snapshot is the cluster at one time, and the changes that are planned for it. Only Balancer.snapshot does I/O.
type snapshot struct {
	store     metadata.Store
	self      replica.Incarnation
	settings  Settings
	deadAfter time.Duration
	roster    []catalog.Broker // as stored
	members   []broker.Member  // with the planned states
	voters    []metadata.Voter
	hold      string // see catalog.SetHold
	parts     []part
	repeated  bool                   // an earlier attempt of the command may have stored a part of its changes
	usage     map[int32]broker.Usage // nil: the sizes are not known
}

// part is a partition in a snapshot.
type part struct {
	catalog.Assignment
	id        catalog.PartID
	topic     string
	wanted    int
	minInSync int
	store     string
	inMemory  bool
	lacking   []int32 // the brokers without that store
	untiered  []int32 // for a tiered topic, the brokers without tier.url
	unmovable error   // by its store
	to        []int32 // the planned replicas; never nil
	handsOver bool    // the replicas stay, and the first of them is to become the leader
	stuck     error   // why it should move and cannot
}

func (p *part) String() string { return fmt.Sprintf("%s/%d", p.topic, p.id.Partition) }

// isNew reports whether the planned replicas are not stored yet.
func (p *part) isNew() bool { return p.handsOver || !slices.Equal(p.to, p.Goal()) }

// origin returns the replicas before the pending move.
func (p *part) origin() []int32 {
	if p.Origin != nil {
		return p.Origin
	}
	return p.Replicas
}

func (b *Balancer) snapshot(ctx context.Context) (*snapshot, error) {
	state, self := b.cluster.ClusterState(), b.cluster.Self()
	s := &snapshot{self: replica.Incarnation{Broker: self.Broker, Number: self.Incarnation}, settings: *b.settings.Load()}
	s.deadAfter = s.settings.deadAfter()
	s.voters = state.Voters
	if state.Away != nil {
		return nil, errcode.Wrap(errcode.MetadataUnavailable, state.Away,
			"the metadata store is unavailable: "+errcode.Clean(state.Away.Error()), "nothing was changed; try again when it is back")
	}
	var err error
	if s.store, err = b.broker.Metadata(ctx); err == nil {
		s.roster, err = catalog.ReadRoster(ctx, s.store)
	}
	if err != nil {
		return nil, err
	}
	for _, one := range s.roster { // it is newer than ClusterState
		m := broker.Member{LiveBroker: catalog.LiveBroker{ID: one.ID}}
		if i := slices.IndexFunc(state.Members, func(m broker.Member) bool { return m.ID == one.ID }); i >= 0 {
			m = state.Members[i]
		}
		if m.Rack, m.Draining = one.Rack, one.Draining; !one.Removed {
			s.members = append(s.members, m)
		}
	}
	topics := slices.SortedFunc(slices.Values(b.broker.Topics().Stored()), func(a, b *broker.Topic) int { return cmp.Compare(a.Meta.Name, b.Meta.Name) })
	if t := b.broker.Groups().Topic(); t != nil {
		topics = append(topics, t)
	}
	fixed := make(map[string]error) // by store; another broker may have to be asked
	for _, t := range topics {
		store := t.Meta.Store()
		unmovable, known := fixed[store]
		if t.Set.Replicas > 1 {
			unmovable = nil
		} else if !known {
			unmovable = b.broker.Plugins().CheckMovable(ctx, store)
			fixed[store] = unmovable
		}
		var lacking []int32
		for _, m := range s.members {
			if !m.HasStore(store) {
				lacking = append(lacking, m.ID)
			}
		}
		var untiered []int32
		if t.Set.Tier.IsOn {
			untiered = broker.WithoutTier(s.members)
		}
		for i := range int(t.Meta.Partitions) {
			a, _ := t.Assignment(i)
			s.parts = append(s.parts, part{
				Assignment: a, id: catalog.PartID{TopicID: t.Meta.ID, Partition: i}, topic: t.Meta.Name, inMemory: t.Meta.IsInMemory(),
				wanted: max(t.Set.Replicas, 1), minInSync: t.Set.InSyncMin(), store: store, lacking: lacking, untiered: untiered,
				unmovable: unmovable, to: a.Goal(),
			})
		}
	}
	s.hold, err = catalog.ReadHold(ctx, s.store) // last, because a command stores it before its targets
	return s, err
}

// member returns a broker that is not removed, or nil.
func (s *snapshot) member(id int32) *broker.Member {
	if i, found := slices.BinarySearchFunc(s.members, id, func(m broker.Member, id int32) int { return cmp.Compare(m.ID, id) }); found {
		return &s.members[i]
	}
	return nil
}

func (s *snapshot) isRemoved(id int32) bool { return s.member(id) == nil }

func (s *snapshot) runs(id int32) bool { return s.member(id) != nil && s.member(id).Runs() }

// current returns the in-sync replicas of a partition that run.
func (s *snapshot) current(p *part) (ids []int32) {
	for _, one := range p.ISR {
		if s.runs(one.Broker) && (one.Incarnation == s.member(one.Broker).Incarnation || !p.IsReplicated() && !p.IsInDoubt()) {
			ids = append(ids, one.Broker)
		}
	}
	return ids
}

// shape describes the brokers that are to have replicas, whether they run or not. It never repeats after one has joined.
func (s *snapshot) shape() string {
	text := strconv.Itoa(len(s.roster))
	for _, m := range s.members {
		if !m.Draining {
			text += fmt.Sprintf(" %d:%s", m.ID, m.Rack)
		}
	}
	return text
}

// isEmpty reports whether no broker is to have replicas.
func (s *snapshot) isEmpty() bool {
	return !slices.ContainsFunc(s.members, func(m broker.Member) bool { return !m.Draining })
}

// isHeld reports whether the operator has chosen replicas, and the brokers are still the same.
func (s *snapshot) isHeld() bool { return s.hold == s.shape() }

// replacesDead reports whether the replicas of a dead broker are due to be rebuilt.
func (s *snapshot) replacesDead() bool {
	return !slices.Equal(brokersOf(s.members, s.deadAfter), brokersOf(s.members, math.MaxInt64))
}

func brokersOf(members []broker.Member, deadAfter time.Duration) (all []placement.Broker) {
	for _, m := range members {
		b := m.Placement()
		if !m.Absent.IsZero() && time.Since(m.Absent) > deadAfter && m.Down != nil {
			b.State = placement.Leaving
		}
		all = append(all, b)
	}
	return all
}

// whyFixed returns why a partition cannot move now, or nil.
func (s *snapshot) whyFixed(p *part) error {
	switch {
	case p.unmovable != nil:
		return p.unmovable
	case len(s.usage[p.Leader].Faults) > 0 && s.usage[p.Leader].Faults[p.String()] != "":
		return errors.New(s.usage[p.Leader].Faults[p.String()])
	case len(s.current(p)) > 0:
		return nil
	case len(p.InSyncBrokers()) == 0:
		return errors.New("no replica is in sync; see trunkline cluster elect --help")
	}
	return fmt.Errorf("no broker with all its records runs; start one of %v", p.InSyncBrokers())
}

// bytes returns the size of the largest copy.
func (s *snapshot) bytes(p *part) (n int64) {
	for _, id := range p.Replicas {
		n = max(n, s.usage[id].Bytes(p.id))
	}
	return n
}

// wanted returns the number of replicas that a partition is to have with the planned brokers. The state of the groups
// follows the size of the cluster, and a topic only the removal of a broker.
func (s *snapshot) wanted(p *part) int {
	n := 0
	for _, m := range s.members {
		if !m.Draining || p.topic != broker.GroupsTopic {
			n++
		}
	}
	return max(1, min(p.wanted, n))
}

// propose returns the planner's result, without regard to the room on disks.
func (s *snapshot) propose(goal placement.Goal) ([]placement.Move, []placement.Stuck) {
	brokers, parts := brokersOf(s.members, s.deadAfter), make([]placement.Partition, len(s.parts))
	leaving := make(map[int32]bool)
	for _, b := range brokers {
		leaving[b.ID] = b.State == placement.Leaving
	}
	var stuck []placement.Stuck
	for i := range s.parts {
		p := &s.parts[i]
		why, inSync := s.whyFixed(p), p.InSyncBrokers()
		parts[i] = placement.Partition{
			Topic: p.id.TopicID, Replicas: p.to, Wanted: s.wanted(p), Bytes: s.bytes(p),
			Barred: slices.Concat(p.lacking, p.untiered), Fixed: why != nil, Sticky: p.topic == broker.GroupsTopic,
		}
		for _, id := range p.to {
			if !slices.Contains(inSync, id) {
				parts[i].Lagging = append(parts[i].Lagging, id)
			}
		}
		_, restarts := s.restarted(p)
		if why != nil && !restarts && slices.ContainsFunc(p.to, func(id int32) bool { return leaving[id] || s.isRemoved(id) }) {
			stuck = append(stuck, placement.Stuck{Partition: i, Reason: why})
		}
	}
	moves, more := placement.Plan(brokers, parts, goal)
	return s.keepLeadersFit(moves), append(stuck, more...)
}

// keepLeadersFit changes the moves that would make an unfit broker the preferred leader. The planner only keeps new
// replicas away from such a broker.
func (s *snapshot) keepLeadersFit(moves []placement.Move) (kept []placement.Move) {
	for _, m := range moves {
		p := &s.parts[m.Partition]
		first := slices.IndexFunc(m.To, func(id int32) bool { return s.isFitLeader(p, id) })
		if first > 0 {
			m.To[0], m.To[first] = m.To[first], m.To[0]
		}
		isOnlyReordered := slices.Equal(slices.Sorted(slices.Values(m.To)), slices.Sorted(slices.Values(p.to)))
		if first <= 0 || !isOnlyReordered {
			kept = append(kept, m)
		}
	}
	return kept
}

func (p *part) mayLead(id int32) bool { return !slices.Contains(p.untiered, id) }

// isFitLeader reports whether the planner may choose a leader. An operator may also choose one with a slow disk.
func (s *snapshot) isFitLeader(p *part, id int32) bool {
	return p.mayLead(id) && (s.isRemoved(id) || !s.member(id).SlowDisk)
}

func (s *snapshot) noteStuck(all []placement.Stuck) {
	for _, one := range all {
		p := &s.parts[one.Partition]
		if p.stuck = one.Reason; errors.Is(p.stuck, placement.ErrTooFewBrokers) && len(p.lacking) > 0 {
			p.stuck = fmt.Errorf("%w have its store, %s", p.stuck, p.store)
		} else if errors.Is(p.stuck, placement.ErrTooFewBrokers) && len(p.untiered) > 0 {
			p.stuck = fmt.Errorf("%w have a tier.url", p.stuck)
		}
	}
}

// restoreLeader plans a handover to the first replica of a partition that stays where it is.
func (s *snapshot) restoreLeader(p *part) {
	p.handsOver = p.Target == nil && !p.isNew() && p.Leader != p.to[0] && s.isFitLeader(p, p.to[0]) &&
		s.whyFixed(p) == nil && slices.Contains(s.current(p), p.to[0])
}

// incoming returns the brokers of a target that lack a complete copy.
func (p *part) incoming(to []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(to), func(id int32) bool { return slices.Contains(p.Replicas, id) && !slices.Contains(p.Adding, id) })
}

// room returns the bytes that moves may add to each broker whose usage is known.
func (s *snapshot) room() map[int32]int64 {
	room := make(map[int32]int64)
	for id, u := range s.usage {
		room[id] = u.Room
	}
	return room
}

// reserve takes the room for a move from the brokers of its target. If one has too little, it returns that one instead.
func (s *snapshot) reserve(room map[int32]int64, p *part, to []int32) (tooSmall int32, ok bool) {
	need := func(id int32) int64 { return max(0, s.bytes(p)-s.usage[id].Bytes(p.id)) }
	for _, id := range p.incoming(to) {
		if left, known := room[id]; known && need(id) > 0 && left < need(id) {
			return id, false
		}
	}
	for _, id := range p.incoming(to) {
		if _, known := room[id]; known {
			room[id] -= need(id)
		}
	}
	return 0, true
}

// plan adds the moves for a goal. No move may make a disk nearly full, so a pending one that would is taken back.
func (s *snapshot) plan(goal placement.Goal) {
	room := s.room()
	noRoom := func(p *part, id int32) {
		p.stuck = fmt.Errorf("the disk of broker %d has no room for it; add space or a broker", id)
		s.member(id).Full = true
	}
	for i := range s.parts {
		if p := &s.parts[i]; p.Target != nil || p.isNew() {
			if id, ok := s.reserve(room, p, p.to); !ok && !s.isRemoved(id) {
				noRoom(p, id)
				p.to = p.origin()
			}
		}
	}
	for range len(s.members) + 1 { // each further round has one more full disk
		moves, stuck := s.propose(goal)
		wasFull, again := brokersOf(s.members, s.deadAfter), false
		for _, m := range moves {
			p := &s.parts[m.Partition]
			if id, ok := s.reserve(room, p, m.To); ok {
				p.to, p.stuck = m.To, nil
			} else {
				again = again || slices.ContainsFunc(wasFull, func(b placement.Broker) bool { return b.ID == id && !b.Full })
				noRoom(p, id)
			}
		}
		if s.noteStuck(stuck); !again {
			return
		}
	}
}

// changes returns the planned targets. They also end the wait for deletions by removed brokers.
func (s *snapshot) changes() (all []catalog.PartChange) {
	for i := range s.parts {
		p := &s.parts[i]
		if next, ok := s.restarted(p); ok {
			all = append(all, catalog.PartChange{ID: p.id, Next: next, Current: []replica.Incarnation{s.self}})
			continue
		}
		if next := p.Assignment; p.isNew() || slices.ContainsFunc(p.Removed, s.isRemoved) {
			if next.Removed = slices.DeleteFunc(slices.Clone(p.Removed), s.isRemoved); p.handsOver {
				next.Target, next.Origin = p.to, p.to
			} else if p.isNew() {
				next = next.WithTarget(p.to)
			}
			all = append(all, catalog.PartChange{ID: p.id, Next: next, Current: []replica.Incarnation{s.self}})
		}
	}
	return all
}

func (s *snapshot) countNew() (n int) {
	for i := range s.parts {
		if s.parts[i].isNew() {
			n++
		}
	}
	return n
}
