package broker

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// replicasDefault is the number of replicas in a cluster with that many brokers.
const replicasDefault = 3

// DefaultReplicas returns the replicas of a new topic that so many brokers can store.
func DefaultReplicas(brokers int) int {
	if brokers >= replicasDefault {
		return replicasDefault
	}
	return 1
}

// replicasMax returns how many replicas a topic on a store can have, and the error for a higher number.
func (pv *provisioner) replicasMax(ctx context.Context, store metadata.Store, d storage.Description) (int, *errcode.Error, error) {
	switch _, joined := pv.peers.State(); {
	case !joined:
		return 1, setting.NoCluster(), nil
	case !d.Replicated:
		return 1, errcode.New(errcode.BadSetting, "the store "+d.Name+" supports only one replica", "set replicas=1, or choose storage=filelog"), nil
	}
	brokers, err := catalog.ReadRoster(ctx, store)
	brokers = slices.DeleteFunc(brokers, catalog.Broker.IsLeaving)
	var lacking []int32
	if err == nil {
		lacking, _, err = pv.plugins.lackingStore(ctx, brokers, d.Name)
	}
	if err != nil {
		return 0, nil, errcode.Wrap(errcode.MetadataUnavailable, err,
			"the brokers could not be read from metadata"+because(err), "nothing was changed; try again")
	}
	if most := len(brokers) - len(lacking); len(lacking) > 0 {
		return most,
			errcode.New(errcode.BadSetting, fmt.Sprintf("the brokers %v lack the store %s, so a partition has at most %d replicas", lacking, d.Name, most),
				"choose fewer, or install the store there and reload it"), nil
	}
	return len(brokers), setting.TooFewBrokers(len(brokers)), nil
}

// chooseReplicas sets the default number of replicas of a new topic, or checks the number that it has. A topic from
// another cluster gets at most the replicas that this cluster can store.
func (pv *provisioner) chooseReplicas(ctx context.Context, store metadata.Store, d storage.Description, name string, n *NewTopic) error {
	if err := pv.peers.checkFormed(); err != nil && !isInternal(name) { // see Groups.Replicate
		return err
	}
	if len(n.Chosen) > 0 {
		if err := pv.checkChosen(ctx, store, &catalog.Topic{Name: name, Storage: n.Storage, Settings: n.Set.Text()}, n.Chosen); err != nil {
			return err
		}
	}
	most, tooMany, err := pv.replicasMax(ctx, store, d)
	set := &n.Set
	asked := set.Replicas
	cannotReplicate := !d.Replicated && pv.peers.inCluster()
	switch {
	case err != nil:
		return err
	case isInternal(name): // the groups stay available while one of two brokers is down
		set.Replicas = min(most, replicasDefault)
		return set.CheckReplicas()
	case asked > most && n.isCopy():
		set.Replicas = most
		n.isEarly = true
	case asked > most:
		return tooMany
	case asked > 0:
	case cannotReplicate && n.mirror.Mirror != "": // the source has the other copy
		set.Replicas = 1
	case cannotReplicate && !n.isCopy() && n.defaults.Replicas() != 1:
		return setting.OneReplicaUnchosen(d.Name)
	default:
		set.Replicas, err = pv.defaultReplicas(d, n, most)
		if err != nil {
			return err
		}
		n.isEarly = set.Replicas < wantedReplicas(n.defaults)
	}
	if n.isCopy() {
		set.MinInSync = min(set.MinInSync, set.Replicas)
	}
	set.MinInSync = cmp.Or(set.MinInSync, n.defaults.MinInSync(set.Replicas))
	if !n.isCopy() || set.Replicas != asked {
		set.CompleteInSync()
	}
	return set.CheckReplicas()
}

// checkReplicaChange returns an error if a topic cannot get the replicas in set.
func (pv *provisioner) checkReplicaChange(ctx context.Context, store metadata.Store, d storage.Description, t *Topic, set *setting.Topic) error {
	if set.Replicas > t.Set.Replicas {
		most, tooMany, err := pv.replicasMax(ctx, store, d)
		if err != nil {
			return err
		}
		if set.Replicas > most {
			return tooMany
		}
	}
	return set.CheckReplicas()
}

// Assignment returns the present brokers of a partition. ok is false if there is no cluster.
func (t *Topic) Assignment(id int) (_ catalog.Assignment, ok bool) {
	if id >= len(t.Meta.Parts) {
		return catalog.Assignment{}, false
	}
	if a, ok := t.state.replicas.Assignment(catalog.PartID{TopicID: t.Meta.ID, Partition: id}); ok {
		return a, true
	}
	return t.Meta.Parts[id], true // the topic was deleted
}

// Leader returns the broker that leads a partition now, or catalog.NoBroker. ok is false if there is no cluster.
func (t *Topic) Leader(id int) (broker int32, ok bool) {
	a, ok := t.Assignment(id)
	return a.Leader, ok
}

// IsLedBy reports whether the assignment of a partition names a broker as the leader. It is true if there is no cluster.
func (t *Topic) IsLedBy(id partition.ID, broker int32) bool {
	leader, inCluster := t.Leader(int(id))
	return !inCluster || leader == broker
}

// HasReplica reports whether a broker has a replica of a partition. It is true if there is no cluster.
func (t *Topic) HasReplica(id partition.ID, broker int32) bool {
	a, inCluster := t.Assignment(int(id))
	return !inCluster || slices.Contains(a.Replicas, broker)
}

// HasAnyReplica reports whether HasReplica is true for one of the partitions.
func (t *Topic) HasAnyReplica(broker int32) bool {
	for id := range partition.ID(t.Meta.Partitions) {
		if t.HasReplica(id, broker) {
			return true
		}
	}
	return false
}

// Lagging returns the replicas of a partition that were in sync, and no longer are. It asks no other broker.
func (t *Topic) Lagging(id int) []int32 {
	a, _ := t.Assignment(id)
	inSync := a.InSyncBrokers()
	return slices.DeleteFunc(slices.Clone(a.Replicas), func(broker int32) bool {
		return slices.Contains(inSync, broker) || slices.Contains(a.Adding, broker)
	})
}

// Damage returns the first offset at which this broker's replica has damage that could not be repaired.
func (t *Topic) Damage(id partition.ID) (_ record.Offset, found bool) {
	if t.state.replicas == nil {
		return 0, false
	}
	return t.state.replicas.Damage(catalog.PartID{TopicID: t.Meta.ID, Partition: int(id)})
}

// MovingTopics returns the topics of Table.All in which a partition has a pending move, in no particular order. It does not
// visit the other topics.
func (b *Broker) MovingTopics() (all []*Topic) {
	if !b.InCluster() {
		return nil
	}
	isListed := make(map[string]bool)
	for _, id := range b.peers.cluster.Replicas().Moving() {
		if t := b.topics.LookupID(id.TopicID); t != nil && !isListed[id.TopicID] {
			isListed[id.TopicID] = true
			all = append(all, t)
		}
	}
	return all
}
