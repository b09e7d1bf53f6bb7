package kafkadiff

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// create returns a request for a topic with configurations such as "retention.ms=1".
func create(name string, partitions int32, replicas int16, configs ...string) *kmsg.CreateTopicsRequest {
	t := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: partitions, ReplicationFactor: replicas}
	for _, c := range configs {
		key, value, _ := strings.Cut(c, "=")
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value})
	}
	return &kmsg.CreateTopicsRequest{Version: 7, TimeoutMillis: 30_000, Topics: []kmsg.CreateTopicsRequestTopic{t}}
}

func administer(s *script) {
	for name, r := range sorted(map[string]*kmsg.CreateTopicsRequest{
		"1 a topic": create("a", 2, 1),
		"2 again":   create("a", 2, 1),
		"configurations": create("table", 1, 1, "cleanup.policy=compact",
			"max.message.bytes=2000", "max.compaction.lag.ms=600000", "min.cleanable.dirty.ratio=0.1"),
		"the defaults":       create("__odd..name", -1, -1),
		"no partitions":      create("b", 0, 1),
		"no replicas":        create("b", 1, 0),
		"too many replicas":  create("b", 1, 3),
		"a bad name":         create("b c", 1, 1),
		"dots":               create("..", 1, 1),
		"a long name":        create(strings.Repeat("b", 250), 1, 1),
		"an unknown key":     create("b", 1, 1, "retention.days=1"),
		"a bad value":        create("b", 1, 1, "retention.ms=soon"),
		"a bad policy":       create("b", 1, 1, "cleanup.policy=sweep"),
		"twice":              with(create("b", 1, 1), func(r *kmsg.CreateTopicsRequest) { r.Topics = slices.Repeat(r.Topics, 2) }),
		"only a validation":  with(create("b", 1, 1), func(r *kmsg.CreateTopicsRequest) { r.ValidateOnly = true }),
		"the oldest version": in(2, create("c.d", 1, 1)),
		"x collision":        create("c_d", 1, 1),
	}) {
		s.ask(name, r, "Configs", "TopicID")
	}
	for _, grow := range []kmsg.CreatePartitionsRequestTopic{{Topic: "a", Count: 3}, {Topic: "a", Count: 3}, {Topic: "a", Count: 1}, {Topic: "b", Count: 2}} {
		s.ask(fmt.Sprint(grow.Topic, " to ", grow.Count),
			&kmsg.CreatePartitionsRequest{Version: 3, TimeoutMillis: 30_000, Topics: []kmsg.CreatePartitionsRequestTopic{grow}})
	}
	s.await(kafkaconn.ListOffsets("a", 2, -1))
	for _, c := range []kmsg.IncrementalAlterConfigsRequestResourceConfig{
		{Name: "retention.ms", Value: new("86400000")}, {Name: "retention.ms", Value: new("x")}, {Name: "retention.days", Value: new("1")},
		{Name: "cleanup.policy", Op: kmsg.IncrementalAlterConfigOpAppend, Value: new("delete")},
		{Name: "cleanup.policy", Op: kmsg.IncrementalAlterConfigOpSubtract, Value: new("delete")},
		{Name: "retention.ms", Op: kmsg.IncrementalAlterConfigOpAppend, Value: new("1")},
		{Name: "min.cleanable.dirty.ratio", Op: kmsg.IncrementalAlterConfigOpDelete}, {Name: "delete.retention.ms", Value: new("1000")},
	} {
		s.ask(fmt.Sprint(c.Op, " ", c.Name), &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "table", Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{c}},
		}})
	}
	s.ask("an unknown topic", &kmsg.AlterConfigsRequest{
		Version:   2,
		Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "b"}},
	})
	for version := int16(5); version <= 6; version++ {
		s.ask("c.d", &kmsg.DeleteTopicsRequest{
			Version: version, TimeoutMillis: 30_000, TopicNames: []string{"c.d"},
			Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: new("c.d")}},
		}, "TopicID")
	}
	s.ask("an unknown id", &kmsg.DeleteTopicsRequest{Version: 6, TimeoutMillis: 30_000, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: [16]byte{1, 2}}}})
}

func describe(s *script) {
	for version := int16(0); version <= 12; version++ {
		s.ask("a topic", in(version, kafkaconn.Metadata("a", false)))
	}
	s.ask("an unknown topic", kafkaconn.Metadata("b", false))
	s.ask("a bad name", kafkaconn.Metadata("b c", true))
	s.ask("a bad name, not to be created", kafkaconn.Metadata("b c", false))
	s.ask("no topics", &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{}})
	s.ask("an unknown id", &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: [16]byte{1, 2}}}})
	s.ask("operations", with(kafkaconn.Metadata("a", false), func(r *kmsg.MetadataRequest) { r.IncludeTopicAuthorizedOperations = true }))
	for endpoint := range int8(4) {
		s.ask(fmt.Sprint("endpoint ", endpoint), &kmsg.DescribeClusterRequest{Version: 1, EndpointType: endpoint})
	}
	for _, topic := range []string{"table", "b"} {
		s.ask(topic, &kmsg.DescribeConfigsRequest{Version: 4, Resources: []kmsg.DescribeConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
			ConfigNames: []string{
				"cleanup.policy", "max.message.bytes", "max.compaction.lag.ms",
				"retention.ms", "delete.retention.ms", "message.timestamp.type", "nothing",
			},
		}}})
	}
	s.ask("a topic", &kmsg.DescribeLogDirsRequest{
		Version: 4, Topics: []kmsg.DescribeLogDirsRequestTopic{{Topic: "a", Partitions: []int32{1, 9}}},
	}, "Dir", "TotalBytes", "UsableBytes")
	s.ask("all", &kmsg.DescribeACLsRequest{Version: 3, ResourceType: 1, ResourcePatternType: 1, Operation: 1, PermissionType: 1})
}
