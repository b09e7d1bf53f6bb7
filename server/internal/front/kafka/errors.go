package kafka

import (
	"cmp"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// causes decide before the code of an error does, because STORAGE_UNAVAILABLE has several.
var causes = []struct {
	err   error
	kafka *kerr.Error
}{
	{handle.ErrNotLeader, kerr.NotLeaderForPartition},
	{handle.ErrNoLease, kerr.NotLeaderForPartition},
	{handle.ErrTooFewInSync, kerr.NotEnoughReplicas},
	{service.ErrNoCoordinator, kerr.NotEnoughReplicas}, // as in Kafka, because all producers retry after it
	{service.ErrTransactionDenied, kerr.TransactionalIDAuthorizationFailed},
	{service.ErrForming, kerr.NotController}, // admin clients repeat CreateTopics only after this one
	{service.ErrOldEpoch, kerr.FencedLeaderEpoch},
	{service.ErrNewEpoch, kerr.UnknownLeaderEpoch},
	{service.ErrPartitionCount, kerr.InvalidPartitions},
	{service.ErrReplicaCount, kerr.InvalidReplicationFactor},
	{service.ErrAssignment, kerr.InvalidReplicaAssignment},
	{service.ErrCompacted, kerr.PolicyViolation},
	{service.ErrNotMoving, kerr.NoReassignmentInProgress},
	{service.ErrOtherLogDir, kerr.LogDirNotFound},
	{service.ErrNoReplica, kerr.ReplicaNotAvailable}, // Kafka's tool repeats the request until the broker knows the move
	{service.ErrNoUsers, kerr.SecurityDisabled},      // as in Kafka without an authorizer; consoles then continue without ACLs
	{service.ErrNoPassword, kerr.ResourceNotFound},
	{errMechanism, kerr.UnsupportedSaslMechanism},
	{errCredential, kerr.UnacceptableCredential},
	{errDuplicate, kerr.DuplicateResource},
	{errOfCluster, kerr.ClusterAuthorizationFailed},
	{errOfGroup, kerr.GroupAuthorizationFailed},
	{setting.ErrTimestamp, kerr.InvalidTimestamp},
	{record.ErrCRC, kerr.CorruptMessage},
	{codec.ErrTooLarge, kerr.MessageTooLarge},
}

var codes = map[errcode.Code]*kerr.Error{
	errcode.UnknownTopic:        kerr.UnknownTopicOrPartition,
	errcode.UnknownPartition:    kerr.UnknownTopicOrPartition,
	errcode.TopicDeleted:        kerr.UnknownTopicOrPartition,
	errcode.TopicExists:         kerr.TopicAlreadyExists,
	errcode.BadName:             kerr.InvalidTopicException,
	errcode.NameCollision:       kerr.InvalidTopicException,
	errcode.BadSetting:          kerr.InvalidConfig,
	errcode.BadArgs:             kerr.InvalidRequest,
	errcode.NotSupported:        kerr.InvalidRequest,
	errcode.LimitExceeded:       kerr.PolicyViolation,
	errcode.StreamFull:          kerr.PolicyViolation,
	errcode.StreamSealed:        kerr.PolicyViolation,
	errcode.TopicMirrored:       kerr.PolicyViolation,
	errcode.NotAllowed:          kerr.TopicAuthorizationFailed,
	errcode.NotAuthenticated:    kerr.TopicAuthorizationFailed,
	errcode.BadBatch:            kerr.InvalidRecord,
	errcode.BadHeaders:          kerr.InvalidRecord,
	errcode.KeyRequired:         kerr.InvalidRecord,
	errcode.TooLarge:            kerr.MessageTooLarge,
	errcode.Corrupt:             kerr.CorruptMessage,
	errcode.OffsetOutOfRange:    kerr.OffsetOutOfRange,
	errcode.SequenceGap:         kerr.OutOfOrderSequenceNumber,
	errcode.SequenceUnknown:     kerr.OutOfOrderSequenceNumber,
	errcode.ProducerFenced:      kerr.InvalidProducerEpoch,
	errcode.TransactionAborted:  kerr.InvalidProducerEpoch,
	errcode.TransactionBusy:     kerr.NotEnoughReplicas,
	errcode.TransactionState:    kerr.InvalidTxnState,
	errcode.UnknownTransaction:  kerr.InvalidProducerIDMapping,
	errcode.ShuttingDown:        kerr.NotLeaderForPartition,
	errcode.StorageFull:         kerr.KafkaStorageError,
	errcode.StorageUnavailable:  kerr.KafkaStorageError,
	errcode.MetadataUnavailable: kerr.RequestTimedOut,
	errcode.BrokerAway:          kerr.RequestTimedOut,
}

// code returns Kafka's code for an error about a topic or partition, or 0 for nil.
func code(err *errcode.Error) int16 {
	if err == nil {
		return 0
	}
	known := codes[err.Code]
	if known == nil && (err.Code.Outcome() == errcode.Unknown || err.Code.Retriable()) {
		return kerr.RequestTimedOut.Code // clients may take the other retriable codes as "not written"
	}
	for _, cause := range causes {
		if errors.Is(err, cause.err) {
			return cause.kafka.Code
		}
	}
	return cmp.Or(known, kerr.UnknownServerError).Code
}

// readCode is code for a request that only reads a partition. Consumers give up after REQUEST_TIMED_OUT there.
func readCode(err *errcode.Error) int16 {
	if c := code(err); c != kerr.RequestTimedOut.Code && err != budget.ErrFull {
		return c
	}
	return kerr.NotLeaderForPartition.Code
}

// message returns the text of an error for a response, or nil for nil.
func message(err *errcode.Error) *string {
	if err == nil {
		return nil
	}
	return new(err.Text())
}
