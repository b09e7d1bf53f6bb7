package replication

import (
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// Followers describes the followers of a partition, or returns nil unless this broker leads it.
func (m *Manager) Followers(id catalog.PartID) (all map[int32]replica.FollowerStatus) {
	p := m.part(id)
	if p == nil {
		return nil
	}
	if d := p.active.Load(); d != nil {
		start := d.log.LogStart()
		d.replica.Inspect(func(r *replica.Replica) { all = r.Followers(start, time.Now()) })
	}
	return all
}
