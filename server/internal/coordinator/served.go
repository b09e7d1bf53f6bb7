package coordinator

import (
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// Groups reach topics and their logs through the interfaces in this file, so that their rules can be tested without a
// running broker.

// topicFinder finds the served topics. broker.Table documents the methods. The lookups take strings, because a conversion
// to bytes would allocate in a call through an interface.
type topicFinder interface {
	lookup(name string) *broker.Topic
	lookupStored(name string) *broker.Topic
	All() []*broker.Topic
	Matching(pattern string) []*broker.Topic
	Mirrored(name, id string) (*broker.Topic, *errcode.Error)
}

type servedTopics struct{ *broker.Table }

func (s servedTopics) lookup(name string) *broker.Topic { return s.Lookup([]byte(name)) }

func (s servedTopics) lookupStored(name string) *broker.Topic { return s.LookupStored([]byte(name)) }

// logAccess reaches the partitions of a served topic.
type logAccess interface {
	// open returns a log, and waits until it is open.
	open(t *broker.Topic, id partition.ID) (*commitlog.Partition, *errcode.Error)
	// peek does not wait. It returns neither a log nor an error if the log is still to be opened.
	peek(t *broker.Topic, id partition.ID) (*commitlog.Partition, *errcode.Error)

	// broker.Topic documents these methods.
	assignment(t *broker.Topic, id partition.ID) (catalog.Assignment, bool)
	truncationEpoch(t *broker.Topic, id partition.ID) (record.Epoch, bool)
	truncations(t *broker.Topic, id partition.ID) (answer.Truncations, bool)
}

type servedLogs struct{}

func (servedLogs) open(t *broker.Topic, id partition.ID) (*commitlog.Partition, *errcode.Error) {
	return t.Partition(id)
}

func (servedLogs) peek(t *broker.Topic, id partition.ID) (*commitlog.Partition, *errcode.Error) {
	return t.Open(id)
}

func (servedLogs) assignment(t *broker.Topic, id partition.ID) (catalog.Assignment, bool) {
	return t.Assignment(int(id))
}

func (servedLogs) truncationEpoch(t *broker.Topic, id partition.ID) (record.Epoch, bool) {
	return t.TruncationEpoch(id)
}

func (servedLogs) truncations(t *broker.Topic, id partition.ID) (answer.Truncations, bool) {
	return t.Truncations(id)
}
