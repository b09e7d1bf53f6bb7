package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
)

// commandTries is how often a command is planned if the metadata change at the same time.
const commandTries = 5

// Do carries out a request, and returns the moves that it is about. They continue without the caller.
func (b *Balancer) Do(ctx context.Context, r request.Move) (answer.ReplicaMoves, error) {
	if r.Action == request.Remove { // a broker that has just died is registered until its session ends
		b.awaitView(ctx, planTime, func(members []broker.Member) bool {
			return !slices.ContainsFunc(members, func(m broker.Member) bool { return m.ID == r.Broker && m.Registered && m.Down != nil })
		})
	}
	return b.command(ctx, r, func(s *snapshot) error { return s.decide(r) })
}

// command stores what decide plans for a request. It calls decide again if the metadata have changed meanwhile.
func (b *Balancer) command(ctx context.Context, r request.Move, decide func(*snapshot) error) (answer.ReplicaMoves, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), planTime)
	defer cancel()
	for try := 1; ; try++ {
		moves, err := b.try(ctx, r, decide, try > 1)
		if !errors.Is(err, errOvertaken) || try == commandTries || ctx.Err() != nil {
			return moves, err
		}
	}
}

func (b *Balancer) try(ctx context.Context, r request.Move, decide func(*snapshot) error, repeated bool) (moves answer.ReplicaMoves, _ error) {
	changes := r.Action != request.ListMoves
	if changes && b.broker.Peers().RetentionPaused() {
		return moves, errcode.New(errcode.BadArgs, "moves are paused, because the metadata was recovered without some brokers",
			"check the settings of all topics, then use CLUSTER CONFIRM")
	}
	s, err := b.freshSnapshot(ctx, changes)
	if err != nil {
		return moves, err
	}
	s.usage, s.repeated = b.broker.Meter().ClusterUsage(ctx), repeated
	hold := s.hold
	if err := decide(s); err != nil {
		return moves, err
	}
	if moves = s.report(r); !changes || r.DryRun {
		return moves, nil
	}
	next := slices.Clone(s.roster)
	for i, one := range next {
		next[i].Removed, next[i].Draining = s.isRemoved(one.ID), !s.isRemoved(one.ID) && s.member(one.ID).Draining
	}
	if done, err := catalog.ChangeStates(ctx, s.store, s.roster, next); !done {
		return moves, cmp.Or(err, error(errOvertaken))
	}
	if s.hold != hold {
		err = catalog.SetHold(ctx, s.store, s.hold)
	}
	if err == nil {
		err = b.storeTargets(ctx, s)
	}
	if err == nil {
		b.log.Info("an operator has changed the moves", "command", string(r.Action), "partitions", s.countNew())
		_ = b.cluster.Copies().Save(ctx)                                   // it is retried
		b.awaitView(ctx, time.Second, func(members []broker.Member) bool { // so that this broker's next answers have the states
			return slices.EqualFunc(members, s.members, func(a, b broker.Member) bool { return a.ID == b.ID && a.Draining == b.Draining })
		})
	}
	return moves, err
}

// awaitView waits, at most for a time, until the brokers in this broker's view meet a condition.
func (b *Balancer) awaitView(ctx context.Context, limit time.Duration, ok func([]broker.Member) bool) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !ok(b.cluster.ClusterState().Members) && backoff.Sleep(ctx, 10*time.Millisecond) == nil {
	}
}

// freshSnapshot returns a snapshot. If exact is true, it has all assignments that were stored before the call.
func (b *Balancer) freshSnapshot(ctx context.Context, exact bool) (*snapshot, error) {
	if exact && b.cluster.ClusterState().Away == nil {
		if err := b.cluster.Replicas().Reload(ctx); err != nil {
			return nil, err
		}
	}
	return b.snapshot(ctx)
}

