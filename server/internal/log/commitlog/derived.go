package commitlog

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
	"github.com/trunkline-mq/trunkline/server/internal/log/derived"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// derivedState owns the trackers that follow the log of this broker's replica. Each event in the life of the log has one
// method here, which passes it to all trackers. Package derived describes the life cycle.
type derivedState struct {
	*core
	producers *dedup.Tracker // also has the recent message ids
	txns      *txnstate.Tracker
	evicted   derived.Evicted
	resets    atomic.Uint64        // counts the calls of reset, for caches of the log's content
	log       atomic.Pointer[Log]  // the argument of the last reset
	committed func() record.Offset // returns the high watermark of this replica

	summaryMu   iolock.Mutex  // held while a summary is made and stored; guards the fields below
	summaryEnd  record.Offset // the end of the stored summary
	summaryTerm summaryTerm
}

// summaryTerm has all that must stay the same for a stored summary to serve further trims.
type summaryTerm struct {
	resets   uint64
	isTiered bool // only then does the summary have the last markers
}

// newDerivedState returns trackers without a state. txnstate.Options describes the functions.
func newDerivedState(c *core, committed func() record.Offset, deleted func(record.Offset) record.Offset, rebuilt func(error)) *derivedState {
	cfg := &c.cfg
	d := &derivedState{core: c, committed: committed}
	files := derived.Files{Name: cfg.name, Dir: cfg.snapshotDir(), Logger: cfg.Logger, Watch: c.disk.write, BorrowReserve: d.borrowReserve}
	d.evicted.Files = files
	d.txns = txnstate.New(txnstate.Options{
		Files: files, Evicted: &d.evicted, IsUnused: !cfg.Set.Transactions, Writer: &c.writeMu,
		Committed: committed, Deleted: deleted, Rebuilt: rebuilt,
	})
	d.producers = dedup.New(dedup.Options{
		Files: files, Evicted: &d.evicted, Timeout: cfg.PublishTimeout,
		Window:  func() time.Duration { return cfg.settings().DuplicateWindow },
		Imports: func() map[int64][]sequence.Position { return cfg.settings().Imports },
		InTransaction: func(id int64) bool {
			_, ok := d.txns.OpenOf(id)
			return ok
		},
	})
	if r := c.route.Load(); r.role == roleLeading {
		d.reset(r.log)
	}
	return d
}

// reset discards all state, because the replica's log may have other records now. l is nil if the log was deleted.
func (d *derivedState) reset(l Log) {
	d.resets.Add(1)
	d.log.Store(&l)
	d.producers.Drop()
	if l == nil {
		d.txns.Reset(nil)
	} else {
		d.txns.Reset(scanner{l})
	}
}

// afterAppend takes the result of an append. The caller holds writeMu.
func (d *derivedState) afterAppend(l Log, g *logio.WriteGroup, from dedup.Origin, err error) {
	if err != nil {
		if errors.Is(err, logio.ErrUnknown) {
			d.reset(l)
		}
		return
	}
	if d.watermark.hasStable.Load() {
		d.txns.Appended(g)
	}
	rolled := false
	if segmented, ok := l.(ReplicaLog); ok && g.Base > 0 {
		base, _ := segmented.SegmentOf(g.Base)
		rolled = base == g.Base
	}
	for part := range g.Parts {
		d.producers.Appended(scanner{l}, part, from, rolled)
		rolled = false
	}
}

// beforeRoll writes the checkpoints that are due when a segment ends without an append. The caller holds writeMu.
func (d *derivedState) beforeRoll() {
	d.evicted.Save()
	d.producers.Save()
}

// isDue reports whether expire has something to do.
func (d *derivedState) isDue() bool { return d.producers.IsDue() || d.txns.IsDue() }

// expire frees the memory of old ids, producers and transactions. It calls show if the hidden offsets may have changed.
func (d *derivedState) expire(show func()) {
	d.writeMu.Lock()
	defer d.writeMu.Unlock()
	d.producers.Expire()
	if d.txns.IsDue() {
		d.txns.Expire()
		show()
	}
}

// interrupt ends the rebuild of the producers, so that the writer of a closing partition does not wait for it.
func (d *derivedState) interrupt() { d.producers.Stop() }

