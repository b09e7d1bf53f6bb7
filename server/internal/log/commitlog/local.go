package commitlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// Errors of Partition.LocalReplica.
var (
	ErrNoReplica    = errors.New("this broker has no open replica of the partition")
	ErrNotCleanable = errors.New("the log cannot be cleaned")
)

// Progress says how far the log of one replica is cleaned. The zero value is that of a log that was never cleaned.
type Progress struct {
	// Cleaned: the log has no record that a later one below this offset replaces.
	Cleaned record.Offset `json:"cleaned"`
	// Reach: records may be missing because of later ones below this offset. So the log must not be cut below it.
	Reach record.Offset `json:"reach"`
	// Purged: tombstones below this offset may be missing.
	Purged record.Offset `json:"purged"`
	// Copied is like Cleaned for a log that was copied from cleaned ones. It may be above the end of the log.
	Copied record.Offset `json:"copied"`
	// First is the end of the log at the first pass. If an earlier Progress was lost, tombstones below it may be missing.
	First record.Offset `json:"first,omitempty"`
	// Epoch is that of the last leader whose cleaned records were copied.
	Epoch record.Epoch `json:"epoch"`
	// Passes belong to the cleaner. They are dropped when Cleaned falls.
	Passes []Pass `json:"passes,omitempty"`
}

// Pass says when Progress.Cleaned has reached an offset.
type Pass struct {
	Cleaned record.Offset `json:"cleaned"`
	Time    time.Time     `json:"time"`
}

// ProgressStore keeps the Progress of this broker's replicas. Calls for one partition are made one at a time.
type ProgressStore interface {
	// Load returns the zero value if nothing is stored.
	Load(p storage.Partition) (Progress, error)
	// Save is durable when it returns nil. Saving the zero value must succeed on a full disk.
	Save(p storage.Partition, progress Progress) error
}

// rewritable is a log whose sealed segments can be replaced. Package logdir describes the methods.
type rewritable interface {
	ReplicaLog
	Compacts() bool
	BorrowReserve(ctx context.Context) error
	Segments() []logdir.SegmentInfo
	Replace(ctx context.Context, base, next record.Offset, write func(io.Writer) error) error
}

var _ rewritable = lent{}

// cleaning is the Progress of a partition's replica on this broker.
type cleaning struct {
	saveMu     iolock.Mutex             // held while the progress is loaded or changed
	progress   atomic.Pointer[Progress] // nil: not loaded yet
	era        atomic.Uint64            // grows when the log may get other records at its offsets
	purgeLimit atomic.Int64             // see Replica.PurgeLimit
}

// Progress returns how far this broker's replica is cleaned. Only the first call reads a file.
func (p *Partition) Progress() (Progress, error) {
	if p.cleaning.progress.Load() == nil {
		if err := p.changeProgress(func(*Progress) (bool, error) { return false, nil }); err != nil {
			return Progress{}, err
		}
	}
	return *p.cleaning.progress.Load(), nil
}

// changeProgress calls change with the progress, and saves the result if change returns true.
func (p *Partition) changeProgress(change func(*Progress) (bool, error)) (err error) {
	c, store := &p.cleaning, p.opt.Progress
	c.saveMu.Lock()
	defer c.saveMu.Unlock()
	if c.progress.Load() == nil {
		var loaded Progress
		if store != nil {
			if loaded, err = store.Load(p.Name); err != nil {
				return fmt.Errorf("load the progress of cleaning: %w", err)
			}
		}
		c.progress.Store(&loaded)
	}
	next := *c.progress.Load()
	if changed, err := change(&next); !changed || err != nil {
		return err
	}
	if store != nil {
		err = p.watchWrite(func() error { return store.Save(p.Name, next) })
		if err != nil {
			return fmt.Errorf("save the progress of cleaning: %w", err)
		}
	}
	c.progress.Store(&next)
	return nil
}

// LocalReplica is the log of this broker's replica, for one pass of the cleaner. The broker may be the leader or a follower.
// When the log was cut, fetched again or repaired, the methods return logio.ErrMoved, and the pass must end.
type LocalReplica struct {
	// Progress is that at the time of Partition.LocalReplica.
	Progress Progress
	// Limit is the end of the committed and durable records. Later ones must neither be removed nor replace others.
	Limit record.Offset
	// PurgeLimit is the lowest Progress.Cleaned of all replicas. Tombstones from there on must stay.
	PurgeLimit record.Offset

	part    *Partition
	log     rewritable
	era     uint64
	replica *Replica // nil: there is no other one
}

