package txnrun

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

const (
	// activeCheck is how often deadlines are checked and completions are stored, while there are transactions.
	activeCheck = 500 * time.Millisecond
	// lifetimeCheck is how often expired ids are forgotten.
	lifetimeCheck = 10 * time.Minute
	// attemptTime limits one attempt to store a decision and its markers.
	attemptTime = 15 * time.Second
	// attemptsQuiet is the number of failed attempts that a failover explains. The next one is logged.
	attemptsQuiet = 8
)

var attemptPause = backoff.Backoff{Min: 20 * time.Millisecond, Max: time.Second, Jitter: 0.2}

// Run does the background work until the term ends.
func (r *Runner) Run() {
	defer r.tasks.Close()
	expiry := time.NewTicker(lifetimeCheck)
	defer expiry.Stop()
	r.forgetExpired()
	for {
		var tick <-chan time.Time
		if r.advanceActive() {
			tick = backoff.NextTick(activeCheck)
		}
		select {
		case <-tick:
		case <-r.wake:
		case <-expiry.C:
			r.forgetExpired()
		case <-r.log.Context().Done():
			return
		}
	}
}

// advanceActive reports whether active ids remain. A completion is stored only here, because the next transaction of a
// busy producer includes it.
func (r *Runner) advanceActive() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	env := newEnv()
	for t := range r.active {
		r.advanceLocked(t, env)
		if t.state.Phase == txn.Idle {
			r.appendLocked(t) // after a failure, a later term repeats the markers
			delete(r.active, t)
		}
	}
	return len(r.active) > 0
}

// advanceLocked applies the timeout, and continues the decision of an earlier term.
func (r *Runner) advanceLocked(t *tracked, env txn.Env) {
	if t.state.CorrectTime(env) {
		r.changedLocked(t)
	}
	revision := t.state.Revision
	t.state.Expire(env)
	if t.state.Revision == revision {
		r.activateLocked(t)
		return
	}
	r.logger.Info("transaction has exceeded its timeout, and is aborted", "transaction", t.name, "timeout", t.state.Timeout)
	r.changedLocked(t)
}

func (r *Runner) activateLocked(t *tracked) {
	if t.state.Phase != txn.Open && t.state.Phase != txn.Ending {
		return
	}
	if len(r.active) == 0 {
		select {
		case r.wake <- struct{}{}:
		default: // one is enough
		}
	}
	r.active[t] = struct{}{}
	if t.state.Phase == txn.Ending && t.ended == nil {
		t.ended = make(chan struct{})
		decision := t.state.Last
		r.tasks.Go(func() { r.finish(t, decision.Marker, decision.Participants) })
	}
}

// finish sends a marker until all participants have it, or the term ends.
func (r *Runner) finish(t *tracked, m txn.Marker, rest txn.Participants) {
	for failures := 1; ; failures++ {
		var err *errcode.Error
		rest, err = r.attempt(t, m, rest)
		r.noteAttempt(t, m, rest, err)
		if err == nil || attemptPause.Wait(r.log.Context(), failures) != nil {
			return
		}
		if failures == attemptsQuiet {
			r.logger.Warn("transaction is decided, but has not ended everywhere; will retry", "transaction", t.name, "err", err)
		}
	}
}

func (r *Runner) attempt(t *tracked, m txn.Marker, to txn.Participants) (rest txn.Participants, _ *errcode.Error) {
	ctx, cancel := context.WithTimeout(r.log.Context(), attemptTime)
	defer cancel()
	r.mu.Lock()
	decision := r.newestWriteLocked(t)
	r.mu.Unlock()
	if err := decision.await(ctx); err != nil {
		return to, err
	}
	return r.host.SendMarker(ctx, m, to)
}

func (r *Runner) noteAttempt(t *tracked, m txn.Marker, rest txn.Participants, err *errcode.Error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t.delay = err
	t.rest = rest.Sorted()
	if err == nil {
		t.state.Complete(m)
		close(t.ended)
		t.ended = nil
	}
}
