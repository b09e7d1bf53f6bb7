package commitlog

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

// Partition accepts publishes and serves readers. It connects its parts, and runs the writer. Its methods are safe for
// concurrent use.
type Partition struct {
	Name storage.Partition
	core

	// The stages of a record, in their order.
	queue     writeQueue
	forwarder forwarder
	dedup     Deduplicator
	inFlight  inFlight
	fetcher   Fetcher

	writer  sync.WaitGroup
	written struct{ records, bytes atomic.Int64 }
	isSlow  atomic.Bool // the last append has taken longer than quickAppend

	// The features.
	derived  *derivedState
	txns     *Transactions
	rules    *streamRules
	tiering  Tiering
	cleaning cleaning
	segments segmentKeeper
}

// Open returns a running partition on l, which this broker leads.
func Open(name storage.Partition, l Log, o Options) *Partition {
	p := newPartition(name, route{role: roleLeading, log: l, began: time.Now(), opened: l.Stats().Confirmed}, o)
	p.writer.Go(p.commitAll)
	return p
}

func newPartition(name storage.Partition, r route, o Options) *Partition {
	p := &Partition{Name: name}
	p.initCore(name, r, o, p.queue.closedBy)
	cfg := &p.cfg
	p.cleaning = cleaning{cfg: cfg, disk: &p.disk}
	p.queue = writeQueue{cfg: cfg, route: &p.route, work: sync.NewCond(&p.queue.mu)}
	p.inFlight = inFlight{cfg: cfg, route: &p.route, watermark: &p.watermark, queue: &p.queue, changed: sync.NewCond(&p.inFlight.mu)}
	p.derived = newDerivedState(&p.core, p.inFlight.ownCommitted, p.tiering.deletedBelow, p.transactionsRebuilt)
	p.txns = newTransactions(&p.core, p.derived.txns, &p.queue)
	p.rules = newStreamRules(&p.core, p.txns, &p.queue, p.inFlight.canCommit)
	p.txns.shownEnd = p.rules.shownEndLocked
	p.segments = segmentKeeper{core: &p.core, derived: p.derived, rules: p.rules, cleaning: &p.cleaning}
	p.tiering = Tiering{core: &p.core, txns: p.txns, derived: p.derived, segments: &p.segments}
	p.forwarder = forwarder{cfg: cfg, queue: &p.queue, inFlight: &p.inFlight, moved: p.Moved}
	p.dedup = Deduplicator{core: &p.core, derived: p.derived, inFlight: &p.inFlight, wholeLog: p.tiering.wholeLog}
	p.fetcher = Fetcher{core: &p.core, txns: p.txns, rules: p.rules, tiering: &p.tiering, cleaning: &p.cleaning, ownCopy: p.lookAtOwnCopy}
	p.Alter(o.Set)
	return p
}

// Tiering returns the part that has the records in the bucket.
func (p *Partition) Tiering() *Tiering { return &p.tiering }

// Transactions returns the part that tracks and ends transactions.
func (p *Partition) Transactions() *Transactions { return p.txns }

// Fetcher returns the part that reads whole batches as Kafka's clients need them.
func (p *Partition) Fetcher() *Fetcher { return &p.fetcher }

// ReadBound returns the end of the records that readers may see. It is the high watermark, or the start of the oldest
// undecided transaction. It falls only after Truncations has increased. Every reader takes its end from here.
func (p *Partition) ReadBound() record.Offset { return p.watermark.readBound() }

// HighWatermark returns the end of the committed records: those that all in-sync replicas have. It is for replication,
// for checks of offsets, and for reports. Readers use ReadBound. It falls only when Truncations increases.
func (p *Partition) HighWatermark() record.Offset { return p.watermark.load() }

// IsAfterEnd reports whether no reader can stand at an offset. One can wait after the read bound, at a record that an
// open transaction delays.
func (p *Partition) IsAfterEnd(off record.Offset) bool { return off > p.HighWatermark() }

// Opened returns the end of the log when its leader began to serve it.
func (p *Partition) Opened() record.Offset { return p.route.opened() }

// EndAt returns where the log ended at a time when the partition could not be read yet.
func (p *Partition) EndAt(t time.Time) record.Offset {
	r := p.route.Load()
	if r.role != roleLeading {
		return min(r.remote.EndAt(t), p.ReadBound())
	}
	return min(p.txns.OpenedBound(), p.ReadBound())
}

// Written returns how much this broker has appended as the leader since it has opened the partition.
func (p *Partition) Written() (records, bytes int64) {
	return p.written.records.Load(), p.written.bytes.Load()
}

// Durability returns the word for records that are synced.
func (p *Partition) Durability() string { return p.cfg.durability() }

// SetDurability takes that word from the store of a log that is opened after the partition.
func (p *Partition) SetDurability(word string) { p.cfg.storeWord.Store(&word) }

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
	return p.cfg.Durable != durableDisk
}

