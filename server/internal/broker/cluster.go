package broker

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/metacopy"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
)

// Members are the brokers of a cluster.
type Members interface {
	// Joined reports whether the metadata store is shared with other brokers.
	Joined() bool
	// Self returns this broker.
	Self() catalog.BrokerIncarnation
	// Running returns the ids of the other brokers that run. listed is false until they are known, after a start.
	Running() (others []int32, listed bool)
	// AddressOf returns where clients reach a broker that runs, or "".
	AddressOf(broker int32) string
	// ClusterState returns what is known of all brokers.
	ClusterState() ClusterState
	// Brokers returns the brokers for the planner. Those that are down are away, however long that has lasted.
	Brokers() []placement.Broker
	// Announce returns when the broker's entry lists its present plugins, or after a short time.
	Announce(ctx context.Context)
	// Secret returns the secret that all brokers share.
	Secret() []byte
}

// Cluster is what a broker needs of the others. It is safe for concurrent use.
type Cluster interface {
	Members
	call.Sender
	// Log returns the log of a partition that another broker leads.
	Log(p storage.Partition, leader int32) commitlog.Remote
	// Replicas returns the manager of the partitions that have several replicas.
	Replicas() *replication.Manager
	// Copies returns the saver of this broker's copy of the metadata.
	Copies() *metacopy.Saver
	// StoredSecret returns the random secret in the metadata, which never changes. Without one it returns Secret.
	StoredSecret() []byte
}

// ClusterState is a cluster as one of its brokers sees it.
type ClusterState struct {
	Controller  int32    // catalog.NoBroker: none is known
	Level       int      // of the cluster
	Store       string   // names the metadata store, such as "ZooKeeper"
	Away        error    // why the metadata store cannot be changed, or nil
	Unreachable error    // why no other broker connects to this one, or nil
	Lost        bool     // Away is because the store is empty, older or of another cluster
	Members     []Member // without the removed ones
	Stalled     []string // describes the moves that need an operator; only at the controller
}

// Member is a broker of a cluster.
type Member struct {
	catalog.LiveBroker
	Registered bool      // it is in the list of running brokers
	Down       error     // why this broker cannot reach it, or nil
	Absent     time.Time // since when this broker has not seen it registered; zero: it is
	Rack       string
	Draining   bool
}

// Runs reports whether the broker is registered and can be reached.
func (m Member) Runs() bool { return m.Registered && m.Down == nil }

// Placement returns the broker for the planner.
func (m Member) Placement() placement.Broker {
	b := placement.Broker{ID: m.ID, Rack: m.Rack, Full: m.Full}
	if m.Draining {
		b.State = placement.Leaving
	} else if !m.Runs() {
		b.State = placement.Away
	}
	return b
}

// ClusterState returns the cluster, or false if the broker is alone.
func (b *Broker) ClusterState() (ClusterState, bool) {
	if b.opt.Cluster == nil {
		return ClusterState{}, false
	}
	return b.opt.Cluster.ClusterState(), true
}

// idempotenceLevel is the level of a cluster from which all leaders check sequence numbers.
const idempotenceLevel = 2

// CheckIdempotence returns an error if some broker of the cluster would store a producer's batch twice.
func (b *Broker) CheckIdempotence() *errcode.Error {
	if b.idempotent.Load() { // the level never falls
		return nil
	}
	if v, joined := b.ClusterState(); joined && v.Level < idempotenceLevel {
		return errcode.New(errcode.NotSupported, fmt.Sprintf("idempotent producers need a cluster of level %d, and this one has level %d", idempotenceLevel, v.Level),
			"update all brokers, or send batches with producer id -1")
	}
	b.idempotent.Store(true)
	return nil
}

// AddressOf returns where clients reach another broker of the cluster, or "" if it does not run.
func (b *Broker) AddressOf(broker int32) string { return b.opt.Cluster.AddressOf(broker) }

// Sender returns the way to the other brokers, for call.Call.Ask. There must be a cluster.
func (b *Broker) Sender() call.Sender { return b.opt.Cluster }

// isSole reports whether this broker has the only replica of a partition.
func (b *Broker) isSole(meta *catalog.Topic, id int) bool {
	return meta.Parts == nil || id < len(meta.Parts) && !meta.Parts[id].IsReplicated() && meta.Parts[id].Leader == b.ID()
}

// InCluster reports whether there may be other brokers.
func (b *Broker) InCluster() bool { return b.opt.Cluster != nil }

// ID returns the number of this broker in its cluster, or catalog.NoBroker.
func (b *Broker) ID() int32 {
	if b.opt.Cluster == nil {
		return catalog.NoBroker
	}
	return b.opt.Cluster.Self().Broker
}

// ByID returns the topic with an id, or nil. It may be one of the broker's own.
func (b *Broker) ByID(topicID string) *Topic {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if state := b.ids[topicID]; state != nil {
		return state.newest.Load()
	}
	return nil
}

// OpenPartition returns a partition for the request of another broker, or nil if it is not open.
func (b *Broker) OpenPartition(topicID string, id partition.ID) *commitlog.Partition {
	t := b.ByID(topicID)
	if t == nil || int(id) >= len(t.partitions) {
		return nil
	}
	return t.at(int(id))
}

