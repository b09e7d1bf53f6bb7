package commitlog

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/internal/sequence"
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
	resets    atomic.Uint64 // counts the calls of reset, for caches of the log's content
}

// newDerivedState returns trackers without a state. txnstate.Options describes the functions.
func newDerivedState(c *core, committed func() record.Offset, deleted func(record.Offset) record.Offset, rebuilt func(error)) *derivedState {
	cfg := &c.cfg
	files := derived.Files{Name: cfg.name, Dir: cfg.snapshotDir(), Logger: cfg.Logger, Watch: c.disk.write}
	d := &derivedState{core: c, evicted: derived.Evicted{Files: files}}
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

// evict calls trim, which deletes the local records below an offset. In a tiered partition, it first saves their summary.
func (d *derivedState) evict(ctx context.Context, l Log, to record.Offset, trim func() error) error {
	if !d.cfg.isTiered() {
		return trim()
	}
	short, cancel := context.WithTimeout(ctx, summaryWait)
	defer cancel()
	summary, err := d.summarize(short, l, to)
	if err != nil {
		return fmt.Errorf("save the producers of the records below offset %d: %w", to, err)
	}
	d.evicted.Store(summary)
	defer d.evicted.Save() // a full disk has room then
	return trim()
}

func (d *derivedState) summarize(ctx context.Context, l Log, end record.Offset) (none derived.Summary, _ error) {
	markers, err := d.markersBelow(ctx, end)
	if err == nil {
		err = d.producers.Await(scanner{l}, ctx.Done()) // first, so that the writer does not wait for it
	}
	if err != nil {
		return none, err
	}
	select {
	case d.writeMu.held <- struct{}{}:
		defer d.writeMu.Unlock()
	case <-ctx.Done():
		return none, errDiskBusy
	}
	state, err := d.producers.Current(scanner{l})
	if err != nil {
		return none, err
	}
	return derived.Summary{End: end, Producers: state.ProducersBelow(end), Markers: markers}, nil
}

func (d *derivedState) markersBelow(ctx context.Context, end record.Offset) ([]byte, error) {
	for d.watermark.hasStable.Load() && d.txns.Failure() == nil { // the eviction may remove the damage
		markers, err := d.txns.LastMarkers(end)
		if err == nil || backoff.Sleep(ctx, markersPause) != nil {
			return markers, err
		}
	}
	saved, err := d.evicted.Load()
	return saved.Markers, err
}
