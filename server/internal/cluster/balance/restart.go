package balance

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/slowdisk"
)

// RestartCheck says whether all partitions keep accepting publishes, and the voters their majority, if a broker stops now.
// With recalls, it first recalls the brokers with slow disks, without which the check cannot pass.
func (b *Balancer) RestartCheck(ctx context.Context, r request.RestartCheck, recalls bool) (answer.RestartCheck, error) {
	ctx, cancel := context.WithTimeout(ctx, planTime/2) // an HTTP probe has five seconds
	defer cancel()
	if away := b.cluster.ClusterState().Away; away != nil {
		reason := "without the metadata store no leader can change, and no broker can start: " + errcode.Clean(away.Error())
		return answer.RestartCheck{Broker: r.Broker, Reason: reason, Partitions: []answer.Obstacle{}}, nil
	}
	isRecalling := recalls && !b.disks.Recall(ctx, r.Broker, planTime/4)
	s, err := b.freshSnapshot(ctx, true)
	if err != nil {
		return answer.RestartCheck{}, err
	}
	if s.isRemoved(r.Broker) {
		return answer.RestartCheck{}, errNoBroker(r.Broker)
	}
	lagging := make(map[catalog.PartID][]int32)
	for _, lag := range b.broker.Health().Cluster(ctx).Lagging {
		lagging[lag.PartID] = lag.Brokers
	}
	check := s.restartCheck(r, lagging)
	if check.Count > 0 && isRecalling {
		check.Reason += "; a broker with a slow disk is still returning to the in-sync replicas"
	}
	switch {
	case !slowdisk.IsOtherSlow(b.cluster.ClusterState().Members, r.Broker):
	case recalls:
		check.Warning = "each check brings a broker with a slow disk back into the in-sync replicas for a minute, which slows publishes"
	case check.Count > 0:
		check.Warning = "a broker has a slow disk, and only the check of a user with alter on cluster brings it back into the in-sync replicas"
		check.Reason += "; " + check.Warning
	}
	return check, nil
}

func (s *snapshot) restartCheck(r request.RestartCheck, lagging map[catalog.PartID][]int32) answer.RestartCheck {
	check := answer.RestartCheck{Broker: r.Broker, Partitions: []answer.Obstacle{}}
	for i := range s.parts {
		p := &s.parts[i]
		others := slices.DeleteFunc(s.current(p), func(id int32) bool { return id == r.Broker || slices.Contains(lagging[p.id], id) })
		need := p.State().MinInSync(p.minInSync)
		noSpare := len(p.to) <= p.minInSync && slices.Contains(p.to, r.Broker) // also if a move may end before the stop
		if (!slices.Contains(p.Replicas, r.Broker) || len(others) >= need) && (!noSpare || p.Target == nil || r.AllowOffline) {
			continue
		}
		reason := fmt.Sprintf("it needs %d of its other replicas in sync, and has %d", need, len(others))
		if noSpare {
			if r.AllowOffline && len(others) >= len(p.to)-1 {
				continue
			}
			check.Lasting = check.Lasting || !r.AllowOffline
			reason = fmt.Sprintf("it has no replica to spare, with replicas=%d and min.insync=%d", len(p.to), p.minInSync)
		}
		if check.Count++; len(check.Partitions) < listedMax {
			check.Partitions = append(check.Partitions, answer.Obstacle{Topic: p.topic, Partition: partition.ID(p.id.Partition), Reason: reason})
		}
		if check.Count == 1 {
			check.Reason = fmt.Sprintf("%s would refuse publishes: %s", p, reason)
		}
	}
	if check.Safe = check.Count == 0; check.Count > 1 {
		check.Reason += fmt.Sprintf(" (and %d more)", check.Count-1)
	}
	s.checkVotesForRestart(r, &check)
	return check
}
