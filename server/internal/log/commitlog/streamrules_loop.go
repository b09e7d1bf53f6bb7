package commitlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// The loop of streamRules starts at its first use. It builds the inventory, expires messages, stores the removals,
// sends due messages and trims the log.
const (
	roundPause = 20 * time.Millisecond // between two rounds
	// storeEvery is how often the removals that follow from the log are stored. A later leader replays the newer records.
	storeEvery = 2 * time.Second
	roundRetry = time.Second // after a failure
	// storeWait limits how long the loop holds up the writer while it waits for the followers.
	storeWait = 250 * time.Millisecond
	trimTime  = 30 * time.Second
	// slowTrimEvery applies beside a follower with a slow disk, for which a trim costs as much as four appends.
	slowTrimEvery = 10 * time.Second
)

// wake starts the loop, or its next round.
func (sr *streamRules) wake() {
	sr.start.Do(func() { sr.tasks.Go(func() { sr.loop(sr.ctx) }) })
	select {
	case sr.due <- struct{}{}:
	default:
	}
}

// stop waits for the loop. The context of the core must have ended.
func (sr *streamRules) stop() {
	sr.start.Do(func() {})
	sr.tasks.Wait()
}

func (sr *streamRules) loop(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		r := sr.route.Load()
		wait, err := sr.runRound(ctx, r)
		pause := roundPause
		switch {
		case err == nil || ctx.Err() != nil:
			sr.roundErr.Store(nil)
		case errors.Is(err, errOutdated):
			wait = 0
		case errors.Is(err, errNotReady):
			wait = roundRetry
		default:
			wait = 0
			pause = roundRetry
			if before := sr.roundErr.Swap(&err); before == nil || err.Error() != (*before).Error() {
				sr.cfg.Logger.Error("the limits of a stream cannot be applied or stored; will retry", "partition", sr.cfg.address, "err", err)
			}
		}
		// Pause first, even if there is work. Then wait for work during the rest of the time.
		for _, due := range [...]chan struct{}{nil, sr.due} {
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

func (sr *streamRules) failure() error {
	if err := sr.roundErr.Load(); err != nil {
		return fmt.Errorf("the limits of %s are not applied or not stored: %w", sr.cfg.address, *err)
	}
	return nil
}

// runRound does one round, and returns the time until the next one is due.
func (sr *streamRules) runRound(ctx context.Context, r *route) (time.Duration, error) {
	if sr.currentInventory() == nil {
		sr.writeMu.Lock()
		sr.inventory.Store(nil)
		sr.writeMu.Unlock()
		sr.buildErr.Store(nil)
		if r.role != roleLeading || r.began.IsZero() {
			return time.Hour, nil
		}
		err := sr.buildInventory(ctx, r)
		if err != nil && !errors.Is(err, errOutdated) {
			sr.buildErr.Store(&err)
		}
		sr.watchers.wake()
		if err != nil {
			return 0, err
		}
	}
	sr.writeMu.Lock()
	inv := sr.currentInventory()
	if inv == nil {
		sr.writeMu.Unlock()
		return 0, errOutdated
	}
	err := sr.catchUp(ctx, inv)
	var first record.Offset
	if err == nil && sr.storeDue(inv) <= 0 {
		short, cancel := context.WithTimeout(ctx, storeWait)
		err = sr.store(short, inv)
		cancel()
		first = min(sr.removals.shown.Next(inv.start), sr.watermark.load()) // also after an error, because this makes room on a full disk
	}
	wait := min(sr.storeDue(inv), time.Duration(min(inv.due-inv.clock.now(), time.Hour.Milliseconds()))*time.Millisecond)
	ttl := inv.Rules().MarkerTTL
	if inv.Rules().Mirrored && !sr.cfg.settings().IsFenced { // a former primary drops the markers that the fence has refused
		ttl = 0
	}
	sr.writeMu.Unlock()
	if err != nil && inv.markers.needLog() {
		first = 0
	}
	pending := sr.sendMarkers(inv, ttl)
	if pending {
		wait = min(wait, roundRetry)
	}
	wait = min(wait, sr.sendDue(ctx, inv))
	first = sr.republishing.limitTrim(first)
	if !errors.Is(err, syscall.ENOSPC) {
		first = limitTrimForSlow(r, inv, first)
	}
	if first > inv.log.LogStart() && sr.isCurrent(inv) {
		inv.trimmedAt = time.Now()
		trim, cancel := context.WithTimeout(context.Background(), trimTime) // a cancelled call would end the plugin
		defer cancel()
		trimErr := sr.disk.trim(trim, inv.log, first)
		err = cmp.Or(err, trimErr)
	}
	return wait, err
}

// limitTrimForSlow lowers the offset of a trim, so that a follower with a slow disk can keep up. Readers already skip
// these records.
func limitTrimForSlow(r *route, inv *inventory, to record.Offset) record.Offset {
	if r.driver == nil {
		return to
	}
	copied, _ := r.driver.CopiedBySlow()
	if copied != replica.NoSlowFollower && time.Since(inv.trimmedAt) < slowTrimEvery {
		return 0
	}
	return min(to, copied)
}

// storeDue returns the time until the removals of an inventory are to be stored. The caller holds writeMu.
func (sr *streamRules) storeDue(inv *inventory) time.Duration {
	shown, stored := sr.removals.shown.Position(), sr.removals.stored.Position()
	isStored := !inv.mustStore && shown == stored && inv.storedEnd == inv.End()
	switch {
	case !inv.exact || isStored && sr.removals.shown.Next(inv.start) == inv.start:
		return math.MaxInt64
	case inv.mustStore || shown.Count-stored.Count > removal.RecentMax/4:
		return 0
	}
	return storeEvery - time.Since(inv.storedAt)
}
