package kafkaconn

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// cutConfig splits name=value. Without = the value is null.
func cutConfig(text string) (string, *string) {
	if name, value, ok := strings.Cut(text, "="); ok {
		return name, &value
	}
	return text, nil
}

// CreateTopic returns a request for one topic. Each configuration is name=value, or a name with a null value.
func CreateTopic(topic string, partitions int32, replicas int16, configs ...string) *kmsg.CreateTopicsRequest {
	t := kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: partitions, ReplicationFactor: replicas}
	for _, text := range configs {
		name, value := cutConfig(text)
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: value})
	}
	return &kmsg.CreateTopicsRequest{Version: 7, TimeoutMillis: 30_000, Topics: []kmsg.CreateTopicsRequestTopic{t}}
}

// CreateTopics returns a request for topics with the default number of replicas. See CreateTopic.
func CreateTopics(topics []string, partitions int32, configs ...string) *kmsg.CreateTopicsRequest {
	r := CreateTopic(topics[0], partitions, -1, configs...)
	for _, name := range topics[1:] {
		r.Topics = append(r.Topics, CreateTopic(name, partitions, -1, configs...).Topics...)
	}
	return r
}

// DeleteTopics returns a request that names topics.
func DeleteTopics(topics ...string) *kmsg.DeleteTopicsRequest {
	return &kmsg.DeleteTopicsRequest{Version: 5, TimeoutMillis: 30_000, TopicNames: topics}
}

// CreatePartitions returns a request for one topic. Each of brokers is the only replica of a new partition.
func CreatePartitions(topic string, count int32, brokers ...int32) *kmsg.CreatePartitionsRequest {
	t := kmsg.CreatePartitionsRequestTopic{Topic: topic, Count: count}
	for _, id := range brokers {
		t.Assignment = append(t.Assignment, kmsg.CreatePartitionsRequestTopicAssignment{Replicas: []int32{id}})
	}
	return &kmsg.CreatePartitionsRequest{Version: 3, TimeoutMillis: 30_000, Topics: []kmsg.CreatePartitionsRequestTopic{t}}
}

// CreateAssigned returns a request for a topic whose partitions have these replicas.
func CreateAssigned(topic string, replicas ...[]int32) *kmsg.CreateTopicsRequest {
	r := CreateTopic(topic, -1, -1)
	for id, brokers := range replicas {
		one := kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(id), Replicas: brokers}
		r.Topics[0].ReplicaAssignment = append(r.Topics[0].ReplicaAssignment, one)
	}
	return r
}

// AlterLogDir returns a request that moves one replica into a directory.
func AlterLogDir(topic string, partition int32, dir string) *kmsg.AlterReplicaLogDirsRequest {
	return &kmsg.AlterReplicaLogDirsRequest{Version: 2, Dirs: []kmsg.AlterReplicaLogDirsRequestDir{
		{Dir: dir, Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: topic, Partitions: []int32{partition}}}},
	}}
}

// DeleteRecords returns a request for one partition.
func DeleteRecords(topic string, partition int32, below int64) *kmsg.DeleteRecordsRequest {
	return &kmsg.DeleteRecordsRequest{Version: 2, TimeoutMillis: 30_000, Topics: []kmsg.DeleteRecordsRequestTopic{
		{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: partition, Offset: below}}},
	}}
}

// DescribeConfigs returns a request for the named configurations of one resource, or for all.
func DescribeConfigs(kind kmsg.ConfigResourceType, resource string, names ...string) *kmsg.DescribeConfigsRequest {
	return &kmsg.DescribeConfigsRequest{Version: 4, IncludeSynonyms: true, Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kind, ResourceName: resource, ConfigNames: names},
	}}
}

// AlterConfigs returns a request that replaces the configurations of a topic. See CreateTopic.
func AlterConfigs(topic string, configs ...string) *kmsg.AlterConfigsRequest {
	of := kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
	for _, text := range configs {
		name, value := cutConfig(text)
		of.Configs = append(of.Configs, kmsg.AlterConfigsRequestResourceConfig{Name: name, Value: value})
	}
	return &kmsg.AlterConfigsRequest{Version: 2, Resources: []kmsg.AlterConfigsRequestResource{of}}
}

// ChangeConfigs returns a request that applies one operation to some configurations of a topic. See CreateTopic.
func ChangeConfigs(topic string, op kmsg.IncrementalAlterConfigOp, configs ...string) *kmsg.IncrementalAlterConfigsRequest {
	of := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
	for _, text := range configs {
		name, value := cutConfig(text)
		of.Configs = append(of.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Op: op, Value: value})
	}
	return &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{of}}
}

// ChangeGroupConfigs is ChangeConfigs for a group.
func ChangeGroupConfigs(group string, op kmsg.IncrementalAlterConfigOp, configs ...string) *kmsg.IncrementalAlterConfigsRequest {
	r := ChangeConfigs(group, op, configs...)
	r.Resources[0].ResourceType = kmsg.ConfigResourceTypeGroupConfig
	return r
}

// Reassign returns a request with the brokers of the first partitions of a topic. nil cancels a move.
func Reassign(topic string, targets ...[]int32) *kmsg.AlterPartitionAssignmentsRequest {
	t := kmsg.AlterPartitionAssignmentsRequestTopic{Topic: topic}
	for id, to := range targets {
		t.Partitions = append(t.Partitions, kmsg.AlterPartitionAssignmentsRequestTopicPartition{Partition: int32(id), Replicas: to})
	}
	return &kmsg.AlterPartitionAssignmentsRequest{
		Version: 1, TimeoutMillis: 30_000, AllowReplicationFactorChange: true,
		Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{t},
	}
}
