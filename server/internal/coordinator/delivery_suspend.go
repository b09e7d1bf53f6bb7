package coordinator

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Suspend prepares the planned end of the term, so that the next coordinator continues exactly. The groups then deliver
// nothing and refuse acknowledgements with ErrMoved, and their state is stored. Call resume if the term continues after all.
func (c *Coordinator) Suspend() (resume func()) {
	c.env.suspensions.Add(1)
	ctx, cancel := context.WithTimeout(c.env.ctx, lastSaveTime)
	defer cancel()
	for c.env.gatherers.Load() > 0 && backoff.Sleep(ctx, time.Millisecond) == nil {
	}
	c.SaveDeliveries()
	return func() {
		c.env.suspensions.Add(-1)
		for _, g := range c.groups.all() {
			g.mu.Lock()
			g.delivery.tickLocked()
			g.mu.Unlock()
		}
	}
}

func (env *environment) isSuspended() bool { return env.suspensions.Load() > 0 }

// SaveDeliveries stores the progress with the deliveries in flight, so that the next coordinator counts them. It waits for at
// most lastSaveTime.
func (c *Coordinator) SaveDeliveries() {
	if !c.env.stateLog.Runs() {
		return
	}
	all := c.groups.all()
	stored := make(chan *errcode.Error, len(all))
	pending := 0
	for _, g := range all {
		g.mu.Lock()
		if g.delivery.saveInFlightLocked(func(err *errcode.Error) { stored <- err }) {
			pending++
		}
		g.mu.Unlock()
	}
	for late := time.After(lastSaveTime); pending > 0; pending-- {
		select {
		case <-stored: // storeLocked logs a failure
		case <-late:
			return
		}
	}
}

func (s *sender) saveInFlightLocked(done func(*errcode.Error)) (isSaving bool) {
	now := time.Now()
	isSaving = s.api.name != "" && s.saving.sequence != s.replies.delivered
	for _, p := range s.parts.list {
		s.passUnselectedLocked(p)
		s.withdrawLocked(p, now)
		if !p.isOrdered() {
			p.records.CountInFlight()
		}
		p.changed = p.changed || p.records.Changed()
		isSaving = isSaving || p.changed
	}
	if isSaving {
		s.saveLocked(done)
	}
	return isSaving
}
