package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/setting"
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
	ErrAssignment     = errors.New("invalid assignment of replicas")
	ErrCompacted      = errors.New("topic is only compacted")
)

// createKafkaTopic translates the request for addTopic.
func (a topicAdmin) createKafkaTopic(ctx context.Context, r CreateKafkaTopic) (CreatedTopic, *errcode.Error) {
	err := cmp.Or(a.checkAssignment(r.Assignment), r.checkCounts(), metadataError(address.ValidTopic(r.Name)))
	if err != nil {
		return CreatedTopic{}, err
	}
	topic := broker.NewTopic{Partitions: max(r.Partitions, 0), Set: setting.Defaults()}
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
	return a.addTopic(ctx, r.Name, topic, r.DryRun)
}

// withCause adds a cause to a BAD_SETTING. It returns other errors and nil unchanged.
func withCause(err *errcode.Error, cause error) *errcode.Error {
	if err == nil || err.Code != errcode.BadSetting {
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

// checkAssignment accepts the only assignment that a server without a cluster can have.
func (a topicAdmin) checkAssignment(brokers [][]int32) *errcode.Error {
	self := int32(a.svc.opt.BrokerID)
	switch {
	case len(brokers) > 0 && a.broker.InCluster():
		return errcode.Wrap(errcode.BadSetting, ErrAssignment, "the cluster chooses the brokers of new partitions",
			"leave the assignment out; trunkline cluster move changes the brokers afterwards")
	case slices.ContainsFunc(brokers, func(ids []int32) bool { return len(ids) != 1 || ids[0] != self }):
		return errcode.Wrap(errcode.BadSetting, ErrAssignment, fmt.Sprintf("the only broker is %d", self), "leave the assignment out")
	}
	return nil
}

func (a topicAdmin) addPartitions(ctx context.Context, r AddPartitions) *errcode.Error {
	t, err := a.existingTopic(r.Name)
	if err != nil {
		return err
	}
	err = cmp.Or(checkPartitionCount(r.Partitions, t.Meta.Partitions+1), a.checkAssignment(r.Assignment))
	if err != nil {
		return err
	}
	added := int(r.Partitions - t.Meta.Partitions)
	if n := len(r.Assignment); n > 0 && n != added {
		return errcode.Wrap(errcode.BadSetting, ErrAssignment, fmt.Sprintf("the assignment has %d of %d new partitions", n, added), "leave it out")
	}
	failure := a.broker.AlterTopic(ctx, r.Name, broker.Alteration{Partitions: r.Partitions, AcceptReorder: true, DryRun: r.DryRun})
	return withCause(metadataError(failure), ErrPartitionCount)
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
	return append(t.Set.KafkaConfigs(a.TopicDefaults()), configsForMirrors(t)...), nil
}

func (a topicAdmin) alterConfigs(ctx context.Context, r AlterConfigs) *errcode.Error {
	if _, err := a.existingTopic(r.Name); err != nil {
		return err
	}
	change := a.checked(r.Name, nil, func(t *setting.Topic) *errcode.Error { return t.ChangeKafka(r.Changes, r.Replace, a.TopicDefaults()) })
	return metadataError(a.broker.AlterTopic(ctx, r.Name, broker.Alteration{Settings: change, DryRun: r.DryRun}))
}