// decide plans a request.
func (s *snapshot) decide(r request.Move) error {
	if r.Broker != request.AnyBroker && s.isRemoved(r.Broker) {
		switch known := slices.ContainsFunc(s.roster, func(b catalog.Broker) bool { return b.ID == r.Broker }); {
		case !known:
			return errNoBroker(r.Broker)
		case r.Action != request.ListMoves && r.Action != request.Remove:
			return errcode.New(errcode.BadArgs, fmt.Sprintf("broker %d was removed", r.Broker), "CLUSTER INFO shows the brokers")
		}
		r.Action = request.ListMoves
	}
	at := slices.IndexFunc(s.parts, func(p part) bool { return concerns(r, &p) })
	if r.Topic != "" && at < 0 {
		if !slices.ContainsFunc(s.parts, func(p part) bool { return p.topic == r.Topic }) {
			return errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", errcode.Clip(r.Topic)), "TOPIC LIST lists the topics")
		}
		return errcode.New(errcode.UnknownPartition, fmt.Sprintf("topic %s has no partition %d", r.Topic, r.Partition), "TOPIC INFO shows its partitions")
	}
	switch r.Action {
	case request.Drain:
		return s.drain(r)
	case request.Remove:
		return s.remove(r.Broker)
	case request.MoveOne:
		return s.move(&s.parts[at], r.To, s.room(), false)
	case request.CancelMoves:
		s.cancel(r)
	case request.Undrain:
		s.undrain(r.Broker)
	case request.Rebalance:
		s.hold, s.deadAfter = "", s.settings.ReplaceAfter
		s.plan(placement.Balance)
		for i := range s.parts {
			if p := &s.parts[i]; p.topic != broker.GroupsTopic {
				s.restoreLeader(p)
			}
		}
	default:
		s.plan(placement.Repair)
	}
	return nil
}

func errNoBroker(id int32) error {
	return errcode.New(errcode.BadArgs, fmt.Sprintf("there is no broker %d", id), "CLUSTER INFO shows the brokers")
}

// list names the partitions for which is returns true, or returns "".
func (s *snapshot) list(is func(p *part) bool) string {
	const namesMax = 5
	var names []string
	for i := range s.parts {
		if is(&s.parts[i]) {
			names = append(names, s.parts[i].String())
		}
	}
	if len(names) > namesMax {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:namesMax], ", "), len(names)-namesMax)
	}
	return strings.Join(names, ", ")
}

func (s *snapshot) drain(r request.Move) error {
	s.member(r.Broker).Draining = true
	if s.isEmpty() {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("broker %d is the last one that is not drained", r.Broker), "nothing was changed; add a broker first")
	}
	s.plan(placement.Repair)
	lacks := func(what error) string {
		return s.list(func(p *part) bool { return errors.Is(p.stuck, what) && slices.Contains(p.Goal(), r.Broker) })
	}
	if names := lacks(placement.ErrTooFewBrokers); names != "" {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("without broker %d, too few brokers run for the replicas of %s", r.Broker, names),
			"nothing was changed; add or start a broker that has their storage plugin, or lower replicas")
	}
	if names := lacks(placement.ErrTooFewRacks); names != "" && !r.FewerRacks {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("without broker %d, the replicas of %s would be in fewer racks", r.Broker, names),
			"nothing was changed; add a broker in a rack without these replicas, or accept that with --fewer-racks (fewer_racks=true)")
	}
	s.acceptRacks()
	return nil
}

// acceptRacks forgets that moves put copies into fewer racks.
func (s *snapshot) acceptRacks() {
	for i := range s.parts {
		if p := &s.parts[i]; errors.Is(p.stuck, placement.ErrTooFewRacks) {
			p.stuck = nil
		}
	}
}

func (s *snapshot) undrain(id int32) {
	if !s.member(id).Draining && !s.repeated { // its moves have other reasons
		return
	}
	s.member(id).Draining = false
	for i := range s.parts {
		if p := &s.parts[i]; slices.Contains(p.Origin, id) && !slices.Contains(p.to, id) {
			p.to = p.Origin
		}
	}
	if s.hold = ""; s.settings.Automatic {
		s.plan(placement.Balance)
	} else {
		s.plan(placement.Repair)
	}
}

