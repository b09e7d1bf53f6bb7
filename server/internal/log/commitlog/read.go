package commitlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// Refresh makes the high watermark include everything that was acknowledged before the call, at any broker. It asks the
// leader if that is another broker. During a failover it waits for the next leader.
func (p *Partition) Refresh(ctx context.Context) *errcode.Error { return p.refresh(ctx, true, true) }

// NeedsRefresh reports whether the high watermark may lack acknowledged records until Refresh. That includes a leader
// with followers: it may be new or replaced, or have answered with acks=1.
func (p *Partition) NeedsRefresh() bool {
	return p.route.Load().remote != nil || p.rules.lacksInventory() || p.txns.lacksState() || p.tiered().isLoading()
}

// RefreshLeader is Refresh for the request of another broker, which is not passed on to a third one.
func (p *Partition) RefreshLeader(ctx context.Context) *errcode.Error {
	return p.refresh(ctx, false, true)
}

// AwaitReadable is RefreshLeader for a read from an offset. It asks no follower if the record is committed, because any
// later leader has the same one.
func (p *Partition) AwaitReadable(ctx context.Context, from record.Offset) *errcode.Error {
	return p.refresh(ctx, false, from >= p.HighWatermark())
}

func (p *Partition) refresh(ctx context.Context, forward, confirm bool) *errcode.Error {
	if !p.NeedsRefresh() {
		return nil
	}
	for begin := time.Now(); ; {
		r := p.route.Load()
		err := r.whyUnreadable()
		again := true
		switch {
		case r.role == roleForwarding && !forward:
			return notLeader(p.Address())
		case err == nil && p.rules.lacksInventory():
			err = p.rules.awaitRemovals(ctx)
			if err == nil {
				continue
			}
			again = isLeaderGone(err)
		case err == nil && p.txns.lacksState():
			err = p.txns.awaitState(ctx)
			if err == nil {
				continue
			}
		case err == nil && (!confirm || r.remote == nil):
		case err == nil && r.role == roleLeading:
			p.awaitAnswered(ctx)
			err = r.driver.Confirm(ctx)
		case err == nil:
			short, cancel := context.WithDeadline(ctx, begin.Add(p.cfg.PublishTimeout))
			err = r.remote.Refresh(short)
			cancel()
			if err == nil && p.route.Load() != r { // Moved has ignored the answer if this broker leads now
				continue
			}
			again = isLeaderGone(err)
		}
		if err == nil {
			p.tiered().awaitManifest(ctx)
			return nil
		}
		if again && r.isReplicated() && p.route.awaitRetry(ctx, r, begin) {
			continue
		}
		what := fmt.Sprintf("%s cannot be read now: %s", p.Address(), errcode.From(err, errcode.StorageUnavailable).What)
		return cmp.Or(p.queue.closedBy(), errcode.Wrap(errcode.StorageUnavailable, err, what, "try again"))
	}
}

// answeredWait limits how long a reader waits for the replicas of records that were acknowledged with acks=1.
const answeredWait = time.Second

// awaitAnswered waits until the high watermark has passed the records that were acknowledged with acks=1. It does not
// wait while too few replicas are in sync.
func (p *Partition) awaitAnswered(ctx context.Context) {
	f := &p.inFlight
	f.mu.Lock()
	end := f.answered
	wait := end > p.HighWatermark() && f.replica.machine.CanPublish(time.Now(), replica.AcksAll) == nil
	f.mu.Unlock()
	if !wait {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, answeredWait)
	defer cancel()
	moved := make(chan struct{}, 1)
	p.Watch(moved)
	defer p.Unwatch(moved)
	for p.HighWatermark() < end && ctx.Err() == nil {
		select {
		case <-moved:
		case <-ctx.Done():
		}
	}
}

// awaitRemoved waits until a leader on this broker has the offsets that readers leave out.
func (p *Partition) awaitRemoved(ctx context.Context) error {
	if err := p.rules.awaitRemovals(ctx); err != nil && !errors.Is(err, ErrNotLeader) {
		return err
	}
	return p.txns.awaitState(ctx)
}

