package streams

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// ServerName returns the name by which NATS clients and monitoring tools know a broker.
func ServerName(id int32) string { return fmt.Sprintf("trunkline-%d", id) }

// ClusterInfo names the broker that leads a stream, a consumer or the cluster. Monitoring tools count only the numbers
// of the leader, and take every server for the leader if there is no ClusterInfo.
type ClusterInfo struct {
	Name     string     `json:"name"`
	Group    string     `json:"raft_group,omitempty"` // only in JSZ
	Leader   string     `json:"leader,omitempty"`     // empty: there is none
	Replicas []PeerInfo `json:"replicas,omitempty"`   // the followers of a stream
}

// PeerInfo describes a follower.
type PeerInfo struct {
	Name    string        `json:"name"`
	Current bool          `json:"current"`
	Offline bool          `json:"offline,omitempty"`
	Active  time.Duration `json:"active"` // since the leader's last contact with it; 0: unknown
	Lag     int64         `json:"lag,omitempty"`
}

// clusterOf names the leader of a stream's first partition, or returns nil if there is no cluster. The replicas are those
// of the first partition that lacks one, so that the checks of NATS tools cover all partitions.
func (s *Service) clusterOf(ctx context.Context, t *broker.Topic) *ClusterInfo {
	leader, _ := t.Leader(0)
	info := s.role.ledBy(leader)
	if info == nil {
		return nil
	}
	shown := 0
	for id := range int(t.Meta.Partitions) {
		if len(t.Lagging(id)) > 0 {
			shown = id
			break
		}
	}
	info.Replicas = s.role.followersOf(ctx, t, shown)
	return info
}

// followersOf describes the followers of a partition.
func (r *Role) followersOf(ctx context.Context, t *broker.Topic, partition int) (all []PeerInfo) {
	a, ok := t.Assignment(partition)
	if !ok || len(a.Replicas) < 2 {
		return nil
	}
	peers := r.opt.Broker.Peers()
	followers := peers.Followers(ctx, a.Leader, catalog.PartID{TopicID: t.Meta.ID, Partition: partition})
	state, _ := peers.State()
	for _, id := range a.Replicas {
		if id == a.Leader {
			continue
		}
		f := followers[id]
		if f.Silence == 0 { // the leader is new, or has not answered
			f.IsCurrent = slices.Contains(a.InSyncBrokers(), id)
		}
		isUp := slices.ContainsFunc(state.Members, func(m broker.Member) bool { return m.ID == id && m.Runs() })
		all = append(all, PeerInfo{Name: ServerName(id), Current: f.IsCurrent && isUp, Offline: !isUp, Active: f.Silence, Lag: f.Lag})
	}
	return all
}

// ledBy returns the ClusterInfo with a leader, or nil if there is no cluster.
func (r *Role) ledBy(id int32) *ClusterInfo {
	if !r.opt.Broker.InCluster() {
		return nil
	}
	info := &ClusterInfo{Name: r.opt.Broker.Data().ClusterID}
	if id != catalog.NoBroker {
		info.Leader = ServerName(id)
	}
	return info
}

// MetaCluster describes the brokers as NATS describes the servers that store its metadata.
type MetaCluster struct {
	ClusterInfo
	Size   int `json:"cluster_size,omitempty"`
	Quorum int `json:"quorum_needed,omitempty"` // voters needed for a majority; 0: the metadata store is external
}

// MetaCluster returns nil if there is no cluster. The leader is the controller, but there is none while the controller
// or the metadata store cannot be reached. As in NATS, a broker lists the others only if no other broker is the leader.
func (r *Role) MetaCluster() *MetaCluster {
	b := r.opt.Broker
	state, joined := b.Peers().State()
	if !joined {
		return nil
	}
	leader := state.Controller
	if state.Away != nil || !b.Peers().Reaches(leader) {
		leader = catalog.NoBroker
	}
	meta := &MetaCluster{ClusterInfo: *r.ledBy(leader), Size: len(state.Members)}
	if votes := slices.DeleteFunc(slices.Clone(state.Voters), func(v metadata.Voter) bool { return v.Joining }); len(votes) > 0 {
		meta.Quorum = len(votes)/2 + 1
	}
	if leader == b.ID() || leader == catalog.NoBroker {
		meta.Replicas = r.otherBrokers()
	}
	return meta
}

// otherBrokers describes the other brokers. A broker is current if it runs, its vote counts, and its replicas are in sync.
// The list includes this broker while it is not current, because NATS has no other place for a leader that lags.
func (r *Role) otherBrokers() (all []PeerInfo) {
	b := r.opt.Broker
	state, _ := b.Peers().State()
	traffic := b.Peers().Traffic()
	isBehind := make(map[int32]bool)
	for _, v := range state.Voters {
		isBehind[v.Broker] = !v.Running && !v.Joining
	}
	for _, m := range state.Members {
		isBehind[m.ID] = isBehind[m.ID] || r.hasLaggingReplica(m.ID)
		if m.ID == b.ID() && !isBehind[m.ID] {
			continue
		}
		one := PeerInfo{Name: ServerName(m.ID), Current: m.Runs() && !isBehind[m.ID], Offline: !m.Runs()}
		if seen := cmp.Or(traffic[m.ID].LastReceived, m.Absent); !seen.IsZero() {
			one.Active = time.Since(seen)
		}
		all = append(all, one)
	}
	return all
}
