package commitlog

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// Trim deletes the records below an offset, and returns the start of the log. All in-sync replicas have stored that start
// then. The offset 0 only waits for this, which an earlier call with an unknown outcome may have left undone.
func (p *Partition) Trim(ctx context.Context, to record.Offset) (start record.Offset, err error) {
	var uncertain error // of an attempt that may have stored the start
	for begin := time.Now(); ; {
		r := p.route.Load()
		if r.role == roleLeading {
			start, err = p.TrimLeader(ctx, to)
		} else {
			start, err = r.remote.Trim(ctx, to)
		}
		if uncertain != nil && errors.Is(err, tier.ErrNotTrimmed) {
			return 0, uncertain
		}
		if !isLeaderGone(err) || !r.isReplicated() || !p.route.awaitRetry(ctx, r, begin) {
			return start, err
		}
		if !errors.Is(err, ErrAway) {
			uncertain = err
		}
	}
}

// TrimLeader is Trim for the request of another broker, which is not passed on to a third one. It also trims while
// followers are missing, because that frees a full disk.
func (p *Partition) TrimLeader(ctx context.Context, to record.Offset) (record.Offset, error) {
	r := p.route.Load()
	if r.role != roleLeading || r.isReplicated() && (r.driver == nil || to > p.HighWatermark()) {
		return 0, notLeader(p.Address())
	}
	if err := p.txns.CheckDecided(to); err != nil {
		return 0, err
	}
	if to > 0 {
		if err := p.cfg.checkFence(); err != nil {
			return 0, err
		}
		p.Republishing().awaitBelow(ctx, to)
		p.awaitSlowFollowers(ctx, r, to)
		if err := p.rules.dropSchedules(ctx, to); err != nil {
			return 0, err
		}
		if err := p.tiering.trim(ctx, to); err != nil {
			return 0, err
		}
		if now := p.route.Load(); now.role != roleLeading || now.since != r.since { // it may have changed during these waits
			return 0, notLeader(p.Address())
		}
		err := p.disk.trim(ctx, r.log, to)
		if err != nil {
			return 0, err
		}
		p.derived.evicted.Save() // a full disk has room now
		p.watchers.wake()        // other brokers with readers get the new start
	}
	start := p.Log().LogStart()
	if r.driver == nil {
		return start, nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.cfg.PublishTimeout)
	defer cancel()
	err := r.driver.AwaitStart(ctx, start)
	switch {
	case errors.Is(err, ErrNotLeader):
		return 0, notLeader(p.Address())
	case err != nil:
		return 0, errcode.Wrap(errcode.StorageUnknown, err, "the new start of "+p.Address()+" is not stored by all replicas yet",
			"the records may return after a failover; try again")
	}
	return start, nil
}

const (
	// slowWait limits the delay of a trim. Requests about a work queue can wait for it, and NATS clients allow five seconds.
	slowWait = 2 * time.Second
	// slowPause is the pause between two checks of the followers with a slow disk.
	slowPause = 20 * time.Millisecond
)

// awaitSlowFollowers delays a trim for a limited time, while it would keep such a follower from catching up.
func (p *Partition) awaitSlowFollowers(ctx context.Context, r *route, to record.Offset) {
	for end := time.Now().Add(slowWait); r.driver != nil && time.Now().Before(end); {
		copied, isUrgent := r.driver.CopiedBySlow()
		if copied >= to || !isUrgent || backoff.Sleep(ctx, slowPause) != nil {
			return
		}
	}
}

// Expire applies retention to the leader's log, and returns its start. The followers get a new start at once.
func (p *Partition) Expire(ctx context.Context, rule logdir.Retention) (start record.Offset, err error) {
	if p.IsTiered() { // see tier.Log.Step
		return p.Log().LogStart(), nil
	}
	r := p.route.Load()
	before := r.log.Stats().LogStart
	err = p.disk.write(func() error {
		start, err = r.log.Expire(ctx, rule.Time, rule.Bytes, p.ReadBound())
		return err
	})
	p.derived.evicted.Save() // this or an earlier deletion may have made room on a full disk
	if start > before {
		p.watchers.wake() // a standby follows the start
	}
	if start > before && r.driver != nil {
		r.driver.Wake()
		_ = r.driver.AwaitStart(cancelled, start) // without a wait, which would delay other partitions
	}
	return start, err
}
