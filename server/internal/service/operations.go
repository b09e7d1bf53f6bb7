package service

import (
	"cmp"
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/access"
	"github.com/trunkline-mq/trunkline/internal/natsbucket"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// operation is what Administer needs to carry out one request. To add a request, declare its type in package request,
// write its handler as a method of Client, and add a case below.
type operation struct {
	handle   func(context.Context) (any, *errcode.Error)
	needs    permission  // the handler checks further ones that depend on the data
	isChange bool        // it is audited, and not repeated after an unknown outcome
	route    *GroupRoute // nil: any broker carries it out
}

type permission struct {
	action   Action
	resource Resource
}

// checkedByHandler marks a request that no single permission decides, such as a filtered list or a change of users.
var checkedByHandler permission

func (c *Client) operationOf(r request.Admin) operation {
	op := cmp.Or(c.topicOperation(r), c.bucketOperation(r), c.groupOperation(r), c.transactionOperation(r), c.userOperation(r), c.clusterOperation(r), c.kafkaOperation(r))
	if op == nil {
		panic(fmt.Sprintf("request %T has no operation", r))
	}
	return *op
}

func (c *Client) topicOperation(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ListTopics:
		return query(r, c.listTopics, checkedByHandler)
	case request.TopicInfo:
		return query(r, c.topicInfo, permission{Describe, Topic(r.Name)})
	case request.TopicGroups:
		return query(r, c.topicGroups, permission{Describe, Topic(r.Name)})
	case request.Metadata:
		return query(r, c.metadata, checkedByHandler)
	case request.Offsets:
		return query(r, c.offsets, checkedByHandler)
	case request.CreateTopic:
		return change(r, named(r.Name, c.createTopic), permission{Create, Topic(r.Name)})
	case request.AlterTopic:
		if r.Name == broker.GroupsTopic {
			return change(r, named(r.Name, c.alterGroupsTopic), permission{Alter, Cluster()})
		}
		return change(r, named(r.Name, c.alterTopic), permission{Alter, Topic(r.Name)})
	case request.TrimTopic:
		return change(r, c.trimTopic, permission{Delete, Topic(string(r.To.Topic))})
	case request.CompactTopic:
		return change(r, named(r.Name, c.compactTopic), permission{Alter, Topic(r.Name)})
	case request.ListSchedules:
		return query(r, c.listSchedules, checkedByHandler)
	case request.CancelSchedule:
		return change(r, c.cancelSchedule, checkedByHandler)
	case request.DeleteTopic:
		return change(r, named(r.Name, c.deleteTopic), permission{access.DeleteTopic, Topic(r.Name)})
	}
	return nil
}

func (c *Client) bucketOperation(r request.Admin) *operation {
	reads := func(b answer.Bucket) permission { return permission{Consume, Topic(b.Topic)} }
	switch r := r.(type) {
	case request.ListBuckets:
		return query(r, c.listBuckets, checkedByHandler)
	case request.ListKeys:
		return query(r, c.listKeys, reads(natsbucket.Keys(r.Bucket)))
	case request.GetKey:
		return query(r, c.getKey, reads(natsbucket.Keys(r.Bucket)))
	case request.KeyHistory:
		return query(r, c.keyHistory, reads(natsbucket.Keys(r.Bucket)))
	case request.ListFiles:
		return query(r, c.listFiles, reads(natsbucket.Files(r.Bucket)))
	case request.ReadFile:
		return query(r, c.readFile, reads(natsbucket.Files(r.Bucket)))
	}
	return nil
}

