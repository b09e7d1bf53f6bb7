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

// KafkaTopic is a topic as Kafka's clients create it.
type KafkaTopic struct {
	Name       string
	Partitions int32     // -1: the default
	Replicas   int       // -1: the default
	Assignment [][]int32 // the brokers of each partition; may be empty
	Configs    []setting.KafkaChange
}

// CreatedTopic describes a new topic.
type CreatedTopic struct {
	ID         string // empty after a dry run
	Partitions int32
	Set        setting.Topic
}

// CreateKafkaTopic creates a topic. A dry run only checks the request.
func (c *Client) CreateKafkaTopic(ctx context.Context, r KafkaTopic, dryRun bool) (made CreatedTopic, err *errcode.Error) {
	if err := c.Authorize(Create, Topic(r.Name)); err != nil {
		return made, err
	}
	if !dryRun {
		defer func() { c.auditKafka("CreateTopics", r.Name, r.Configs, err) }()
	}
	n := broker.NewTopic{Set: setting.Defaults()}
	if r.Partitions != -1 {
		n.Partitions, err = r.Partitions, checkPartitionCount(r.Partitions, 1)
	}
	if r.Replicas != -1 {
		if n.Set.Replicas = r.Replicas; r.Replicas < 1 || r.Replicas > setting.ReplicasMax {
			err = errcode.Wrap(errcode.BadSetting, ErrReplicaCount, fmt.Sprintf("a topic cannot have %d replicas", r.Replicas), "choose "+topicsetting.Range("replicas"))
		}
	}
	if err := cmp.Or(c.checkAssignment(r.Assignment), err, metadataError(address.ValidTopic(r.Name)), c.checkNewName(r.Name)); err != nil {
		return made, err
	}
	// The configurations depend on the number of replicas, which the first check chooses.
	if err = metadataError(c.broker.CheckTopic(ctx, r.Name, &n)); err != nil && err.Code == errcode.BadSetting {
		err = errcode.Wrap(err.Code, ErrReplicaCount, err.What, err.Hint)
	}
	if err = cmp.Or(err, n.Set.ChangeKafka(r.Configs, true), c.check(&n.Set, nil)); err != nil {
		return made, c.concealCollision(err, r.Name)
	}
	if dryRun {
		return CreatedTopic{"", n.Partitions, n.Set}, c.concealCollision(metadataError(c.broker.CheckTopic(ctx, r.Name, &n)), r.Name)
	}
	t, failure := c.broker.CreateTopic(ctx, r.Name, n)
	if failure != nil {
		return made, c.concealCollision(errcode.From(failure, errcode.StorageUnavailable), r.Name)
	}
	return CreatedTopic{t.Meta.ID, t.Meta.Partitions, t.Set}, nil
}

func checkPartitionCount(n, least int32) *errcode.Error {
	if n >= least && n <= partition.CountMax {
		return nil
	}
	return errcode.Wrap(errcode.BadSetting, ErrPartitionCount, fmt.Sprintf("the number of partitions cannot become %d", n),
		fmt.Sprintf("choose at least %d, and at most %d", least, partition.CountMax))
}

// checkAssignment accepts the only assignment that a server without a cluster can have.
func (c *Client) checkAssignment(brokers [][]int32) *errcode.Error {
	self := int32(c.svc.opt.BrokerID)
	switch {
	case len(brokers) > 0 && c.broker.InCluster():
		return errcode.Wrap(errcode.BadSetting, ErrAssignment, "the cluster chooses the brokers of new partitions",
			"leave the assignment out; trunkline cluster move changes the brokers afterwards")
	case slices.ContainsFunc(brokers, func(ids []int32) bool { return len(ids) != 1 || ids[0] != self }):
		return errcode.Wrap(errcode.BadSetting, ErrAssignment, fmt.Sprintf("the only broker is %d", self), "leave the assignment out")
	}
	return nil
}

func (c *Client) auditKafka(verb, what string, changes []setting.KafkaChange, err *errcode.Error) {
	text := verb + " " + what[:min(len(what), 2*address.TopicBytesMax)]
	for _, change := range changes[:min(len(changes), auditedChangesMax)] {
		text += " " + change.String()
	}
	c.Audit(text, cmp.Or(err, &errcode.Error{}).Code)
}

// auditedChangesMax is more than the number of configurations.
const auditedChangesMax = 50

