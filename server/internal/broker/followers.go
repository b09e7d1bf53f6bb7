package broker

import (
	"context"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// Followers asks the leader of a partition about its followers. It returns nil if the leader does not respond.
func (ps *Peers) Followers(ctx context.Context, leader int32, id catalog.PartID) map[int32]replica.FollowerStatus {
	if leader == ps.id() {
		return ps.cluster.Replicas().Followers(id)
	}
	all, _ := AskBroker(ctx, ps, callFollowers, leader, id)
	return all
}
