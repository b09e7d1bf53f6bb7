package service

import (
	"cmp"
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// operation is what Administer needs to carry out one request. To add a request, declare its type in package request,
// write its handler as a method of the type for its area, such as topicAdmin, and add a case below.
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

func (a Admin) operationOf(r request.Admin) operation {
	op := cmp.Or(
		topicAdmin(a).operationOf(r),
		bucketAdmin(a).operationOf(r),
		groupAdmin(a).operationOf(r),
		transactionAdmin(a).operationOf(r),
		userAdmin(a).operationOf(r),
		clusterAdmin(a).operationOf(r),
		bridgeAdmin(a).operationOf(r),
		mirrorAdmin(a).operationOf(r),
		a.kafkaOperation(r),
	)
	if op == nil {
		panic(fmt.Sprintf("request %T has no operation", r))
	}
	return *op
}

func (a topicAdmin) operationOf(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ListTopics:
		return query(r, a.listTopics, checkedByHandler)
	case request.TopicInfo:
		return query(r, a.topicInfo, checkedByHandler)
	case request.TopicGroups:
		return query(r, a.topicGroups, permission{Describe, Topic(r.Name)})
	case request.Metadata:
		return query(r, a.metadata, checkedByHandler)
	case request.Offsets:
		return query(r, a.offsets, checkedByHandler)
	case request.CreateTopic:
		return change(r, named(r.Name, a.createTopic), permission{Create, Topic(r.Name)})
	case request.AlterTopic:
		if r.Name == broker.GroupsTopic {
			return change(r, named(r.Name, a.alterGroupsTopic), permission{Alter, Cluster()})
		}
		return change(r, named(r.Name, a.alterTopic), permission{Alter, Topic(r.Name)})
	case request.TrimTopic:
		return change(r, a.trimTopic, permission{Delete, Topic(string(r.To.Topic))})
	case request.CompactTopic:
		return change(r, named(r.Name, a.compactTopic), permission{Alter, Topic(r.Name)})
	case request.ListSchedules:
		return query(r, a.listSchedules, checkedByHandler)
	case request.CancelSchedule:
		return change(r, a.cancelSchedule, checkedByHandler)
	case request.DeleteTopic:
		return change(r, named(r.Name, a.deleteTopic), permission{access.DeleteTopic, Topic(r.Name)})
	case request.ListTiered: // the rules of this cluster do not cover the topics of others
		return query(r, a.listTiered, permission{Alter, Cluster()})
	case request.Release:
		return change(r, a.releaseTopic, permission{Alter, Cluster()})
	case request.Attach:
		return change(r, a.attach, permission{Alter, Cluster()})
	}
	return nil
}

func (a bucketAdmin) operationOf(r request.Admin) *operation {
	reads := func(b answer.Bucket) permission { return permission{Consume, Topic(b.Topic)} }
	switch r := r.(type) {
	case request.ListBuckets:
		return query(r, a.listBuckets, checkedByHandler)
	case request.ListKeys:
		return query(r, a.listKeys, reads(natsbucket.Keys(r.Bucket)))
	case request.GetKey:
		return query(r, a.getKey, reads(natsbucket.Keys(r.Bucket)))
	case request.KeyHistory:
		return query(r, a.keyHistory, reads(natsbucket.Keys(r.Bucket)))
	case request.ListFiles:
		return query(r, a.listFiles, reads(natsbucket.Files(r.Bucket)))
	case request.ReadFile:
		return query(r, a.readFile, reads(natsbucket.Files(r.Bucket)))
	}
	return nil
}

