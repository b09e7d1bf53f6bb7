package commitlog

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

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

// Down returns why the log is offline, or nil. An offline log is retried automatically.
func (p *Partition) Down() *errcode.Error {
	r := p.route.Load()
	down := r.log.Stats().Down
	if down == nil && p.outage.Load() != nil {
		down = r.whyUnreadable()
	}
	if failure := p.removals.failure.Load(); down == nil && failure != nil {
		down = *failure
	}
	if down == nil {
		return nil
	}
	return errcode.Wrap(errcode.StorageUnavailable, down, fmt.Sprintf("partition %s is offline: %v", p.Address(), down), "see the server's log")
}

// NeedsTick reports whether Tick has something to do.
func (p *Partition) NeedsTick() bool { return p.Log().Aged() || p.ids.IsDue() }