// DeleteKafkaTopic deletes a topic. If id is not empty, the topic must have it.
func (c *Client) DeleteKafkaTopic(ctx context.Context, name, id string) *errcode.Error {
	err := c.Authorize(Delete, Topic(name))
	if err == nil {
		err = metadataError(c.broker.DeleteTopicWithID(ctx, name, id))
		c.auditKafka("DeleteTopics", name, nil, err)
	}
	return err
}

// AddPartitions raises the number of partitions of a topic, which moves keys as it does in Kafka. The assignment is
// that of the new ones.
func (c *Client) AddPartitions(ctx context.Context, r KafkaTopic, dryRun bool) *errcode.Error {
	t, err := c.topic(Alter, r.Name)
	if err != nil {
		return err
	}
	err = cmp.Or(checkPartitionCount(r.Partitions, t.Meta.Partitions+1), c.checkAssignment(r.Assignment))
	if n := int32(len(r.Assignment)); err == nil && n > 0 && n != r.Partitions-t.Meta.Partitions {
		err = errcode.Wrap(errcode.BadSetting, ErrAssignment, fmt.Sprintf("the assignment has %d of %d new partitions", n, r.Partitions-t.Meta.Partitions), "leave it out")
	}
	if err == nil {
		err = metadataError(c.broker.AlterTopic(ctx, r.Name, broker.Alteration{Partitions: r.Partitions, AcceptReorder: true, DryRun: dryRun}))
		if err != nil && err.Code == errcode.BadSetting {
			err = errcode.Wrap(err.Code, ErrPartitionCount, err.What, err.Hint)
		}
	}
	if !dryRun {
		c.auditKafka("CreatePartitions", fmt.Sprint(r.Name, " ", r.Partitions), nil, err)
	}
	return err
}

// DeleteRecords deletes the records of a partition below an offset, or all for -1. It returns the start of the log.
func (c *Client) DeleteRecords(ctx context.Context, name string, id partition.ID, below record.Offset) (_ record.Offset, err *errcode.Error) {
	t, err := c.topic(Delete, name)
	if err != nil {
		return 0, err
	}
	defer func() { c.auditKafka("DeleteRecords", fmt.Sprintf("%s/%d@%d", name, id, below), nil, err) }()
	p, err := t.Partition(id)
	if err != nil {
		return 0, err
	}
	if t.Set.Cleanup == setting.CleanupCompact {
		return 0, errcode.Wrap(errcode.BadSetting, ErrCompacted, fmt.Sprintf("topic %s keeps the newest record of each key", name), "add delete to its cleanup.policy")
	}
	end, err := cursor.Seek(ctx, p, address.Position{}, address.Latest, 0)
	if below == -1 {
		below = end
	}
	switch start := p.Log().Stats().LogStart; {
	case err != nil:
		return 0, err
	case below < 0:
		return 0, errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%d is no offset", below), "use -1 for the end")
	case below <= start:
		below = 0 // the followers may still lack that start
	}
	start, failure := c.broker.Trim(ctx, p, below)
	return start, metadataError(failure)
}

// TopicConfigs returns the settings of a topic under Kafka's names.
func (c *Client) TopicConfigs(name string) ([]setting.KafkaConfig, *errcode.Error) {
	t, err := c.topic(Describe, name)
	if err != nil && err.Code == errcode.UnknownTopic {
		err = cmp.Or(metadataError(address.ValidTopic(name)), err)
	}
	if err != nil {
		return nil, err
	}
	return t.Set.KafkaConfigs(), nil
}

// ConfigChange changes the configurations of a topic. See setting.Topic.ChangeKafka.
type ConfigChange struct {
	Topic           string
	Changes         []setting.KafkaChange
	Replace, DryRun bool
}

// AlterConfigs applies all changes of a topic, or none.
func (c *Client) AlterConfigs(ctx context.Context, r ConfigChange) *errcode.Error {
	if _, err := c.topic(Alter, r.Topic); err != nil {
		return err
	}
	change := c.checked(r.Topic, func(t *setting.Topic) *errcode.Error { return t.ChangeKafka(r.Changes, r.Replace) })
	err := metadataError(c.broker.AlterTopic(ctx, r.Topic, broker.Alteration{Settings: change, DryRun: r.DryRun}))
	switch {
	case r.DryRun:
	case r.Replace:
		c.auditKafka("AlterConfigs", r.Topic, r.Changes, err)
	default:
		c.auditKafka("IncrementalAlterConfigs", r.Topic, r.Changes, err)
	}
	return err
}
