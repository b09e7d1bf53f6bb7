// Package statelog keeps the state of a machine in a replicated partition, so that the next leader of the partition can
// continue with it. Entries are keys and values, which only the machine interprets.
//
// The machine changes its state in memory, appends an entry, and answers its client when the entry is stored. When the
// log has grown, the machine appends its whole state, and the entries before this snapshot are deleted.
//
// A Log lasts for one term. Its owner calls Begin and Replay until both succeed, and then Serve. When the term has
// ended, the owner discards the Log and the machine's state.
//
// # Lock order
//
//   - the locks of the machine → Log.queueMu
//   - Log.openMu is held while the partition is opened or replaced
package statelog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
)

// Machine is the state that a Log stores.
type Machine interface {
	// Apply applies a stored entry during Replay. Key and value are valid during the call.
	Apply(offset record.Offset, r *record.Record) error
	// Damaged reports entries that Replay skips, because they cannot be read.
	Damaged(offset record.Offset, err error)
	// Snapshot appends entries that replace all earlier ones, and returns when they are stored. Other entries may be
	// appended meanwhile.
	Snapshot() error
}

// Storage provides the partition of a Log.
type Storage interface {
	// Open returns the partition, and creates it if necessary.
	Open(ctx context.Context) (*commitlog.Partition, error)
	// Trim deletes the records before an offset.
	Trim(ctx context.Context, p *commitlog.Partition, before record.Offset) error
}

// Options describe a Log.
type Options struct {
	Machine       Machine
	Storage       Storage
	InCluster     bool          // other brokers may lead the partition
	Timeout       time.Duration // how long an entry may wait for replicas
	SnapshotBytes int64         // the least that is written between two snapshots
	EmptyEntry    []byte        // a value that changes nothing; it is written with an empty key

	Name           string // what the machine runs, as a plural noun for messages
	Logger         *slog.Logger
	ErrMoved       *errcode.Error // the term has ended, and the request had no effect
	ErrUnconfirmed *errcode.Error // the entry may or may not be stored
}

// Log stores the entries of a Machine during one term. It is safe for concurrent use.
type Log struct {
	opt     Options
	ctx     context.Context // ends with the term, or with Close
	cancel  context.CancelCauseFunc
	tasks   taskset.Set
	term    atomic.Pointer[term] // nil: it has not begun, or there is no cluster
	serving chan struct{}        // closed by Serve
	stopped chan struct{}        // closed when run has returned

	written    atomic.Int64 // bytes since the beginning of the last snapshot
	limit      atomic.Int64 // the next snapshot begins when written exceeds this
	compacting atomic.Bool  // a snapshot is being written

	openMu iolock.Mutex
	part   *commitlog.Partition // nil: not opened yet

	wake    chan struct{} // one slot: entries are queued
	queueMu sync.Mutex
	queue   []*queued
	pending map[*queued]time.Time // entries without an outcome, and when they were queued
	ended   bool                  // entries are refused
}

// New returns a log that accepts entries. It opens the partition at its first use.
func New(o Options) *Log {
	l := &Log{
		opt:     o,
		serving: make(chan struct{}),
		stopped: make(chan struct{}),
		wake:    make(chan struct{}, 1),
		pending: make(map[*queued]time.Time),
	}
	l.ctx, l.cancel = context.WithCancelCause(context.Background())
	l.limit.Store(o.SnapshotBytes)
	l.tasks.Go(l.run)
	return l
}

// Close ends the term for a reason, unless it has ended, and waits for the background work.
func (l *Log) Close(reason *errcode.Error) {
	l.cancel(reason)
	l.tasks.Close()
}

// Timeout returns how long an entry may wait for replicas.
func (l *Log) Timeout() time.Duration { return l.opt.Timeout }

func (l *Log) partition(ctx context.Context) (*commitlog.Partition, error) {
	l.openMu.Lock()
	defer l.openMu.Unlock()
	if l.part != nil && l.Runs() { // before Serve, another broker may have replaced the topic
		return l.part, nil
	}
	p, err := l.opt.Storage.Open(ctx)
	if err != nil {
		return nil, err
	}
	l.part = p
	return p, nil
}

// Replace calls a function that empties or replaces the partition. The log opens it again afterwards.
func (l *Log) Replace(ctx context.Context, replace func(context.Context) error) error {
	l.openMu.Lock()
	defer l.openMu.Unlock()
	l.part = nil
	return replace(ctx)
}

// Replay applies all stored entries to the machine, which must be empty.
func (l *Log) Replay() error {
	p, err := l.partition(l.ctx)
	if err != nil {
		return err
	}
	reader := cursor.New(p, p.Log().Stats().LogStart)
	defer reader.Release()
	end := p.HighWatermark() // not the read bound: the state must include every confirmed entry
	for {
		var r record.Record
		offset, ok, err := reader.Record(l.ctx, end, &r)
		var damage *logio.CorruptError
		switch {
		case errors.As(err, &damage):
			l.opt.Machine.Damaged(damage.Offset, err)
			reader.Skip(l.ctx)
			continue
		case err != nil:
			return fmt.Errorf("read %s: %w", p.Name.Topic, err)
		case !ok:
			return nil
		}
		l.written.Add(int64(len(r.Value)))
		if err := l.opt.Machine.Apply(offset, &r); err != nil {
			return err
		}
	}
}

// compactIfDue begins a snapshot if enough was written since the last one.
func (l *Log) compactIfDue() {
	isDue := l.written.Load() > l.limit.Load() && l.Runs() // before Serve, a snapshot would be incomplete
	if !isDue || !l.compacting.CompareAndSwap(false, true) {
		return
	}
	l.tasks.Go(func() {
		defer l.compacting.Store(false)
		if err := l.compact(); err != nil && l.ctx.Err() == nil {
			l.opt.Logger.Warn("the state of "+l.opt.Name+" was not compacted; will retry", "err", err)
		}
	})
}

// compact writes a snapshot and deletes the entries before it.
func (l *Log) compact() error {
	p, err := l.partition(l.ctx)
	if err != nil {
		return err
	}
	begin := p.HighWatermark() // later entries stay
	l.written.Store(0)
	if err := l.opt.Machine.Snapshot(); err != nil {
		return err
	}
	l.limit.Store(max(l.opt.SnapshotBytes, 2*l.written.Load())) // written has counted the snapshot itself
	return l.opt.Storage.Trim(l.ctx, p, begin)
}