func (c *Client) groupOperation(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ListGroups:
		return query(r, c.listGroups, checkedByHandler).routed(GroupRoute{})
	case request.GroupInfo:
		return query(r, c.groupInfo, permission{Describe, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.GroupLag:
		return query(r, c.groupLag, permission{Describe, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.Committed:
		return query(r, c.committed, permission{Describe, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.CreateGroup:
		return change(r, named(r.Name, c.createGroup), permission{Create, Group(r.Name)}).routed(GroupRoute{Group: r.Name, Creates: true})
	case request.AlterGroup:
		return change(r, named(r.Name, c.alterGroup), permission{Alter, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.Seek:
		return change(r, c.seek, permission{Alter, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.Redrive:
		return change(r, c.redrive, permission{Alter, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.DeleteGroup:
		action := Delete
		if r.Force {
			action = access.DeleteActive
		}
		return change(r, named(r.Name, c.deleteGroup), permission{action, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.DeletePositions:
		return change(r, named(r.Name, c.deletePositions), permission{Alter, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.RestoreGroups:
		return change(r, c.restoreGroups, permission{Alter, Cluster()}).routed(GroupRoute{})
	}
	return nil
}

func (c *Client) transactionOperation(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ListTransactions:
		return query(r, c.listTransactions, checkedByHandler)
	case request.TransactionInfo:
		return query(r, c.transactionInfo, checkedByHandler)
	case request.AbortTransaction:
		return change(r, c.abortTransaction, checkedByHandler)
	}
	return nil
}

func (c *Client) userOperation(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ListUsers:
		return query(r, c.listUsers, checkedByHandler)
	case request.UserInfo:
		return query(r, c.userInfo, checkedByHandler)
	case request.PutUser:
		return change(r, c.putUser, checkedByHandler)
	case request.DeleteUser:
		return change(r, named(r.Name, c.deleteUser), checkedByHandler)
	case request.ListRules:
		return query(r, c.listRules, checkedByHandler)
	case request.TestRule:
		return query(r, c.testRule, checkedByHandler)
	case request.ChangeRules:
		return change(r, named(r.User, c.changeRules), checkedByHandler)
	}
	return nil
}

func (c *Client) clusterOperation(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ClusterInfo:
		return query(r, c.clusterInfo, permission{Describe, Cluster()})
	case request.ListClients:
		return query(r, c.listClients, permission{Describe, Cluster()})
	case request.RestartCheck:
		return query(r, c.restartCheck, permission{Describe, Cluster()})
	case request.Elect:
		return change(r, c.elect, permission{Alter, Cluster()})
	case request.Confirm:
		return change(r, c.confirm, permission{Alter, Cluster()})
	case request.Move:
		if r.Action == request.ListMoves {
			return query(r, c.move, permission{Describe, Cluster()})
		}
		return change(r, c.move, permission{Alter, Cluster()})
	case request.ListTiered: // the rules of this cluster do not cover the topics of others
		return query(r, c.listTiered, permission{Alter, Cluster()})
	case request.Release:
		return change(r, c.releaseTopic, permission{Alter, Cluster()})
	case request.Attach:
		return change(r, c.attach, permission{Alter, Cluster()})
	case request.ListPlugins:
		return query(r, c.listPlugins, permission{Describe, Cluster()})
	case request.PluginInfo:
		return query(r, c.pluginInfo, permission{Describe, Cluster()})
	case request.ReloadPlugin:
		return change(r, named(r.String(), c.reloadPlugin), permission{Alter, Cluster()})
	case request.ListBridges:
		return query(r, c.listBridges, permission{Describe, Cluster()})
	case request.BridgeInfo:
		return query(r, c.bridgeInfo, permission{Describe, Cluster()})
	case request.FlowState:
		return query(r, c.flowState, checkedByHandler)
	case request.StoreFlow:
		return change(r, c.storeFlow, checkedByHandler)
	case request.RestoredTopics:
		return query(r, c.restoredTopics, checkedByHandler)
	}
	return nil
}

// kafkaOperation has the requests whose checks and errors only Kafka's protocol has. Its clients find the broker of a
// group themselves.
func (c *Client) kafkaOperation(r request.Admin) *operation {
	switch r := r.(type) {
	case CreateKafkaTopic:
		return change(r, c.createKafkaTopic, permission{Create, Topic(r.Name)}).unlessDryRun(r.DryRun)
	case AddPartitions:
		return change(r, named(r.Name, c.addPartitions), permission{access.KafkaAlter, Topic(r.Name)}).unlessDryRun(r.DryRun)
	case AlterConfigs:
		return change(r, named(r.Name, c.alterConfigs), permission{access.KafkaAlterConfigs, Topic(r.Name)}).unlessDryRun(r.DryRun)
	case TopicConfigs:
		return query(r, c.topicConfigs, permission{access.KafkaDescribeConfigs, Topic(r.Name)})
	case AlterGroupConfigs:
		return change(r, named(r.Name, c.svc.alterGroupConfigs), permission{access.KafkaAlterConfigs, Group(r.Name)}).unlessDryRun(r.DryRun)
	case GroupConfigs:
		return query(r, c.svc.groupConfigs, permission{access.KafkaDescribeConfigs, Group(r.Name)})
	case DeleteRecords:
		return change(r, c.deleteRecords, permission{Delete, Topic(r.Name)})
	case BrokerConfigs:
		return query(r, c.brokerConfigs, permission{access.KafkaDescribeConfigs, Cluster()})
	case DescribeLogDir:
		return query(r, c.describeLogDir, permission{access.KafkaDescribe, Cluster()})
	case ReadUsers:
		return query(r, c.readUsers, checkedByHandler)
	case ChangeACLs:
		return change(r, named(r.User, c.changeACLs), checkedByHandler)
	case SetVerifiers:
		return change(r, named(r.User, c.setVerifiers), checkedByHandler)
	case SetRates:
		return change(r, named(r.User, c.setRates), checkedByHandler)
	case ListReassignments:
		return query(r, c.listReassignments, permission{access.KafkaDescribe, Cluster()})
	case Reassign:
		return change(r, c.reassign, permission{access.KafkaAlter, Cluster()})
	case DeleteKafkaGroup:
		return change(r, named(r.Name, c.deleteKafkaGroup), checkedByHandler)
	case DeleteOffsets:
		return change(r, c.deleteOffsets, checkedByHandler)
	}
	return nil
}

// query returns the operation of a request that changes nothing.
func query[R request.Answered[A], A any](r R, handler func(context.Context, R) (A, *errcode.Error), needs permission) *operation {
	handle := func(ctx context.Context) (any, *errcode.Error) { return handler(ctx, r) }
	return &operation{handle: handle, needs: needs}
}

func change[R request.Answered[A], A any](r R, handler func(context.Context, R) (A, *errcode.Error), needs permission) *operation {
	op := query(r, handler, needs)
	op.isChange = true
	return op
}

// named makes a name the answer of a handler that has none.
func named[R any](name string, handler func(context.Context, R) *errcode.Error) func(context.Context, R) (request.Name, *errcode.Error) {
	return func(ctx context.Context, r R) (request.Name, *errcode.Error) { return name, handler(ctx, r) }
}

func (op *operation) routed(route GroupRoute) *operation {
	op.route = &route
	return op
}

func (op *operation) unlessDryRun(isDryRun bool) *operation {
	op.isChange = !isDryRun
	return op
}
