package commitlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// The limiter's loop starts at its first use. It builds the inventory, expires messages, stores the removals,
// sends due messages and trims the log.
const (
	roundPause = 20 * time.Millisecond // between two rounds
	// storeEvery is how often the removals that follow from the log are stored. A later leader replays the newer records.
	storeEvery = 2 * time.Second
	roundRetry = time.Second // after a failure
	// storeWait limits how long the loop holds up the writer while it waits for the followers.
	storeWait = 250 * time.Millisecond
	trimTime  = 30 * time.Second
)

// wake starts the loop, or its next round.
func (lim *limiter) wake() {
	lim.start.Do(func() { lim.tasks.Go(func() { lim.loop(lim.ctx) }) })
	select {
	case lim.due <- struct{}{}:
	default:
	}
}

func (lim *limiter) stop() {
	lim.start.Do(func() {})
	lim.cancel()
	lim.tasks.Wait()
}

func (lim *limiter) loop(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		r := lim.route.Load()
		wait, err := lim.runRound(ctx, r)
		pause := roundPause
		switch {
		case err == nil || ctx.Err() != nil:
			lim.roundErr.Store(nil)
		case errors.Is(err, errOutdated):
			wait = 0
		case errors.Is(err, errNotReady):
			wait = roundRetry
		default:
			wait = 0
			pause = roundRetry
			if before := lim.roundErr.Swap(&err); before == nil || err.Error() != (*before).Error() {
				lim.cfg.Logger.Error("the limits of a stream cannot be applied or stored; will retry", "partition", lim.cfg.address, "err", err)
			}
		}
		// Pause first, even if there is work. Then wait for work during the rest of the time.
		for _, due := range [...]chan struct{}{nil, lim.due} {
			timer.Reset(pause)
			select {
			case <-ctx.Done():
				return
			case <-r.changed:
			case <-due:
			case <-timer.C:
			}
			pause = wait - pause
		}
	}
}

// LimitsFailed returns why the limiter's last round has failed, or nil.
func (p *Partition) LimitsFailed() error {
	if err := p.limiter.roundErr.Load(); err != nil {
		return fmt.Errorf("the limits of %s are not applied or not stored: %w", p.Address(), *err)
	}
	return nil
}

// runRound does one round, and returns the time until the next one is due.
func (lim *limiter) runRound(ctx context.Context, r *route) (time.Duration, error) {
	if lim.currentInventory() == nil {
		lim.writeMu.Lock()
		lim.inventory.Store(nil)
		lim.writeMu.Unlock()
		lim.buildErr.Store(nil)
		if r.role != roleLeading || r.began.IsZero() {
			return time.Hour, nil
		}
		err := lim.buildInventory(ctx, r)
		if err != nil && !errors.Is(err, errOutdated) {
			lim.buildErr.Store(&err)
		}
		lim.watchers.wake()
		if err != nil {
			return 0, err
		}
	}
	lim.writeMu.Lock()
	inv := lim.currentInventory()
	if inv == nil {
		lim.writeMu.Unlock()
		return 0, errOutdated
	}
	err := lim.catchUp(ctx, inv)
	var first record.Offset
	if err == nil && lim.storeDue(inv) <= 0 {
		short, cancel := context.WithTimeout(ctx, storeWait)
		err = lim.store(short, inv)
		cancel()
		first = min(lim.removals.shown.Next(inv.start), lim.watermark.load()) // also after an error, because this makes room on a full disk
	}
	wait := min(lim.storeDue(inv), time.Duration(min(inv.due-inv.clock.now(), time.Hour.Milliseconds()))*time.Millisecond)
	ttl := inv.Rules().MarkerTTL
	lim.writeMu.Unlock()
	if err != nil && inv.markers.needLog() {
		first = 0
	}
	pending := lim.sendMarkers(inv, ttl)
	if pending {
		wait = min(wait, roundRetry)
	}
	wait = min(wait, lim.sendDue(ctx, inv))
	if first > inv.log.LogStart() && lim.isCurrent(inv) {
		trim, cancel := context.WithTimeout(context.Background(), trimTime) // a cancelled call would end the plugin
		defer cancel()
		trimErr := lim.disk.trim(trim, inv.log, first)
		err = cmp.Or(err, trimErr)
	}
	return wait, err
}

// storeDue returns the time until the removals of an inventory are to be stored. The caller holds writeMu.
func (lim *limiter) storeDue(inv *inventory) time.Duration {
	shown, stored := lim.removals.shown.Position(), lim.removals.stored.Position()
	isStored := !inv.mustStore && shown == stored && inv.storedEnd == inv.End()
	switch {
	case !inv.exact || isStored && lim.removals.shown.Next(inv.start) == inv.start:
		return math.MaxInt64
	case inv.mustStore || shown.Count-stored.Count > removal.RecentMax/4:
		return 0
	}
	return storeEvery - time.Since(inv.storedAt)
}