func (s *snapshot) remove(id int32) error {
	m := *s.member(id)
	holds := func(p *part) bool { return slices.Contains(p.Replicas, id) || slices.Contains(p.Target, id) }
	if names := s.list(holds); m.Registered && m.Draining && names != "" {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("broker %d still has replicas of %s", id, names),
			fmt.Sprintf("wait for its drain; CLUSTER MOVES %d shows it", id))
	} else if m.Registered && !m.Draining {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("broker %d runs and is not drained", id),
			"drain it first; if it has just died, try again when its session has ended")
	}
	if err := s.checkVotesForRemoval(id); err != nil {
		return err
	}
	s.members = slices.DeleteFunc(s.members, func(other broker.Member) bool { return other.ID == id })
	if s.isEmpty() {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("broker %d is the last one that is not drained", id),
			"nothing was changed; undrain or add a broker first")
	}
	if names := s.list(func(p *part) bool {
		inSync := p.InSyncBrokers()
		return !p.inMemory && slices.Contains(p.Replicas, id) && len(s.current(p)) == 0 && (slices.Contains(inSync, id) || len(inSync) == 0)
	}); names != "" {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("broker %d may have the last replica of %s", id, names),
			"nothing was changed; start it and drain it, or start another broker with an in-sync replica; to give the records "+
				"up, elect another replica; without one, save the other partitions and delete the topic, as "+
				"docs/guides/troubleshoot.md shows; a tiered topic keeps its uploads with trunkline tier takeover --discard-local")
	}
	if names := s.list(func(p *part) bool { return holds(p) && p.topic != broker.GroupsTopic && s.wanted(p) < p.minInSync }); names != "" {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("without broker %d, fewer brokers remain than min.insync of %s", id, names),
			"nothing was changed; add a broker, or lower min.insync")
	}
	s.plan(placement.Repair)
	s.acceptRacks()
	return nil
}

// move plans the move of a partition, and takes its bytes from room. With redirect, it replaces a pending move.
func (s *snapshot) move(p *part, to []int32, room map[int32]int64, redirect bool) error {
	refuse := func(hint, format string, args ...any) error {
		return errcode.New(errcode.BadArgs, fmt.Sprintf(format, args...), hint)
	}
	switch why := s.whyFixed(p); {
	case why != nil:
		return refuse("nothing was changed", "%s cannot move: %v", p, why)
	case len(to) != s.wanted(p):
		return refuse("name one broker for each replica, or change replicas with TOPIC ALTER",
			"%s has %d replicas, and %d brokers are named", p, s.wanted(p), len(to))
	case p.Target != nil && !slices.Equal(p.Target, to) && !redirect:
		return refuse("wait for that move, or cancel it", "%s is moving to the brokers %v", p, p.Target)
	}
	for _, id := range to {
		switch m := s.member(id); {
		case m == nil:
			return errNoBroker(id)
		case m.Draining:
			return refuse("undrain it first", "broker %d is drained", id)
		case m.Down != nil && !slices.Contains(p.Replicas, id): // it may register a moment after it answers
			return refuse("start it first", "broker %d is down", id)
		case slices.Contains(p.lacking, id) && !slices.Contains(p.Replicas, id):
			return refuse("install it there and reload it, or name another broker", "broker %d lacks the store %s", id, p.store)
		case !p.mayLead(id) && (id == to[0] || !slices.Contains(p.Replicas, id)):
			return refuse("set tier.url there and restart it, or name another broker", "%s is tiered, and broker %d has no tier.url", p, id)
		}
	}
	if id, ok := s.reserve(room, p, to); !ok {
		return refuse("add space, or name another broker", "the disk of broker %d has no room for %s", id, p)
	}
	p.to, s.hold = to, s.shape()
	s.restoreLeader(p)
	return nil
}

// cancel takes moves back, and ends the drains that they belong to. Those that the settings of a topic or a dead broker
// require continue.
func (s *snapshot) cancel(r request.Move) {
	pending := make(map[*part][]int32)
	for i := range s.parts {
		p := &s.parts[i]
		if p.Target == nil || !concerns(r, p) {
			continue
		}
		pending[p], p.to = p.to, p.Origin
		for _, id := range p.Origin {
			if m := s.member(id); m != nil && r.Topic == "" && !slices.Contains(p.Target, id) && (r.Broker == request.AnyBroker || r.Broker == id) {
				m.Draining = false
			}
		}
	}
	s.keepRequired(pending)
}

// keepRequired gives cancelled moves their pending targets again if they must continue, and marks them as stuck.
func (s *snapshot) keepRequired(pending map[*part][]int32) {
	if len(pending) == 0 {
		return
	}
	moves, _ := s.propose(placement.Repair)
	for _, m := range moves {
		if p := &s.parts[m.Partition]; pending[p] != nil {
			p.to, p.stuck = pending[p],
				errors.New("its move continues, because the topic's replicas have changed, or one is on a drained, dead or removed broker")
		}
	}
	s.hold = s.shape()
}
