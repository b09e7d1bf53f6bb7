package kafkaclients

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// side is the source or the target of a mirror. Its methods use partition 0 unless they take a partition.
type side struct {
	t      *testing.T
	seed   string
	client *kgo.Client
}

func newSide(t *testing.T, seed string, options ...kgo.Opt) *side {
	usual := []kgo.Opt{kgo.SeedBrokers(seed), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(50 * time.Millisecond),
		kgo.ProducerBatchMaxBytes(16 << 20), kgo.UnknownTopicRetries(-1)}
	client, err := kgo.NewClient(append(usual, options...)...)
	scenario.Must(t, err)
	t.Cleanup(client.Close)
	return &side{t, seed, client}
}

// with returns the same side with another client.
func (s *side) with(options ...kgo.Opt) *side { return newSide(s.t, s.seed, options...) }

type realKafka struct {
	*kafkad.Broker
	*side
}

func startSource(t *testing.T, settings ...string) realKafka {
	b := kafkad.NewBroker(t, kafkad.Find(t), append(settings,
		"offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "group.initial.rebalance.delay.ms=0")...)
	s := newSide(t, b.Address)
	b.Start(t, s.client.Ping)
	return realKafka{b, s}
}

// send repeats a request until code finds no error in its response.
func send[R kmsg.Response](s *side, request kmsg.Request, code func(R) int16) (response R) {
	s.t.Helper()
	testcluster.Await(s.t, kmsg.NameForKey(request.Key()), func() error {
		got, err := s.client.Request(patient(s.t), request)
		if err != nil {
			return err
		}
		response = got.(R)
		return kerr.ErrorForCode(code(response))
	})
	return response
}

// create takes settings as NAME=VALUE.
func (s *side) create(topic string, partitions int32, settings ...string) {
	created := kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: partitions, ReplicationFactor: 1}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		created.Configs = append(created.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	r := kmsg.NewPtrCreateTopicsRequest()
	r.Topics = append(r.Topics, created)
	send(s, r, func(r *kmsg.CreateTopicsResponse) int16 { return r.Topics[0].ErrorCode })
}

func (s *side) remove(topic string) {
	r := kmsg.NewPtrDeleteTopicsRequest()
	r.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &topic}}
	send(s, r, func(r *kmsg.DeleteTopicsResponse) int16 { return r.Topics[0].ErrorCode })
}

func (s *side) grow(topic string, partitions int32) {
	r := kmsg.NewPtrCreatePartitionsRequest()
	r.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: partitions}}
	send(s, r, func(r *kmsg.CreatePartitionsResponse) int16 { return r.Topics[0].ErrorCode })
	send(s, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}, func(r *kmsg.MetadataResponse) int16 {
		if len(r.Topics[0].Partitions) < int(partitions) {
			return kerr.UnknownTopicOrPartition.Code
		}
		return 0
	})
}

func (s *side) trim(topic string, start int64) {
	r := kmsg.NewPtrDeleteRecordsRequest()
	r.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: start}}}}
	send(s, r, func(r *kmsg.DeleteRecordsResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
}

func (s *side) settings(topic string) map[string]string {
	r := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}}}
	all := make(map[string]string)
	for _, c := range send(s, r, func(r *kmsg.DescribeConfigsResponse) int16 { return r.Resources[0].ErrorCode }).Resources[0].Configs {
		all[c.Name] = *cmp.Or(c.Value, new(""))
	}
	return all
}

// produce sends a record for each key, and returns the offset of the first record.
func (s *side) produce(topic string, id int32, keys ...string) int64 {
	var records []*kgo.Record
	for i, key := range keys {
		records = append(records, &kgo.Record{Topic: topic, Partition: id, Key: []byte(key), Value: []byte(strings.Repeat(key, 200)),
			Timestamp: time.Now().Add(-time.Duration(i) * time.Second), Headers: []kgo.RecordHeader{{Key: "h", Value: []byte(key)}, {Key: "h"}}})
	}
	s.write(records...)
	return records[0].Offset
}

