package balance

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
)

const (
	// listedMax limits each list of an answer.
	listedMax = 1000
	// rateAssumed is the speed of moves without a limit, for estimates; bytes per second.
	rateAssumed = 100 << 20
)

// concerns reports whether a request is about a partition.
func concerns(r request.Move, p *part) bool {
	if r.Topic != "" {
		return r.Topic == p.topic && int(r.Partition) == p.id.Partition
	}
	return r.Broker == request.AnyBroker || slices.Contains(slices.Concat(p.origin(), p.Replicas, p.Removed, p.to), r.Broker)
}

// state returns the state of a partition's move, and why it is stalled. It returns "" if there is no move.
func (s *snapshot) state(p *part) (state, reason string) {
	switch {
	case p.isNew() && p.Target == nil:
		return answer.MovePlanned, ""
	case p.isNew() && p.WithTarget(p.to).Target == nil:
		return "", ""
	case p.Target == nil && slices.ContainsFunc(p.Removed, s.runs):
		return answer.MoveDeleting, ""
	case p.Target == nil:
		return "", ""
	}
	if why := s.whyFixed(p); why != nil {
		return answer.MoveStalled, why.Error()
	}
	incoming := p.incoming(p.to)
	for _, id := range p.to {
		if !s.runs(id) && (len(incoming) == 0 || slices.Contains(incoming, id)) {
			return answer.MoveStalled, fmt.Sprintf("broker %d is down; start it, or remove it", id)
		}
	}
	switch {
	case len(incoming) == 0:
		return answer.MoveSwitching, ""
	case slices.ContainsFunc(incoming, func(id int32) bool { return slices.Contains(p.Adding, id) }):
		return answer.MoveCopying, ""
	}
	return answer.MoveQueued, ""
}

// report describes the moves that a request is about.
func (s *snapshot) report(r request.Move) answer.ReplicaMoves {
	all := answer.ReplicaMoves{DryRun: r.DryRun, Balance: "on", Rate: s.settings.Rate, Moves: []answer.ReplicaMove{}, Stuck: []answer.Obstacle{}}
	if !s.settings.Automatic {
		all.Balance = "off"
	} else if s.isHeld() {
		all.Balance = "paused"
	}
	sent, received := make(map[int32]int64), make(map[int32]int64)
	var busiest int64
	for i := range s.parts {
		p := &s.parts[i]
		if !concerns(r, p) {
			continue
		}
		if p.stuck != nil {
			if all.StuckCount++; len(all.Stuck) < listedMax {
				all.Stuck = append(all.Stuck, answer.Obstacle{Topic: p.topic, Partition: partition.ID(p.id.Partition), Reason: errcode.Clean(p.stuck.Error())})
			}
		}
		m := answer.ReplicaMove{Topic: p.topic, Partition: partition.ID(p.id.Partition), From: p.origin(), To: p.to}
		if m.State, m.Reason = s.state(p); m.State == "" {
			continue
		}
		if m.State == answer.MoveDeleting {
			m.From = slices.Concat(p.Replicas, p.Removed)
		}
		for _, id := range p.to {
			if size := s.bytes(p); slices.Contains(p.incoming(p.to), id) {
				done := min(size, s.usage[id].Bytes(p.id))
				m.Bytes, m.Copied, sent[p.Leader], received[id] = m.Bytes+size, m.Copied+done, sent[p.Leader]+size-done, received[id]+size-done
				busiest = max(busiest, sent[p.Leader], received[id])
			}
		}
		if all.Count, all.Bytes, all.Copied = all.Count+1, all.Bytes+m.Bytes, all.Copied+m.Copied; len(all.Moves) < listedMax {
			all.Moves = append(all.Moves, m)
		}
	}
	if all.Count > 0 {
		all.Seconds = 1 + busiest/cmp.Or(s.settings.Rate, rateAssumed)
	}
	return all
}

// describeStalled describes the partitions that should move and do not.
func (s *snapshot) describeStalled() (all []string) {
	for i := range s.parts {
		p := &s.parts[i]
		if _, reason := s.state(p); reason != "" {
			all = append(all, fmt.Sprintf("the move of %s is stalled: %s", p, reason))
		} else if p.stuck != nil && !errors.Is(p.stuck, placement.ErrTooFewRacks) {
			all = append(all, fmt.Sprintf("%s should move and cannot: %v", p, p.stuck))
		}
	}
	return all
}
