package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// kafkaTopic is a topic of a kafkaSource. It implements topicRules.
type kafkaTopic struct {
	sourceTopic
	kafkaID     [16]byte
	partitioner string // empty: the source does not store it
}

func (k *kafkaSource) describe(ctx context.Context) (map[string]*sourceTopic, error) {
	topics, err := k.listTopics(ctx)
	k.topics = topics
	if err != nil || len(topics) == 0 {
		return nil, err
	}
	leaders := make(map[int32]bool)
	described := make(map[string]*sourceTopic)
	for name, t := range topics {
		described[name] = &t.sourceTopic
		for _, l := range t.logs {
			if l.leader >= 0 {
				leaders[l.leader] = true
			}
		}
	}
	each(slices.Collect(maps.Keys(leaders)), func(leader int32) {
		k.listOffsets(ctx, topics, leader, earliestOffset) // first, so that no start is after its end
		k.listOffsets(ctx, topics, leader, latestOffset)
	})
	return described, k.readSettings(ctx, topics)
}

// listTopics returns the selected topics with their ids and leaders.
func (k *kafkaSource) listTopics(ctx context.Context) (map[string]*kafkaTopic, error) {
	metadata, err := ask[*kmsg.MetadataResponse](ctx, k.client, kmsg.NewPtrMetadataRequest())
	if err != nil {
		return nil, err
	}
	topics := make(map[string]*kafkaTopic)
	for _, found := range metadata.Topics {
		name := textOf(found.Topic)
		if found.IsInternal || !k.config.Topics.Selects(name) {
			continue
		}
		t := &kafkaTopic{kafkaID: found.TopicID}
		t.rules = t
		t.err = kafkaError(found.ErrorCode, "Describe")
		topics[name] = t
		if t.err != nil {
			continue
		}
		t.id = fmt.Sprintf("%s/%x", textOf(metadata.ClusterID), found.TopicID)
		t.logs = slices.Repeat([]sourceLog{{leader: -1, err: kerr.LeaderNotAvailable}}, len(found.Partitions))
		for _, p := range found.Partitions {
			if l := t.logAt(p.Partition); l != nil && p.Leader >= 0 {
				*l = sourceLog{leader: p.Leader, epoch: p.LeaderEpoch}
			}
		}
		if len(found.Partitions) > 0 && len(found.Partitions[0].Replicas) > 1 {
			t.localKeys = append(t.localKeys, "replication.factor")
		}
		if err := address.ValidTopic(name); err != nil {
			t.err = refusal{error: err}
		} else if len(t.logs) > partition.CountMax {
			t.err = refusal{error: fmt.Errorf("it has %d partitions, and Trunkline allows %d", len(t.logs), partition.CountMax)}
		}
	}
	return topics, nil
}

var noTopicID [16]byte

// continues accepts the first id of a topic, which an upgrade of the source assigns. verify then compares the records.
func (s *kafkaTopic) continues(_ context.Context, t *topic) (bool, error) {
	cluster, hadNoID := strings.CutSuffix(t.local.State.Source, fmt.Sprintf("/%x", noTopicID))
	for _, l := range t.logs {
		l.isVerified = false
	}
	return hadNoID && strings.HasPrefix(s.id, cluster+"/"), nil
}

// countsLosses is false for the repartition topics of Kafka Streams, which have no retention.
func (s *kafkaTopic) countsLosses(t *topic) bool {
	return !strings.HasSuffix(t.local.Name, "-repartition") || s.settings.RetentionTime != 0 || s.settings.RetentionBytes >= 0
}

func textOf(text *string) string { return *cmp.Or(text, new("")) }

// logAt returns nil if the topic or the partition does not exist.
func (s *kafkaTopic) logAt(id int32) *sourceLog {
	if s == nil || id < 0 || int(id) >= len(s.logs) {
		return nil
	}
	return &s.logs[id]
}

// The timestamps with which ListOffsets asks for the start and for the high watermark.
const (
	earliestOffset = -2
	latestOffset   = -1
)

// listOffsets sets the starts or the ends of the logs that one broker leads.
func (k *kafkaSource) listOffsets(ctx context.Context, topics map[string]*kafkaTopic, leader int32, which int64) {
	r := kmsg.NewPtrListOffsetsRequest()
	open := make(map[*sourceLog]bool)
	for name, t := range topics {
		asked := kmsg.ListOffsetsRequestTopic{Topic: name}
		for id := range t.logs {
			if l := &t.logs[id]; l.leader == leader && l.err == nil {
				open[l] = true
				asked.Partitions = append(asked.Partitions,
					kmsg.ListOffsetsRequestTopicPartition{Partition: int32(id), CurrentLeaderEpoch: l.epoch, Timestamp: which})
			}
		}
		if len(asked.Partitions) > 0 {
			r.Topics = append(r.Topics, asked)
		}
	}
	if len(open) == 0 {
		return
	}
	response, err := ask[*kmsg.ListOffsetsResponse](ctx, k.client.Broker(int(leader)), r)
	for l := range open {
		l.err = cmp.Or(err, errUnanswered)
	}
	if err != nil {
		return
	}
	for _, t := range response.Topics {
		for _, p := range t.Partitions {
			l := topics[t.Topic].logAt(p.Partition)
			switch {
			case !open[l]:
			case p.ErrorCode != 0:
				l.err = kafkaError(p.ErrorCode, "Describe")
			case record.Offset(p.Offset) < l.start:
				l.err = fmt.Errorf("the source reports the impossible offset %d", p.Offset)
			case which == earliestOffset:
				l.start = record.Offset(p.Offset)
				l.err = nil
			default:
				l.end = record.Offset(p.Offset)
				l.err = nil
			}
		}
	}
}
