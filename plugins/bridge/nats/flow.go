package nats

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

// pauses are the pauses between sessions. The first is short, because core messages are lost while a session is away.
var pauses = backoff.Backoff{Min: 100 * time.Millisecond, Max: 10 * time.Second, Jitter: 0.3}

// healthyAfter is how long a session must run before its failure counts as the first one again.
const healthyAfter = 10 * time.Second

// rateSeconds is the time over which rates are computed.
const rateSeconds = 5

// stallSeconds is how long a running flow may make no progress while messages wait, before it is reported as waiting.
const stallSeconds = 20

// flow is the state of one import or export, and repeats its sessions.
type flow struct {
	log *slog.Logger

	messages, bytes, looped, dropped, givenUp atomic.Int64
	lag                                       atomic.Int64 // -1: unknown

	mu      sync.Mutex
	state   bridge.Flow            // guarded by mu; without the counters
	samples [rateSeconds + 1]int64 // guarded by mu; values of messages, one per second, the newest first

	stalled                     int   // guarded by mu; seconds without progress while messages wait
	sampledProgress, sampledLag int64 // guarded by mu

	inactive      string    // guarded by mu; why the cluster runs no bridges, which then hides state
	inactiveSince time.Time // guarded by mu
}

func newFlow(direction, from, to string, log *slog.Logger) *flow {
	f := &flow{log: log.With("direction", direction, "from", from, "to", to)}
	f.lag.Store(-1)
	f.state = bridge.Flow{Direction: direction, From: from, To: to, State: bridge.StateStarting, Since: new(time.Now())}
	return f
}

// run repeats session until ctx ends.
func (f *flow) run(ctx context.Context, session func(context.Context) error) {
	for failures := 0; ; {
		begin, before := time.Now(), f.progress()
		err := session(ctx)
		f.lag.Store(-1)
		if ctx.Err() != nil {
			f.change(bridge.StateStopped)
			return
		}
		if errors.Is(err, errStandby) || errors.Is(err, errChanged) || errors.Is(err, errInactive) {
			continue
		}
		if time.Since(begin) > healthyAfter || f.progress() != before {
			failures = 0
		}
		failures++
		f.fail(err)
		if pauses.Wait(ctx, failures) != nil {
			f.change(bridge.StateStopped)
			return
		}
		f.mu.Lock()
		f.state.Restarts++
		f.mu.Unlock()
	}
}

// withCause returns why the context of a session has ended, if err is only a consequence of that. Otherwise it returns err.
func withCause(ctx context.Context, err error) error {
	cause := context.Cause(ctx)
	if cause == nil || errors.Is(err, cause) {
		return err
	}
	return cause
}

// fail records why a session has ended. Only a new reason is logged.
func (f *flow) fail(err error) {
	f.mu.Lock()
	text := err.Error()
	known := f.state.State == bridge.StateWaiting && f.state.Error == text
	f.state.Error, f.state.ErrorAt = text, new(time.Now())
	f.mu.Unlock()
	f.change(bridge.StateWaiting)
	if !known {
		f.log.Warn("bridge waits and will retry", "err", err)
	}
}

// note records an error after which the session continues.
func (f *flow) note(err error) {
	f.mu.Lock()
	known := f.state.Error == err.Error()
	f.state.Error, f.state.ErrorAt = err.Error(), new(time.Now())
	f.mu.Unlock()
	if !known {
		f.log.Warn("bridge continues after an error", "err", err)
	}
}

// running marks the flow as working.
func (f *flow) running() {
	if f.change(bridge.StateRunning) {
		f.log.Info("bridge copies messages")
	}
}

// standby marks the flow as run by another process.
func (f *flow) standby() {
	if f.change(bridge.StateStandby) {
		f.log.Info("bridge stands by, because another process copies these messages")
	}
}

// setInactive records why the cluster runs no bridges, or "" if it does.
func (f *flow) setInactive(reason string) {
	f.mu.Lock()
	isNew := f.inactive != reason
	if isNew {
		f.inactive, f.inactiveSince, f.stalled = reason, time.Now(), 0
	}
	f.mu.Unlock()
	if isNew && reason != "" {
		f.log.Info("bridge stands by", "reason", reason)
	}
}

func (f *flow) isInactive() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.inactive != ""
}

// change sets the state and reports whether it was another one.
func (f *flow) change(state string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.State == state {
		return false
	}
	f.state.State, f.state.Since = state, new(time.Now())
	return true
}

// copied counts an acknowledged message.
func (f *flow) copied(bytes int) {
	f.messages.Add(1)
	f.bytes.Add(int64(bytes))
}

// progress returns the number of messages that are done.
func (f *flow) progress() int64 { return f.messages.Load() + f.looped.Load() + f.givenUp.Load() }

func (f *flow) sample() {
	f.mu.Lock()
	defer f.mu.Unlock()
	copy(f.samples[1:], f.samples[:])
	f.samples[0] = f.messages.Load()
	progress, lag := f.progress(), f.lag.Load()
	if f.stalled++; lag <= 0 || lag < f.sampledLag || progress != f.sampledProgress {
		f.stalled = 0
	}
	f.sampledProgress, f.sampledLag = progress, lag
}

func (f *flow) status() bridge.Flow {
	f.mu.Lock()
	defer f.mu.Unlock()
	st := f.state
	st.Messages, st.Bytes, st.Looped, st.Dropped, st.Lag = f.messages.Load(), f.bytes.Load(), f.looped.Load(), f.dropped.Load(), f.lag.Load()
	st.GivenUp = f.givenUp.Load()
	if st.State == bridge.StateRunning && f.stalled >= stallSeconds {
		st.State, st.Since, st.ErrorAt = bridge.StateWaiting, new(time.Now().Add(-time.Duration(f.stalled)*time.Second)), new(time.Now())
		st.Error = fmt.Sprintf("nothing was copied for %ds, although %d messages wait", f.stalled, st.Lag)
	}
	if f.inactive != "" {
		st.State, st.Since, st.Error, st.ErrorAt = bridge.StateStandby, new(f.inactiveSince), f.inactive, nil
	}
	st.Rate = float64(f.samples[0]-f.samples[rateSeconds]) / rateSeconds
	return st
}
