package kafka

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

func (c *conn) listReassignments(ctx context.Context, r *kmsg.ListPartitionReassignmentsRequest) kmsg.Response {
	names := askedNames(r.Topics, func(t kmsg.ListPartitionReassignmentsRequestTopic) string { return t.Topic })
	moves, err := service.Do(ctx, c.client, service.ListReassignments{Topics: names})
	res := &kmsg.ListPartitionReassignmentsResponse{ErrorCode: code(ofCluster(err)), ErrorMessage: message(err)}
	asked := make(map[service.At]bool)
	for _, t := range r.Topics {
		for _, id := range t.Partitions {
			asked[service.At{Topic: t.Topic, Partition: partition.ID(id)}] = true
		}
	}
	for _, m := range moves {
		if r.Topics != nil && !asked[service.At{Topic: m.Topic, Partition: m.Partition}] {
			continue
		}
		if n := len(res.Topics); n == 0 || res.Topics[n-1].Topic != m.Topic {
			res.Topics = append(res.Topics, kmsg.ListPartitionReassignmentsResponseTopic{Topic: m.Topic})
		}
		t := &res.Topics[len(res.Topics)-1]
		t.Partitions = append(t.Partitions, kmsg.ListPartitionReassignmentsResponseTopicPartition{
			Partition: int32(m.Partition), Replicas: m.Replicas, AddingReplicas: m.Adding, RemovingReplicas: m.Removing,
		})
	}
	return res
}

func (c *conn) alterReassignments(ctx context.Context, r *kmsg.AlterPartitionAssignmentsRequest) kmsg.Response {
	refusal := c.client.Authorize(access.KafkaAlter, service.Cluster()) // some clients read only the error of the whole request
	res := &kmsg.AlterPartitionAssignmentsResponse{
		AllowReplicationFactorChange: r.AllowReplicationFactorChange, ErrorCode: code(ofCluster(refusal)), ErrorMessage: message(refusal),
	}
	for t, err := range once(ctx, r.Topics, func(t *kmsg.AlterPartitionAssignmentsRequestTopic) string { return t.Topic }) {
		ask := service.Reassign{Topic: t.Topic, Targets: make(map[partition.ID][]int32), KeepsCount: !r.AllowReplicationFactorChange}
		for _, p := range t.Partitions {
			ask.Targets[partition.ID(p.Partition)] = p.Replicas
		}
		if len(ask.Targets) < len(t.Partitions) {
			err = errcode.New(errcode.BadArgs, "the request has a partition of this topic more than once", "leave out the duplicates")
		}
		err = cmp.Or(ofCluster(refusal), err)
		var refused service.Refusals
		if err == nil {
			refused, err = service.DoAs(ctx, c.client, auditText("AlterPartitionReassignments", t.Topic, nil), ask)
		}
		one := kmsg.AlterPartitionAssignmentsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			err := cmp.Or(err, refused[partition.ID(p.Partition)])
			one.Partitions = append(one.Partitions, kmsg.AlterPartitionAssignmentsResponseTopicPartition{
				Partition: p.Partition, ErrorCode: code(err), ErrorMessage: message(err),
			})
		}
		res.Topics = append(res.Topics, one)
	}
	return res
}

// alterLogDirs moves nothing, because a broker has one log directory. The rollback files of Kafka's tool name it.
func (c *conn) alterLogDirs(ctx context.Context, r *kmsg.AlterReplicaLogDirsRequest) kmsg.Response {
	refusal := c.client.Authorize(access.KafkaAlter, service.Cluster()) // so that the audit log has one refusal
	res := kmsg.NewPtrAlterReplicaLogDirsResponse()
	indexes := make(map[string]int)
	for _, dir := range r.Dirs {
		for _, t := range dir.Topics {
			i, isListed := indexes[t.Topic]
			if !isListed {
				i = len(res.Topics)
				indexes[t.Topic] = i
				res.Topics = append(res.Topics, kmsg.AlterReplicaLogDirsResponseTopic{Topic: t.Topic})
			}
			for _, id := range t.Partitions {
				err := refusal
				if err == nil {
					_, err = service.Do(ctx, c.client, service.CheckLogDir{Path: dir.Dir, Topic: t.Topic, Partition: partition.ID(id)})
				}
				one := kmsg.AlterReplicaLogDirsResponseTopicPartition{Partition: id, ErrorCode: code(ofCluster(err))}
				res.Topics[i].Partitions = append(res.Topics[i].Partitions, one)
			}
		}
	}
	return res
}

// brokerThrottles are never set here. Kafka's tool deletes them when it verifies or cancels a reassignment.
var brokerThrottles = []string{"leader.replication.throttled.rate", "follower.replication.throttled.rate", "replica.alter.log.dirs.io.max.bytes.per.second"}

func onlyClearsThrottles(resource *kmsg.IncrementalAlterConfigsRequestResource) bool {
	for _, k := range resource.Configs {
		if k.Op != kmsg.IncrementalAlterConfigOpDelete || !slices.Contains(brokerThrottles, k.Name) {
			return false
		}
	}
	return resource.ResourceType == kmsg.ConfigResourceTypeBroker && len(resource.Configs) > 0
}