// close ends all rebuilds, and writes the last checkpoints. The writer must have ended.
func (d *derivedState) close() {
	d.producers.Stop()
	d.txns.Stop()
	d.writeMu.Lock()
	defer d.writeMu.Unlock()
	d.evicted.Save()
	d.producers.Save()
	d.txns.Save()
}

// summaryWait limits the wait for trackers that still read the log. markersPause is the pause between two attempts.
const summaryWait, markersPause = 5 * time.Second, 10 * time.Millisecond

// beforeTrim saves the import positions, producers and message ids of the records below an offset. After an error, the
// records must stay. The caller may hold writeMu.
func (d *derivedState) beforeTrim(ctx context.Context, l Log, to record.Offset) error {
	if to <= l.LogStart() {
		return nil
	}
	if err := d.producers.KeepPositions(ctx, scanner{l}, to); err != nil {
		return err
	}
	if err := d.checkSaved("producers", d.summarize(ctx, l, to)); err != nil {
		return err
	}
	return d.checkSaved("ids", d.producers.KeepIDs(ctx, scanner{l}, to))
}

// checkSaved returns an error if a later trim can save the state. It only logs other failures, because a trim must be able
// to remove unreadable records.
func (d *derivedState) checkSaved(what string, err error) error {
	switch {
	case errors.Is(err, derived.ErrReading), errors.Is(err, derived.ErrStopped):
		return fmt.Errorf("save the %s of the records: %w", what, err)
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("save the %s of the records: %w", what, derived.ErrReading)
	case err != nil:
		d.cfg.Logger.Warn(what+" of trimmed records were not saved; after a restart, their retries may be stored again",
			"partition", d.cfg.address, "err", err)
	}
	return nil
}

// borrowReserve asks for a trim that deletes nothing, on which a store releases its reserve if the disk is full. Unlike
// logdir.Log.BorrowReserve, this works with every store, and does not wait for the cleaner.
func (d *derivedState) borrowReserve() error {
	l := d.log.Load()
	if l == nil || *l == nil {
		return logio.ErrClosed
	}
	ctx, cancel := context.WithTimeout(context.Background(), trimTime) // a cancelled call would end the plugin
	defer cancel()
	_, err := (*l).Trim(ctx, 0)
	return err
}

// evict calls trim, which deletes the local records below an offset. A tiered partition keeps these records if it
// cannot summarize them, because an eviction can wait.
func (d *derivedState) evict(ctx context.Context, l Log, to record.Offset, trim func() error) error {
	if d.cfg.isTiered() && to > l.LogStart() {
		if err := d.summarize(ctx, l, to); err != nil {
			return fmt.Errorf("save the producers of the records below offset %d: %w", to, err)
		}
	}
	defer d.evicted.Save() // a full disk has room then
	return trim()
}

// summarize stores a summary that includes the records below an offset, unless the stored summary includes them.
func (d *derivedState) summarize(ctx context.Context, l Log, to record.Offset) error {
	wait := summaryWait
	if deadline, ok := ctx.Deadline(); ok { // the trim needs the other half
		wait = min(wait, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	d.summaryMu.Lock()
	defer d.summaryMu.Unlock()
	term := summaryTerm{d.resets.Load(), d.cfg.isTiered()}
	if term == d.summaryTerm && to <= d.summaryEnd {
		return nil
	}
	if !term.isTiered { // so that a work queue needs one write for its whole backlog
		to = max(to, d.committed())
	}
	markers, err := d.markersBelow(ctx, to)
	if err != nil {
		return err
	}
	producers, err := d.producers.ProducersBelow(ctx, scanner{l}, to)
	if err != nil {
		return err
	}
	d.evicted.Store(derived.Summary{End: to, Producers: producers, Markers: markers})
	d.summaryEnd = to
	d.summaryTerm = term
	return nil
}

func (d *derivedState) markersBelow(ctx context.Context, end record.Offset) ([]byte, error) {
	for d.cfg.isTiered() && d.watermark.hasStable.Load() && d.txns.Failure() == nil { // the eviction may remove the damage
		markers, err := d.txns.LastMarkers(end)
		if err == nil {
			return markers, nil
		}
		if backoff.Sleep(ctx, markersPause) != nil {
			return nil, fmt.Errorf("%w: %w", derived.ErrReading, err)
		}
	}
	saved, err := d.evicted.Load()
	return saved.Markers, err
}
