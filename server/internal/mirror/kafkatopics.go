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

// kafkaTopic is a topic of a kafkaSource. It implements TopicRules.
type kafkaTopic struct {
	SourceTopic
	kafkaID     [16]byte
	partitioner string // empty: the source does not store it
}

func (k *kafkaSource) Describe(ctx context.Context) (map[string]*SourceTopic, error) {
	topics, err := k.listTopics(ctx)
	k.topics = topics
	if err != nil || len(topics) == 0 {
		return nil, err
	}
	leaders := make(map[int32]bool)
	described := make(map[string]*SourceTopic)
	for name, t := range topics {
		described[name] = &t.SourceTopic
		for _, l := range t.Logs {
			if l.leader >= 0 {
				leaders[l.leader] = true
			}
		}
	}
	Each(slices.Collect(maps.Keys(leaders)), func(leader int32) {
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
		t.Rules = t
		t.Err = kafkaError(found.ErrorCode, "Describe")
		topics[name] = t
		if t.Err != nil {
			continue
		}
		t.ID = fmt.Sprintf("%s/%x", textOf(metadata.ClusterID), found.TopicID)
		t.Logs = slices.Repeat([]SourceLog{{leader: -1, Err: kerr.LeaderNotAvailable}}, len(found.Partitions))
		for _, p := range found.Partitions {
			if l := t.logAt(p.Partition); l != nil && p.Leader >= 0 {
				*l = SourceLog{leader: p.Leader, Epoch: p.LeaderEpoch}
			}
		}
		if len(found.Partitions) > 0 && len(found.Partitions[0].Replicas) > 1 {
			t.localKeys = append(t.localKeys, "replication.factor")
		}
		if err := address.ValidTopic(name); err != nil {
			t.Err = refusal{error: err}
		} else if len(t.Logs) > partition.CountMax {
			t.Err = refusal{error: fmt.Errorf("it has %d partitions, and Trunkline allows %d", len(t.Logs), partition.CountMax)}
		}
	}
	return topics, nil
}

var noTopicID [16]byte

// Continues accepts the first id of a topic, which an upgrade of the source assigns. Verify then compares the records.
func (s *kafkaTopic) Continues(_ context.Context, t *Topic) (bool, error) {
	cluster, hadNoID := strings.CutSuffix(t.Local.State.Source, fmt.Sprintf("/%x", noTopicID))
	for _, l := range t.Logs {
		l.IsVerified = false
	}
	return hadNoID && strings.HasPrefix(s.ID, cluster+"/"), nil
}

// CountsLosses is false for the repartition topics of Kafka Streams, which have no retention.
func (s *kafkaTopic) CountsLosses(t *Topic) bool {
	return !strings.HasSuffix(t.Local.Name, "-repartition") || s.Settings.RetentionTime != 0 || s.Settings.RetentionBytes >= 0
}

func textOf(text *string) string { return *cmp.Or(text, new("")) }

// logAt returns nil if the topic or the partition does not exist.
func (s *kafkaTopic) logAt(id int32) *SourceLog {
	if s == nil || id < 0 || int(id) >= len(s.Logs) {
		return nil
	}
	return &s.Logs[id]
}

// The timestamps with which ListOffsets asks for the start and for the high watermark.
const (
	earliestOffset = -2
	latestOffset   = -1
)

// listOffsets sets the starts or the ends of the logs that one broker leads.
func (k *kafkaSource) listOffsets(ctx context.Context, topics map[string]*kafkaTopic, leader int32, which int64) {
	r := kmsg.NewPtrListOffsetsRequest()
	open := make(map[*SourceLog]bool)
	for name, t := range topics {
		asked := kmsg.ListOffsetsRequestTopic{Topic: name}
		for id := range t.Logs {
			if l := &t.Logs[id]; l.leader == leader && l.Err == nil {
				open[l] = true
				asked.Partitions = append(asked.Partitions,
					kmsg.ListOffsetsRequestTopicPartition{Partition: int32(id), CurrentLeaderEpoch: l.Epoch, Timestamp: which})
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
		l.Err = cmp.Or(err, errUnanswered)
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
				l.Err = kafkaError(p.ErrorCode, "Describe")
			case record.Offset(p.Offset) < l.Start:
				l.Err = fmt.Errorf("the source reports the impossible offset %d", p.Offset)
			case which == earliestOffset:
				l.Start = record.Offset(p.Offset)
				l.Err = nil
			default:
				l.End = record.Offset(p.Offset)
				l.Err = nil
			}
		}
	}
}
