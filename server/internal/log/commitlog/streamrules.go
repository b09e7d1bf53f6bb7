package commitlog

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// streamRules applies the limits and schedules of a JetStream stream at the leader. It keeps an inventory of the messages,
// decides which of them are removed, sends the due ones, and answers questions about them. Without limits or expectations
// about subjects, it does nothing.
//
// The path of a record calls it at three places: lockWithInventory, afterAppend and commitLocked. Its loop does the work
// that depends on time. It shares writeMu with the writer, so that the inventory changes in step with the log.
type streamRules struct {
	*core
	txns         *Transactions
	queue        *writeQueue  // gets the markers of expired messages, and the messages of schedules
	canCommit    func() error // returns why no record could be committed now
	republishing Republishing

	inventory atomic.Pointer[inventory] // changed with writeMu held; nil: there is none
	buildErr  atomic.Pointer[error]     // of the last attempt to build the inventory, or nil
	roundErr  atomic.Pointer[error]     // of the loop's last round, or nil
	bySubject atomic.Bool               // a publisher has had an expectation about a subject

	start sync.Once     // of the loop
	due   chan struct{} // one element: the loop has work
	tasks sync.WaitGroup
}

func newStreamRules(c *core, txns *Transactions, queue *writeQueue, canCommit func() error) *streamRules {
	return &streamRules{
		core: c, txns: txns, queue: queue, canCommit: canCommit, republishing: Republishing{core: c, txns: txns}, due: make(chan struct{}, 1),
	}
}

// lockWithInventory takes writeMu for the writer, as soon as the inventory is up to date. It returns the inventory, or
// nil if g needs none. After an error, it does not hold writeMu.
func (sr *streamRules) lockWithInventory(g *writeGroup) (*inventory, *errcode.Error) {
	needed := g.expectsOfSubjects()
	err := sr.writeMu.lockAsLeader(context.Background())
	if err != nil {
		return nil, notLeader(sr.cfg.address)
	}
	if !needed && sr.cfg.settings().Limits == nil && sr.inventory.Load() == nil {
		return nil, nil
	}
	sr.writeMu.Unlock()
	ctx := &Deadline{Parent: sr.ctx, Limit: sr.cfg.PublishTimeout * 9 / 10}
	defer ctx.Cancel()
	inv, err := sr.lockInventory(ctx, needed)
	if inv != nil {
		sr.noteArrival(inv, g)
		if inv.mustStore {
			err = sr.store(ctx, inv)
			if err != nil {
				sr.writeMu.Unlock()
			}
		}
	}
	switch {
	case err == nil:
		return inv, nil
	case errors.Is(err, ErrNotLeader):
		return nil, notLeader(sr.cfg.address)
	case errors.Is(err, syscall.ENOSPC):
		return nil, errcode.Wrap(errcode.StorageFull, err, "there is no room for "+sr.cfg.address, "nothing was written; free space, or purge the stream")
	}
	return nil, appendError(&sr.cfg, sr.route.Load(), err)
}

// afterAppend adds the records that the writer has appended to the inventory, before they can be committed.
func (sr *streamRules) afterAppend(inv *inventory, g *writeGroup) {
	now := inv.clock.now()
	ctx := &Deadline{Parent: context.Background(), Limit: sr.cfg.PublishTimeout}
	defer ctx.Cancel()
	end, aborted, err := sr.decided(inv)
	if err == nil && inv.End() == g.base && end == g.next && len(aborted) == 0 {
		sr.addGroup(inv, g, now)
	} else {
		_ = sr.addDecided(ctx, inv) // the loop repeats this, and reports a failure
	}
	_ = sr.enforce(ctx, inv, now) // the same
	sr.wake()
}

func (sr *streamRules) addGroup(inv *inventory, g *writeGroup, now int64) {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	err := inv.eachRecord(g, func(off record.Offset, r *record.Record) bool {
		sr.republishing.beforeAdd(inv, off, r)
		inv.Add(off, r, now)
		return true
	})
	if err == nil {
		inv.Skip(g.next)
	}
}

// pendingRemovals wait until the records that have caused them are committed. Guarded by watermark.mu.
type pendingRemovals struct {
	ranges []removal.Range
	causes []cause       // ascending
	seen   record.Offset // the end of the inventory at the last call of show
}

// cause says that the next ranges follow from the records below end.
type cause struct {
	from   record.Offset // the markers and aborted records below it are in earlier ranges
	end    record.Offset
	ranges int
}

// raiseHighWatermark moves the high watermark to next, the end of the committed records. If the log was cut in the
// meantime, it moves only to the end of the log.
func (sr *streamRules) raiseHighWatermark(l Log, next record.Offset) {
	sr.watermark.mu.Lock()
	defer sr.watermark.mu.Unlock()
	next = max(sr.watermark.load(), min(next, l.End()))
	sr.commitLocked(next)
}

// commitLocked sets the high watermark and the stable offset, and shows the removals that follow from the records below it.
func (sr *streamRules) commitLocked(next record.Offset) (removed bool) {
	if next != sr.watermark.load() {
		defer sr.watchers.sums.Fire() // readers are woken only after the acknowledgements
	}
	advance := func() {
		sr.txns.commitLocked(next)
		sr.watermark.setLocked(next)
	}
	inv := sr.currentInventory()
	if inv == nil || len(inv.pending.causes) == 0 || inv.pending.causes[0].end > next {
		advance()
		return false
	}
	q := &inv.pending
	causes := 0
	ranges := 0
	for ; causes < len(q.causes) && q.causes[causes].end <= next; causes++ {
		ranges += q.causes[causes].ranges
	}
	q.causes = append(q.causes[:0], q.causes[causes:]...)
	sr.removals.shown.Add(q.ranges[:ranges], advance)
	q.ranges = append(q.ranges[:0], q.ranges[ranges:]...)
	if len(q.ranges) == 0 && cap(q.ranges) > removal.RecentMax {
		q.ranges = nil
	}
	return true
}

// show passes the newest removals of an inventory to readers, as soon as all its records are committed. The caller
// holds writeMu.
func (sr *streamRules) show(inv *inventory) {
	end := sr.causesEnd(inv)
	readersWait := sr.txns.lacksState()
	sr.watermark.mu.Lock()
	q := &inv.pending
	before := len(q.ranges)
	q.ranges = inv.Take(q.ranges)
	if !inv.exact {
		q.ranges = q.ranges[:0]
	} else if len(q.ranges) > before {
		q.causes = append(q.causes, cause{q.seen, end, len(q.ranges) - before})
	}
	q.seen = inv.End()
	removed := sr.commitLocked(sr.watermark.load())
	sr.watermark.mu.Unlock()
	if removed || readersWait {
		sr.watchers.wake()
	}
}

var errRollupsDisputed = errors.New("not all brokers have its setting allow_rollup_hdrs yet")

// checkRollup refuses a header that a broker with older settings has passed as data. inv may be nil.
func (sr *streamRules) checkRollup(inv *inventory, g *writeGroup) *errcode.Error {
	if !g.rollupDenied || inv == nil || !inv.Rules().Rollups {
		return nil
	}
	return unavailable(sr.cfg.address, errRollupsDisputed, "nothing was written; try again")
}
