package coordinator

import (
	"context"
	"log/slog"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/txnrun"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
)

// Options are what the groups work with.
type Options struct {
	Broker       *broker.Broker
	Subjects     *subjectindex.Set
	WriteTimeout time.Duration // how long an entry of __groups may wait for replicas
	Logger       *slog.Logger

	DescribeTransaction DescribeTransaction // the roster sets it
}

// Partition is a coordinator partition: the partition of __groups whose groups a coordinator runs, and its way to the
// groups of other partitions.
type Partition interface {
	ID() partition.ID
	// Leader returns the leader of the partition, and a channel that is closed when it changes.
	Leader() (int32, <-chan struct{})
	// Groups reads the groups of the partition.
	Groups(ctx context.Context, store metadata.Store) ([]catalog.Group, error)
	// Claim makes this the coordinator partition of a group that is about to be created. It returns ErrMoved if that is
	// another one.
	Claim(ctx context.Context, group string) *errcode.Error
	// Announce is called after Claim for the first group. It returns nil if no stream is trimmed without asking the
	// coordinator partition.
	Announce(ctx context.Context) *errcode.Error
	// PositionsOf calls PositionsToCopy of the group's coordinator.
	PositionsOf(ctx context.Context, group string) ([]group.StoredPosition, *errcode.Error)
	// ReadersChange calls the method of the coordinator that runs the topic's stream.
	ReadersChange(ctx context.Context, topic string, patterns []string) *errcode.Error
	// CheckLetters returns an error if the owner of a group may not store dead letters from these topics or patterns in a
	// topic. With alters, it must also be allowed to change the topic.
	CheckLetters(owner string, sources []string, topic string, alters bool) *errcode.Error
}

// Coordinator runs the groups of one coordinator partition, for one term. Its methods are the requests about groups. It
// is safe for concurrent use.
type Coordinator struct {
	env          *environment
	groups       *registry
	loader       *loader
	transactions *txnrun.Runner
	replaced     chan struct{} // see Replaced
	stamps       changeStamps
}

// writeTimeoutMin is the least Options.WriteTimeout. An entry must outlast the removal of a dead replica from the ISR.
const writeTimeoutMin = 10 * time.Second

// New returns a coordinator, which loads the groups in the background. Requests wait for that.
func New(o Options, part Partition, host txnrun.Host) *Coordinator {
	env := &environment{partition: part, broker: o.Broker, subjects: o.Subjects, log: o.Logger}
	env.describeTransaction = o.DescribeTransaction
	env.topics = servedTopics{o.Broker.Topics()}
	env.metadata = o.Broker.Metadata
	env.budget = o.Broker.Budget()
	groups := newRegistry(env)
	load := &loader{
		env:     env,
		groups:  groups,
		storage: groupsStorage{o.Broker, part.ID()},
		machine: groupsMachine{groups: groups, log: o.Logger},
	}
	env.stateLog = statelog.New(statelog.Options{
		Machine:        &load.machine,
		Storage:        load.storage,
		InCluster:      o.Broker.InCluster(),
		Timeout:        max(o.WriteTimeout, writeTimeoutMin),
		SnapshotBytes:  snapshotBytes,
		EmptyEntry:     emptyEntry,
		Name:           "consumer groups",
		Logger:         o.Logger,
		ErrMoved:       ErrMoved,
		ErrUnconfirmed: errUnconfirmed,
	})
	env.ctx = env.stateLog.Context()
	env.logs = &logTracker{logAccess: servedLogs{}, topics: env.topics, broker: o.Broker, stateLog: env.stateLog}
	transactions := txnrun.New(env.stateLog, host, o.Logger)
	transactions.CheckNew = env.checkNewTransaction
	load.machine.transactions = transactions
	c := &Coordinator{env: env, groups: groups, loader: load, transactions: transactions, replaced: make(chan struct{})}
	env.tasks.Go(c.serve)
	return c
}

func (c *Coordinator) serve() {
	if !c.loader.keepLoading() {
		return
	}
	c.env.tasks.Go(c.transactions.Run)
	checkpoints := checkpointer{env: c.env, groups: c.groups}
	c.env.tasks.Go(checkpoints.run)
	watcher := topicWatcher{env: c.env, groups: c.groups, missing: make(map[topicRef]bool)}
	watcher.run()
}

// Close stops the background work. Members must have left before.
func (c *Coordinator) Close() {
	c.env.stateLog.Close(errShuttingDown)
	for _, g := range c.groups.all() {
		g.mu.Lock()
		g.stopTimer()
		g.native.kafka.releaseLocked()
		g.mu.Unlock()
	}
	c.env.tasks.Close()
}

// Transactions returns the transactional ids of the coordinator partition, when they are loaded.
func (c *Coordinator) Transactions(ctx context.Context) (*txnrun.Runner, *errcode.Error) {
	return c.transactions, c.Wait(ctx)
}