func (a groupAdmin) operationOf(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ListGroups:
		return query(r, a.listGroups, checkedByHandler).routed(GroupRoute{})
	case request.GroupInfo:
		return query(r, a.groupInfo, permission{Describe, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.GroupLag:
		return query(r, a.groupLag, permission{Describe, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.Committed:
		return query(r, a.committed, permission{Describe, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.CreateGroup:
		return change(r, named(r.Name, a.createGroup), permission{Create, Group(r.Name)}).routed(GroupRoute{Group: r.Name, Creates: true})
	case request.AlterGroup:
		return change(r, named(r.Name, a.alterGroup), permission{Alter, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.Seek:
		return change(r, a.seek, permission{Alter, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.Redrive:
		return change(r, a.redrive, permission{Alter, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.DeleteGroup:
		action := Delete
		if r.Force {
			action = access.DeleteActive
		}
		return change(r, named(r.Name, a.deleteGroup), permission{action, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.DeletePositions:
		return change(r, named(r.Name, a.deletePositions), permission{Alter, Group(r.Name)}).routed(GroupRoute{Group: r.Name})
	case request.RestoreGroups:
		return change(r, a.restoreGroups, permission{Alter, Cluster()}).routed(GroupRoute{})
	}
	return nil
}

func (a transactionAdmin) operationOf(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ListTransactions:
		return query(r, a.listTransactions, checkedByHandler)
	case request.TransactionInfo:
		return query(r, a.transactionInfo, checkedByHandler)
	case request.AbortTransaction:
		return change(r, a.abortTransaction, checkedByHandler)
	}
	return nil
}

func (a userAdmin) operationOf(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ListUsers:
		return query(r, a.listUsers, checkedByHandler)
	case request.UserInfo:
		return query(r, a.userInfo, checkedByHandler)
	case request.PutUser:
		return change(r, a.putUser, checkedByHandler)
	case request.DeleteUser:
		return change(r, a.deleteUser, checkedByHandler)
	case request.ListOwned:
		return query(r, a.listOwned, checkedByHandler)
	case request.ListRules:
		return query(r, a.listRules, checkedByHandler)
	case request.TestToken:
		return query(r, a.testToken, checkedByHandler)
	case request.TestRule:
		return query(r, a.testRule, checkedByHandler)
	case request.ChangeRules:
		return change(r, named(r.User, a.changeRules), checkedByHandler)
	}
	return nil
}

func (a clusterAdmin) operationOf(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ClusterInfo:
		return query(r, a.clusterInfo, permission{Describe, Cluster()})
	case request.ListClients:
		return query(r, a.listClients, permission{Describe, Cluster()})
	case request.CheckProviders:
		return query(r, a.checkProviders, permission{Describe, Cluster()})
	case request.CheckSchemas:
		return query(r, a.checkSchemas, permission{Describe, Cluster()})
	case request.RestartCheck:
		return query(r, a.restartCheck, permission{Describe, Cluster()})
	case request.Elect:
		return change(r, a.elect, permission{Alter, Cluster()})
	case request.Confirm:
		return change(r, a.confirm, permission{Alter, Cluster()})
	case request.Move:
		if r.Action == request.ListMoves {
			return query(r, a.move, permission{Describe, Cluster()})
		}
		return change(r, a.move, permission{Alter, Cluster()})
	case request.ListPlugins:
		return query(r, a.listPlugins, permission{Describe, Cluster()})
	case request.PluginInfo:
		return query(r, a.pluginInfo, permission{Describe, Cluster()})
	case request.ReloadPlugin:
		return change(r, named(r.String(), a.reloadPlugin), permission{Alter, Cluster()})
	}
	return nil
}

func (a bridgeAdmin) operationOf(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ListBridges:
		return query(r, a.listBridges, permission{Describe, Cluster()})
	case request.BridgeInfo:
		return query(r, a.bridgeInfo, permission{Describe, Cluster()})
	case request.FlowState:
		return query(r, a.flowState, checkedByHandler)
	case request.StoreFlow:
		return change(r, a.storeFlow, checkedByHandler)
	case request.RestoredTopics:
		return query(r, a.restoredTopics, checkedByHandler)
	}
	return nil
}

func (a mirrorAdmin) operationOf(r request.Admin) *operation {
	switch r := r.(type) {
	case request.ListMirrors:
		return query(r, a.listMirrors, permission{Describe, Cluster()})
	case request.MirrorInfo:
		return query(r, a.mirrorInfo, permission{Describe, Cluster()})
	case request.Promote:
		return change(r, a.promote, permission{Alter, Cluster()})
	case request.Switch:
		return change(r, a.switchRole, checkedByHandler).unlessDryRun(r.Step.Action == "")
	case request.ResumeMirror:
		return change(r, named(r.Name, a.resume), checkedByHandler)
	}
	return nil
}

// kafkaOperation has the requests whose checks and errors only Kafka's protocol has. Its clients find the broker of a
// group themselves.
func (a Admin) kafkaOperation(r request.Admin) *operation {
	switch r := r.(type) {
	case CreateKafkaTopic:
		return change(r, topicAdmin(a).createKafkaTopic, permission{Create, Topic(r.Name)}).unlessDryRun(r.DryRun)
	case AddPartitions:
		return change(r, named(r.Name, topicAdmin(a).addPartitions), permission{access.KafkaAlter, Topic(r.Name)}).unlessDryRun(r.DryRun)
	case AlterConfigs:
		return change(r, named(r.Name, topicAdmin(a).alterConfigs), permission{access.KafkaAlterConfigs, Topic(r.Name)}).unlessDryRun(r.DryRun)
	case TopicConfigs:
		return query(r, topicAdmin(a).topicConfigs, permission{access.KafkaDescribeConfigs, Topic(r.Name)})
	case AlterGroupConfigs:
		return change(r, named(r.Name, groupAdmin(a).alterGroupConfigs), permission{access.KafkaAlterConfigs, Group(r.Name)}).unlessDryRun(r.DryRun)
	case GroupConfigs:
		return query(r, groupAdmin(a).groupConfigs, permission{access.KafkaDescribeConfigs, Group(r.Name)})
	case DeleteRecords:
		return change(r, topicAdmin(a).deleteRecords, permission{Delete, Topic(r.Name)})
	case BrokerConfigs:
		return query(r, clusterAdmin(a).brokerConfigs, permission{access.KafkaDescribeConfigs, Cluster()})
	case DescribeLogDir:
		return query(r, clusterAdmin(a).describeLogDir, permission{access.KafkaDescribe, Cluster()})
	case CheckLogDir:
		return query(r, named(r.Topic, clusterAdmin(a).checkLogDir), permission{access.KafkaAlter, Cluster()})
	case ReadUsers:
		return query(r, userAdmin(a).readUsers, checkedByHandler)
	case ChangeACLs:
		return change(r, named(r.User, userAdmin(a).changeACLs), checkedByHandler)
	case SetVerifiers:
		return change(r, named(r.User, userAdmin(a).setVerifiers), checkedByHandler)
	case SetRates:
		return change(r, named(r.User, userAdmin(a).setRates), checkedByHandler)
	case ListReassignments:
		return query(r, topicAdmin(a).listReassignments, permission{access.KafkaDescribe, Cluster()})
	case Reassign:
		return change(r, topicAdmin(a).reassign, permission{access.KafkaAlter, Cluster()})
	case DeleteKafkaGroup:
		return change(r, named(r.Name, groupAdmin(a).deleteKafkaGroup), checkedByHandler)
	case DeleteOffsets:
		return change(r, groupAdmin(a).deleteOffsets, checkedByHandler)
	case AlterShareOffsets:
		return change(r, named(r.Name, groupAdmin(a).alterShareOffsets), checkedByHandler)
	case DeleteShareOffsets:
		return change(r, named(r.Name, groupAdmin(a).deleteShareOffsets), checkedByHandler)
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
