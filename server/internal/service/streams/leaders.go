package streams

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// ServerName returns the name by which NATS clients and monitoring tools know a broker.
func ServerName(id int32) string { return fmt.Sprintf("trunkline-%d", id) }

// ClusterInfo names the broker that leads a stream, a consumer or the cluster. Monitoring tools count only the numbers
// of the leader, and take every server for the leader if there is no ClusterInfo.
type ClusterInfo struct {
	Name   string `json:"name"`
	Leader string `json:"leader,omitempty"` // empty: there is none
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
