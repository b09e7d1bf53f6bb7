package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// ErrNotMoving refuses to cancel the move of a partition that has none.
var ErrNotMoving = errors.New("the partition does not move")

// Reassignment has the moves of one topic's partitions. They replace pending ones.
type Reassignment struct {
	TopicID  string
	Targets  map[partition.ID][]int32 // nil cancels the move
	Replicas int                      // for a dry run, the number that the topic is about to get; 0: the present one
	DryRun   bool
}

// Reassign stores the possible moves in one plan, and returns the reasons for refusing the others.
func (b *Balancer) Reassign(ctx context.Context, r Reassignment) (refused map[partition.ID]error, _ error) {
	_, err := b.command(ctx, request.Move{Action: request.MoveOne, Broker: request.AnyBroker, DryRun: r.DryRun}, func(s *snapshot) error {
		refused = s.reassign(r)
		return nil
	})
	return refused, err
}

func (s *snapshot) reassign(r Reassignment) map[partition.ID]error {
	refused := make(map[partition.ID]error)
	for id := range r.Targets { // until the partition is found
		refused[id] = errcode.New(errcode.UnknownTopic, "the topic was deleted", "TOPIC LIST shows the topics")
	}
	room := s.room()
	cancelled := make(map[*part][]int32)
	for i := range s.parts {
		p := &s.parts[i]
		id := partition.ID(p.id.Partition)
		to, isNamed := r.Targets[id]
		if !isNamed || p.id.TopicID != r.TopicID {
			continue
		}
		delete(refused, id)
		switch {
		case to != nil:
			p.wanted = cmp.Or(r.Replicas, p.wanted)
			if err := s.move(p, to, room, true); err != nil {
				refused[id] = err
			}
		case p.Target != nil:
			cancelled[p] = p.to
			p.to = p.Origin
		case !s.repeated:
			refused[id] = ErrNotMoving
		}
	}
	s.keepRequired(cancelled)
	for p := range cancelled {
		if p.stuck != nil {
			refused[partition.ID(p.id.Partition)] = errcode.New(errcode.BadArgs, fmt.Sprintf("%s: %v", p, p.stuck), "reassign it to other brokers instead")
		}
	}
	return refused
}

// Hold pauses automatic balancing as a move does, so that new partitions stay on the brokers that a client has chosen.
func (b *Balancer) Hold(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, planTime)
	defer cancel()
	s, err := b.snapshot(ctx)
	if err != nil || s.isHeld() {
		return err
	}
	return catalog.SetHold(ctx, s.store, s.shape())
}
