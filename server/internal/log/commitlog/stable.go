package commitlog

import (
	"context"
	"math"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// Transactions keeps readers away from undecided and aborted records. It sets the stable offset of the watermark, and
// the hidden offsets in Removals.shown: from this broker's replica while that leads, and otherwise from the leader's
// reports. Invariant: the set has all hidden offsets below the stable offset. In an exact stream, streamRules adds them.
//
// It also writes markers. It is safe for concurrent use.
type Transactions struct {
	*core
	queue    *writeQueue                  // gets the markers
	shownEnd func() (record.Offset, bool) // see streamRules.shownEndLocked

	tracker *txnstate.Tracker
	source  atomic.Pointer[removal.Feed] // the tracker's set that shown has last copied
	isKnown atomic.Bool                  // the stable offset has had a true value

	inherited      atomic.Pointer[inheritance] // nil before the first numbered write
	reportedOpened atomic.Int64                // Report.Opened of the leader
}

func newTransactions(c *core, tracker *txnstate.Tracker, queue *writeQueue) *Transactions {
	tx := &Transactions{core: c, tracker: tracker, queue: queue}
	tx.isKnown.Store(!c.cfg.Set.Transactions)
	tx.reportedOpened.Store(math.MaxInt64)
	return tx
}

// inheritance is the start of the oldest transaction that a leader has found open, or an offset after all others.
type inheritance struct {
	since record.Epoch
	first record.Offset
}

// noteInherited precedes each marker that this leader writes.
func (tx *Transactions) noteInherited() {
	since := tx.route.Load().since
	if known := tx.inherited.Load(); !tx.inUse() || known != nil && known.since == since {
		return
	}
	found := inheritance{since, math.MaxInt64}
	if open := tx.tracker.Open(); len(open) > 0 {
		found.first = open[0].First
	}
	tx.inherited.Store(&found)
}

// OpenedBound returns the read bound at the time of Partition.Opened. A reader that has waited since before then begins there.
func (tx *Transactions) OpenedBound() record.Offset {
	if !tx.inUse() {
		return tx.route.opened()
	}
	bound := min(tx.route.opened(), tx.watermark.readBound()) // first, because noteInherited precedes its rise
	r := tx.route.Load()
	if r.role != roleLeading {
		return min(bound, record.Offset(tx.reportedOpened.Load()))
	}
	if known := tx.inherited.Load(); known != nil && known.since == r.since {
		return min(bound, known.first)
	}
	return bound
}

// removed implements Partition.Removed.
func (tx *Transactions) removed() *removal.Set {
	if tx.inUse() {
		return &tx.removals.shown.Set
	}
	return tx.removals.visible()
}

func (tx *Transactions) inUse() bool { return tx.watermark.hasStable.Load() }

// Use permanently makes the read bound a stable offset. It must precede a Report with hidden offsets.
func (tx *Transactions) Use() {
	if tx.inUse() {
		return
	}
	w := &tx.watermark
	w.mu.Lock()
	defer w.mu.Unlock()
	if tx.isKnown.Load() {
		w.stable.Store(int64(w.readBound()))
	}
	w.hasStable.Store(true)
	tx.tracker.Start()
}

// beforeAppend notices transactions at a replica that lacks the topic's flag so far. Those of Kafka's producers in an
// adopted log are all decided.
func (tx *Transactions) beforeAppend(g *logio.WriteGroup) {
	for b := range g.Batches {
		if !b.Transactional() {
			continue
		}
		tx.tracker.Expect(b.BaseOffset())
		if sequence.IsGranted(b.ProducerID()) {
			tx.Use()
		}
	}
}

// commitLocked prepares the leader's readers for a high watermark. Without a state, they stay where they are.
func (tx *Transactions) commitLocked(highWatermark record.Offset) {
	if !tx.inUse() || tx.route.isRemote() {
		return
	}
	stable, hidden, err := tx.tracker.Commit(highWatermark)
	if err != nil {
		return
	}
	tx.watermark.lowerStableLocked(stable) // a truncation may have removed a marker
	var update []byte
	if tx.cfg.settings().Limits == nil {
		update = hidden.Since(nil, tx.removals.shown.Position())
	} else if end, isKnown := tx.shownEnd(); !isKnown || end < stable {
		tx.source.Store(nil) // requests wait until the inventory has caught up
		return
	}
	if tx.showLocked(stable, update) == nil {
		tx.source.Store(hidden)
	}
}

func (tx *Transactions) showLocked(stable record.Offset, update []byte) error {
	if len(update) > 0 {
		if err := tx.removals.shown.Apply(update); err != nil {
			return err
		}
		tx.removals.shown.LimitRecent(txnstate.RecentRanges)
	}
	tx.watermark.stable.Store(int64(stable))
	tx.isKnown.Store(true)
	return nil
}

// show passes a change of the state to readers that does not come with a new high watermark.
func (tx *Transactions) show() {
	tx.watermark.mu.Lock()
	tx.commitLocked(tx.watermark.load())
	tx.watermark.mu.Unlock()
	tx.watchers.wake()
}

// lacksState reports whether requests must wait, because this leader is still reading its log.
func (tx *Transactions) lacksState() bool {
	return tx.inUse() && !tx.route.isRemote() && !tx.tracker.IsCurrent(tx.source.Load())
}

// awaitState waits while lacksState is true.
func (tx *Transactions) awaitState(ctx context.Context) error {
	if !tx.lacksState() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, tx.cfg.PublishTimeout*9/10)
	defer cancel()
	tx.show() // a new leader may not have raised the high watermark yet
	return tx.watchers.await(ctx, func() (bool, error) { return !tx.lacksState(), tx.failure() })
}

// failure returns why this leader cannot read the transactions in its log, or nil.
func (tx *Transactions) failure() error {
	if !tx.lacksState() {
		return nil
	}
	return tx.tracker.Failure()
}

// Delayed returns the read bound, and how many committed offsets from there on wait for an open transaction.
func (tx *Transactions) Delayed() (from record.Offset, count int64) {
	committed := tx.watermark.load() // first, so that a concurrent write does not count
	from = tx.watermark.readBound()
	return from, int64(max(committed-from, 0))
}

// Hidden returns how many offsets in [lo, hi) are hidden in a log with transactions, including deleted messages.
func (tx *Transactions) Hidden(lo, hi record.Offset) int64 {
	if !tx.inUse() || lo >= hi {
		return 0
	}
	return int64(hi-lo) - tx.removed().Live(lo, hi)
}
