package streams

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// ServerName returns the name by which NATS clients and monitoring tools know a broker.
func ServerName(id int32) string { return fmt.Sprintf("trunkline-%d", id) }

// ClusterInfo names the broker that leads a stream, a consumer or the cluster. Monitoring tools count only the numbers
// of the leader, and take every server for the leader if there is no ClusterInfo.
type ClusterInfo struct {
	Name     string     `json:"name"`
	Leader   string     `json:"leader,omitempty"`   // empty: there is none
	Replicas []PeerInfo `json:"replicas,omitempty"` // the followers of a stream
}

// PeerInfo describes a follower.
type PeerInfo struct {
	Name    string        `json:"name"`
	Current bool          `json:"current"`
	Offline bool          `json:"offline,omitempty"`
	Active  time.Duration `json:"active"` // since the leader's last contact with it; 0: unknown
	Lag     int64         `json:"lag,omitempty"`
}

// clusterOf describes the replicas of a stream's first partition, or returns nil if there is no cluster.
func (s *Service) clusterOf(ctx context.Context, t *broker.Topic) *ClusterInfo {
	leader, _ := t.Leader(0)
	info := s.role.ledBy(leader)
	a, ok := t.Assignment(0)
	if info == nil || !ok || len(a.Replicas) < 2 {
		return info
	}
	followers := s.broker.Peers().Followers(ctx, leader, catalog.PartID{TopicID: t.Meta.ID})
	state, _ := s.broker.Peers().State()
	for _, id := range a.Replicas {
		if id == leader {
			continue
		}
		f := followers[id]
		if f.Silence == 0 { // the leader is new, or has not answered
			f.IsCurrent = slices.Contains(a.InSyncBrokers(), id)
		}
		isUp := slices.ContainsFunc(state.Members, func(m broker.Member) bool { return m.ID == id && m.Registered && m.Down == nil })
		info.Replicas = append(info.Replicas, PeerInfo{Name: ServerName(id), Current: f.IsCurrent && isUp, Offline: !isUp, Active: f.Silence, Lag: f.Lag})
	}
	return info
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

// Controller names the controller, or returns nil if there is no cluster.
func (r *Role) Controller() *ClusterInfo {
	state, _ := r.opt.Broker.Peers().State()
	return r.ledBy(state.Controller)
}
