package broker

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// GroupsTopic is the internal topic with the state of the consumer groups. The leader of a partition runs its groups.
const GroupsTopic = "__groups"

// LookupGroups returns GroupsTopic, or nil if it does not exist.
func (b *Broker) LookupGroups() *Topic { return b.lookup([]byte(GroupsTopic)) }

// GroupsLeader returns the broker that runs the groups of a partition, or catalog.NoBroker.
func (b *Broker) GroupsLeader(id partition.ID) int32 {
	if t := b.LookupGroups(); t != nil && int32(id) < t.Meta.Partitions {
		if leader, ok := t.Leader(int(id)); ok {
			return leader
		}
	}
	return catalog.NoBroker
}

// EnsureGroups returns GroupsTopic, which it creates if necessary. It waits a moment for a partition that another
// broker has added.
func (b *Broker) EnsureGroups(ctx context.Context, id partition.ID, set setting.Topic) (*Topic, error) {
	t := b.LookupGroups()
	if t == nil {
		var err error
		t, err = b.ensure(ctx, GroupsTopic, func(ctx context.Context) (*Topic, error) {
			count := b.groupsPartitions()
			if count > 1 {
				if err := b.pinGroups(ctx); err != nil {
					return nil, err
				}
			}
			return b.createLocked(ctx, GroupsTopic, NewTopic{Partitions: count, Set: set})
		})
		if err != nil {
			return nil, err
		}
	}
	if int32(id) >= t.Meta.Partitions {
		if t = b.awaitPartition(ctx, t.Meta.ID, id); t == nil {
			return nil, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("broker %d does not know %s/%d yet", b.ID(), GroupsTopic, id), "try again, or use another broker")
		}
	}
	return t, nil
}

// groupsPartitions returns how many partitions GroupsTopic should have at least: one for each running broker.
func (b *Broker) groupsPartitions() int32 {
	if state, joined := b.ClusterState(); !joined || state.Level < GrowthLevel {
		return 1
	}
	return int32(len(b.reachable()) + 1)
}

// pinGroups keeps the existing groups in partition 0.
func (b *Broker) pinGroups(ctx context.Context) error {
	store, err := b.Metadata(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	if err := catalog.PinSlots(ctx, store); err != nil {
		return errcode.Wrap(errcode.MetadataUnavailable, err, "the homes of the consumer groups could not be written to metadata"+because(err), "try again")
	}
	return nil
}

// SpreadGroups adds partitions to GroupsTopic when brokers have joined. It waits until partition 0 has a second replica:
// GROUP RESTORE replaces a lost log without replicas by creating the whole topic again.
func (b *Broker) SpreadGroups(ctx context.Context) error {
	t, count := b.LookupGroups(), b.groupsPartitions()
	if t == nil || t.Meta.Partitions >= count {
		return nil
	}
	if t.Meta.Partitions == 1 {
		if a, _ := t.Assignment(0); len(a.ISR) < 2 {
			return nil
		}
		if err := b.pinGroups(ctx); err != nil {
			return err
		}
	}
	return b.AlterGroupsTopic(ctx, Alteration{Partitions: count, AcceptReorder: true})
}

// Reaches reports whether a broker is this one, or runs and is connected to it.
func (b *Broker) Reaches(broker int32) bool {
	_, ok := b.reachable()[broker]
	return ok || broker == b.ID()
}

// ReachesAll reports whether this broker is connected to all registered brokers of its cluster.
func (b *Broker) ReachesAll() bool {
	return !slices.ContainsFunc(b.opt.Cluster.ClusterState().Members, func(m Member) bool { return m.Registered && m.Down != nil && m.ID != b.ID() })
}

// YieldGroups hands a partition of GroupsTopic over to a broker with better connections, if that is possible now.
func (b *Broker) YieldGroups(ctx context.Context, id partition.ID, broker int32) {
	if t := b.LookupGroups(); t != nil {
		b.opt.Cluster.Replicas().Yield(ctx, catalog.PartID{TopicID: t.Meta.ID, Partition: int(id)}, broker, "it cannot reach all running brokers")
	}
}
