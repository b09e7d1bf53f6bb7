package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/placement"
)

// ErrAssignment is the cause of the refusal of replicas that a client has chosen.
var ErrAssignment = errors.New("invalid assignment of replicas")

// ChosenReplicas has the brokers that a client has chosen for each new partition, with the preferred leader first. If it
// is empty, the cluster chooses them. A server without a cluster ignores it.
type ChosenReplicas [][]int32

func badAssignment(hint, format string, args ...any) *errcode.Error {
	return errcode.Wrap(errcode.BadSetting, ErrAssignment, fmt.Sprintf(format, args...), hint)
}

// CheckCounts returns an error unless the choice is empty, or has so many partitions with so many different brokers each.
func (c ChosenReplicas) CheckCounts(partitions int32, replicas int) *errcode.Error {
	if len(c) > 0 && len(c) != int(partitions) {
		return badAssignment("assign each new partition", "the assignment has %d partitions, and %d are new", len(c), partitions)
	}
	for _, ids := range c {
		if len(ids) == 0 || len(slices.Compact(slices.Sorted(slices.Values(ids)))) < len(ids) {
			return badAssignment("name each broker once", "the replicas of a partition are empty, or repeat a broker")
		}
		if len(ids) != replicas {
			return badAssignment("name as many brokers for each partition", "the topic has %d replicas, and %d brokers are named", replicas, len(ids))
		}
	}
	return nil
}

// addTo notes the choice in the metadata of a topic that is getting partitions, where provisioner.assign finds it.
func (c ChosenReplicas) addTo(meta *catalog.Topic) {
	if len(c) == 0 {
		return
	}
	first, _ := newPartitions(meta)
	meta.Parts = slices.Clone(meta.Parts[:first])
	for _, ids := range c {
		meta.Parts = append(meta.Parts, catalog.Assignment{Replicas: ids, IsChosen: true})
	}
}

// checkChosen returns an error if some chosen brokers cannot have the new partitions of a topic.
func (pv *provisioner) checkChosen(ctx context.Context, store metadata.Store, meta *catalog.Topic, chosen ChosenReplicas) error {
	if len(chosen) == 0 || !pv.peers.inCluster() {
		return nil
	}
	p, err := pv.newPlacer(ctx, store, meta, nil)
	if err != nil {
		return err
	}
	for _, ids := range chosen {
		if _, err := p.placeAt(ids); err != nil {
			return err
		}
	}
	return nil
}

// placeAt returns the assignment of a new partition with chosen replicas. The first one that runs leads it. Those that
// are down catch up when they return.
func (p *placer) placeAt(replicas []int32) (catalog.Assignment, *errcode.Error) {
	var inSync []catalog.InSync
	for _, id := range replicas {
		i := slices.IndexFunc(p.brokers, func(b placement.Broker) bool { return b.ID == id })
		switch {
		case i < 0:
			return catalog.Assignment{}, badAssignment("trunkline cluster info lists the brokers", "the cluster has no broker %d", id)
		case p.brokers[i].State == placement.Leaving:
			return catalog.Assignment{}, badAssignment("name another broker", "broker %d is drained or removed", id)
		case slices.Contains(p.lacking, id):
			return catalog.Assignment{}, badAssignment("name another broker", "broker %d does not offer the topic's store or object storage", id)
		case slices.Contains(p.active, id):
			inSync = append(inSync, catalog.InSync{Broker: id, Incarnation: p.running[id]})
		}
	}
	if len(inSync) == 0 {
		return catalog.Assignment{}, badAssignment("start one of them, or name other brokers", "the brokers %v are all down", replicas)
	}
	a := catalog.Alone(inSync[0].Broker, 0, inSync[0].Incarnation)
	a.ISR = inSync
	a.Replicas = replicas
	a.IsChosen = true
	return a, nil
}
