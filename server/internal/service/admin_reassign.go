package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/balance"
)

// ErrNotMoving is the cause of a refusal to cancel a move that does not exist.
var ErrNotMoving = balance.ErrNotMoving

// Reassignment is a pending move in Kafka's terms.
type Reassignment struct {
	Topic            string
	Partition        partition.ID
	Replicas         []int32 // the target, and then Removing
	Adding, Removing []int32
}

// Refusals has the errors of single partitions.
type Refusals map[partition.ID]*errcode.Error

// listReassignments returns the pending moves, ordered by topic and partition.
func (a topicAdmin) listReassignments(_ context.Context, r ListReassignments) (all []Reassignment, _ *errcode.Error) {
	var topics []*broker.Topic
	if r.Topics == nil {
		topics = a.broker.MovingTopics()
	} else {
		topics = a.namedTopics(r.Topics)
	}
	for _, t := range topics {
		for id := range partition.ID(t.Meta.Partitions) {
			if assigned, _ := t.Assignment(int(id)); assigned.Target != nil {
				removing := withoutBrokers(assigned.Replicas, assigned.Target)
				all = append(all, Reassignment{
					t.Meta.Name, id, slices.Concat(assigned.Target, removing),
					withoutBrokers(assigned.Target, assigned.Origin), removing,
				})
			}
		}
	}
	slices.SortStableFunc(all, func(x, y Reassignment) int { return strings.Compare(x.Topic, y.Topic) })
	return all, nil
}

func withoutBrokers(all, some []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(all), func(id int32) bool { return slices.Contains(some, id) })
}

// reassign audits each partition in a line of its own, because their outcomes differ.
func (a topicAdmin) reassign(ctx context.Context, r Reassign) (Refusals, *errcode.Error) {
	t, err := a.existingTopic(r.Topic)
	if err != nil {
		return nil, err
	}
	plan := balance.Reassignment{TopicID: t.Meta.ID, Targets: maps.Clone(r.Targets)}
	count := r.newCount(t)
	refused := make(Refusals)
	for id, to := range r.Targets {
		err := a.checkTarget(t, id, to, count)
		if err != nil && count != 0 {
			return nil, err
		}
		if err != nil {
			refused[id] = err
			delete(plan.Targets, id)
		}
	}
	if count != 0 {
		if err := a.setReplicas(ctx, r.Topic, plan, count); err != nil {
			return nil, err
		}
	}
	err = a.planMoves(ctx, plan, refused)
	for _, id := range slices.Sorted(maps.Keys(plan.Targets)) {
		move := request.Move{Action: request.MoveOne, Broker: request.AnyBroker, Topic: r.Topic, Partition: id, To: plan.Targets[id]}
		if move.To == nil {
			move.Action = request.CancelMoves
		}
		a.audit(strings.Join(request.Words(move), " "), cmp.Or(err, refused[id]))
	}
	return refused, err
}

// newCount returns the other number of replicas that a request gives to all partitions of a topic, or 0.
func (r *Reassign) newCount(t *broker.Topic) int {
	count := len(r.Targets[0])
	if r.KeepsCount || count == max(t.Set.Replicas, 1) {
		return 0
	}
	for id := range partition.ID(t.Meta.Partitions) {
		if len(r.Targets[id]) != count {
			return 0
		}
	}
	return count
}

func checkPartitionID(t *broker.Topic, id partition.ID) *errcode.Error {
	if id < 0 || int32(id) >= t.Meta.Partitions {
		return errcode.New(errcode.UnknownPartition, fmt.Sprintf("topic %s has no partition %d", t.Meta.Name, id), "TOPIC INFO shows its partitions")
	}
	return nil
}

// checkTarget makes the checks that need no plan. newCount is the result of Reassign.newCount.
func (a topicAdmin) checkTarget(t *broker.Topic, id partition.ID, to []int32, newCount int) *errcode.Error {
	if err := checkPartitionID(t, id); err != nil {
		return err
	}
	assigned, inCluster := t.Assignment(int(id))
	invalid := broker.ChosenReplicas{to}.CheckCounts(1, len(to))
	switch {
	case to == nil && !inCluster:
		return moveRefusal(ErrNotMoving)
	case to == nil:
		return nil
	case invalid != nil:
		return invalid
	case !inCluster:
		return a.checkOnlyBroker([][]int32{to})
	case newCount == 0 && len(to) != t.Set.Replicas && len(to) != len(assigned.Goal()):
		return errcode.Wrap(errcode.BadSetting, ErrReplicaCount,
			fmt.Sprintf("each partition of %s has %d replicas, and %d brokers are named", t.Meta.Name, t.Set.Replicas, len(to)),
			"to change that number, name as many brokers for all its partitions in one request that allows the change")
	}
	return nil
}

// setReplicas changes the number of a topic's replicas, if all moves of a plan are possible afterwards.
func (a topicAdmin) setReplicas(ctx context.Context, topic string, plan balance.Reassignment, count int) *errcode.Error {
	if err := a.Authorize(access.SetReplicas, Topic(topic)); err != nil {
		return err
	}
	plan.Replicas = count
	plan.DryRun = true
	refused := make(Refusals)
	if err := a.planMoves(ctx, plan, refused); err != nil {
		return err
	}
	if len(refused) > 0 {
		return refused[slices.Min(slices.Collect(maps.Keys(refused)))]
	}
	change := request.AlterTopic{Name: topic, Settings: request.Settings{{Key: "replicas", Value: strconv.Itoa(count)}}}
	return withCause(a.alterTopic(ctx, change), ErrReplicaCount)
}

// planMoves passes checked moves to the balancer, and adds its refusals to refused. Without a cluster they change nothing.
func (a topicAdmin) planMoves(ctx context.Context, plan balance.Reassignment, refused Refusals) *errcode.Error {
	if a.svc.opt.Balancer == nil || len(plan.Targets) == 0 {
		return nil
	}
	reasons, err := a.svc.opt.Balancer.Reassign(ctx, plan)
	for id, reason := range reasons {
		refused[id] = moveRefusal(reason)
	}
	return metadataError(err)
}

func moveRefusal(reason error) *errcode.Error {
	if errors.Is(reason, ErrNotMoving) {
		return errcode.Wrap(errcode.BadArgs, reason, reason.Error(), "trunkline cluster moves shows the moves")
	}
	err := metadataError(reason)
	if err.Code == errcode.BadArgs {
		return errcode.Wrap(err.Code, ErrAssignment, err.What, err.Hint)
	}
	return err
}
