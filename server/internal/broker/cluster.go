package broker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/metacopy"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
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
	// ClusterState returns the last known state of all brokers.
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
	// Traffic describes the open connections with other brokers, by broker.
	Traffic() map[int32]peer.Traffic
	// StoredSecret returns the random secret in the metadata, which never changes. Without one it returns Secret.
	StoredSecret() []byte
}

// ClusterState is a cluster as one of its brokers sees it.
type ClusterState struct {
	Controller   int32            // catalog.NoBroker: none is known
	Level        int              // of the cluster
	Store        string           // names the metadata store, such as "ZooKeeper"
	Away         error            // why the metadata store cannot be changed, or nil
	Unreachable  error            // why no other broker connects to this one, or nil
	Forming      error            // why a new cluster creates no topics yet, or nil; it wraps ErrForming
	LacksBrokers bool             // Forming is because too few have joined, and not only because they are still connecting
	CatchingUp   error            // why this broker has not caught up since its start, or nil
	SlowDisk     *SlowDisk        // nil unless the disk of this broker is slow
	Lost         bool             // Away is because the store is empty, older or of another cluster
	Members      []Member         // without the removed ones
	Stalled      []string         // describes the moves that need an operator; only at the controller
	Voters       []metadata.Voter // empty unless the brokers themselves store the metadata; immutable
}

// ErrUnresolved is a cause of ClusterState.Unreachable.
var ErrUnresolved = errors.New("the name does not resolve yet")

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
	b := placement.Broker{ID: m.ID, Rack: m.Rack, Full: m.Full, Slow: m.SlowDisk}
	if m.Draining {
		b.State = placement.Leaving
	} else if !m.Runs() {
		b.State = placement.Away
	}
	return b
}

// OwnPartition is like Table.OpenPartition, but waits until the partition is open, or ctx ends. The partition itself
// refuses the request if this broker does not lead it.
func (b *Broker) OwnPartition(ctx context.Context, topicID string, id partition.ID) (*commitlog.Partition, *errcode.Error) {
	t := b.topics.awaitPartition(ctx, topicID, id)
	if t == nil {
		return nil, errcode.New(errcode.StorageUnavailable,
			fmt.Sprintf("broker %d does not know the partition yet, or it was deleted", b.peers.cluster.Self().Broker), "try again")
	}
	if l := t.lazyAt(int(id)); l != nil {
		return l.get(ctx)
	}
	return t.partitions[id], t.faults[id]
}
