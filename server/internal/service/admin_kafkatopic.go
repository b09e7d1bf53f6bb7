package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// Causes of errors for which Kafka has codes of its own.
var (
	ErrPartitionCount = errors.New("invalid number of partitions")
	ErrReplicaCount   = errors.New("invalid number of replicas")
	ErrAssignment     = broker.ErrAssignment
	ErrCompacted      = errors.New("topic is only compacted")
	ErrOtherLogDir    = errors.New("not the broker's log directory")
	ErrNoReplica      = errors.New("the broker has no replica of the partition")
)

// createKafkaTopic translates the request for addTopic.
func (a topicAdmin) createKafkaTopic(ctx context.Context, r CreateKafkaTopic) (CreatedTopic, *errcode.Error) {
	if len(r.Assignment) > 0 {
		r.Replicas = len(r.Assignment[0])
	}
	err := cmp.Or(r.Assignment.CheckCounts(r.Partitions, r.Replicas), a.checkOnlyBroker(r.Assignment),
		r.checkCounts(), metadataError(address.ValidTopic(r.Name)))
	if err != nil {
		return CreatedTopic{}, err
	}
	topic := broker.NewTopic{Partitions: max(r.Partitions, 0), Set: setting.Defaults(), Chosen: r.Assignment}
	if r.Replicas != -1 {
		topic.Set.Replicas = r.Replicas
	}
	// The configurations depend on the number of replicas, which a dry run chooses.
	planned, err := a.addTopic(ctx, r.Name, topic, true)
	if err != nil {
		return CreatedTopic{}, withCause(err, ErrReplicaCount)
	}
	topic.Set.Replicas = planned.Set.Replicas
	changes := r.Configs
	if planned.Set.IsCompacted() { // as in Kafka, retention.ms does not add the policy delete to this default
		changes = append([]setting.KafkaChange{{Name: "cleanup.policy", Value: planned.Set.Text()["cleanup"]}}, changes...)
	}
	if err := topic.Set.ChangeKafka(changes, true, nil); err != nil {
		return CreatedTopic{}, err
	}
	for _, change := range changes {
		topic.Given = append(topic.Given, change.Setting())
	}
	topic.Set.Replicas = max(r.Replicas, 0) // a default must not look like the client's choice
	if !r.DryRun && a.holdsBalancing(r.Assignment) {
		if _, err := a.addTopic(ctx, r.Name, topic, true); err != nil {
			return CreatedTopic{}, err
		}
		if err := a.svc.opt.Balancer.Hold(ctx); err != nil {
			return CreatedTopic{}, metadataError(err)
		}
	}
	return a.addTopic(ctx, r.Name, topic, r.DryRun)
}

// holdsBalancing reports whether automatic balancing must pause before new partitions are created, because it would move
// them off the chosen brokers. The pause concerns all topics, so it needs the permission for a reassignment.
func (a topicAdmin) holdsBalancing(chosen broker.ChosenReplicas) bool {
	return len(chosen) > 0 && a.svc.opt.Balancer != nil && a.May(access.KafkaAlter, Cluster())
}

// withCause adds a cause to a BAD_SETTING that is not about an assignment. It returns other errors and nil unchanged.
func withCause(err *errcode.Error, cause error) *errcode.Error {
	if err == nil || err.Code != errcode.BadSetting || errors.Is(err, ErrAssignment) {
		return err
	}
	return errcode.Wrap(err.Code, cause, err.What, err.Hint)
}

func (r *CreateKafkaTopic) checkCounts() *errcode.Error {
	if r.Replicas != -1 && (r.Replicas < 1 || r.Replicas > setting.ReplicasMax) {
		return errcode.Wrap(errcode.BadSetting, ErrReplicaCount,
			fmt.Sprintf("a topic cannot have %d replicas", r.Replicas), "choose "+topicsetting.Range("replicas"))
	}
	if r.Partitions == -1 {
		return nil
	}
	return checkPartitionCount(r.Partitions, 1)
}

func checkPartitionCount(n, least int32) *errcode.Error {
	if n >= least && n <= partition.CountMax {
		return nil
	}
	return errcode.Wrap(errcode.BadSetting, ErrPartitionCount, fmt.Sprintf("the number of partitions cannot become %d", n),
		fmt.Sprintf("choose at least %d, and at most %d", least, partition.CountMax))
}

