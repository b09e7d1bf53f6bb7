package replication

import (
	"context"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Yield hands a partition over to another broker, if this one leads it and that one is in sync.
func (m *Manager) Yield(ctx context.Context, id catalog.PartID, broker int32, reason string) {
	p := m.part(id)
	if p == nil {
		return
	}
	d := p.active.Load()
	successor, inSync := p.assignment.Load().Entry(broker)
	if d != nil && d.leads() && inSync {
		d.handOver(ctx, handover{reason: reason, to: successor, drain: drainTime})
	}
}
