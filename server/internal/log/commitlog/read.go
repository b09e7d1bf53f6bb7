package commitlog

import (
	"cmp"
	"context"
	"fmt"
	"time"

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
	return p.route.Load().remote != nil || p.rules.lacksInventory() || p.txns.lacksState() || p.tiering.leaderLog().isLoading()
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
			p.tiering.leaderLog().awaitManifest(ctx)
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

// Records returns a reader of the log that starts with the batch that contains off. When the leader or its tieredLog has
// changed, it returns logio.ErrMoved.
func (p *Partition) Records(ctx context.Context, off record.Offset) (Reader, error) {
	return p.fetcher.records(ctx, off)
}

// LeadersRecords is Records without this broker's replica, unless that leads. Replicas are cleaned separately, so a
// copy of a log must come from the one that describes it.
func (p *Partition) LeadersRecords(ctx context.Context, off record.Offset) (Reader, error) {
	r, err := p.fetcher.leadersRecords(ctx, off)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// LeadersExtent is to Log.Extent what LeadersRecords is to Log.Reader. It includes the removed records.
func (p *Partition) LeadersExtent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	return p.fetcher.leadersExtent(ctx, off, end, limit)
}

// VerifyLeader checks the batches of [from, end) if this broker leads and has followers. After damage, it waits until
// another replica has taken over, if one can.
func (p *Partition) VerifyLeader(ctx context.Context, from, end record.Offset) {
	if r := p.route.Load(); r.role == roleLeading && r.isReplicated() && !p.tiering.IsCold(from) {
		_ = p.route.readFailed(ctx, r, findDamage(ctx, r.log, from, end))
	}
}

// Extent works like Log.Extent, without the removed records. After damage it returns logio.ErrMoved, if another
// replica has taken over.
func (p *Partition) Extent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	return p.fetcher.extent(ctx, off, end, limit)
}
