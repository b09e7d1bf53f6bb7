package broker

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// This file connects package tiercatalog with the parts of the broker.

// TierOptions configures the object store.
type TierOptions = tiercatalog.StoreOptions

// TierUsage is tiercatalog.Usage for higher layers.
type TierUsage = tiercatalog.Usage

// TierTotals is tiercatalog.Totals for higher layers.
type TierTotals = tiercatalog.Totals

func (b *Broker) newTiering() *tiercatalog.Tiering {
	return tiercatalog.New(tiercatalog.Options{
		StoreOptions: b.opt.Tier, Topics: tierTopics{b.topics}, Cluster: tierPeers{b.peers}, Calls: tierPeers{b.peers},
		Metadata: b.metadata.connect, ClusterID: func() string { return b.Data().ClusterID },
		Directory: b.Data().ReadOriginMark(), Disk: b.Data().LogDisk, Budget: b.opt.Budget, Clock: b.opt.Clock, Logger: b.log,
	})
}

func (b *Broker) tendTiers(ctx context.Context) error {
	return b.tiering.Run(ctx, b.ready, tierChanger{b})
}

// Attachments returns the part that serves topics from the bucket.
func (b *Broker) Attachments() *tiercatalog.Attachments { return b.tiering.Attachments(tierChanger{b}) }

// ReleaseTopic is tiercatalog.Attachments.Release.
func (b *Broker) ReleaseTopic(ctx context.Context, t *Topic) (answer.TieredTopic, error) {
	return b.Attachments().Release(ctx, t.served())
}

// TieredPartitions is tiercatalog.Tiering.Partitions.
func (b *Broker) TieredPartitions(ctx context.Context, t *Topic) map[int]answer.Tier {
	return b.tiering.Partitions(ctx, t.served())
}

// served returns a topic in the form that package tiercatalog uses, or nil for nil.
func (t *Topic) served() *tiercatalog.Served {
	if t == nil {
		return nil
	}
	return &tiercatalog.Served{Meta: &t.Meta, Set: &t.Set, Logs: tierLogs{t}}
}

// topicOf is the inverse of Topic.served.
func topicOf(t *tiercatalog.Served) *Topic { return t.Logs.(tierLogs).Topic }

// tierLogs implements tiercatalog.Logs.
type tierLogs struct{ *Topic }

func (t tierLogs) Current() *tiercatalog.Served { return t.Topic.Current().served() }

func (t tierLogs) Led() iter.Seq2[int, tiercatalog.LeaderLog] {
	return func(yield func(int, tiercatalog.LeaderLog) bool) {
		for p := range t.open() {
			if l := p.Tiering().Uploaded(); l != nil && !yield(int(p.Name.ID), l) {
				return
			}
		}
	}
}

func (t tierLogs) Extent(ctx context.Context, id int) (tiercatalog.Extent, *errcode.Error) {
	p, fault := t.present(ctx, partition.ID(id))
	if p == nil {
		return tiercatalog.Extent{}, fault
	}
	return tiercatalog.Extent{End: p.HighWatermark(), Start: max(p.Tiering().EvictedBelow(), p.Log().LogStart())}, fault
}

func (t tierLogs) Ends(ctx context.Context) []record.Offset {
	_ = t.RefreshAll(ctx) // an offline log has no end
	ends := make([]record.Offset, t.Meta.Partitions)
	for id := range ends {
		if p, _ := t.Open(partition.ID(id)); p != nil {
			ends[id] = p.HighWatermark()
		}
	}
	return ends
}

func (t tierLogs) LacksLastCopy(id partition.ID) bool {
	return t.state.replicas != nil && t.state.replicas.LacksLastCopy(catalog.PartID{TopicID: t.Meta.ID, Partition: int(id)})
}

// tierTopics implements tiercatalog.Topics.
type tierTopics struct{ table *Table }

func (tt tierTopics) Lookup(name string) *tiercatalog.Served {
	return tt.table.Lookup([]byte(name)).served()
}

func (tt tierTopics) ByID(id string) *tiercatalog.Served { return tt.table.ByID(id).served() }

func (tt tierTopics) Tiered() (all []*tiercatalog.Served) {
	for _, t := range tt.table.All() {
		if t.Meta.Tier.ID != "" {
			all = append(all, t.served())
		}
	}
	return all
}

func (tt tierTopics) HasOwner(owner string) bool {
	return slices.ContainsFunc(tt.table.withInternal(), func(t *Topic) bool { return t.Meta.Tier.Owner == owner })
}

