package broker

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/keyplacement"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/ageclock"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// The calls that this package answers.
var (
	// callMake creates the directories of the partitions that the asked broker will have.
	callMake = call.New[topicArgs, call.NoResult](call.Broker, "make")
	// callApply makes the asked broker serve the topic as the metadata describe it.
	callApply = call.New[topicArgs, call.NoResult](call.Broker, "apply")
	// callReserved reports whether a request at the asked broker is about to create the topic.
	callReserved = call.New[topicArgs, bool](call.Broker, "reserved")
	// callElect makes the asked broker serve its only replica of a partition again.
	callElect = call.New[partitionArgs, Election](call.Broker, "elect")
	// callRecent returns the recent keys of a topic.
	callRecent = call.New[topicArgs, [][]byte](call.Broker, "recent")
	// callStart starts a plugin unless it runs. Only a store has a result.
	callStart = call.New[pluginArgs, *storage.Description](call.Broker, "start")
	// callPlan asks whether the broker's partitioner accepts a topic with settings, or with a new configuration.
	callPlan = call.New[planArgs, call.NoResult](call.Broker, "plan")
	// callRestores does nothing. Brokers of release 0.7.0 send it before a restore.
	callRestores = call.New[call.NoArgs, call.NoResult](call.Broker, "restores")
	// callCleaning returns the state of the cleaner in the broker's replicas of a topic.
	callCleaning = call.New[topicArgs, map[int]answer.Cleaning](call.Broker, "cleaning")
	// callCompact also requests a pass over them.
	callCompact = call.New[topicArgs, map[int]answer.Cleaning](call.Broker, "compact")
	// callErase erases a removed message in the broker's replica.
	callErase = call.New[eraseArgs, call.NoResult](call.Broker, "erase")
	// callTierStatus describes the tiered partitions of a topic that the broker leads.
	callTierStatus = call.New[topicArgs, map[int]answer.Tier](call.Broker, "tier_status")
	// callTightDisk is Tiering.NoteTightDisk.
	callTightDisk = call.New[tiercatalog.DiskReport, call.NoResult](call.Broker, "tight_disk")
	// callProgress returns what a backup needs from the leader of a partition.
	callProgress = call.New[partitionArgs, backup.CleanedLog](call.Broker, "progress")
	// callSaveToken makes the asked broker read the tokens of tiered storage, and save its copy of the metadata.
	callSaveToken = call.New[call.NoArgs, call.NoResult](call.Broker, "save_token")
	// callSeeToken returns why the broker's configuration keeps it from reading the token of an owner, or "".
	callSeeToken = call.New[ownerArgs, string](call.Broker, "see_token")
	// callOrigin returns whether the asked broker's data directory is a copy.
	callOrigin = call.New[catalog.BrokerIncarnation, datadir.Origin](call.Broker, "origin")
	// callLinks makes the asked broker read and apply the links. It returns the number of changes that it has admitted and not ended.
	callLinks = call.New[call.NoArgs, int64](call.Broker, "links")
	// callFollowers is Peers.Followers.
	callFollowers = call.New[catalog.PartID, map[int32]replica.FollowerStatus](call.Broker, "followers")
	// callSyncTier is Attachments.SyncOwn.
	callSyncTier = call.New[tiercatalog.SyncArgs, tiercatalog.SyncResult](call.Broker, "sync_tier")

	callClock   = call.New[call.NoArgs, ageclock.Reading](call.Broker, "clock")
	callHealth  = call.New[call.NoArgs, Health](call.Broker, "health")
	callUsage   = call.New[call.NoArgs, Usage](call.Broker, "usage")
	callKeys    = call.New[keysArgs, keyplacement.Answer](call.Broker, "keys")
	callPlugins = call.New[call.NoArgs, []answer.Plugin](call.Broker, "plugins")
	callReload  = call.New[pluginArgs, call.NoResult](call.Broker, "reload")
)

type topicArgs struct {
	Topic string `json:"topic"`
}

type partitionArgs struct {
	Topic     string       `json:"topic"`
	Partition partition.ID `json:"partition,omitempty"`
	DryRun    bool         `json:"dry_run,omitempty"` // only for callElect
}

type eraseArgs struct {
	TopicID   string        `json:"topic_id"`
	Partition partition.ID  `json:"partition"`
	Offset    record.Offset `json:"offset"`
	DryRun    bool          `json:"dry_run,omitempty"`
}

type ownerArgs struct {
	Owner string `json:"owner"`
}

type pluginArgs struct {
	Plugin        request.Plugin `json:"plugin,omitzero"`
	AcceptReorder bool           `json:"accept_reorder,omitempty"` // only for callReload
}

type keysArgs struct {
	Question keyplacement.Question `json:"keys"`
}

