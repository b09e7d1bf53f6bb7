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

	"github.com/trunkline-mq/trunkline/server/internal/broker/called"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/cleaner"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// Options configure a broker.
type Options struct {
	Plugins        pluginpool.Options // New sets the callbacks and the logger
	Creation       Creation           // can be changed by Tune
	Cluster        Cluster            // nil: there are no other brokers. Start asks Joined whether that is so
	Removals       removal.Dir        // of streams
	Snapshots      dedup.Dir          // of producers and message ids
	Cleaner        *cleaner.Cleaner   // nil: one with a small limit of memory
	Progress       cleaner.Dir        // of the cleaner
	Budget         *budget.Budget     // for the memory that clients cause; may be nil
	PublishTimeout time.Duration
	Logger         *slog.Logger
	ObserveWrite   func(records, bytes int, took time.Duration, err error) // called after each write to a log; nil: not at all
}

// Budget returns Options.Budget.
func (b *Broker) Budget() *budget.Budget { return b.opt.Budget }

// Creation configures topics that are created by publishing. Tune changes it at run time.
type Creation struct {
	Auto       bool
	Max        int   // a publish creates no topic if there are this many
	Partitions int32 // number of partitions of a topic that is created by a publish
}

// settings are the options, and the changes that Tune has made.
type settings struct {
	Options
	creation atomic.Pointer[Creation] // newest value of Options.Creation
}

// Tune changes how topics are created from now on.
func (b *Broker) Tune(c Creation) { b.opt.creation.Store(&c) }

// Broker is a running broker.
type Broker struct {
	opt       settings
	log       *slog.Logger
	plugins   *pluginpool.Pool
	called    *called.Set
	storeRuns func(name string) bool // plugins.StoreRuns; tests replace it

	changes changes
	queue   *openQueue
	// reconcileDue holds a token after a change with an unknown outcome or a restart of a plugin, until topics were
	// compared with the metadata store.
	reconcileDue chan struct{}
	idempotent   atomic.Bool // all brokers check sequence numbers
	calls        call.Registry
	reported     atomic.Pointer[Reported]
	users        atomic.Pointer[catalog.Users] // the newest that were read
	mu           sync.RWMutex
	topics       map[string]*Topic
	ids          map[string]*topicState // by topic id; also topics whose files are being deleted
	changeLog    changeLog              // changes of topics
	recordings   recordings

	ready  chan struct{} // closed when Start is done
	cancel context.CancelCauseFunc
	tasks  errgroup.Group
}

// New returns a broker that is not started.
func New(o Options) (*Broker, error) {
	if o.Cleaner == nil {
		o.Cleaner = cleaner.New(o.Logger, cleaner.Limits{Memory: 1 << 20})
	}
	b := &Broker{
		opt: settings{Options: o}, log: o.Logger,
		changes: changes{token: make(chan struct{}, 1), over: make(chan struct{})}, reconcileDue: make(chan struct{}, 1), ready: make(chan struct{}),
		topics: make(map[string]*Topic), ids: make(map[string]*topicState), changeLog: changeLog{changed: make(chan struct{})},
		recordings: recordings{router: live.NewRouter(), byTopic: make(map[string]recording)},
	}
	b.Tune(o.Creation)
	b.queue = newOpenQueue(b.attempt, b.changes.over)
	b.called = called.New(calledHost{b}, o.Plugins.Data, o.Logger)
	plugins := o.Plugins
	plugins.Secret, plugins.Vet = b.secret, b.called.Vet
	plugins.Logger, plugins.Unsettled, plugins.MetadataUp = o.Logger, b.requestReconcile, b.reconcileLater
	plugins.StoreUp = func(name string) {
		b.queue.retryNow(name)
		// Continue deletions and creations that waited for the store, or that were interrupted when its process ended.
		b.reconcileLater()
	}
	var err error
	if b.plugins, err = pluginpool.New(plugins); err != nil {
		return nil, err
	}
	b.storeRuns = b.plugins.StoreRuns
	b.registerCalls()
	return b, nil
}

// Start starts the plugins and serves every topic. When it returns, the broker accepts requests. Partitions are opened
// in the background, first those that a request needs.
func (b *Broker) Start(ctx context.Context) error {
	err := b.plugins.Start(ctx)
	if b.opt.Cluster != nil && !b.opt.Cluster.Joined() {
		b.opt.Cluster = nil
	}
	b.run()
	if err == nil {
		err = b.plugins.RetryStart(ctx, b.reconcile)
	}
	if err == nil {
		err = b.plugins.RetryStart(ctx, func(ctx context.Context) error { _, _, err := b.readUsers(ctx); return err })
	}
	if err != nil {
		return errors.Join(err, b.Close())
	}
	b.markUsers()
	close(b.ready)
	return nil
}

// run starts the background tasks of the broker.
func (b *Broker) run() {
	ctx, cancel := context.WithCancelCause(context.Background())
	b.cancel = cancel
	tasks := []func(context.Context) error{b.runRetention, b.runCleaner, b.reconcileLoop, b.called.Run}
	if b.opt.Cluster != nil {
		tasks = append(tasks, b.follow)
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
	b.EndChanges() // so that no partition is opened during Close
	b.queue.close()
	if b.opt.Cluster != nil {
		b.opt.Cluster.Replicas().Close()
	}
	b.mu.Lock()
	topics := b.topics
	b.topics = make(map[string]*Topic)
	b.changeLog.addLocked("")
	b.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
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
	b.cancel(errors.New("broker is closing"))
	return errors.Join(b.tasks.Wait(), b.plugins.Close())
}

// Ready returns why the broker cannot serve, or nil.
func (b *Broker) Ready() error {
	select {
	case <-b.ready:
	default:
		return errors.New("starting")
	}
	state, _ := b.ClusterState()
	return cmp.Or(b.plugins.Healthy(), state.Unreachable)
}
