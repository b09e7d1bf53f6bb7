package broker

import (
	"cmp"
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// isPlain reports whether all of topics.defaults apply. Other topics have records or rules before they are created, so
// no default may delete their records or prevent their creation.
func (n *NewTopic) isPlain() bool {
	return !n.Adopt && !n.DeadLetters && len(n.Stream) == 0 && !n.isCopy()
}

// isCopy reports whether the topic has had all its settings elsewhere.
func (n *NewTopic) isCopy() bool { return n.restored != nil || n.attached != nil }

// defaultsFor returns the part of topics.defaults that applies to a new topic.
func (b *Broker) defaultsFor(name string, n *NewTopic) setting.Preset {
	all := b.Creation().Defaults
	switch {
	case isInternal(name) || n.isCopy():
		return nil
	case n.Adopt:
		return all.Without("storage", "tier", "cleanup", "retention.time", "retention.bytes")
	case !n.isPlain():
		return setting.Preset{"replicas": all["replicas"], "min.insync": all["min.insync"]}
	case n.Set.Subjects != "": // compaction would keep only the last message of each subject
		return all.Without("cleanup")
	}
	return all
}

// applyDefaults completes a new topic, except for its replicas, and describes its store. A default gives way to the
// settings that the client has given.
func (b *Broker) applyDefaults(ctx context.Context, name string, n *NewTopic) (storage.Description, error) {
	n.defaults = b.defaultsFor(name, n)
	n.Partitioner = cmp.Or(n.Partitioner, n.defaults["partitioner"], pluginpool.DefaultPartitioner)
	if usual := n.defaults["storage"]; n.Storage == "" && usual != "" {
		d, err := b.plugins.describeStore(ctx, usual)
		if err != nil {
			return d, err
		}
		hasReplicas := d.Replicated || max(n.Set.Replicas, n.Set.MinInSync) <= 1
		ignoresSync := d.Durability == "memory" && n.asksForSync()
		if hasReplicas && !ignoresSync && fits(d, n.settingsOn(d)) == nil {
			n.Storage = usual
		}
	}
	n.Storage = cmp.Or(n.Storage, catalog.DefaultStore)
	d, err := b.plugins.describeStore(ctx, n.Storage)
	if err != nil {
		return d, err
	}
	n.Set = n.settingsOn(d)
	if err := b.tiering.CheckStore(); err != nil && n.Set.Tier.IsOn {
		return d, err
	}
	return d, nil
}

// asksForSync reports whether the client has chosen to have the records synced to a disk.
func (n *NewTopic) asksForSync() bool {
	return slices.Contains(n.Given, "sync") && n.Set.Sync != setting.SyncNever
}

// settingsOn returns the settings with those defaults that a store supports.
func (n *NewTopic) settingsOn(d storage.Description) setting.Topic {
	if n.isCopy() {
		return n.Set
	}
	supported := n.defaults
	if !d.Compacts {
		supported = supported.Without("cleanup")
	}
	if !tiercatalog.CanTier(d) {
		supported = supported.Without("tier")
	}
	if d.Streams {
		supported = supported.Without("sync")
	}
	return supported.Fill(n.Set, n.Given)
}

// defaultReplicas returns the replicas of a topic that names none, and can have at most so many.
func (pv *provisioner) defaultReplicas(d storage.Description, n *NewTopic, most int) (int, error) {
	wanted := n.defaults.Replicas()
	_, joined := pv.peers.State()
	switch {
	case wanted == 0:
		return DefaultReplicas(most), nil
	case wanted > most && joined && d.Replicated && n.isPlain():
		return 0, setting.TooManyDefaultReplicas(wanted, most)
	}
	return min(max(wanted, n.Set.MinInSync), most), nil
}

// examineDefaults reports a default of replicas for which the cluster is too small.
func (hc *HealthCheck) examineDefaults(f *findings, state ClusterState) {
	wanted := hc.creation().Defaults.Replicas()
	brokers := max(countStaying(state.Members), 1)
	if wanted <= brokers || state.Forming != nil {
		return
	}
	refusal := setting.TooManyDefaultReplicas(wanted, brokers)
	f.add(problemDefaults, true, []string{"new topics are refused: " + refusal.What}, refusal.Hint)
}
