package broker

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/broker/keyplacement"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/ageclock"
	"github.com/trunkline-mq/trunkline/server/internal/log/cleaner"
)

// Options configure a broker.
type Options struct {
	Plugins        pluginpool.Options    // New sets the callbacks and the logger
	Creation       Creation              // can be changed by Tune
	Cluster        Cluster               // nil: there are no other brokers. Start asks Joined whether that is so
	Removals       datadir.PartitionDir  // of streams
	Snapshots      datadir.PartitionDir  // of producers, message ids and transactions
	Cleaner        *cleaner.Cleaner      // nil: one with a small limit of memory
	Progress       cleaner.ProgressFiles // of the cleaner
	Budget         *budget.Budget        // for the memory that clients cause; may be nil
	Clock          *ageclock.Clock       // the broker runs it; may be nil
	Tier           TierOptions
	PublishTimeout time.Duration
	Logger         *slog.Logger
	ObserveWrite   func(records, bytes int, took time.Duration, err error) // called after each write to a log; nil: not at all
}

// Budget returns Options.Budget.
func (b *Broker) Budget() *budget.Budget { return b.opt.Budget }

// Creation configures topics that are created by publishing. Tune changes it at run time.
type Creation struct {
	Auto       bool
	Max        int            // a publish creates no topic if there are this many
	Partitions int32          // number of partitions of a topic that is created by a publish
	Defaults   setting.Preset // the other defaults of new topics
}

// settings are the options, and the changes that Tune has made.
type settings struct {
	Options
	creation atomic.Pointer[Creation] // newest value of Options.Creation
}

// Tune changes how topics are created from now on.
func (b *Broker) Tune(c Creation) { b.opt.creation.Store(&c) }

// Broker creates, alters and deletes topics, and keeps the served ones equal to the metadata. It starts and stops the
// parts that do its other jobs; see parts.go.
type Broker struct {
	opt settings
	log *slog.Logger

	topics      *Table
	changes     *changes
	metadata    *topicStore
	provisioner *provisioner
	opener      *opener
	queue       *openQueue
	pool        *pluginpool.Pool
	called      *keyplacement.Set

	peers   *Peers
	levels  *Levels
	users   *Users
	links   *Links
	plugins *Plugins
	health  *HealthCheck
	groups  *Groups
	tiering *tiercatalog.Tiering

	ready chan struct{} // closed when Start is done
	background
}

// background has the tasks that run from Start to Close.
type background struct {
	cancel context.CancelCauseFunc
	tasks  errgroup.Group
}

// Start starts the plugins and serves every topic. When it returns, the broker accepts requests. Partitions are opened
// in the background, first those that a request needs.
func (b *Broker) Start(ctx context.Context) error {
	err := b.pool.Start(ctx)
	if b.InCluster() && !b.peers.cluster.Joined() {
		b.peers.cluster = nil
	}
	if err == nil {
		err = b.metadata.unstored.load(b.Data())
	}
	b.run()
	if err == nil {
		err = b.pool.RetryStart(ctx, func(ctx context.Context) error { _, err := b.links.Refresh(ctx); return err })
	}
	if err == nil {
		err = b.pool.RetryStart(ctx, b.reconcile)
	}
	if err == nil {
		err = b.pool.RetryStart(ctx, func(ctx context.Context) error { _, _, err := b.users.read(ctx); return err })
	}
	if err != nil {
		return errors.Join(err, b.Close())
	}
	b.users.mark()
	close(b.ready)
	return nil
}

// run starts the background tasks of the broker.
func (b *Broker) run() {
	ctx, cancel := context.WithCancelCause(context.Background())
	b.cancel = cancel
	tasks := []func(context.Context) error{
		b.newRetention().run, b.Cleaning().run, b.reconcileLoop,
		b.called.Run, b.tendTiers, clockTask(b.opt.Clock, b.peers, b.ready),
	}
	if b.InCluster() {
		tasks = append(tasks, b.follow, b.storeFlags, b.links.follow)
	}
	for _, task := range tasks {
		b.tasks.Go(func() error { return task(ctx) })
	}
}

// closeTimeout is how long Close waits for the storage plugin to take its leases back. Logs that are not returned are
// recovered at the next start.
const closeTimeout = 2 * time.Second

// Close writes and answers queued records, closes the partitions and stops the plugins. Call it once, after the last
// connection has closed.
func (b *Broker) Close() error {
	b.closeTopics()
	b.cancel(errors.New("broker is closing"))
	return errors.Join(b.tasks.Wait(), b.pool.Close())
}

// closeTopics ends all changes and closes all partitions, while the plugins still run.
func (b *Broker) closeTopics() {
	b.EndChanges() // so that no partition is opened during Close
	b.queue.close()
	if b.InCluster() {
		b.peers.cluster.Replicas().Close()
	}
	topics := b.topics.clear()
	ctx, cancel := b.plugins.source.WithStoreTimeout(context.Background(), closeTimeout)
	defer cancel()
	var logs sync.WaitGroup
	for _, t := range topics {
		for p := range t.open() {
			logs.Go(func() {
				p.Drain(errShuttingDown)
				if err := p.Log().Close(ctx); err != nil {
					b.log.Warn("partition was not closed; the next start will recover it", "partition", p.Name.Address(), "err", err)
				}
			})
		}
	}
	logs.Wait()
	b.tiering.Bucket().Close()
}

// Ready returns why the broker cannot serve, or nil.
func (b *Broker) Ready() error {
	select {
	case <-b.ready:
	default:
		return errors.New("starting")
	}
	state, _ := b.peers.State()
	if errors.Is(state.Unreachable, ErrUnresolved) { // Kubernetes may publish the name only when the broker is ready
		return b.pool.Healthy()
	}
	return cmp.Or(state.Unreachable, b.pool.Healthy()) // in this order, because a probe may allow a full disk
}

// CheckRoom returns an error unless the default store has its reserve, and room for records.
func (b *Broker) CheckRoom(ctx context.Context) error { return b.pool.CheckRoom(ctx) }

// Stretch returns a time limit that suits the speed of the machine.
func (b *Broker) Stretch(usual time.Duration) time.Duration { return b.pool.Stretch(usual) }

// NoteSlowVoter makes Stretch allow for a voter with a slow disk, for some time.
func (b *Broker) NoteSlowVoter() { b.pool.NoteSlowVoter() }

// ID returns the number of this broker in its cluster, or catalog.NoBroker.
func (b *Broker) ID() int32 { return b.peers.id() }

// InCluster reports whether there may be other brokers.
func (b *Broker) InCluster() bool { return b.peers.inCluster() }

// Metadata returns the metadata store. It waits a few seconds for its plugin.
func (b *Broker) Metadata(ctx context.Context) (metadata.Store, error) {
	return b.metadata.connect(ctx)
}

// Data returns the data directory.
func (b *Broker) Data() *datadir.Dir { return b.opt.Plugins.Data }
