package balance

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
)

// cluster returns a snapshot of three running brokers, with one partition on all of them.
func cluster() *snapshot {
	s := &snapshot{deadAfter: math.MaxInt64}
	a := catalog.Assignment{Leader: 1, Replicas: []int32{1, 2, 3}}
	for _, id := range a.Replicas {
		s.roster = append(s.roster, catalog.Broker{ID: id})
		s.members = append(s.members, broker.Member{LiveBroker: catalog.LiveBroker{ID: id, Incarnation: 1}, Registered: true})
		a.ISR = append(a.ISR, catalog.InSync{Broker: id, Incarnation: 1})
	}
	s.parts = []part{{Assignment: a, topic: "t", wanted: 3, minInSync: 2, to: a.Replicas}}
	return s
}

func TestCommandsAreRefusedWithTheirReason(t *testing.T) {
	kill := func(ids ...int32) func(*snapshot) {
		return func(s *snapshot) {
			for _, id := range ids {
				s.member(id).Registered = false
			}
		}
	}
	for _, test := range []struct {
		name    string
		prepare func(*snapshot)
		action  request.MoveAction
		want    string // empty: it is accepted
	}{
		{"a dead broker is removed", kill(3), request.Remove, ""},
		{"it is only out of reach", func(s *snapshot) { s.member(3).Down = errors.New("timeout") }, request.Remove, "runs and is not drained"},
		{"the other copies are down", kill(1, 2, 3), request.Remove, "may have the last replica of t/0"},
		{"the other copies are behind", func(s *snapshot) {
			kill(3)(s)
			s.parts[0].ISR = s.parts[0].ISR[2:]
		}, request.Remove, "may have the last replica of t/0"},
		{"fewer than min.insync remain", func(s *snapshot) { kill(3)(s); s.parts[0].minInSync = 3 }, request.Remove, "than min.insync of t/0"},
		{"the others are drained", func(s *snapshot) { s.member(1).Draining, s.member(2).Draining = true, true }, request.Drain, "is the last one"},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, r := cluster(), request.Move{Action: test.action, Broker: 3}
			test.prepare(s)
			err := s.decide(r)
			if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}

func TestPlanFillsNoDisk(t *testing.T) {
	s := cluster()
	s.parts, s.usage = nil, map[int32]broker.Usage{1: {Logs: map[string][]int64{"": {60, 60, 60}}}, 2: {Room: 100}, 3: {Room: 100}}
	for i := range 3 {
		s.parts = append(s.parts, part{
			Assignment: catalog.Alone(1, 0, 1), id: catalog.PartID{Partition: i},
			topic: "t", wanted: 1, minInSync: 1, to: []int32{1},
		})
	}
	r := request.Move{Action: request.Drain, Broker: 1}
	if err := s.decide(r); err != nil {
		t.Fatal(err)
	}
	if got := s.report(r); got.Count != 2 || got.Bytes != 120 || got.StuckCount != 1 || !strings.Contains(got.Stuck[0].Reason, "has no room") {
		t.Errorf("%+v", got)
	}
}

func TestBrokerWithoutTierGetsNeitherReplicaNorLeadershipOfTieredTopic(t *testing.T) {
	for name, replicas := range map[string][]int32{"it has no replica": {1, 2}, "it is a follower": {1, 2, 3}} {
		for _, untiered := range [][]int32{nil, {3}} {
			s := cluster()
			p := s.parts[0]
			p.Replicas = replicas
			p.to = replicas
			p.wanted = len(replicas)
			p.untiered = untiered
			s.parts = slices.Repeat([]part{p}, 6)
			if err := s.decide(request.Move{Action: request.Rebalance, Broker: request.AnyBroker}); err != nil {
				t.Fatal(err)
			}
			gains := slices.ContainsFunc(s.parts, func(p part) bool {
				return p.to[0] == 3 || slices.Contains(p.to, 3) && !slices.Contains(replicas, 3)
			})
			if gains != (untiered == nil) {
				t.Errorf("%s, without tier.url: %v; broker 3 gains: %v", name, untiered, gains)
			}
			if moves, _ := s.propose(placement.Balance); len(moves) > 0 {
				t.Errorf("%s, without tier.url: %v; the next plan has the moves %v", name, untiered, moves)
			}
			err := s.move(&p, []int32{3, 1, 2}[:len(replicas)], nil, false)
			if (err == nil) != (untiered == nil) {
				t.Errorf("%s, without tier.url: %v; a move there: %v", name, untiered, err)
			}
		}
	}
}
