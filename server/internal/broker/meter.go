package broker

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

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

// Reads returns how much the broker has read for its readers.
func (b *Broker) Reads() *commitlog.ReadCounts { return b.opener.common.Reads }

// Meter measures the logs of brokers, for operators and for planning moves.
type Meter struct {
	topics *Table
	peers  *Peers
	data   *datadir.Dir
}

func (mt *Meter) usage() Usage {
	u := Usage{Room: mt.data.Room(), Logs: make(map[string][]int64), Faults: make(map[string]string)}
	for _, t := range mt.topics.withInternal() {
		logs := make([]int64, len(t.partitions))
		for i := range logs {
			logs[i] = t.StoredBytes(i)
			if why := mt.whyUncopyable(t, partition.ID(i)); why != "" {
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
		return p.LocalLog().Stats().Bytes
	}
	return 0
}

// whyUncopyable returns why this broker, as the leader, cannot send a partition to a new replica, or "".
func (mt *Meter) whyUncopyable(t *Topic, id partition.ID) string {
	a, _ := t.Assignment(int(id))
	if a.Leader != mt.peers.id() {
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
func (mt *Meter) ClusterUsage(ctx context.Context) map[int32]Usage {
	all := askOthers(ctx, mt.peers, callUsage, call.NoArgs{})
	all[mt.peers.id()] = mt.usage()
	return all
}

// Written returns only the numbers of written records and bytes, by topic. It costs a fraction of Activity.
func (mt *Meter) Written() map[string]answer.TopicActivity {
	topics := make(map[string]answer.TopicActivity)
	for _, t := range mt.topics.withInternal() {
		if t.Meta.Name != GroupsTopic {
			topics[t.Meta.Name] = t.written()
		}
	}
	return topics
}

func (t *Topic) written() (sum answer.TopicActivity) {
	for p := range t.open() {
		records, bytes := p.Written()
		sum.WrittenRecords += records
		sum.WrittenBytes += bytes
	}
	return sum
}

// Activity describes this broker, and the partitions that it leads. It calls no other process, and opens no log.
func (mt *Meter) Activity() answer.Activity {
	own := answer.BrokerActivity{ID: int32(mt.data.BrokerID)}
	own.DiskFree, own.DiskSize = mt.data.Disk()
	a := answer.Activity{Topics: make(map[string]answer.TopicActivity)}
	for _, t := range mt.topics.withInternal() {
		sum := t.written()
		leads := false
		for i := range t.partitions {
			p := t.at(i)
			if p == nil {
				continue
			}
			if _, found := t.Damage(partition.ID(i)); found {
				own.Damaged++
			}
			stored := t.StoredBytes(i)
			own.Stored += stored
			if !p.IsRemote() {
				start, end := p.Log().LogStart(), p.ReadBound()
				sum.Records += p.Removed().Live(start, max(start, end))
				sum.IsEstimate = t.Set.UsesCompaction
				sum.Bytes = sum.Bytes + stored
				leads = true
			}
		}
		if t.Meta.Name != GroupsTopic && (leads || sum.WrittenRecords > 0) {
			a.Topics[t.Meta.Name] = sum
		}
	}
	if mt.peers.inCluster() {
		a.Replicas = mt.peers.cluster.Replicas().Behind()
		own.Changes = mt.peers.cluster.Replicas().Counts()
	}
	a.Brokers = []answer.BrokerActivity{own}
	return a
}
