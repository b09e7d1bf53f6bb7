package broker

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// askTime limits the wait for the answers of all other brokers.
const askTime = time.Second

// askOthers returns the results of a call, by the other brokers that answer in time. Earlier versions may refuse it.
func askOthers[A, R any](ctx context.Context, b *Broker, c call.Call[A, R], args A) map[int32]R {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	state, _ := b.ClusterState()
	all := make(map[int32]R)
	var mu sync.Mutex
	var asks sync.WaitGroup
	for _, m := range state.Members {
		if m.ID == b.ID() || m.Down != nil {
			continue
		}
		asks.Go(func() {
			result, err := c.Ask(ctx, b.opt.Cluster, m.ID, args)
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				all[m.ID] = result
			}
		})
	}
	asks.Wait()
	return all
}

// Usage is what one broker has on its disk.
type Usage struct {
	Room int64              `json:"room"` // bytes that moves may add; see datadir.Dir.Room
	Logs map[string][]int64 `json:"logs"` // bytes by topic id and partition
	// Faults says by address why partitions that the broker leads cannot be copied.
	Faults map[string]string `json:"faults,omitempty"`
}

// Bytes returns the size of the broker's copy of a partition, or 0.
func (u Usage) Bytes(id catalog.PartID) int64 {
	if logs := u.Logs[id.TopicID]; id.Partition < len(logs) {
		return logs[id.Partition]
	}
	return 0
}

func (b *Broker) usage() Usage {
	u := Usage{Room: b.opt.Plugins.Data.Room(), Logs: make(map[string][]int64), Faults: make(map[string]string)}
	for _, t := range b.allTopics() {
		logs := make([]int64, len(t.partitions))
		for i := range logs {
			logs[i] = t.StoredBytes(i)
			if why := b.whyUncopyable(t, partition.ID(i)); why != "" {
				u.Faults[t.name(i).Address()] = why
			}
		}
		u.Logs[t.Meta.ID] = logs
	}
	return u
}

// StoredBytes returns the size of this broker's copy of a partition, if that is open.
func (t *Topic) StoredBytes(id int) int64 {
	switch p := t.at(id); {
	case p != nil && p.IsReplicated():
		return t.state.replicas.Bytes(catalog.PartID{TopicID: t.Meta.ID, Partition: id})
	case p != nil && !p.IsRemote():
		return p.Log().Stats().Bytes
	}
	return 0
}

// Data returns the data directory.
func (b *Broker) Data() *datadir.Dir { return b.opt.Plugins.Data }

// whyUncopyable returns why this broker, as the leader, cannot send a partition to a new replica, or "".
func (b *Broker) whyUncopyable(t *Topic, id partition.ID) string {
	a, _ := t.Assignment(int(id))
	if a.Leader != b.ID() {
		return ""
	}
	if at, found := t.Damage(id); found {
		return fmt.Sprintf("it is damaged at offset %d; trim it beyond that", at)
	}
	p, fault := t.Open(id)
	if p != nil {
		fault = p.Down()
	}
	if fault == nil || len(a.Replicas)-len(a.Adding) > 1 { // then another replica takes over
		return ""
	}
	return fault.What
}

// ClusterUsage returns the Usage of all brokers that answer in time. There must be a cluster.
func (b *Broker) ClusterUsage(ctx context.Context) map[int32]Usage {
	all := askOthers(ctx, b, callUsage, call.NoArgs{})
	all[b.ID()] = b.usage()
	return all
}

// CheckMovable returns why partitions on a store cannot move to other brokers, or nil.
func (b *Broker) CheckMovable(ctx context.Context, store string) error {
	d, err := b.describeStore(ctx, store)
	if err == nil && !d.Replicated {
		err = fmt.Errorf("its store, %s, cannot copy records to other brokers; use trunkline topic copy, and delete the topic", store)
	}
	return err
}
