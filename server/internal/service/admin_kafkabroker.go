package service

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// BrokerID returns the id of this broker.
func (s *Service) BrokerID() int32 { return int32(s.opt.BrokerID) }

// brokerConfigs describes this broker under Kafka's names, for tools that look for defaults and features there.
func (a clusterAdmin) brokerConfigs(_ context.Context, _ BrokerConfigs) (all []setting.KafkaConfig, _ *errcode.Error) {
	state, _ := a.broker.Peers().State()
	defaults := a.TopicDefaults()
	topic := defaults.Without("cleanup").Fill(setting.Defaults(), nil) // Kafka shows a retention also with compaction
	rack := ""
	topic.Replicas = broker.DefaultReplicas(len(slices.DeleteFunc(slices.Clone(state.Members), func(m broker.Member) bool { return m.Draining })))
	topic.Replicas = cmp.Or(defaults.Replicas(), topic.Replicas)
	topic.CompleteInSync()
	for _, m := range state.Members {
		if m.ID == a.svc.BrokerID() {
			rack = m.Rack
		}
	}
	add := func(name string, kind setting.KafkaType, value any, isSet bool) {
		all = append(all, setting.KafkaConfig{Name: name, Value: fmt.Sprint(value), Type: kind, IsSet: isSet})
	}
	for _, k := range topic.KafkaConfigs(defaults) {
		if k.BrokerName != "" {
			add(k.BrokerName, k.Type, k.Default, defaults[k.Setting] != "")
		}
	}
	add("log.retention.hours", setting.KafkaInt, int(cmp.Or(topic.RetentionTime.Hours(), -1)), false)
	add("log.cleaner.enable", setting.KafkaBoolean, true, false)
	add("delete.topic.enable", setting.KafkaBoolean, true, false)
	add("default.replication.factor", setting.KafkaInt, topic.Replicas, defaults.Replicas() != 0)
	add("inter.broker.protocol.version", setting.KafkaString, "3.9", false) // consoles choose their requests by it
	add("broker.id", setting.KafkaInt, a.svc.BrokerID(), true)
	add("node.id", setting.KafkaInt, a.svc.BrokerID(), true)
	add("log.dirs", setting.KafkaString, a.logDir(), true)
	add("num.partitions", setting.KafkaInt, a.broker.Creation().Partitions, true)
	add("auto.create.topics.enable", setting.KafkaBoolean, a.svc.tuned.Load().AutoCreate, true)
	add("transaction.max.timeout.ms", setting.KafkaInt, a.svc.tuned.Load().TransactionTimeoutMax.Milliseconds(), true)
	if rack != "" {
		add("broker.rack", setting.KafkaString, rack, true)
	}
	slices.SortFunc(all, func(x, y setting.KafkaConfig) int { return strings.Compare(x.Name, y.Name) })
	return all, nil
}

func (a clusterAdmin) logDir() string {
	path := filepath.Join(a.broker.Data().Path, "logs")
	if absolute, err := filepath.Abs(path); err == nil {
		return absolute
	}
	return path
}

// LogDir describes the replicas of this broker, in all stores.
type LogDir struct {
	Path       string
	Free, Size int64 // bytes of its disk; 0: unknown
	Replicas   []StoredReplica
}

// StoredReplica is this broker's copy of a partition.
type StoredReplica struct {
	Topic     string
	Partition partition.ID
	Bytes     int64
}

// namedTopics returns the served topics with these names, each once and in no particular order. With nil it returns all.
func (c *Caller) namedTopics(names []string) (found []*broker.Topic) {
	if names == nil {
		return c.broker.Topics().All()
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if t := c.broker.Topics().Lookup([]byte(name)); t != nil {
			found = append(found, t)
		}
	}
	return found
}

// describeLogDir returns this broker's replicas of the topics that the client may describe, ordered by topic and partition.
func (a clusterAdmin) describeLogDir(_ context.Context, r DescribeLogDir) (LogDir, *errcode.Error) {
	d := LogDir{Path: a.logDir()}
	d.Free, d.Size = a.broker.Data().Disk()
	topics := slices.DeleteFunc(a.namedTopics(r.Topics), func(t *broker.Topic) bool { return !a.May(Describe, Topic(t.Meta.Name)) })
	slices.SortFunc(topics, compareNames)
	for _, t := range topics {
		for id := range partition.ID(t.Meta.Partitions) {
			if slices.Contains(a.svc.placementOf(t, id).Replicas, a.svc.BrokerID()) {
				d.Replicas = append(d.Replicas, StoredReplica{t.Meta.Name, id, t.StoredBytes(int(id))})
			}
		}
	}
	return d, nil
}

func (a clusterAdmin) checkLogDir(_ context.Context, r CheckLogDir) *errcode.Error {
	if filepath.Clean(r.Path) != a.logDir() {
		return errcode.Wrap(errcode.BadArgs, ErrOtherLogDir, "the only log directory of this broker is "+a.logDir(), "name that directory")
	}
	t, err := a.existingTopic(r.Topic)
	if err == nil {
		err = checkPartitionID(t, r.Partition)
	}
	if err != nil {
		return err
	}
	assigned, inCluster := t.Assignment(int(r.Partition))
	if inCluster && !slices.Contains(slices.Concat(assigned.Replicas, assigned.Target), a.broker.ID()) {
		return errcode.Wrap(errcode.BadArgs, ErrNoReplica, ErrNoReplica.Error(), "reassign the partition first")
	}
	return nil
}