// LocalReplica returns the log of this broker's replica as it is now.
func (p *Partition) LocalReplica() (*LocalReplica, error) {
	o := &LocalReplica{part: p, era: p.cleaning.era.Load()}
	l, committed := p.ownLog(o)
	if l == nil || p.closedBy() != nil {
		return nil, ErrNoReplica
	}
	var ok bool
	if o.log, ok = l.(rewritable); !ok || !o.log.Compacts() {
		return nil, fmt.Errorf("%w: its store cannot replace segments", ErrNotCleanable)
	}
	var err error
	if o.Progress, err = p.Progress(); err != nil {
		return nil, err
	}
	o.Limit, o.PurgeLimit = min(committed, l.Durable()), o.Progress.Cleaned
	if o.replica != nil {
		o.PurgeLimit = min(o.PurgeLimit, o.replica.PurgeLimit())
	}
	return o, nil
}

// ownLog returns the log of this broker, or nil, and its high watermark. It sets o.replica.
func (p *Partition) ownLog(o *LocalReplica) (Log, record.Offset) {
	p.inFlight.mu.Lock()
	defer p.inFlight.mu.Unlock()
	if r := p.inFlight.replica; r != nil && r.driver != nil && !r.machine.IsClosed() {
		o.replica = r
		return r.log, r.machine.HighWatermark()
	}
	if r := p.route.Load(); r.role == roleLeading && !r.isReplicated() {
		return r.log, p.HighWatermark()
	}
	return nil, 0
}

// Log returns the log for reading. A reader of a replaced segment gets logio.ErrMoved.
func (o *LocalReplica) Log() Log { return o.log }

// Segments returns all segments. The last is the active one. There are none while the log is offline.
func (o *LocalReplica) Segments() []logdir.SegmentInfo { return o.log.Segments() }

// Roll seals the active segment, unless it is empty.
func (o *LocalReplica) Roll(ctx context.Context) error {
	o.part.writeMu.Lock()
	defer o.part.writeMu.Unlock()
	if err := o.check(); err != nil {
		return err
	}
	return o.part.watchWrite(func() error {
		o.part.ids.Save()
		return o.log.Roll(ctx)
	})
}

// SaveIDs saves the message ids of the records from an offset to Limit, so that these records can be removed.
func (o *LocalReplica) SaveIDs(ctx context.Context, from record.Offset) error {
	return o.part.ids.SaveIDs(ctx, scanner{o.log}, from, o.Limit)
}

// BorrowReserve makes the store release the space that it keeps for a full disk.
func (o *LocalReplica) BorrowReserve(ctx context.Context) error { return o.log.BorrowReserve(ctx) }

func (o *LocalReplica) check() error {
	closed := o.part.closedBy() != nil
	if o.replica != nil {
		o.replica.Inspect(func(m *replica.Replica) { closed = closed || m.IsClosed() })
	}
	if closed || o.part.cleaning.era.Load() != o.era {
		return logio.ErrMoved
	}
	return nil
}

// Begin stores that records will be removed because of later ones below reach, and tombstones below purged. Call it
// before the first Replace of a pass.
func (o *LocalReplica) Begin(reach, purged record.Offset) error {
	if reach > o.Limit || purged > o.PurgeLimit {
		return fmt.Errorf("cleaning up to %d and purging up to %d exceeds the limits %d and %d", reach, purged, o.Limit, o.PurgeLimit)
	}
	return o.part.changeProgress(func(p *Progress) (bool, error) {
		changed := reach > p.Reach || purged > p.Purged
		if p.Reach == 0 {
			p.First = o.Limit
		}
		p.Reach, p.Purged = max(p.Reach, reach), max(p.Purged, purged)
		return changed, o.check()
	})
}

// Replace durably replaces the adjacent sealed segments with the offsets [base, next) by one segment. Each Write passes
// whole batches in the order of their offsets. Offsets that they leave out get empty batches. On a full disk the error
// is a *logio.FullError, and the log is unchanged.
func (o *LocalReplica) Replace(ctx context.Context, base, next record.Offset, write func(io.Writer) error) error {
	return o.log.Replace(ctx, base, next, func(w io.Writer) error {
		if err := o.check(); err != nil {
			return err
		}
		return write(w)
	})
}

// Finish stores the result of a pass that has rewritten all segments below cleaned.
func (o *LocalReplica) Finish(cleaned record.Offset, passes []Pass) error {
	return o.part.changeProgress(func(p *Progress) (bool, error) {
		p.Cleaned, p.Passes = cleaned, passes
		return true, o.check()
	})
}
