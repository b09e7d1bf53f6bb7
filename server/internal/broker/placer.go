package broker

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
)

// placer chooses the brokers of new partitions.
type placer struct {
	replicas int
	leader   int32           // of all partitions; catalog.NoBroker: they are spread
	running  map[int32]int64 // the incarnations of the brokers that can be reached
	active   []int32         // those of them that are not being drained
	lacking  []int32         // the brokers without the topic's store or object storage; they are not active
	brokers  []placement.Broker
	existing []placement.Partition
}

func (pv *provisioner) newPlacer(ctx context.Context, store metadata.Store, meta *catalog.Topic, failed []int32) (*placer, error) {
	set, err := setting.Parse(meta.Settings)
	if err != nil {
		return nil, err
	}
	if err := pv.peers.cluster.ClusterState().Unreachable; err != nil {
		return nil, errcode.Wrap(errcode.StorageUnavailable, err, err.Error(), "use another broker")
	}
	self := pv.peers.cluster.Self()
	p := &placer{replicas: set.Replicas, leader: catalog.NoBroker, running: pv.peers.reachable()}
	p.running[self.Broker] = self.Incarnation
	for _, id := range failed {
		delete(p.running, id)
	}
	if len(p.running) == 0 {
		return nil, errors.New("no broker can create directories")
	}
	// The directories of an adopted topic are here. The broker that needs a single internal partition leads it.
	isSingleInternal := isInternal(meta.Name) && meta.Partitions == 1 && meta.Grow == nil
	if meta.Adopt || isSingleInternal && !slices.Contains(failed, self.Broker) {
		p.leader = self.Broker
	}
	if meta.Adopt { // further replicas are added later, because they are not in sync from the start
		p.replicas = 1
	}
	roster, err := catalog.ReadRoster(ctx, store) // ClusterState lacks it during the start, and lags after a join or a drain
	if err != nil {
		return nil, err
	}
	lacking, down, err := pv.plugins.lackingStore(ctx, roster, meta.Store())
	if err != nil {
		return nil, err
	}
	p.lacking = append(lacking, down...)
	if set.Tier.IsOn {
		p.lacking = append(p.lacking, WithoutTier(pv.peers.cluster.ClusterState().Members)...)
	}
	seen := pv.peers.cluster.Brokers()
	for _, one := range roster {
		next := placement.Broker{ID: one.ID, Rack: one.Rack}
		next.Full = slices.ContainsFunc(seen, func(s placement.Broker) bool { return s.ID == one.ID && s.Full })
		next.Slow = slices.ContainsFunc(seen, func(s placement.Broker) bool { return s.ID == one.ID && s.Slow })
		switch {
		case one.IsLeaving():
			next.State = placement.Leaving
		case p.running[one.ID] == 0:
			next.State = placement.Away
		case !slices.Contains(p.lacking, one.ID):
			p.active = append(p.active, one.ID)
		}
		p.brokers = append(p.brokers, next)
	}
	if meta.Adopt { // also on a broker that is being drained
		p.brokers = []placement.Broker{{ID: self.Broker}}
		p.active = []int32{self.Broker}
	}
	if len(p.active) == 0 && len(p.lacking) > 0 {
		return nil, errcode.New(errcode.StorageUnavailable, "no broker that runs and is not being drained has the store "+meta.Store(),
			"install it on one; trunkline plugin ls shows where it is; a tiered topic also needs tier.url there")
	}
	if len(p.active) == 0 {
		return nil, errcode.New(errcode.StorageUnavailable, "all brokers that run are being drained", "start another broker, or use trunkline cluster undrain")
	}
	return p, nil
}

// unserved counts the partitions of the topics that this broker is creating. Otherwise concurrent creations would all
// choose the same brokers.
type unserved struct {
	mu     sync.Mutex
	census placement.Census
}

func (u *unserved) forget(topicID string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.census.Remove(topicID)
}

// place calls placer.place with all partitions that exist or are being created.
func (pv *provisioner) place(p *placer, meta *catalog.Topic, parts []catalog.Assignment) (placed []int) {
	u := &pv.unserved
	u.mu.Lock()
	defer u.mu.Unlock()
	u.census.Remove(meta.ID) // an earlier attempt
	p.existing = append(pv.peers.cluster.Replicas().Partitions(meta.ID), u.census.Fixed(meta.ID)...)
	placed = p.place(meta.ID, parts)
	if meta.State == catalog.Creating {
		for i, a := range parts {
			u.census.Set(meta.ID, i, a.Replicas)
		}
	}
	return placed
}

// accepts reports whether an assignment from an earlier attempt can stay.
func (p *placer) accepts(a catalog.Assignment) bool {
	return len(a.Replicas) == p.replicas && !slices.ContainsFunc(a.ISR, func(one catalog.InSync) bool { return !slices.Contains(p.active, one.Broker) })
}

// place replaces the assignments of a topic's new partitions that it does not accept, and returns their indexes. Brokers
// that are down get a replica only if too few run.
func (p *placer) place(topicID string, parts []catalog.Assignment) (placed []int) {
	all := p.existing
	for i, a := range parts {
		next := placement.Partition{Topic: topicID, Wanted: p.replicas, Barred: p.lacking}
		if p.accepts(a) {
			next.Replicas = a.Replicas
			next.Fixed = true
		} else {
			placed = append(placed, i)
			if slices.Contains(p.active, p.leader) && len(p.active) > p.replicas {
				next.Replicas = []int32{p.leader} // with fewer brokers, it gets a replica anyway
			}
		}
		all = append(all, next)
	}
	moves, _ := placement.Plan(p.brokers, all, placement.Repair) // missing replicas are added when there are brokers for them
	for _, m := range moves {
		all[m.Partition].Replicas = m.To
	}
	for _, i := range placed {
		replicas := all[len(p.existing)+i].Replicas
		if at := slices.Index(replicas, p.leader); at > 0 {
			replicas[0], replicas[at] = replicas[at], replicas[0]
		}
		a := catalog.Alone(replicas[0], 0, p.running[replicas[0]])
		for _, id := range replicas[1:] {
			if slices.Contains(p.active, id) {
				a.ISR = append(a.ISR, catalog.InSync{Broker: id, Incarnation: p.running[id]})
			}
		}
		a.Replicas = replicas
		a.Version = parts[i].Version
		parts[i] = a
	}
	return placed
}
