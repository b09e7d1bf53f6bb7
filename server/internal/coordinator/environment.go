package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
)

// environment is what all groups of a coordinator use. It has no way to the groups. Its fields are immutable or safe
// for concurrent use.
type environment struct {
	partition Partition
	broker    *broker.Broker
	budget    *budget.Budget // the broker's; may be nil
	topics    topicFinder
	metadata  func(context.Context) (metadata.Store, error) // the method of the broker
	subjects  *subjectindex.Set
	log       *slog.Logger
	stateLog  *statelog.Log
	logs      *logTracker
	watches   subjectWatches
	ctx       context.Context // ends with the term, or with Close
	tasks     taskset.Set
	changes   atomic.Uint64           // counts the changes of all groups and their positions
	streams   atomic.Pointer[Streams] // nil: SetStreams was not called

	groupBytes  atomic.Int64 // estimated memory of all groups, see room.go
	suspensions atomic.Int32 // calls of Coordinator.Suspend that were not resumed
	gatherers   atomic.Int32 // Acks that have acknowledgements to flush

	unboundChanges atomic.Uint64 // see Coordinator.UnboundChanges

	describeTransaction DescribeTransaction
}

// keepFailed gives a consumer a topic for dead letters if its stream would delete the records that it gives up.
func (env *environment) keepFailed(name string, set *group.Settings) {
	topic, _, _ := strings.Cut(name, ":")
	if r := &set.Records; r.Explicit && r.DeliverMax > 0 && r.DeadLetter == "" {
		if t := env.topics.lookup(topic); t != nil && t.Meta.IsQueue() {
			r.DeadLetter = topic + FailedSuffix
		}
	}
}

// confirmedStore returns the metadata store for a change, see Confirm.
func (env *environment) confirmedStore(ctx context.Context) (metadata.Store, error) {
	store, err := env.metadata(ctx)
	if err != nil {
		return nil, err
	}
	if fault := env.stateLog.Confirm(ctx); fault != nil {
		return nil, fault
	}
	return store, nil
}

// storedTopicID returns the id of a topic in the metadata store, or "" if it does not exist.
func (env *environment) storedTopicID(ctx context.Context, name string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	store, err := env.metadata(ctx)
	if err != nil {
		return "", err
	}
	meta, err := catalog.Get(ctx, store, name)
	if errors.Is(err, catalog.ErrUnknown) {
		return "", nil
	}
	return meta.ID, err
}

// streamID returns the id of the topic in a consumer's name, or "" if this broker does not know one.
func (env *environment) streamID(name string) string {
	topic, _, _ := strings.Cut(name, ":")
	if t := env.topics.lookupStored(topic); t != nil {
		return t.Meta.ID
	}
	return ""
}

// readersChange calls Streams.ReadersChange for each topic, at the broker that runs its stream.
func (env *environment) readersChange(ctx context.Context, patterns []string, topics ...string) *errcode.Error {
	for _, topic := range topics {
		if err := env.partition.ReadersChange(ctx, topic, patterns); err != nil {
			return err
		}
	}
	return nil
}

// address names the partition with the state of the groups.
func (env *environment) address() string { return fmt.Sprintf("%s/%d", topicName, env.partition.ID()) }

// openLog returns the log of a partition, or nil if it is not open or its topic has another id now.
func (env *environment) openLog(at group.Partition, topicID string) *commitlog.Partition {
	t := env.topics.lookup(at.Topic)
	if !hasPartition(t, topicID, at.ID) {
		return nil
	}
	log, _ := env.logs.peek(t, at.ID)
	return log
}

// hasPartition reports whether a topic, which may be nil, has this id and this partition.
func hasPartition(t *broker.Topic, topicID string, id partition.ID) bool {
	return t != nil && t.Meta.ID == topicID && int32(id) < t.Meta.Partitions
}