// Records returns a reader of the log that starts with the batch that contains off. When the leader or its tieredLog has
// changed, it returns logio.ErrMoved.
func (p *Partition) Records(ctx context.Context, off record.Offset) (Reader, error) {
	if err := p.awaitRemoved(ctx); err != nil {
		return nil, err
	}
	r, l := p.readersRoute()
	evicted := p.EvictedBelow()
	reader, err := l.Reader(ctx, off)
	if err != nil {
		return nil, p.route.readFailed(ctx, r, err)
	}
	tiered, _ := l.(*tieredLog)
	return &routedReader{Reader: reader, part: p, route: r, tiered: tiered, evicted: evicted}, nil
}

// Extent works like Log.Extent, without the removed records. After damage it returns logio.ErrMoved, if another
// replica has taken over.
func (p *Partition) Extent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	if err := p.awaitRemoved(ctx); err != nil {
		return nil, err
	}
	if t := p.coldAt(off); t != nil { // aborted batches from the bucket are empty
		return t.Extent(ctx, off, end, limit)
	}
	if p.UsesTransactions() {
		end = min(end, p.ReadBound())
	}
	if p.UsesTransactions() && !p.HasRemovals() {
		return p.committedExtent(ctx, off, end, limit)
	}
	return p.liveExtent(ctx, off, end, limit)
}

// liveExtent is Extent for a log whose removals, if there are any, are those of a stream.
func (p *Partition) liveExtent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	r := p.route.Load()
	if removed := p.Removed(); off < min(end, removed.End()) && off >= r.log.LogStart() && removed.Live(off, end) < int64(end-off) {
		return p.thinExtent(ctx, off, end, limit)
	}
	e, err := p.storedExtent(ctx, off, end, limit)
	if err != nil {
		return nil, err
	}
	// The first batch may begin before off, which a client that has asked for @earliest does not know.
	if base, _ := e.Place(); base < min(off, p.Removed().End()) {
		base = max(base, r.log.LogStart())
		if p.Removed().Live(base, off) < int64(off-base) {
			e.Release()
			return p.thinExtent(ctx, off, end, limit)
		}
	}
	return e, nil
}

// storedExtent is Extent with the removed records.
func (p *Partition) storedExtent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	r, l := p.readersRoute()
	e, err := l.Extent(ctx, off, end, limit)
	if err != nil {
		return nil, p.route.readFailed(ctx, r, err)
	}
	return e, nil
}

// routedReader reads only as long as its route is valid. The log of a former leader can differ from the new leader's.
type routedReader struct {
	Reader
	part   *Partition
	route  *route
	tiered *tieredLog // may be nil

	evicted record.Offset // Partition.EvictedBelow at its creation
	hasRead bool          // so the next batch may come from a buffer
}

// isCurrent reports whether readers still get the same log. A replaced tieredLog keeps its last manifest forever.
func (r *routedReader) isCurrent() bool {
	return r.part.route.Load() == r.route && r.part.tiering.current.Load() == r.tiered
}

// isOutdated reports whether a buffered batch of a transaction was evicted. Only the bucket is sure to have its outcome.
func (r *routedReader) isOutdated(b record.Batch) bool {
	return r.hasRead && b.Transactional() && b.LastOffset() >= r.evicted && b.LastOffset() < r.part.EvictedBelow()
}

// Next implements Reader.
func (r *routedReader) Next(ctx context.Context, end record.Offset) (record.Batch, error) {
	var begin time.Time
	for r.isCurrent() {
		b, err := r.Reader.Next(ctx, end)
		if err == nil && r.isOutdated(b) {
			break
		}
		r.hasRead = r.hasRead || err == nil
		if err == nil || !r.route.isReplicated() {
			return b, err
		}
		if begin.IsZero() {
			begin = time.Now()
		}
		if !isLeaderGone(err) || !r.part.route.awaitRetry(ctx, r.route, begin) {
			return nil, r.part.route.readFailed(ctx, r.route, err)
		}
	}
	r.Idle()
	return nil, logio.ErrMoved
}
