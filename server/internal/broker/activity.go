package broker

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/request/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// Activity describes this broker, and the partitions that it leads. It calls no other process, and opens no log.
func (b *Broker) Activity() answer.Activity {
	own := answer.BrokerActivity{ID: int32(b.opt.Plugins.Data.BrokerID)}
	own.DiskFree, own.DiskSize = b.opt.Plugins.Data.Disk()
	a := answer.Activity{Topics: make(map[string]answer.TopicActivity)}
	for _, t := range b.allTopics() {
		sum, leads := answer.TopicActivity{}, false
		for i := range t.partitions {
			p := t.at(i)
			if p == nil {
				continue
			}
			if _, found := t.Damage(partition.ID(i)); found {
				own.Damaged++
			}
			records, bytes := p.Written()
			sum.WrittenRecords += records
			sum.WrittenBytes += bytes
			stored := t.StoredBytes(i)
			if own.Stored += stored; !p.IsRemote() {
				sum.Records += max(0, int64(p.HighWatermark()-p.Log().LogStart()))
				sum.Bytes, leads = sum.Bytes+stored, true
			}
		}
		if t.Meta.Name != GroupsTopic && (leads || sum.WrittenRecords > 0) {
			a.Topics[t.Meta.Name] = sum
		}
	}
	if b.InCluster() {
		a.Replicas, own.Changes = b.opt.Cluster.Replicas().Behind(), b.opt.Cluster.Replicas().Counts()
	}
	a.Brokers = []answer.BrokerActivity{own}
	return a
}

// Survey makes a call at all other brokers. It returns their answers, and the brokers that are down, have an earlier
// version, or take too long.
func Survey[A, R any](ctx context.Context, b *Broker, c call.Call[A, R], args A) (all []R, unanswered []int32) {
	state, _ := b.ClusterState()
	answers := askOthers(ctx, b, c, args)
	for _, m := range state.Members {
		if one, ok := answers[m.ID]; ok {
			all = append(all, one)
		} else if m.ID != b.ID() {
			unanswered = append(unanswered, m.ID)
		}
	}
	return all, unanswered
}
