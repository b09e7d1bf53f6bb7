package service

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

func TestOperationOfNamesPermissionAuditAndRoute(t *testing.T) {
	page := request.BucketPage{Bucket: "b"}
	for want, requests := range map[string][]request.Admin{
		"query describe topic:t":      {request.TopicGroups{Name: "t"}},
		"change create topic:t":       {request.CreateTopic{Name: "t"}, CreateKafkaTopic{Name: "t"}},
		"query create topic:t":        {CreateKafkaTopic{Name: "t", DryRun: true}},
		"change alter topic:t":        {request.AlterTopic{Name: "t"}, request.CompactTopic{Name: "t"}},
		"change delete topic:t":       {request.TrimTopic{To: address.Address{Topic: []byte("t")}}, DeleteRecords{Name: "t"}},
		"query consume topic:KV_b":    {request.ListKeys{BucketPage: page}, request.GetKey{Bucket: "b"}, request.KeyHistory{Bucket: "b"}},
		"query consume topic:OBJ_b":   {request.ListFiles{BucketPage: page}, request.ReadFile{Bucket: "b"}},
		"query describe group:g at g": {request.GroupInfo{Name: "g"}, request.GroupLag{Name: "g"}, request.Committed{Name: "g"}},
		"change create group:g at g":  {request.CreateGroup{Name: "g"}},
		"change delete group:g at g":  {request.DeleteGroup{Name: "g"}},
		"change alter cluster at ":    {request.RestoreGroups{}},
		"change alter group:g at g": {
			request.AlterGroup{Name: "g"}, request.Seek{Name: "g"}, request.Redrive{Name: "g"}, request.DeletePositions{Name: "g"},
		},
		"query describe cluster": {
			request.ClusterInfo{}, request.ListClients{}, request.CheckSchemas{}, request.CheckProviders{},
			request.RestartCheck{}, request.Move{Action: request.ListMoves},
			request.ListPlugins{}, request.PluginInfo{}, request.ListBridges{}, request.BridgeInfo{}, request.ListMirrors{}, request.MirrorInfo{},
		},
		"query alter cluster": {request.ListTiered{}},
		"change alter cluster": {
			request.AlterTopic{Name: broker.GroupsTopic}, request.Release{}, request.Attach{}, request.Elect{}, request.Confirm{},
			request.Move{Action: request.MoveOne}, request.ReloadPlugin{}, request.Promote{},
		},
		"change": {
			request.CancelSchedule{}, request.AbortTransaction{}, request.PutUser{}, request.DeleteUser{}, request.ChangeRules{},
			request.StoreFlow{}, ChangeACLs{}, SetVerifiers{}, SetRates{}, DeleteKafkaGroup{}, DeleteOffsets{},
			AlterShareOffsets{}, DeleteShareOffsets{},
		},
		string("change " + access.DeleteTopic + " topic:t"):         {request.DeleteTopic{Name: "t"}},
		string("change " + access.DeleteActive + " group:g at g"):   {request.DeleteGroup{Name: "g", Force: true}},
		string("change " + access.KafkaAlter + " topic:t"):          {AddPartitions{Name: "t"}},
		string("change " + access.KafkaAlter + " cluster"):          {Reassign{}},
		string("change " + access.KafkaAlterConfigs + " topic:t"):   {AlterConfigs{Name: "t"}},
		string("change " + access.KafkaAlterConfigs + " group:g"):   {AlterGroupConfigs{Name: "g"}},
		string("query " + access.KafkaDescribeConfigs + " topic:t"): {TopicConfigs{Name: "t"}},
		string("query " + access.KafkaDescribeConfigs + " group:g"): {GroupConfigs{Name: "g"}},
		string("query " + access.KafkaDescribeConfigs + " cluster"): {BrokerConfigs{}},
		string("query " + access.KafkaDescribe + " cluster"):        {DescribeLogDir{}, ListReassignments{}},
	} {
		for _, r := range requests {
			op := Admin{&withoutTopics(t).local.Caller}.operationOf(r)
			got := "query"
			if op.isChange {
				got = "change"
			}
			if op.needs != checkedByHandler {
				got += fmt.Sprintf(" %s %s", op.needs.action, op.needs.resource)
			}
			if op.route != nil {
				got += " at " + op.route.Group
			}
			expect(t, fmt.Sprintf("%T", r), got, want)
		}
	}
}
