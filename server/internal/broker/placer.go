package broker

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/setting"
)

// placer chooses the brokers of new partitions.
type placer struct {
	replicas int
	leader   int32           // of all partitions; catalog.NoBroker: they are spread
	running  map[int32]int64 // the incarnations of the brokers that can be reached
	loads    catalog.Loads   // of these
	down     catalog.Loads   // of the others
}

func (b *Broker) newPlacer(ctx context.Context, store metadata.Store, meta *catalog.Topic, failed []int32) (*placer, error) {
	set, err := setting.Parse(meta.Settings)
	if err != nil {
		return nil, err
	}
	if err := b.opt.Cluster.View().Unreachable; err != nil {
		return nil, errcode.Wrap(errcode.StorageUnavailable, err, err.Error(), "use another broker")
	}
	self := b.opt.Cluster.Self()
	p := &placer{replicas: set.Replicas, leader: catalog.NoBroker, running: b.reachable()}
	p.running[self.Broker] = self.Incarnation
	for _, id := range failed {
		delete(p.running, id)
	}
	if len(p.running) == 0 {
		return nil, errors.New("no broker can create directories")
	}
	if meta.Adopt || isInternal(meta.Name) && !slices.Contains(failed, self.Broker) { // the directories are here; the first broker that needs an internal topic leads it
		p.leader = self.Broker
	}
	if meta.Adopt { // further replicas are added later, because they are not in sync from the start
		p.replicas = 1
	}
	p.loads = b.opt.Cluster.Replicas().Loads(slices.Collect(maps.Keys(p.running)))
	if p.replicas <= len(p.running) {
		return p, nil
	}
	all, err := catalog.Brokers(ctx, store)
	var down []int32
	for _, one := range all {
		if _, runs := p.running[one.ID]; !runs {
			down = append(down, one.ID)
		}
	}
	p.down = b.opt.Cluster.Replicas().Loads(down)
	return p, err
}

// accepts reports whether an assignment from an earlier attempt can stay.
func (p *placer) accepts(a catalog.Assignment) bool {
	return len(a.Replicas) == p.replicas && !slices.ContainsFunc(a.ISR, func(one catalog.InSync) bool { return p.running[one.Broker] == 0 })
}

// place returns the assignment of one more partition. Brokers that are down get a replica only if too few run.
func (p *placer) place() catalog.Assignment {
	leader := p.leader
	if leader == catalog.NoBroker {
		leader = p.loads.Leader()
	}
	a := catalog.Alone(leader, 0, p.running[leader])
	for _, id := range p.loads.Followers(a.Replicas, p.replicas-1) {
		a.Replicas, a.ISR = append(a.Replicas, id), append(a.ISR, catalog.InSync{Broker: id, Incarnation: p.running[id]})
	}
	a.Replicas = append(a.Replicas, p.down.Followers(a.Replicas, p.replicas-len(a.Replicas))...)
	return a
}
