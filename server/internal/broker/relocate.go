package broker

import (
	"context"

	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// A partition in memory gets another broker when its own is removed. Otherwise an only replica stays where it is.

// relocated returns the partitions of t whose requests still go to their former broker.
func (t *Topic) relocated() (all []*commitlog.Partition) {
	if !t.Meta.IsInMemory() {
		return nil
	}
	for p := range t.open() {
		remote, isRemote := p.Log().(interface{ Leader() int32 })
		if leader, _ := t.Leader(int(p.Name.ID)); isRemote && remote.Leader() != leader {
			all = append(all, p)
		}
	}
	return all
}

// relocateLocked sends the requests for these partitions to their new broker, or opens them here.
func (b *Broker) relocateLocked(ctx context.Context, t *Topic) {
	for _, p := range t.relocated() {
		a, _ := t.Assignment(int(p.Name.ID))
		if a.Leader != b.ID() {
			p.SetLeader(commitlog.Leader{Broker: a.Leader, Epoch: a.Epoch})
			continue
		}
		engine, err := b.plugins.Engine(ctx, t.Meta.Store())
		if err == nil {
			_, _, err = b.openAs(ctx, engine, t, p.Name, opening{replace: true, epoch: a.Epoch, wait: reopenWait, served: p})
		}
		if err != nil {
			b.log.Error("partition of a removed broker is offline; will retry", "partition", p.Address(), "err", err)
		}
	}
}
