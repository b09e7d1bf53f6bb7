package pluginpool

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
)

// runner starts a plugin when a topic needs it, and retries until the first start succeeds. Then its supervisor
// restarts it.
type runner struct {
	log *slog.Logger
	// newSupervisor creates a supervisor that has not started the plugin yet.
	newSupervisor func() launch.Supervisor
	// supervise runs the started plugin until ctx ends.
	supervise func(ctx context.Context, sup launch.Supervisor) error
	reloads   chan chan<- error // requests for a reload, which end the pause before a retry
	// setFault makes waiting callers fail with the error of the last start; nil makes them wait again.
	setFault func(fault error)

	failed atomic.Bool // no start has succeeded, and one has failed

	mu    sync.Mutex
	sup   launch.Supervisor // the newest supervisor
	fault error             // why the first start of sup failed
}

// startPauses are the pauses between attempts to start a plugin that has never started.
var startPauses = backoff.Backoff{Min: 500 * time.Millisecond, Max: 30 * time.Second}

// renew replaces the supervisor by a new one, because a supervisor can be started only once.
func (r *runner) renew() launch.Supervisor {
	sup := r.newSupervisor()
	r.setFault(nil)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sup, r.fault = sup, nil
	return sup
}

func (r *runner) supervisor() launch.Supervisor {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sup
}

// startError returns why the plugin did not start, or err if that is unknown.
func (r *runner) startError(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.fault, err)
}

// run runs the plugin until ctx ends.
func (r *runner) run(ctx context.Context) error {
	sup, failures := r.supervisor(), 0
	var answer chan<- error
	for {
		err := sup.Start(ctx)
		r.failed.Store(err != nil)
		if answer != nil {
			answer <- err
			failures = 0 // an operator is probably working on the problem
		}
		if err == nil {
			return r.supervise(ctx, sup)
		}
		if ctx.Err() != nil {
			return nil
		}
		r.mu.Lock()
		r.fault = err
		r.mu.Unlock()
		r.setFault(err) // waiting callers fail now instead of waiting for the next attempt
		var goOn bool
		if sup.Unfit() {
			r.log.Error("plugin speaks no supported protocol version; replace its file, or run PLUGIN RELOAD", "err", err)
			answer, goOn = r.awaitFile(ctx, sup)
			failures = 0
		} else {
			r.log.Warn("plugin did not start; will retry", "err", err)
			failures++
			answer, goOn = r.pause(ctx, startPauses.Pause(failures))
		}
		if !goOn {
			return nil
		}
		sup = r.renew()
	}
}

// awaitFile waits until the file of an unsupported plugin was replaced, or until a reload is requested.
func (r *runner) awaitFile(ctx context.Context, sup launch.Supervisor) (chan<- error, bool) {
	for {
		answer, goOn := r.pause(ctx, startPauses.Max)
		if answer != nil || !goOn || !sup.Unfit() {
			return answer, goOn
		}
	}
}

// pause waits before the next attempt to start a plugin. A reload ends the pause; pause then returns the channel for
// its result. It returns false when ctx has ended.
func (r *runner) pause(ctx context.Context, d time.Duration) (chan<- error, bool) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case answer := <-r.reloads:
		return answer, true
	case <-t.C:
		return nil, ctx.Err() == nil
	case <-ctx.Done():
		return nil, false
	}
}

// reloadPoll is the pause before a reload checks again whether the plugin is being started.
const reloadPoll = 20 * time.Millisecond

// reload replaces the process of the plugin.
func (r *runner) reload(ctx context.Context) error {
	for {
		err := r.supervisor().Reload(ctx)
		if !errors.Is(err, host.ErrStopped) {
			return err
		}
		answer := make(chan error, 1)
		timer := time.NewTimer(reloadPoll)
		select {
		case r.reloads <- answer:
			timer.Stop()
			select {
			case err := <-answer:
				return err
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		case <-timer.C: // the plugin is being started: try again
		case <-ctx.Done():
			timer.Stop()
			return context.Cause(ctx)
		}
	}
}