func (s *side) write(records ...*kgo.Record) {
	scenario.Must(s.t, s.client.ProduceSync(patient(s.t), records...).FirstErr())
}

// The timestamps with which ListOffsets asks for the ends of a log.
const logStart, logEnd = -2, -1

// end returns the stable offset.
func (s *side) end(topic string) int64 { return s.offsetAt(topic, 0, logEnd) }

func (s *side) offsetAt(topic string, id int32, timestamp int64) int64 {
	r := &kmsg.ListOffsetsRequest{ReplicaID: -1, IsolationLevel: 1, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: topic,
		Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Partition: id, CurrentLeaderEpoch: -1, Timestamp: timestamp}}}}}
	return send(s, r, func(r *kmsg.ListOffsetsResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }).Topics[0].Partitions[0].Offset
}

// read describes each committed record of a partition whose last stable offset has a record or a marker.
func (s *side) read(topic string, id int32) (all []string) {
	next := s.offsetAt(topic, id, logStart)
	end := s.offsetAt(topic, id, logEnd)
	reader := s.with(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {id: kgo.NewOffset().At(next)}}),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(), kgo.FetchMaxWait(50*time.Millisecond)).client
	defer reader.Close()
	for next < end {
		fetches := reader.PollFetches(patient(s.t))
		if err := fetches.Err(); err != nil {
			s.t.Fatalf("read %s/%d@%d from %s: %v", topic, id, next, s.seed, err)
		}
		for _, r := range fetches.Records() {
			next = r.Offset + 1
			if !r.Attrs.IsControl() {
				all = append(all, fmt.Sprintf("offset=%d time=%d/%d codec=%d key=%q headers=%q value=%08x null=%t\n", r.Offset, r.Timestamp.UnixMilli(),
					r.Attrs.TimestampType(), r.Attrs.CompressionType(), r.Key, r.Headers, crc32.ChecksumIEEE(r.Value), r.Value == nil))
			}
		}
	}
	return all
}

func (s *side) commit(group, topic string, offset int64) {
	metadata := send(s, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}},
		func(r *kmsg.MetadataResponse) int16 { return r.Topics[0].ErrorCode })
	r := &kmsg.OffsetCommitRequest{Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: topic, TopicID: metadata.Topics[0].TopicID,
		Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, Metadata: new("note")}}}}}
	send(s, r, func(r *kmsg.OffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
}

// awaitCommitted waits for the only committed offset of a group.
func (s *side) awaitCommitted(group string, offset int64) {
	s.t.Helper()
	testcluster.Await(s.t, fmt.Sprintf("group %s is at offset %d", group, offset), func() error {
		r := &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{{Group: group, MemberEpoch: -1}}}
		topics := send(s, r, func(r *kmsg.OffsetFetchResponse) int16 { return r.Groups[0].ErrorCode }).Groups[0].Topics
		if len(topics) == 0 {
			return errors.New("it has no offsets")
		}
		if p := topics[0].Partitions[0]; p.Offset != offset || *p.Metadata != "note" {
			return fmt.Errorf("it has offset %d and the metadata %q", p.Offset, *p.Metadata)
		}
		return nil
	})
}

// awaitCopy waits until a topic of the mirror old meets a condition.
func awaitCopy(t *testing.T, b *testcluster.Broker, topic string, ok func(answer.MirrorTopic) bool) (m answer.Mirror) {
	t.Helper()
	testcluster.Await(t, "the copy of "+topic, func() error {
		m = answer.Mirror{}
		err := b.Query("MIRROR INFO old", &m)
		if err == nil && !slices.ContainsFunc(m.Topics, func(found answer.MirrorTopic) bool { return found.Name == topic && ok(found) }) {
			return fmt.Errorf("the mirror reports %+v", m)
		}
		return err
	})
	return m
}
