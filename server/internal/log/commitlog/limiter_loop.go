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

// The keeper is a goroutine of a partition with an inventory. It builds the inventory, expires messages, stores the removals and
// trims the log.
const (
	keepPause = 20 * time.Millisecond // between two rounds
	// storeEvery is the time after which removals are stored that follow from the log. A later leader reads about as much again.
	storeEvery = 2 * time.Second
	keepRetry  = time.Second // after a failure
	// storeWait limits how long the keeper holds up the writer while it waits for the followers.
	storeWait = 250 * time.Millisecond
	trimTime  = 30 * time.Second
)

// wakeKeeper starts the keeper, or its next round.
func (p *Partition) wakeKeeper() {
	s := &p.removals
	s.keeper.Do(func() { s.tasks.Go(func() { p.keep(s.ctx) }) })
	select {
	case s.due <- struct{}{}:
	default:
	}
}

func (p *Partition) stopKeeper() {
	p.removals.keeper.Do(func() {})
	p.removals.cancel()
	p.removals.tasks.Wait()
}

func (p *Partition) keep(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		r := p.route.Load()
		wait, err := p.tend(ctx, r)
		pause := keepPause
		switch {
		case err == nil || ctx.Err() != nil:
			p.removals.trouble.Store(nil)
		case errors.Is(err, errOutdated):
			wait = 0
		case errors.Is(err, errNotReady):
			wait = keepRetry
		default:
			wait, pause = 0, keepRetry
			if before := p.removals.trouble.Swap(&err); before == nil || err.Error() != (*before).Error() {
				p.opt.Logger.Error("the limits of a stream cannot be applied or stored; will retry", "partition", p.Address(), "err", err)
			}
		}
		for _, due := range [...]chan struct{}{nil, p.removals.due} {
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

// LimitsFailed returns why the keeper's last round has failed, or nil.
func (p *Partition) LimitsFailed() error {
	if err := p.removals.trouble.Load(); err != nil {
		return fmt.Errorf("the limits of %s are not applied or not stored: %w", p.Address(), *err)
	}
	return nil
}

// tend does one round, and returns the time until the next one is due.
func (p *Partition) tend(ctx context.Context, r *route) (time.Duration, error) {
	s := &p.removals
	if p.currentInventory() == nil {
		p.writeMu.Lock()
		s.inventory.Store(nil)
		p.writeMu.Unlock()
		if s.failure.Store(nil); r.role != roleLeading || r.began.IsZero() {
			return time.Hour, nil
		}
		err := p.buildInventory(ctx, r)
		if err != nil && !errors.Is(err, errOutdated) {
			s.failure.Store(&err)
		}
		if p.watch.wake(); err != nil {
			return 0, err
		}
	}
	p.writeMu.Lock()
	inv := p.currentInventory()
	if inv == nil {
		p.writeMu.Unlock()
		return 0, errOutdated
	}
	err := p.catchUp(ctx, inv)
	var first record.Offset
	if err == nil && p.storeDue(inv) <= 0 {
		short, cancel := context.WithTimeout(ctx, storeWait)
		err = p.store(short, inv)
		cancel()
		first = min(s.shown.Next(inv.start), p.HighWatermark()) // also after an error, because this makes room on a full disk
	}
	wait := min(p.storeDue(inv), time.Duration(min(inv.due-time.Now().UnixMilli(), time.Hour.Milliseconds()))*time.Millisecond)
	ttl := inv.Rules().MarkerTTL
	p.writeMu.Unlock()
	if err != nil && inv.markers.needLog() {
		first = 0
	}
	pending := p.sendMarkers(inv, ttl)
	if pending {
		wait = min(wait, keepRetry)
	}
	if first > inv.log.LogStart() && p.holds(inv) {
		trim, cancel := context.WithTimeout(context.Background(), trimTime) // a cancelled call would end the plugin
		defer cancel()
		trimErr := p.trimLog(trim, inv.log, first)
		err = cmp.Or(err, trimErr)
	}
	return wait, err
}

// storeDue returns the time until the removals of an inventory are to be stored. The caller holds writeMu.
func (p *Partition) storeDue(inv *inventory) time.Duration {
	shown, stored := p.removals.shown.Position(), p.removals.stored.Position()
	switch {
	case !inv.exact || !inv.mustStore && shown == stored && inv.storedEnd == inv.End() && p.removals.shown.Next(inv.start) == inv.start:
		return math.MaxInt64
	case inv.mustStore || shown.Count-stored.Count > removal.RecentMax/4:
		return 0
	}
	return storeEvery - time.Since(inv.storedAt)
}
