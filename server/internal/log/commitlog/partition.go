package commitlog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// Options configure a partition.
type Options struct {
	PublishTimeout time.Duration // how long a publish waits for room or for a plugin
	Durable        string        // word in acknowledgements of synced records: "disk", or one that the store defines
	Set            Settings
	Snapshots      dedup.Dir     // of producers and message ids
	Progress       ProgressStore // of cleaning; nil: it is kept only in memory
	Removals       removal.Dir
	KeepLimits     func() bool    // reports that Settings.Limits may be old ones; nil: they never are
	Budget         *budget.Budget // of the broker; may be nil
	Logger         *slog.Logger
	Observe        func(records, bytes int, took time.Duration, err error) // called after each write; nil: not at all
}

// Settings can change while a partition runs.
type Settings struct {
	MessageBytes int  // bound on key + value + headers of one record
	AppendTime   bool // records get the time at which their batch is committed
	KeyRequired  bool // single records without a key are refused
	// RecordsSubjects makes the header Nats-Subject the subject of a record. Otherwise it is only data.
	RecordsSubjects bool
	// DuplicateWindow is the time in which a record with the id of an earlier one is not written again; 0: none.
	DuplicateWindow time.Duration
	// SegmentBytes is the size of a segment; 0: larger than any group. A group must fit into one segment, unless it is
	// a single batch.
	SegmentBytes int64
	// Limits are those of a stream whose records can leave the middle of the log; nil: they cannot. They are not changed.
	Limits *limits.Rules
	// Imports has the initial positions of the topic's imports, by producer id and partition. It is not changed.
	Imports map[int64][]sequence.Position
	// HasStoredRemovals is set if every replica with records must have the file of its removals.
	HasStoredRemovals bool
	// TTLsFrom is the first offset at which a Nats-TTL applies, by partition. Only restored streams have it.
	TTLsFrom map[partition.ID]record.Offset
}

// groupBytes returns the largest size of a group.
func (s *Settings) groupBytes() int {
	if s.SegmentBytes == 0 {
		return groupBytesMax
	}
	return int(min(s.SegmentBytes, groupBytesMax))
}

// Partition accepts publishes and serves readers. Its methods are safe for concurrent use.
type Partition struct {
	Name   storage.Partition
	opt    Options
	route  atomic.Pointer[route]
	outage atomic.Pointer[time.Time] // since when there is no usable leader; nil: there is one

	hw  atomic.Int64 // end of the visible records; changed with truncations.mu held
	set atomic.Pointer[Settings]

	written struct{ records, bytes atomic.Int64 }
	memory  queueMemory

	mu sync.Mutex
	queue
	writer sync.WaitGroup

	inFlight    inFlight
	writeMu     chanMutex // held during changes of the log, which the writer makes for a leader and the Driver for a follower
	truncations truncations
	cleaning    cleaning
	writes      datadir.Writes
	watch       watchers
	removals    removals
	ids         *dedup.Tracker // owned by the holder of writeMu
	last        lastRecord     // guarded by writeMu
}

// queue is the writer's work. Guarded by Partition.mu.
type queue struct {
	pending  *writeGroup    // collects new records; nil if there are none
	full     []*writeGroup  // closed to further records, in order; at most queueGroupsMax without a loan
	filled   time.Time      // when a group first became full since the writer took one; zero: none has
	spare    []*writeGroup  // groups to use again; at most spareGroupsMax
	ticked   bool           // Tick was called
	longer   bool           // the log was opened again and has records above the high watermark
	returned bool           // a forwarded group is to be sent again
	closed   *errcode.Error // why publishes are refused, or nil
	room     chan struct{}  // closed and replaced whenever the writer takes a group
	work     *sync.Cond     // signalled when there is work for the writer, or when the partition is closed
}

// Open returns a running partition on l, which this broker leads.
func Open(name storage.Partition, l Log, o Options) *Partition {
	p := newPartition(name, route{role: roleLeading, log: l, began: time.Now(), opened: l.Stats().Confirmed}, o)
	p.writer.Go(p.commitAll)
	return p
}

func newPartition(name storage.Partition, r route, o Options) *Partition {
	p := &Partition{Name: name, opt: o, writeMu: make(chanMutex, 1)}
	r.changed = make(chan struct{})
	p.route.Store(&r)
	p.queue = queue{room: make(chan struct{}), work: sync.NewCond(&p.mu)}
	p.inFlight.changed = sync.NewCond(&p.inFlight.mu)
	p.hw.Store(int64(r.opened))
	p.ids = p.newTracker()
	p.removals.stored.FS = o.Removals.FS
	p.removals.stored.Path = o.Removals.File(name)
	p.removals.due = make(chan struct{}, 1)
	p.removals.ctx, p.removals.cancel = context.WithCancel(context.Background())
	p.Alter(o.Set)
	return p
}

// ReadBound returns the end of the records that readers may see. It is at most the high watermark, and falls only when
// Truncations increases. Every reader takes its end from here, so this is the one place to hold committed records back.
func (p *Partition) ReadBound() record.Offset { return p.HighWatermark() }

