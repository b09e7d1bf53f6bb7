package kafka

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/internal/front/kafka/wire"
)

// handler carries out a request. Those of one connection run one at a time. The bytes in a request are valid only
// until its handler returns.
type handler func(*conn, context.Context, kmsg.Request) kmsg.Response

func serve[R kmsg.Request](f func(*conn, context.Context, R) kmsg.Response) handler {
	return func(c *conn, ctx context.Context, r kmsg.Request) kmsg.Response { return f(c, ctx, r.(R)) }
}

// handlers has the offered requests. Package wire has their versions.
var handlers = map[kmsg.Key]handler{
	kmsg.ApiVersions:      serve((*conn).apiVersions),
	kmsg.SASLHandshake:    serve((*conn).saslHandshake),
	kmsg.SASLAuthenticate: serve((*conn).saslAuthenticate),
	kmsg.Metadata:         serve((*conn).metadata),
	kmsg.DescribeCluster:  serve((*conn).describeCluster),

	kmsg.Produce:              nil, // see conn.read
	kmsg.Fetch:                nil, // see conn.answer
	kmsg.InitProducerID:       serve((*conn).initProducerID),
	kmsg.ListOffsets:          serve((*conn).listOffsets),
	kmsg.OffsetForLeaderEpoch: serve((*conn).offsetForLeaderEpoch),

	// Topics and their configurations.
	kmsg.CreateTopics:            serve((*conn).createTopics),
	kmsg.DeleteTopics:            serve((*conn).deleteTopics),
	kmsg.CreatePartitions:        serve((*conn).createPartitions),
	kmsg.DeleteRecords:           serve((*conn).deleteRecords),
	kmsg.DescribeLogDirs:         serve((*conn).describeLogDirs),
	kmsg.ListConfigResources:     serve((*conn).listConfigResources),
	kmsg.DescribeConfigs:         serve((*conn).describeConfigs),
	kmsg.AlterConfigs:            serve((*conn).alterConfigs),
	kmsg.IncrementalAlterConfigs: serve((*conn).incrementalAlterConfigs),

	// Groups.
	kmsg.FindCoordinator: serve((*conn).findCoordinator),
	kmsg.JoinGroup:       serve((*conn).joinGroup),
	kmsg.SyncGroup:       serve((*conn).syncGroup),
	kmsg.Heartbeat:       serve((*conn).heartbeat),
	kmsg.LeaveGroup:      serve((*conn).leaveGroup),
	kmsg.OffsetCommit:    serve((*conn).offsetCommit),
	kmsg.OffsetFetch:     serve((*conn).offsetFetch),
	kmsg.OffsetDelete:    serve((*conn).offsetDelete),
	kmsg.DescribeGroups:  serve((*conn).describeGroups),
	kmsg.ListGroups:      serve((*conn).listGroups),
	kmsg.DeleteGroups:    serve((*conn).deleteGroups),

	// Groups with the consumer protocol.
	kmsg.ConsumerGroupHeartbeat: serve((*conn).consumerGroupHeartbeat),
	kmsg.ConsumerGroupDescribe:  serve((*conn).consumerGroupDescribe),

	// Share groups.
	kmsg.ShareGroupHeartbeat:       serve((*conn).shareGroupHeartbeat),
	kmsg.ShareGroupDescribe:        serve((*conn).shareGroupDescribe),
	kmsg.ShareFetch:                serve((*conn).shareFetch),
	kmsg.ShareAcknowledge:          serve((*conn).shareAcknowledge),
	kmsg.DescribeShareGroupOffsets: serve((*conn).describeShareGroupOffsets),
	kmsg.AlterShareGroupOffsets:    serve((*conn).alterShareGroupOffsets),
	kmsg.DeleteShareGroupOffsets:   serve((*conn).deleteShareGroupOffsets),

	// Transactions.
	kmsg.AddPartitionsToTxn:   serve((*conn).addPartitionsToTxn),
	kmsg.AddOffsetsToTxn:      serve((*conn).addOffsetsToTxn),
	kmsg.TxnOffsetCommit:      serve((*conn).txnOffsetCommit),
	kmsg.EndTxn:               serve((*conn).endTxn),
	kmsg.DescribeProducers:    serve((*conn).describeProducers),
	kmsg.DescribeTransactions: serve((*conn).describeTransactions),
	kmsg.ListTransactions:     serve((*conn).listTransactions),

	// Moves.
	kmsg.ListPartitionReassignments: serve((*conn).listReassignments),
	kmsg.AlterPartitionAssignments:  serve((*conn).alterReassignments),
	kmsg.AlterReplicaLogDirs:        serve((*conn).alterLogDirs),

	// Users and their rules.
	kmsg.DescribeUserSCRAMCredentials: serve((*conn).describeCredentials),
	kmsg.AlterUserSCRAMCredentials:    serve((*conn).alterCredentials),
	kmsg.DescribeClientQuotas:         serve((*conn).describeQuotas),
	kmsg.AlterClientQuotas:            serve((*conn).alterQuotas),
	kmsg.DescribeACLs:                 serve((*conn).describeACLs),
	kmsg.CreateACLs:                   serve((*conn).createACLs),
	kmsg.DeleteACLs:                   serve((*conn).deleteACLs),
}

// offered lists handlers for ApiVersions.
var offered []kmsg.ApiVersionsResponseApiKey

func init() { // an initial value would refer to itself through apiVersions
	for _, key := range slices.Sorted(maps.Keys(handlers)) {
		lowest, highest := wire.Versions(key)
		offered = append(offered, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MinVersion: lowest, MaxVersion: highest})
	}
}

func isOffered(key kmsg.Key) bool {
	_, ok := handlers[key]
	return ok
}

func (c *conn) apiVersions(_ context.Context, r *kmsg.ApiVersionsRequest) kmsg.Response {
	if r.Version >= 3 {
		c.seen.software.Store(&[2]string{r.ClientSoftwareName, r.ClientSoftwareVersion})
	}
	return versionsResponse(0)
}

// With this level of the feature, clients get an epoch for each transaction, and their writes add participants (KIP-890).
const transactionFeature, transactionLevel = "transaction.version", 2

func versionsResponse(code int16) kmsg.Response {
	res := kmsg.NewPtrApiVersionsResponse()
	res.ErrorCode = code
	res.ApiKeys = offered
	res.SupportedFeatures = []kmsg.ApiVersionsResponseSupportedFeature{{Name: transactionFeature, MinVersion: transactionLevel, MaxVersion: transactionLevel}}
	res.FinalizedFeaturesEpoch = 1
	res.FinalizedFeatures = []kmsg.ApiVersionsResponseFinalizedFeature{
		{Name: transactionFeature, MinVersionLevel: transactionLevel, MaxVersionLevel: transactionLevel},
	}
	return res
}
