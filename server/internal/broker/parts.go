package broker

import (
	"github.com/trunkline-mq/trunkline/server/internal/broker/keyplacement"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cleaner"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// New returns a broker that is not started.
func New(o Options) (*Broker, error) {
	if o.Cleaner == nil {
		o.Cleaner = cleaner.New(o.Logger, cleaner.Limits{Memory: 1 << 20})
	}
	b := &Broker{opt: settings{Options: o}, log: o.Logger, ready: make(chan struct{})}
	b.Tune(o.Creation)
	b.changes = newChanges()
	b.topics = newTable(b.changes.over)
	b.peers = &Peers{cluster: o.Cluster, log: b.log}
	host := &calledHost{topics: b.topics, peers: b.peers, data: b.Data()} // completed below, because the pool needs b.called
	b.called = keyplacement.New(host, b.Data(), b.log)
	var err error
	b.pool, err = pluginpool.New(b.poolOptions())
	if err != nil {
		return nil, err
	}
	b.addParts(b.pool)
	host.pool = b.pool
	host.metadata = b.metadata
	b.registerCalls()
	return b, nil
}

func (b *Broker) poolOptions() pluginpool.Options {
	o := b.opt.Plugins
	o.Logger = b.log
	o.Secret = b.secret
	o.Vet = b.called.Vet
	o.Unsettled = b.changes.requestReconcile
	o.MetadataUp = b.reconcileLater
	o.StoreUp = func(name string) {
		b.queue.retryNow(name)
		// Continue deletions and creations that waited for the store, or that were interrupted when its process ended.
		b.reconcileLater()
	}
	return o
}

// addParts creates the parts that need the pool. Each uses only earlier ones.
func (b *Broker) addParts(source pluginSource) {
	b.levels = &Levels{peers: b.peers, data: b.Data()}
	b.metadata = &topicStore{peers: b.peers, pool: source, log: b.log}
	b.users = &Users{peers: b.peers, metadata: b.metadata, topics: b.topics, data: b.Data(), log: b.log}
	b.links = &Links{topics: b.topics, peers: b.peers, metadata: b.metadata, changes: b.changes, log: b.log, refence: b.refenceLocked}
	b.plugins = &Plugins{peers: b.peers, metadata: b.metadata, pool: b.pool, source: source, called: b.called, data: b.Data(), reconfigure: b.reconfigure}
	b.tiering = b.newTiering()
	b.opener = &opener{
		peers:    b.peers,
		metadata: b.metadata,
		pool:     source,
		tiering:  b.tiering,
		common: commitlog.Options{
			PublishTimeout: b.opt.PublishTimeout, Logger: b.log,
			Observe: b.opt.ObserveWrite, Snapshots: b.opt.Snapshots, Progress: b.opt.Progress,
			Removals: b.opt.Removals, KeepLimits: b.peers.RetentionPaused, Budget: b.opt.Budget,
			AuthorizeDue: b.users.authorizeDue, Bucket: b.tiering.Bucket(), Clock: b.opt.Clock, Reads: new(commitlog.ReadCounts),
		},
		log: b.log, ephemeral: b.Data().IsEphemeral(),
	}
	b.provisioner = &provisioner{
		topics:   b.topics,
		peers:    b.peers,
		metadata: b.metadata,
		plugins:  b.plugins,
		pool:     source,
		log:      b.log,
	}
	b.health = &HealthCheck{
		topics:   b.topics,
		peers:    b.peers,
		plugins:  b.plugins,
		pool:     b.pool,
		called:   b.called,
		data:     b.Data(),
		cleaner:  b.opt.Cleaner,
		creation: b.Creation,
		tiering:  b.tiering,
	}
	b.groups = &Groups{topics: b.topics, peers: b.peers, metadata: b.metadata, changes: b.changes, changer: b}
	lazy := &lazyOpener{
		topics:   b.topics,
		peers:    b.peers,
		metadata: b.metadata,
		opener:   b.opener,
		changes:  b.changes,
		pool:     source,
		log:      b.log,
	}
	b.queue = newOpenQueue(lazy.attempt, b.changes.over)
}

func (b *Broker) newRetention() *retention {
	return &retention{topics: b.topics, changes: b.changes, storeRuns: b.pool.StoreRuns, log: b.log}
}

func (b *Broker) partitioners() *partitioners {
	return &partitioners{peers: b.peers, pool: b.plugins.source}
}

// Tiering returns the part that connects topics with the bucket.
func (b *Broker) Tiering() *tiercatalog.Tiering { return b.tiering }

// Topics returns the served topics.
func (b *Broker) Topics() *Table { return b.topics }

// Peers returns the state of the other brokers, and the calls between them.
func (b *Broker) Peers() *Peers { return b.peers }

// Levels returns the check for the features of this release.
func (b *Broker) Levels() *Levels { return b.levels }

// Users returns the users and their permissions.
func (b *Broker) Users() *Users { return b.users }

// Links returns the roles of this cluster towards other clusters.
func (b *Broker) Links() *Links { return b.links }

// Plugins returns the plugins of all brokers.
func (b *Broker) Plugins() *Plugins { return b.plugins }

// Health returns the search for problems.
func (b *Broker) Health() *HealthCheck { return b.health }

// Groups returns the part that maintains GroupsTopic.
func (b *Broker) Groups() *Groups { return b.groups }

// Reservations returns the names that requests are about to create.
func (b *Broker) Reservations() Reservations { return Reservations{&b.changes.reserved, b.peers} }

// Meter returns the part that measures logs.
func (b *Broker) Meter() *Meter {
	return &Meter{topics: b.topics, peers: b.peers, data: b.Data()}
}

// Backups returns the part that reads topics for backups.
func (b *Broker) Backups() *Backups {
	return &Backups{tiering: b.tiering, topics: b.topics, peers: b.peers, metadata: b.metadata}
}

// Restores returns the part that creates topics from backups.
func (b *Broker) Restores() *Restores {
	return &Restores{
		topics:         b.topics,
		peers:          b.peers,
		metadata:       b.metadata,
		plugins:        b.plugins,
		tiering:        b.tiering,
		attachments:    b.Attachments(),
		publishTimeout: b.opt.PublishTimeout,
		changer:        b,
	}
}

// Seals returns the part that seals topics for dead letters.
func (b *Broker) Seals() *Seals {
	return &Seals{topics: b.topics, peers: b.peers, data: b.Data(), changer: b}
}

// Cleaning returns the part that controls the cleaner.
func (b *Broker) Cleaning() *Cleaning {
	return &Cleaning{clock: b.opt.Clock, topics: b.topics, peers: b.peers, data: b.Data(), cleaner: b.opt.Cleaner}
}

// secret returns the key for the digests of configurations. Those of a lone server do not leave its data directory.
func (b *Broker) secret() []byte {
	if !b.InCluster() {
		return []byte(b.opt.Plugins.Data.ClusterID)
	}
	return b.peers.cluster.Secret()
}