// awaitPartition returns a topic that has a certain partition. Another broker may know it before this one, which then
// follows soon. After applyTime, or when ctx ends, it returns nil.
func (b *Broker) awaitPartition(ctx context.Context, topicID string, id partition.ID) *Topic {
	var late <-chan time.Time
	for {
		_, _, changed, _ := b.ChangedTopics(0)
		if t := b.ByID(topicID); t != nil && int(id) < len(t.partitions) {
			return t
		}
		if late == nil {
			timer := time.NewTimer(applyTime)
			defer timer.Stop()
			late = timer.C
		}
		select {
		case <-changed:
		case <-late:
			return nil
		case <-ctx.Done():
			return nil
		case <-b.changes.over:
			return nil
		}
	}
}

// OwnPartition is like OpenPartition, but waits until the partition is open, or ctx ends. The partition itself refuses
// the request if this broker does not lead it.
func (b *Broker) OwnPartition(ctx context.Context, topicID string, id partition.ID) (*commitlog.Partition, *errcode.Error) {
	t := b.awaitPartition(ctx, topicID, id)
	if t == nil {
		return nil, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("broker %d does not know the partition yet, or it was deleted", b.opt.Cluster.Self().Broker), "try again")
	}
	if l := t.lazyAt(int(id)); l != nil {
		return l.get(ctx)
	}
	return t.partitions[id], t.faults[id]
}

// Refreshable returns the partitions that other brokers lead or replicate.
func (t *Topic) Refreshable() (all []*commitlog.Partition) {
	for p := range t.open() {
		if p.NeedsRefresh() {
			all = append(all, p)
		}
	}
	return all
}

// openRemote opens the partitions of t from first on that other brokers can lead. The replication opens the logs
// that this broker has of them.
func (b *Broker) openRemote(t *Topic, first int) {
	durable := "disk" // only stores on disk have replicas
	if t.Meta.IsInMemory() {
		durable = "memory"
	}
	for i := first; i < len(t.partitions); i++ {
		if !b.isSole(&t.Meta, i) {
			name := t.name(i)
			t.partitions[i] = commitlog.OpenRemote(name, b.opt.Cluster.Log(name, t.Meta.Parts[i].Leader), commitlog.Options{
				PublishTimeout: b.opt.PublishTimeout, Set: partitionSettings(t), Logger: b.log, Snapshots: b.opt.Snapshots, Progress: b.opt.Progress,
				Removals: b.opt.Removals, KeepLimits: b.RetentionPaused, Budget: b.opt.Budget,
				Durable: durable, Observe: b.opt.ObserveWrite,
			})
		}
	}
}

// addLeaders completes a topic of a cluster with the leaders and epochs of its partitions.
func (b *Broker) addLeaders(meta *catalog.Topic, parts []catalog.Assignment) error {
	if len(parts) < int(meta.Partitions) {
		return fmt.Errorf("only %d of the %d partitions of topic %s have a broker", len(parts), meta.Partitions, meta.Name)
	}
	meta.Parts = parts
	for i := range parts {
		if i < len(meta.Epochs) {
			meta.Epochs[i] = parts[i].Epoch
		}
	}
	return nil
}

// topicMeta reads the current metadata of a topic.
func (b *Broker) topicMeta(ctx context.Context, store metadata.Store, name string) (catalog.Topic, error) {
	meta, err := catalog.Get(ctx, store, name)
	if err != nil || b.opt.Cluster == nil {
		return meta, err
	}
	parts, err := catalog.Parts(ctx, store, meta.ID)
	if err == nil {
		err = b.addLeaders(&meta, parts)
	}
	return meta, err
}

// reachable returns the incarnations of the other brokers that can be reached. The list of those that run is too old
// for some seconds after a crash.
func (b *Broker) reachable() map[int32]int64 {
	others := make(map[int32]int64)
	self := b.opt.Cluster.Self().Broker
	for _, m := range b.opt.Cluster.ClusterState().Members {
		if m.Registered && m.Down == nil && m.ID != self {
			others[m.ID] = m.Incarnation
		}
	}
	return others
}

// applyTime limits the wait for other brokers after a change. They apply it anyway when they see it in the metadata.
const applyTime = 2 * time.Second

// settle returns when the other brokers have applied a change of a topic, so that the next request can go to any of
// them, and when all copies of the metadata have it. A broker that does not answer follows later.
func (b *Broker) settle(ctx context.Context, topic string) {
	if b.opt.Cluster == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), metadataTimeout)
	defer cancel()
	short, cancelShort := context.WithTimeout(ctx, applyTime)
	defer cancelShort()
	var waits sync.WaitGroup
	for id := range b.reachable() {
		waits.Go(func() {
			if _, err := callApply.Ask(short, b.opt.Cluster, id, topicArgs{topic}); err != nil {
				b.log.Debug("a broker has not applied a change yet", "topic", topic, "broker", id, "err", err)
			}
		})
	}
	_ = b.opt.Cluster.Copies().Save(ctx) // it is retried
	waits.Wait()
}
