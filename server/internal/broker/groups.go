package broker

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// GroupsTopic is the internal topic with the state of the consumer groups. The leader of a partition runs its groups.
const GroupsTopic = "__groups"

// Groups maintains GroupsTopic: it creates the topic, and adapts it to the number of brokers.
type Groups struct {
	topics   *Table
	peers    *Peers
	metadata *topicStore
	changes  *changes
	changer  groupsChanger
}

// groupsChanger makes the changes of topics that Groups needs. A Broker is one.
type groupsChanger interface {
	alter(ctx context.Context, lookup func([]byte) *Topic, name string, a Alteration) error
	alterLocked(ctx context.Context, t *Topic, name string, a Alteration) error
	createLocked(ctx context.Context, name string, n NewTopic) (*Topic, error)
	ensure(ctx context.Context, name string, createLocked func(ctx context.Context) (*Topic, error)) (*Topic, error)
}

// Topic returns GroupsTopic, or nil if it does not exist.
func (gs *Groups) Topic() *Topic { return gs.topics.lookup([]byte(GroupsTopic)) }

// Leader returns the broker that runs the groups of a partition, or catalog.NoBroker.
func (gs *Groups) Leader(id partition.ID) int32 {
	if t := gs.Topic(); t != nil && int32(id) < t.Meta.Partitions {
		if leader, ok := t.Leader(int(id)); ok {
			return leader
		}
	}
	return catalog.NoBroker
}

// Ensure returns GroupsTopic, which it creates if necessary. It waits a moment for a partition that another
// broker has added.
func (gs *Groups) Ensure(ctx context.Context, id partition.ID, set setting.Topic) (*Topic, error) {
	t := gs.Topic()
	if t == nil {
		var err error
		t, err = gs.changer.ensure(ctx, GroupsTopic, func(ctx context.Context) (*Topic, error) {
			count := gs.partitionsMin()
			if count > 1 {
				if err := gs.pin(ctx); err != nil {
					return nil, err
				}
			}
			return gs.changer.createLocked(ctx, GroupsTopic, NewTopic{Partitions: count, Set: set})
		})
		if err != nil {
			return nil, err
		}
	}
	if int32(id) >= t.Meta.Partitions {
		t = gs.topics.awaitPartition(ctx, t.Meta.ID, id)
		if t == nil {
			return nil, errcode.New(errcode.StorageUnavailable,
				fmt.Sprintf("broker %d does not know %s/%d yet", gs.peers.id(), GroupsTopic, id), "try again, or use another broker")
		}
	}
	return t, nil
}

// partitionsMin returns how many partitions GroupsTopic should have at least: one for each running broker.
func (gs *Groups) partitionsMin() int32 {
	if _, joined := gs.peers.State(); !joined {
		return 1
	}
	return int32(len(gs.peers.reachable()) + 1)
}

// pin keeps the existing groups in partition 0.
func (gs *Groups) pin(ctx context.Context) error {
	store, err := gs.metadata.connect(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	if err := catalog.PinSlots(ctx, store); err != nil {
		return errcode.Wrap(errcode.MetadataUnavailable, err,
			"the coordinator partitions of the consumer groups could not be written to metadata"+because(err), "try again")
	}
	return nil
}

// Spread adds partitions to GroupsTopic when brokers have joined. It waits until partition 0 has a second replica:
// GROUP RESTORE replaces a lost log without replicas by creating the whole topic again.
func (gs *Groups) Spread(ctx context.Context) error {
	t := gs.Topic()
	count := gs.partitionsMin()
	if t == nil || t.Meta.Partitions >= count {
		return nil
	}
	if t.Meta.Partitions == 1 {
		if a, _ := t.Assignment(0); len(a.ISR) < 2 {
			return nil
		}
		if err := gs.pin(ctx); err != nil {
			return err
		}
	}
	return gs.Alter(ctx, Alteration{Partitions: count, AcceptReorder: true})
}

// Yield hands a partition of GroupsTopic over to a broker with better connections, if that is possible now.
func (gs *Groups) Yield(ctx context.Context, id partition.ID, broker int32) {
	if t := gs.Topic(); t != nil {
		gs.peers.cluster.Replicas().Yield(ctx, catalog.PartID{TopicID: t.Meta.ID, Partition: int(id)}, broker, "it cannot reach all running brokers")
	}
}

// Replicate adapts the replicas of the consumer groups to the number of brokers that are not drained.
func (gs *Groups) Replicate(ctx context.Context, state ClusterState) error {
	want := min(len(slices.DeleteFunc(state.Members, func(m Member) bool { return m.Draining })), replicasDefault)
	if t := gs.Topic(); t == nil || want == 0 || t.Set.Replicas == want {
		return nil
	}
	return gs.changes.run(ctx, func(ctx context.Context) error {
		return gs.changer.alterLocked(ctx, gs.topics.lookup([]byte(GroupsTopic)), GroupsTopic, Alteration{Settings: func(s *setting.Topic) *errcode.Error {
			s.Replicas = want
			s.MinInSync = min(s.MinInSync, want)
			return nil
		}})
	})
}

// Alter is Broker.AlterTopic for GroupsTopic, which that method does not find.
func (gs *Groups) Alter(ctx context.Context, a Alteration) error {
	return gs.changer.alter(ctx, gs.topics.lookup, GroupsTopic, a)
}
