package commitlog

import (
	"context"
	"errors"
	"math"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// transactions keeps readers away from undecided and aborted records. It sets the stable offset of the watermark, and
// the hidden offsets in Removals.shown: from this broker's replica while that leads, and otherwise from the leader's
// reports. Invariant: the set has all hidden offsets below the stable offset. In an exact stream, streamRules adds them.
type transactions struct {
	cfg       *config
	route     *router
	watermark *watermark
	watchers  *watchers
	shown     *removal.Feed
	shownEnd  func() (record.Offset, bool) // see streamRules.shownEndLocked

	tracker *txnstate.Tracker
	source  atomic.Pointer[removal.Feed] // the tracker's set that shown has last copied
	isKnown atomic.Bool                  // the stable offset has had a true value

	inherited      atomic.Pointer[inheritance] // nil before the first numbered write
	reportedOpened atomic.Int64                // Report.Opened of the leader
}

// inheritance is the start of the oldest transaction that a leader has found open, or an offset after all others.
type inheritance struct {
	since record.Epoch
	first record.Offset
}

// noteInherited precedes each marker that this leader writes.
func (tx *transactions) noteInherited() {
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

// OpenedBound returns the read bound at the time of Opened. A reader that has waited since before then begins there.
func (p *Partition) OpenedBound() record.Offset {
	if !p.UsesTransactions() {
		return p.Opened()
	}
	bound := min(p.Opened(), p.ReadBound()) // first, because noteInherited precedes its rise
	r := p.route.Load()
	if r.role != roleLeading {
		return min(bound, record.Offset(p.txns.reportedOpened.Load()))
	}
	if known := p.txns.inherited.Load(); known != nil && known.since == r.since {
		return min(bound, known.first)
	}
	return bound
}

func (p *Partition) initTransactions() {
	p.txns = transactions{
		cfg: &p.cfg, route: &p.route, watermark: &p.watermark, watchers: &p.watchers, shown: &p.removals.shown,
		tracker: p.derived.txns, shownEnd: p.rules.shownEndLocked,
	}
	p.txns.isKnown.Store(!p.cfg.Set.Transactions)
	p.txns.reportedOpened.Store(math.MaxInt64)
}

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

// UsesTransactions reports whether the log may have transactions. It can be true before the topic's flag arrives.
func (p *Partition) UsesTransactions() bool { return p.txns.inUse() }

// UseTransactions must precede a Report with hidden offsets.
func (p *Partition) UseTransactions() { p.txns.use() }

func (tx *transactions) inUse() bool { return tx.watermark.hasStable.Load() }

// use makes the read bound a stable offset, for good.
func (tx *transactions) use() {
	if tx.inUse() {
		return
	}
	w := tx.watermark
	w.mu.Lock()
	defer w.mu.Unlock()
	if tx.isKnown.Load() {
		w.stable.Store(int64(w.readBound()))
	}
	w.hasStable.Store(true)
	tx.tracker.Start()
}

// beforeAppend notices transactions at a replica that lacks the topic's flag so far. Those of Kafka's producers in an
// adopted log are all decided, and may be in a cluster with earlier versions.
func (tx *transactions) beforeAppend(g *logio.WriteGroup) {
	for b := range g.Batches {
		if !b.Transactional() {
			continue
		}
		tx.tracker.Expect(b.BaseOffset())
		if sequence.IsGranted(b.ProducerID()) {
			tx.use()
		}
	}
}

// commitLocked prepares the leader's readers for a high watermark. Without a state, they stay where they are.
func (tx *transactions) commitLocked(highWatermark record.Offset) {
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
		update = hidden.Since(nil, tx.shown.Position())
	} else if end, isKnown := tx.shownEnd(); !isKnown || end < stable {
		tx.source.Store(nil) // requests wait until the inventory has caught up
		return
	}
	if tx.showLocked(stable, update) == nil {
		tx.source.Store(hidden)
	}
}

func (tx *transactions) showLocked(stable record.Offset, update []byte) error {
	if len(update) > 0 {
		if err := tx.shown.Apply(update); err != nil {
			return err
		}
		tx.shown.LimitRecent(txnstate.RecentRanges)
	}
	tx.watermark.stable.Store(int64(stable))
	tx.isKnown.Store(true)
	return nil
}

// show passes a change of the state to readers that does not come with a new high watermark.
func (tx *transactions) show() {
	tx.watermark.mu.Lock()
	tx.commitLocked(tx.watermark.load())
	tx.watermark.mu.Unlock()
	tx.watchers.wake()
}

// lacksState reports whether requests must wait, because this leader is still reading its log.
func (tx *transactions) lacksState() bool {
	return tx.inUse() && !tx.route.isRemote() && !tx.tracker.IsCurrent(tx.source.Load())
}

// awaitState waits while lacksState is true.
func (tx *transactions) awaitState(ctx context.Context) error {
	if !tx.lacksState() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, tx.cfg.PublishTimeout*9/10)
	defer cancel()
	tx.show() // a new leader may not have raised the high watermark yet
	return tx.watchers.await(ctx, func() (bool, error) { return !tx.lacksState(), tx.failure() })
}

// failure returns why this leader cannot read the transactions in its log, or nil.
func (tx *transactions) failure() error {
	if !tx.lacksState() {
		return nil
	}
	return tx.tracker.Failure()
}

// Delayed returns the read bound, and how many committed offsets from there on wait for an open transaction.
func (p *Partition) Delayed() (from record.Offset, count int64) {
	committed := p.HighWatermark() // first, so that a concurrent write does not count
	from = p.ReadBound()
	return from, int64(max(committed-from, 0))
}

// Hidden returns how many offsets in [lo, hi) are hidden in a log with transactions, including deleted messages.
func (p *Partition) Hidden(lo, hi record.Offset) int64 {
	if !p.UsesTransactions() || lo >= hi {
		return 0
	}
	return int64(hi-lo) - p.Removed().Live(lo, hi)
}

// Report is what the readers at another broker need of the leader.
type Report struct {
	HighWatermark, Stable record.Offset
	Opened                record.Offset // see OpenedBound
	// Hidden is an update of a removal.Feed. It is empty exactly if the leader's log has no transactions.
	Hidden []byte
}

// Report returns the report for a broker with a RemovedPosition.
func (p *Partition) Report(at removal.Position) Report {
	opened := p.OpenedBound()
	if end := p.HighWatermark(); !p.UsesTransactions() {
		return Report{HighWatermark: end, Stable: end, Opened: opened}
	}
	p.watermark.mu.Lock()
	defer p.watermark.mu.Unlock()
	return Report{HighWatermark: p.HighWatermark(), Stable: p.ReadBound(), Opened: opened, Hidden: p.removals.shown.Update(at)}
}

// Reported applies a report, which may be late or from a former leader. After removal.ErrGap, ask for another one.
func (p *Partition) Reported(r Report) (err error) {
	w := &p.watermark
	w.mu.Lock()
	p.txns.reportedOpened.Store(int64(r.Opened))
	bound := w.readBound()
	switch {
	case !p.UsesTransactions() || r.Stable < bound:
	case p.IsRemote():
		err = p.txns.showLocked(r.Stable, r.Hidden)
	case r.Stable > bound: // this broker is about to follow the sender
		err = removal.ErrGap
	}
	moved := p.moveLocked(r.HighWatermark) || w.readBound() > bound
	w.mu.Unlock()
	if moved {
		p.watchers.wake()
	}
	return err
}