// Alter changes the settings for new records.
func (p *Partition) Alter(s Settings) {
	before := p.cfg.current.Swap(&s)
	p.Republishing().alter(before, &s)
	if s.Transactions {
		if s.IsRestoring || s.Mirror != "" { // the empty batches of aborted records precede the first marker
			p.txns.tracker.Expect(0)
		}
		p.txns.Use()
	}
	if s.Limits != nil {
		p.removals.inUse.Store(true)
		p.rules.wake()
	}
	p.tiering.leaderLog()
	p.watchers.sums.Fire()
}

// Limits returns Settings.Limits.
func (p *Partition) Limits() *limits.Rules { return p.cfg.settings().Limits }

// Tick lets the writer roll an aged segment and free the memory of old ids when no records arrive.
func (p *Partition) Tick() { p.queue.request(jobTick) }

// Address returns the partition's name for clients: "orders/2".
func (p *Partition) Address() string { return p.cfg.address }

// Log returns the leader's log, which readers may read up to ReadBound. Callers do not keep it.
func (p *Partition) Log() Log { return p.tiering.wholeLog() }

// LocalLog is Log without the records that this broker reads from the bucket.
func (p *Partition) LocalLog() Log { return p.route.Load().log }

// MissingFiles describes the lost files of a partition without other replicas, or returns nil.
func (p *Partition) MissingFiles() error {
	files, ok := p.LocalLog().(ReplicaLog)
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

// Close refuses new publishes and completes the pending ones with reason, without writing them. A write group that is
// being written is finished first. Close returns when the writer has ended. It is safe to call it twice. A Replica must
// have got the event Closed before.
func (p *Partition) Close(reason *errcode.Error) { p.stop(reason, true) }

// IsClosed reports whether the partition is no longer served, for example because its topic was deleted.
func (p *Partition) IsClosed() bool { return p.ctx.Err() != nil }

func (p *Partition) stop(reason *errcode.Error, discard bool) {
	dropped := p.queue.close(reason, discard)
	p.inFlight.close(reason)
	if remote := p.route.Load().remote; remote != nil {
		late := time.AfterFunc(remoteCloseTime, func() { _ = remote.Close(context.Background()) }) // it returns no error
		defer late.Stop()
	}
	p.derived.interrupt()
	if discard {
		p.cancel()
	}
	for _, g := range dropped {
		g.complete(Outcome{Err: reason})
		p.queue.free(g)
	}
	p.writer.Wait()
	p.cancel()
	p.rules.stop()
	p.tiering.stop()
	p.derived.close()
	p.points.drop()
	p.watchers.wake()
}

// Down returns why the log is offline, or nil. An offline log is retried automatically.
func (p *Partition) Down() *errcode.Error {
	r := p.route.Load()
	down := r.log.Stats().Down
	if down == nil && p.route.outage.Load() != nil {
		down = r.whyUnreadable()
	}
	if failure := p.rules.buildErr.Load(); down == nil && failure != nil {
		down = *failure
	}
	if down == nil {
		down = p.txns.failure()
	}
	if down == nil {
		return nil
	}
	return errcode.Wrap(errcode.StorageUnavailable, down, fmt.Sprintf("partition %s is offline: %v", p.Address(), down), "see the server's log")
}

// NeedsTick reports whether Tick has something to do.
func (p *Partition) NeedsTick() bool {
	return p.Log().Aged() || p.derived.isDue() || p.rules.currentInventory().wasClockSet()
}

// ScheduleCounts counts the schedules of a stream that this broker leads. damage may hide further ones.
func (p *Partition) ScheduleCounts() (_ limits.ScheduleCounts, damage error) {
	return p.rules.scheduleCounts()
}

// LimitsFailed returns why the last round of streamRules has failed, or nil.
func (p *Partition) LimitsFailed() error {
	return p.rules.failure()
}

// IsTiered reports whether the topic has old records in a bucket, or will have them.
func (p *Partition) IsTiered() bool { return p.cfg.isTiered() }

// MayHaveGaps reports whether offsets from an offset on may have no record although Removed lacks them. Compaction leaves
// such gaps, and so does the repair or adoption of a log, which only the broker with that log knows.
func (p *Partition) MayHaveGaps(from record.Offset) bool {
	files, hasFiles := p.Tiering().wholeLog().(ReplicaLog)
	return p.cfg.settings().UsesCompaction || hasFiles && from < files.GapsBelow()
}

// UsesTransactions reports whether the log may have transactions. It can be true before the topic's flag arrives.
func (p *Partition) UsesTransactions() bool { return p.txns.inUse() }

// transactionsRebuilt shows a new state to readers, or has the damage mended that prevents it.
func (p *Partition) transactionsRebuilt(err error) {
	if damage, ok := errors.AsType[*logio.CorruptError](err); ok {
		if _, r, _ := p.inFlight.ownLog(); r != nil {
			r.driver.Damaged(damage)
		}
	}
	p.txns.show()
	if p.HasRemovals() {
		p.rules.wake()
	}
}
