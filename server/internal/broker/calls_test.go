package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call/calltest"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

func TestCallsKeepTheirReleasedJSON(t *testing.T) {
	calltest.Command(t, callMake, topicArgs{"t"}, `{"name":"make","topic":"t"}`)
	calltest.Command(t, callApply, topicArgs{"t"}, `{"name":"apply","topic":"t"}`)
	calltest.Command(t, callElect, partitionArgs{Topic: "t"}, `{"name":"elect","topic":"t"}`)
	calltest.Command(t, callReserved, topicArgs{"t"}, `{"name":"reserved","topic":"t"}`)
	calltest.Command(t, callFlag, flagArgs{TopicID: "t"}, `{"name":"flag_transactions","topic":"","topic_id":"t"}`)
	calltest.Command(t, callRecent, topicArgs{"t"}, `{"name":"recent","topic":"t"}`)
	calltest.Command(t, callStart, pluginArgs{Plugin: request.Plugin{Kind: "k", Name: "n"}}, `{"name":"start","topic":"","plugin":{"Kind":"k","Name":"n"}}`)
	calltest.Command(t, callPlan, planArgs{Partitioner: "p", Digest: "d", Topic: "t", Partitions: 2, Settings: "s", IsNew: true},
		`{"name":"plan","topic":"t","partitioner":"p","digest":"d","partitions":2,"settings":"s","new":true}`)
	calltest.Command(t, callRestores, call.NoArgs{}, `{"name":"restores","topic":""}`)
	calltest.Command(t, callCleaning, topicArgs{"t"}, `{"name":"cleaning","topic":"t"}`)
	calltest.Command(t, callTierStatus, topicArgs{"t"}, `{"name":"tier_status","topic":"t"}`)
	calltest.Command(t, callCompact, topicArgs{"t"}, `{"name":"compact","topic":"t"}`)
	calltest.Command(t, callErase, eraseArgs{"t", 1, 2, true}, `{"name":"erase","topic":"","topic_id":"t","partition":1,"offset":2,"dry_run":true}`)
	calltest.Command(t, callTightDisk, tiercatalog.DiskReport{Follower: 1, Free: 2, Size: 3}, `{"name":"tight_disk","topic":"","follower":1,"free":2,"size":3}`)
	calltest.Command(t, callProgress, partitionArgs{Topic: "t"}, `{"name":"progress","topic":"t"}`)
	calltest.Command(t, callSaveToken, call.NoArgs{}, `{"name":"save_token","topic":""}`)
	calltest.Command(t, callSeeToken, ownerArgs{"o"}, `{"name":"see_token","topic":"","owner":"o"}`)
	calltest.Command(t, callSyncTier, tiercatalog.SyncArgs{TopicID: "t", Partition: 1, Tier: tiercatalog.AttachedTo("i")},
		`{"name":"sync_tier","topic":"","topic_id":"t","partition":1,"tier":{"id":"i","attached":true}}`)
	calltest.Command(t, callFollowers, catalog.PartID{TopicID: "t"}, `{"name":"followers","topic":"","topic_id":"t","partition":0}`)
	calltest.Command(t, callOrigin, catalog.BrokerIncarnation{Broker: 1, Incarnation: 2}, `{"name":"origin","topic":"","broker":1,"incarnation":2}`)
	calltest.Command(t, callLinks, call.NoArgs{}, `{"name":"links","topic":""}`)
	calltest.Command(t, callClock, call.NoArgs{}, `{"name":"clock","topic":""}`)
	calltest.Command(t, callHealth, call.NoArgs{}, `{"name":"health","topic":""}`)
	calltest.Command(t, callUsage, call.NoArgs{}, `{"name":"usage","topic":""}`)
	calltest.Command(t, callKeys, keysArgs{}, `{"name":"keys","topic":"","keys":{"id":"","topic":"","partitioner":"","partitions":0,"since":0}}`)
	calltest.Command(t, callPlugins, call.NoArgs{}, `{"name":"plugins","topic":""}`)
	calltest.Command(t, callReload, pluginArgs{Plugin: request.Plugin{Kind: "k", Name: "n"}}, `{"name":"reload","topic":"","plugin":{"Kind":"k","Name":"n"}}`)
	calltest.Command(t, callElect, partitionArgs{"t", 3, true}, `{"name":"elect","topic":"t","partition":3,"dry_run":true}`)

	calltest.Result(t, callMake, nil, ``)
	calltest.Result(t, callStart, nil, ``)
	calltest.Result(t, callFollowers, map[int32]replica.FollowerStatus{2: {}}, `{"2":{"current":false,"lag":0,"silence":0}}`)
	calltest.Result(t, callLinks, 2, `2`)
	calltest.Result(t, callRecent, [][]byte{[]byte("k")}, `["aw=="]`)
	calltest.Result(t, callHealth, Health{}, `{"problems":null,"lagging":null}`)
	calltest.Result(t, callUsage, Usage{1, map[string][]int64{"id": {2}}, map[string]string{"t/0": "x"}}, `{"room":1,"logs":{"id":[2]},"faults":{"t/0":"x"}}`)
}