// HighWatermark returns the end of the committed records: those that all in-sync replicas have. It is for replication,
// for checks of offsets, and for reports. Readers use ReadBound. It falls only when Truncations increases.
func (p *Partition) HighWatermark() record.Offset { return record.Offset(p.hw.Load()) }

// Opened returns the end of the log when its leader began to serve it.
func (p *Partition) Opened() record.Offset {
	r := p.route.Load()
	if r.role != roleLeading {
		end, _ := r.remote.Opened()
		return end
	}
	return r.opened
}

// EndAt returns where the log ended at a time when the partition could not be read yet.
func (p *Partition) EndAt(t time.Time) record.Offset {
	r := p.route.Load()
	if r.role != roleLeading {
		return r.remote.EndAt(t)
	}
	return r.opened
}

// durability returns the word for all records below end: the store's word if they are synced, and otherwise "page". It
// asks the log and not the setting, which may have changed.
func (p *Partition) durability(l Log, end record.Offset) string {
	if l.Durable() >= end || p.opt.Durable != durableDisk {
		return p.opt.Durable
	}
	return durablePage
}

// Written returns how much this broker has appended as the leader since it has opened the partition.
func (p *Partition) Written() (records, bytes int64) {
	return p.written.records.Load(), p.written.bytes.Load()
}

// Durability returns the word for records that are synced.
func (p *Partition) Durability() string { return p.opt.Durable }

// Durabilities in acknowledgements, in addition to those that stores define.
const (
	durableDisk = "disk"
	durablePage = "page" // written, not synced
)

// InMemory reports whether all records are lost when the server ends.
func (p *Partition) InMemory() bool {
	if r := p.route.Load(); r.role != roleLeading && !r.isReplicated() {
		return r.remote.Durability() != durableDisk
	}
	return p.opt.Durable != durableDisk
}

// Alter changes the settings for new records.
func (p *Partition) Alter(s Settings) {
	if p.set.Store(&s); s.Limits != nil {
		p.removals.inUse.Store(true)
		p.wakeKeeper()
	}
}

// Limits returns Settings.Limits.
func (p *Partition) Limits() *limits.Rules { return p.set.Load().Limits }

// Tick lets the writer roll an aged segment and free the memory of old ids when no records arrive.
func (p *Partition) Tick() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ticked = true
	p.work.Signal()
}

// Address returns the partition's name for clients: "orders/2".
func (p *Partition) Address() string { return fmt.Sprintf("%s/%d", p.Name.Topic, p.Name.ID) }

// Log returns the leader's log, which readers may read up to the high watermark. Callers do not keep it.
func (p *Partition) Log() Log { return p.route.Load().log }

// MissingFiles describes the lost files of a partition without other replicas, or returns nil.
func (p *Partition) MissingFiles() error {
	files, ok := p.Log().(ReplicaLog)
	if !ok || p.IsReplicated() {
		return nil
	}
	switch stats, segment := files.Stats(), files.MissingFile(); {
	case errors.Is(stats.Down, storage.ErrDataMissing):
		return stats.Down
	case segment != nil:
		return segment
	case files.LostStart():
		return fmt.Errorf("%s has lost its segments before offset %d without a trim", p.Address(), stats.LogStart)
	}
	return nil
}

// Drain refuses new publishes, writes the pending ones, and returns when the writer has ended.
func (p *Partition) Drain(reason *errcode.Error) { p.stop(reason, false) }

// Close refuses new publishes and completes the pending ones with reason, without writing them. A group that is being
// written is finished first. Close returns when the writer has ended. It is safe to call it twice.
// A Replica must have got the event Closed before.
func (p *Partition) Close(reason *errcode.Error) { p.stop(reason, true) }

func (p *Partition) stop(reason *errcode.Error, discard bool) {
	p.mu.Lock()
	if p.closed == nil {
		p.closed = reason
	}
	var dropped []*writeGroup
	if discard {
		dropped = p.full
		if p.pending != nil {
			dropped = append(dropped, p.pending)
		}
		p.full, p.pending = nil, nil
	}
	p.wakePublishersLocked()
	p.work.Broadcast()
	p.mu.Unlock()
	p.inFlight.mu.Lock()
	p.inFlight.closed = reason
	p.inFlight.changed.Broadcast()
	p.inFlight.mu.Unlock()
	if remote := p.route.Load().remote; remote != nil {
		late := time.AfterFunc(remoteCloseTime, func() { _ = remote.Close(context.Background()) }) // it returns no error
		defer late.Stop()
	}
	if p.ids.Stop(); discard {
		p.removals.cancel()
	}
	for _, g := range dropped {
		g.complete(Outcome{Err: reason})
		p.free(g)
	}
	p.writer.Wait()
	p.stopKeeper()
	p.writeMu.Lock()
	p.ids.Save()
	p.writeMu.Unlock()
	p.watch.wake()
}

func (p *Partition) wakePublishersLocked() {
	close(p.room)
	p.room, p.filled = make(chan struct{}), time.Time{}
}

// closedBy returns why the partition was closed, or nil.
func (p *Partition) closedBy() *errcode.Error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closed
}