// checkOnlyBroker accepts the only assignment that a server without a cluster can have. In a cluster, it accepts all.
func (a topicAdmin) checkOnlyBroker(brokers [][]int32) *errcode.Error {
	self := int32(a.svc.opt.BrokerID)
	if !a.broker.InCluster() && slices.ContainsFunc(brokers, func(ids []int32) bool { return len(ids) != 1 || ids[0] != self }) {
		return errcode.Wrap(errcode.BadSetting, ErrAssignment, fmt.Sprintf("the only broker is %d", self), "leave the assignment out")
	}
	return nil
}

func (a topicAdmin) addPartitions(ctx context.Context, r AddPartitions) *errcode.Error {
	t, err := a.existingTopic(r.Name)
	if err != nil {
		return err
	}
	err = cmp.Or(checkPartitionCount(r.Partitions, t.Meta.Partitions+1), a.checkOnlyBroker(r.Assignment))
	if err != nil {
		return err
	}
	grow := func(dryRun bool) *errcode.Error {
		// Kafka's protocol has no consent, and its brokers add partitions to any topic.
		change := broker.Alteration{Partitions: r.Partitions, Chosen: r.Assignment, AcceptReorder: true, StrandsKeys: true, DryRun: dryRun}
		failure := a.broker.AlterTopic(ctx, r.Name, change)
		return withCause(metadataError(failure), ErrPartitionCount)
	}
	if !r.DryRun && a.holdsBalancing(r.Assignment) {
		if err := grow(true); err != nil {
			return err
		}
		if err := a.svc.opt.Balancer.Hold(ctx); err != nil {
			return metadataError(err)
		}
	}
	return grow(r.DryRun)
}

func (a topicAdmin) deleteRecords(ctx context.Context, r DeleteRecords) (record.Offset, *errcode.Error) {
	t, err := a.existingTopic(r.Name)
	if err != nil {
		return 0, err
	}
	p, err := t.Partition(r.Partition)
	if err != nil {
		return 0, err
	}
	if err := t.Set.CheckWritable(r.Name); err != nil {
		return 0, err
	}
	if t.Set.Cleanup == setting.CleanupCompact {
		return 0, errcode.Wrap(errcode.BadSetting, ErrCompacted,
			fmt.Sprintf("topic %s keeps the newest record of each key", r.Name), "add delete to its cleanup.policy")
	}
	_, err = cursor.Seek(ctx, p, address.Position{}, address.Latest, 0) // fails for an offline partition
	end, delayed := p.Transactions().Delayed()
	below := r.Below
	if below == -1 {
		below = end
	}
	switch start := p.Log().Stats().LogStart; {
	case err != nil:
		return 0, err
	case below < 0:
		return 0, errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%d is not an offset", below), "use -1 for the end")
	case below <= start:
		below = 0 // the followers may still lack that start
	}
	start, failure := broker.Trim(ctx, p, below)
	if failure == nil && r.Below == -1 && delayed > 0 {
		return 0, broker.TrimStopped(p, end)
	}
	return start, metadataError(failure)
}

func (a topicAdmin) topicConfigs(_ context.Context, r TopicConfigs) ([]setting.KafkaConfig, *errcode.Error) {
	t, err := a.existingTopic(r.Name)
	if err != nil && err.Code == errcode.UnknownTopic {
		err = cmp.Or(metadataError(address.ValidTopic(r.Name)), err)
	}
	if err != nil {
		return nil, err
	}
	set := t.Set
	set.MessageBytes = t.MessageBytes()
	return append(set.KafkaConfigs(a.TopicDefaults()), configsForMirrors(t)...), nil
}

func (a topicAdmin) alterConfigs(ctx context.Context, r AlterConfigs) *errcode.Error {
	if _, err := a.existingTopic(r.Name); err != nil {
		return err
	}
	change := a.checked(r.Name, nil, func(t *setting.Topic) *errcode.Error { return t.ChangeKafka(r.Changes, r.Replace, a.TopicDefaults()) })
	return metadataError(a.broker.AlterTopic(ctx, r.Name, broker.Alteration{Settings: change, DryRun: r.DryRun}))
}
