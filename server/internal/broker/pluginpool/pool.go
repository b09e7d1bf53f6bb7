// Package pluginpool runs the plugins of one broker and hands out their clients: the metadata store, the stores, the
// partitioners, the object store and the auth plugin. Stores and partitioners other than the defaults start when a topic
// needs them.
//
// A plugin that crashes is restarted. Callers either wait for it or get the reason why it does not run.
//
// # Configurations of partitioners
//
// A topic names the configuration of its called partitioner by a digest. The pool runs a process for each configuration that
// a topic names (configs.go), and keeps these configurations in the data directory (accepted.go). So a change of the broker's
// file has no effect until the topics name it, and each topic changes in one step for the whole cluster.
//
// # Stores
//
// Each topic names its store. store.go keeps one engine per store in use: the core's side of it. Partitions see only
// the interface commitlog.Log.
//   - filelog gives the core descriptors of segment files, for logdir.Dir. When its process dies: appends and reads
//     continue, a roll waits.
//   - memory gives the core descriptors of files in memory, for logdir.Dir. When its process dies: the same; the core
//     returns all files to the next process.
//   - archive gives the core sockets for appends and reads, for stream.Dir. When its process dies: publishes wait, and
//     the group in flight is sent again.
package pluginpool

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/system/fairtimeout"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Options configure a Pool.
type Options struct {
	Data         *datadir.Dir
	Launcher     launch.Launcher
	Metadata     Metadata
	Objects      *Objects                   // nil: there is no object store
	Auth         *Auth                      // nil: there is no auth plugin
	ThirdParty   func() (ThirdParty, error) // called at the start and at each reload; nil: no third-party plugins
	Breaker      Breaker
	SyncParallel int
	OpenFiles    int
	Reserve      int64                    // bytes that the store keeps free; -1: the store decides
	Memory       int64                    // largest total size of topics in memory, in bytes
	ObserveSync  func(took time.Duration) // called after each sync of a log; nil: not at all
	Logger       *slog.Logger

	// JournalMax is the largest write that shares a sync with other partitions.
	JournalMax int64

	// Admit is called before the metadata store is used, if other brokers may use it too. It is called again after
	// errors that may disappear.
	Admit func(ctx context.Context, s metadata.Store) error
	// Guard wraps the client of each process of such a store, after Admit.
	Guard func(s metadata.Store) metadata.Store
	// Waiting is called before each repeated attempt of RetryStart. It may be nil.
	Waiting func(why error)

	Hooks
}

// Hooks connect a pool to its broker.
type Hooks struct {
	// Secret returns the key for the digests of configurations. It is called only after Start.
	Secret func() []byte
	// Vet returns why a reload must not use the new process of a partitioner. old is nil if none was running.
	Vet func(ctx context.Context, name string, old, next *Process) error
	// These are called when a plugin has started, or has replaced one that ended. They must not block.
	StoreUp    func(name string)
	MetadataUp func()
	// Unsettled is called when a change of metadata has failed or its outcome is unknown.
	Unsettled func()
}

// Breaker configures after how many crashes within Window a plugin stays stopped. If Crashes is 0, it is always
// restarted.
type Breaker struct {
	Crashes int
	Window  time.Duration
}

// Pool holds the plugins of a broker.
type Pool struct {
	opt Options
	log *slog.Logger

	metadataSup   launch.Supervisor // immutable after New
	metadata      current[metadata.Store]
	thirdParty    thirdParty
	startTime     atomic.Int64              // shortest start of the default store
	slowVoterSeen atomic.Pointer[time.Time] // see NoteSlowVoter
	optionals     []*optional               // immutable after New

	instance string         // identifies this process to the stores; new at each start
	files    *logdir.Budget // open files of all stores

	mu           sync.Mutex
	stores       map[string]*store
	partitioners partitioners
	digests      sync.Map // of configurations, by their text
	accepted     acceptedConfigs

	looking  iolock.Mutex
	lookedAt map[string]time.Time // when lookFor last read the file, by partitioner; guarded by looking

	cancel context.CancelCauseFunc
	tasks  errgroup.Group
	spawn  func(task func(context.Context) error) // runs a task until the pool closes; set by Start
}