func (tt tierTopics) CheckSubjects(name string, set setting.Topic) error {
	return tt.table.checkSubjects(name, set)
}

func (tierTopics) RestoreWriteBytes(t *tiercatalog.Served) int64 {
	return min(logSettings(topicOf(t)).SegmentBytes, restoreWriteBytes)
}

// tierPeers implements tiercatalog.Cluster and tiercatalog.Calls.
type tierPeers struct{ *Peers }

func (ps tierPeers) InCluster() bool                    { return ps.inCluster() }
func (ps tierPeers) BrokerID() int32                    { return ps.id() }
func (ps tierPeers) IsController() bool                 { return ps.isController() }
func (ps tierPeers) SaveCopy(ctx context.Context) error { return ps.cluster.Copies().Save(ctx) }

func (ps tierPeers) SaveToken(ctx context.Context) int {
	return len(askOthers(ctx, ps.Peers, callSaveToken, call.NoArgs{}))
}

func (ps tierPeers) SeeToken(ctx context.Context, owner string) map[int32]string {
	return askOthers(ctx, ps.Peers, callSeeToken, ownerArgs{owner})
}

func (ps tierPeers) Origins(ctx context.Context) (_ []datadir.Origin, isComplete bool) {
	if !ps.inCluster() {
		return nil, true
	}
	all, unanswered := Survey(ctx, ps.Peers, callOrigin, ps.cluster.Self())
	return all, len(unanswered) == 0
}

// originFor answers callOrigin. A copy of the metadata has the addresses of the original brokers, so the asking broker may
// belong to a copy of this cluster.
func (b *Broker) originFor(asking catalog.BrokerIncarnation) (datadir.Origin, error) {
	state, _ := b.peers.State()
	isMember := slices.ContainsFunc(state.Members, func(m Member) bool { return m.ID == asking.Broker && m.Incarnation == asking.Incarnation })
	if !isMember {
		return datadir.Unmarked, errors.New("the asking broker is no member of this cluster")
	}
	return b.tiering.Origin(), nil
}

func (ps tierPeers) Status(ctx context.Context, topic string) map[int32]map[int]answer.Tier {
	return askOthers(ctx, ps.Peers, callTierStatus, topicArgs{topic})
}

func (ps tierPeers) ReportTightDisk(ctx context.Context, disk tiercatalog.DiskReport) {
	askOthers(ctx, ps.Peers, callTightDisk, disk)
}

func (ps tierPeers) Sync(ctx context.Context, broker int32, args tiercatalog.SyncArgs) (tiercatalog.SyncResult, error) {
	return callSyncTier.Ask(ctx, ps.cluster, broker, args)
}

// tierChanger exports the changes of a Broker as a tiercatalog.Changer.
type tierChanger struct{ *Broker }

func (b tierChanger) EnsureAttached(ctx context.Context, name string, source *tiercatalog.Description, set setting.Topic) (*tiercatalog.Served, error) {
	t, err := b.ensure(ctx, name, func(ctx context.Context) (*Topic, error) {
		n := NewTopic{Partitions: source.Partitions, Partitioner: source.Plan.By(), Set: set, Stream: source.Stream, attached: source}
		return b.createLocked(ctx, name, n)
	})
	return t.served(), err
}

func (b tierChanger) Detach(ctx context.Context, t *tiercatalog.Served) error {
	return b.detach(ctx, topicOf(t))
}

func (b tierChanger) Alter(ctx context.Context, t *tiercatalog.Served, c tiercatalog.Change) error {
	a := Alteration{
		Settings: c.Settings, state: c.State, tier: c.Tier, Stream: c.Stream, Partitioner: c.Partitioner,
		Partitions: c.Partitions, transactions: c.Transactions, AcceptReorder: c.AcceptReorder, AcceptDelete: c.AcceptDelete,
		needsClosed: c.NeedsClosed, needsAttached: c.NeedsAttached,
	}
	if c.Partitioner != "" {
		a.PartitionerSettings = replaceWith(c.PartitionerSettings)
	}
	return b.alter(ctx, b.topics.lookupSame(topicOf(t)), t.Meta.Name, a)
}

// tierChange returns the part of an alteration that tiercatalog.Tiering.CheckChange examines.
func (a *Alteration) tierChange() *tiercatalog.Change {
	return &tiercatalog.Change{
		Tier: a.tier, Partitions: a.Partitions, Transactions: a.transactions, AcceptDelete: a.AcceptDelete,
		NeedsClosed: a.needsClosed, NeedsAttached: a.needsAttached,
	}
}