func (b *Broker) registerCalls() {
	b.peers.calls.Register(
		callMake.Handler(func(ctx context.Context, a topicArgs) (call.NoResult, error) {
			return nil, b.provisioner.makeOwn(ctx, a.Topic)
		}),
		callApply.Handler(func(ctx context.Context, a topicArgs) (call.NoResult, error) {
			defer func() { _ = b.peers.cluster.Copies().Save(ctx) }() // it is retried
			return nil, b.applyStored(ctx, a.Topic)
		}),
		callReserved.Handler(func(_ context.Context, a topicArgs) (bool, error) {
			return b.changes.reserved.has(a.Topic), nil
		}),
		callFlag.Handler(func(ctx context.Context, a flagArgs) (call.NoResult, error) {
			return nil, b.flagOwn(ctx, a)
		}),
		callElect.Handler(func(ctx context.Context, a partitionArgs) (Election, error) {
			return b.ElectUnclean(ctx, a.Topic, a.Partition, a.DryRun, false)
		}),
		callRecent.Handler(func(_ context.Context, a topicArgs) ([][]byte, error) {
			if t := b.topics.Lookup([]byte(a.Topic)); t != nil {
				return t.state.recent.all(), nil
			}
			return nil, nil
		}),
		callStart.Handler(func(ctx context.Context, a pluginArgs) (*storage.Description, error) {
			return b.plugins.start(ctx, a.Plugin)
		}),
		callPlan.Handler(func(ctx context.Context, a planArgs) (call.NoResult, error) {
			return nil, b.plugins.tryPlan(ctx, a)
		}),
		callRestores.Handler(func(context.Context, call.NoArgs) (call.NoResult, error) {
			return nil, nil
		}),
		callCleaning.Handler(func(_ context.Context, a topicArgs) (map[int]answer.Cleaning, error) {
			return b.Cleaning().ownStatus(a.Topic, false), nil
		}),
		callCompact.Handler(func(_ context.Context, a topicArgs) (map[int]answer.Cleaning, error) {
			return b.Cleaning().ownStatus(a.Topic, true), nil
		}),
		callErase.Handler(func(ctx context.Context, a eraseArgs) (call.NoResult, error) {
			return nil, b.Cleaning().eraseOwn(ctx, a)
		}),
		callTierStatus.Handler(func(_ context.Context, a topicArgs) (map[int]answer.Tier, error) {
			return b.tiering.OwnStatus(b.topics.Lookup([]byte(a.Topic)).served()), nil
		}),
		callTightDisk.Handler(func(_ context.Context, a tiercatalog.DiskReport) (call.NoResult, error) {
			b.tiering.NoteTightDisk(a)
			return nil, nil
		}),
		callProgress.Handler(func(_ context.Context, a partitionArgs) (backup.CleanedLog, error) {
			return b.Backups().leaderProgress(a.Topic, a.Partition)
		}),
		callSaveToken.Handler(func(ctx context.Context, _ call.NoArgs) (call.NoResult, error) {
			return nil, b.tiering.SaveToken(ctx)
		}),
		callSeeToken.Handler(func(ctx context.Context, a ownerArgs) (string, error) {
			return b.tiering.SeeToken(ctx, a.Owner), nil
		}),
		callOrigin.Handler(func(_ context.Context, asking catalog.BrokerIncarnation) (datadir.Origin, error) {
			return b.originFor(asking)
		}),
		callLinks.Handler(func(ctx context.Context, _ call.NoArgs) (int64, error) { return b.links.reload(ctx) }),
		callFollowers.Handler(func(ctx context.Context, id catalog.PartID) (map[int32]replica.FollowerStatus, error) {
			return b.peers.Followers(ctx, b.ID(), id), nil
		}),
		callSyncTier.Handler(b.Attachments().SyncOwn),
		callClock.Handler(func(context.Context, call.NoArgs) (ageclock.Reading, error) {
			return b.opt.Clock.Reading(), nil
		}),
		callHealth.Handler(func(context.Context, call.NoArgs) (Health, error) {
			return b.health.Own(), nil
		}),
		callUsage.Handler(func(context.Context, call.NoArgs) (Usage, error) {
			return b.Meter().usage(), nil
		}),
		callKeys.Handler(func(ctx context.Context, a keysArgs) (keyplacement.Answer, error) {
			return b.called.Answer(ctx, a.Question)
		}),
		callPlugins.Handler(func(context.Context, call.NoArgs) ([]answer.Plugin, error) {
			return b.plugins.listOwn(), nil
		}),
		callReload.Handler(func(ctx context.Context, a pluginArgs) (call.NoResult, error) {
			return nil, b.plugins.Reload(ctx, request.ReloadPlugin{Plugin: a.Plugin, Broker: b.ID(), AcceptReorder: a.AcceptReorder})
		}),
	)
}