// New returns a pool whose plugins are not started.
func New(o Options) (*Pool, error) {
	p := &Pool{
		opt: o, log: o.Logger, instance: datadir.RandomID(), files: logdir.NewBudget(o.OpenFiles),
		stores: make(map[string]*store), partitioners: partitioners{listed: make(map[string]*Partitioner)},
		lookedAt: make(map[string]time.Time),
	}
	p.thirdParty.read, p.thirdParty.ownHash = o.ThirdParty, sync.OnceValue(hashOwn)
	p.thirdParty.files = make(map[pluginID]file)
	if err := errors.Join(p.thirdParty.refresh(), p.accepted.load(o.Data, p.log)); err != nil {
		return nil, err
	}
	p.metadataSup = p.newMetadataSupervisor()
	p.newStoreLocked(catalog.DefaultStore)
	p.newPartitionerLocked(DefaultPartitioner, configuration{digests: []string{""}})
	if o.Objects != nil {
		o.Objects.attach(p)
	}
	if o.Auth != nil {
		o.Auth.attach(p)
	}
	return p, nil
}

// Start starts the default plugins concurrently. When it returns nil, all of them run. Otherwise the error says which
// one does not. Close must be called in both cases.
func (p *Pool) Start(ctx context.Context) error {
	var starts errgroup.Group
	var mu sync.Mutex
	var started []func(context.Context) error
	start := func(kind string, sup launch.Supervisor, run func(context.Context) error) {
		starts.Go(func() error {
			if err := sup.Start(ctx); err != nil {
				return fmt.Errorf("start the %s plugin: %w", kind, err)
			}
			mu.Lock()
			defer mu.Unlock()
			started = append(started, run)
			return nil
		})
	}
	start(KindMetadata, p.metadataSup, p.metadataSup.Run)
	for kind, r := range map[string]*runner{
		KindStorage: &p.stores[catalog.DefaultStore].runner, KindPartitioner: &p.partitioners.listed[DefaultPartitioner].runner,
	} {
		sup := r.supervisor()
		start(kind, sup, func(ctx context.Context) error { return r.supervise(ctx, sup) })
	}
	err := starts.Wait()
	ctx, p.cancel = context.WithCancelCause(context.Background())
	p.spawn = func(task func(context.Context) error) { p.tasks.Go(func() error { return task(ctx) }) }
	for _, run := range started {
		p.spawn(run)
	}
	if err != nil {
		return err
	}
	for _, o := range p.optionals {
		p.spawn(o.run)
	}
	return nil
}

// Stretch returns a time limit that suits the speed of the machine, which the start of the default store shows, and
// the speed of the voters' disks.
func (p *Pool) Stretch(usual time.Duration) time.Duration {
	return max(fairtimeout.Stretch(usual, time.Duration(p.startTime.Load())), p.stretchForVoters(usual))
}

const (
	// slowVoterFactor lengthens time limits while commits may wait for a slow disk. A new session needs two commits, and
	// each of them can wait for two syncs.
	slowVoterFactor = 4
	// slowVoterTime outlasts the loss of a session, with which the cluster forgets that a broker's disk is slow.
	slowVoterTime = 2 * time.Minute
)

// NoteSlowVoter lengthens the time limits for slowVoterTime, because the majority of the voters may need a slow disk.
func (p *Pool) NoteSlowVoter() { p.slowVoterSeen.Store(new(time.Now())) }

func (p *Pool) stretchForVoters(usual time.Duration) time.Duration {
	if seen := p.slowVoterSeen.Load(); seen != nil && time.Since(*seen) < slowVoterTime {
		return slowVoterFactor * usual
	}
	return usual
}

// Close stops the plugins and releases the logs that are still open. Call it once, after Start.
func (p *Pool) Close() error {
	p.cancel(errors.New("broker is closing"))
	errs := []error{p.tasks.Wait()}
	for _, e := range p.engines() {
		errs = append(errs, e.Close())
	}
	return errors.Join(errs...)
}
