package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/internal/handshake"
)

// settled is how long an instance must be ready before its next crash counts as the first one again.
const settled = time.Minute

// A restart that hangs prolongs an outage. So it gets only restartFactor times as long as the previous start or attempt has
// taken, and at least restartLimitMin.
const (
	restartLimitMin = 5 * time.Second
	restartFactor   = 4
)

// Supervisor keeps one plugin running. Call Start once, then Run, which also stops the plugin.
type Supervisor struct {
	spec      Spec
	opt       Options
	log       *slog.Logger
	now       func() time.Time  // measures the starts
	versions  []int             // supported versions of the plugin protocol; immutable
	reloads   chan chan<- error // requests for a reload; Run sends the result to the received channel
	impatient chan struct{}     // a reload sends to it to end a start that is overdue
	over      chan struct{}     // closed when Run has returned or Start has failed

	// Owned by Start, then by Run.
	starter      *starter
	inst         *Instance
	number       uint64
	second       bool          // the newest instance uses the second of the two socket directories
	fastest      time.Duration // shortest successful launch; 0 before the first
	crashes      []time.Time   // times of recent crashes, for the breaker
	restartLimit time.Duration // time for the next start after a crash or for a reload, unless Options.StartTimeout is shorter
	unfit        string        // hash of the executable, if the last start found no supported protocol version

	mu      sync.Mutex
	started bool
	status  Status
	blamed  time.Time // when a fault of a running plugin was last logged
}

// New returns a supervisor that has not started anything.
func New(spec Spec, opt Options) *Supervisor {
	opt = opt.withDefaults()
	return &Supervisor{
		spec: spec, opt: opt, log: opt.Logger, now: time.Now, versions: handshake.Versions(),
		reloads: make(chan chan<- error), impatient: make(chan struct{}), over: make(chan struct{}),
		status: Status{Kind: spec.Kind, Name: spec.Name, State: StateStopped, Since: time.Now()},
	}
}

// Status returns the plugin's state. It is safe for concurrent use.
func (s *Supervisor) Status() Status {
	s.mu.Lock()
	st := s.status
	s.mu.Unlock()
	if st.PID != 0 {
		st.RSS = ResidentBytes(st.PID)
	}
	return st
}

// ResidentBytes returns the resident memory of a process in bytes, or 0 if it has ended.
func ResidentBytes(pid int) int64 {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		return 0 // the process may have ended
	}
	fields := strings.Fields(string(text))
	if len(fields) < 2 {
		return 0
	}
	pages, err := strconv.ParseInt(fields[1], 10, 64)
	if err != nil {
		return 0
	}
	return pages * int64(os.Getpagesize())
}

func (s *Supervisor) update(f func(*Status)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.status.State
	f(&s.status)
	if s.status.State != before {
		s.status.Since = time.Now()
	}
}

// Start starts the plugin. It returns nil when the plugin is ready and OnUp has succeeded. On error, a *StartError, the
// process has ended; Start does not retry. After a nil result Run must be called, even with an ended context, to reap
// the process.
func (s *Supervisor) Start(ctx context.Context) error {
	s.mu.Lock()
	if s.started {
		s.mu.Unlock()
		return fmt.Errorf("%w: started twice", ErrSpec)
	}
	s.started = true
	s.mu.Unlock()
	s.starter = newStarter()
	s.update(func(st *Status) { st.State = StateStarting })
	if err := s.bringUp(ctx, s.opt.StartTimeout); err != nil {
		s.starter.stop()
		close(s.over)
		s.update(func(st *Status) {
			st.State, st.PID = StateStopped, 0
			st.blame(err)
		})
		return err
	}
	return nil
}

// bringUp starts an instance, calls OnUp, and makes the instance the current one. After an error the instance has
// ended.
func (s *Supervisor) bringUp(ctx context.Context, limit time.Duration) error {
	inst, err := s.raise(ctx, limit, s.show)
	if err != nil {
		return err
	}
	s.take(inst)
	return nil
}

// raise starts an instance, calls the parameter started, and then OnUp. After an error the instance has ended.
func (s *Supervisor) raise(ctx context.Context, limit time.Duration, started func(*Instance)) (*Instance, error) {
	s.number++
	watched, stopWatching := s.watchStart(ctx, limit)
	defer stopWatching()
	inst, err := s.launch(watched, s.number, limit)
	if errors.Is(err, ErrStartTimeout) {
		s.restartLimit = restartFactor * min(limit, math.MaxInt64/restartFactor)
	}
	if err != nil {
		var start *StartError
		if !errors.As(err, &start) {
			err = &StartError{Kind: s.spec.Kind, Name: s.spec.Name, Err: err}
		}
		return nil, err
	}
	started(inst)
	if s.number == 1 {
		inst.grace.Store(int64(s.opt.StartTimeout))
		defer inst.grace.Store(0)
		ctx = watched // a reload must be able to end the long grace
	} else {
		stopWatching()
	}
	inst.watch(s.opt)
	if err := s.adopt(ctx, inst); err != nil {
		return nil, s.discard(inst, err)
	}
	s.restartLimit = max(restartLimitMin, restartFactor*inst.took)
	return inst, nil
}

// nextLimit returns the time limit for the start of a successor.
func (s *Supervisor) nextLimit() time.Duration { return min(s.restartLimit, s.opt.StartTimeout) }

// Unfit reports whether another start would fail like the last one. This is so if the executable supports no protocol
// version of this host and has not changed since. Run checks this itself.
func (s *Supervisor) Unfit() bool {
	if s.unfit == "" {
		return false
	}
	exe, err := s.spec.Executable()
	if err != nil {
		return false // the next start will report the new error
	}
	_ = exe.Close() // only its hash was needed
	return exe.SHA256 == s.unfit
}

// show makes Status report the given instance.
func (s *Supervisor) show(inst *Instance) {
	s.update(func(st *Status) {
		st.PID, st.Version, st.Protocol = inst.PID(), inst.version, inst.Protocol()
		if exe := inst.exe; exe != nil {
			st.Path, st.SHA256, st.Interpreter = exe.Path, exe.SHA256, exe.Interpreter
		}
	})
}

// take makes an instance the current one after OnUp has succeeded.
func (s *Supervisor) take(inst *Instance) {
	s.inst = inst
	inst.readyAt = time.Now()
	s.update(func(st *Status) { st.State, st.Since = StateReady, inst.readyAt }) // a reload with overlap keeps the state
	s.log.Info("plugin is ready", "kind", s.spec.Kind, "name", s.spec.Name, "pid", inst.PID(), "version", inst.version)
}

// adopt calls OnUp with a context that ends when the instance ends.
func (s *Supervisor) adopt(ctx context.Context, inst *Instance) error {
	if s.spec.OnUp == nil {
		return inst.cause()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case <-inst.doomed:
			cancel(inst.cause())
		case <-ctx.Done():
		}
	})
	err := s.spec.OnUp(ctx, inst)
	cancel(nil)
	wg.Wait()
	cause := inst.cause()
	switch {
	case err != nil && cause != nil:
		return fmt.Errorf("%w, while it was adopted: %w", cause, err)
	case err != nil:
		return fmt.Errorf("adoption: %w", err)
	case cause != nil:
		s.down(inst, cause)
	}
	return cause
}

func (s *Supervisor) down(inst *Instance, err error) {
	if s.spec.OnDown != nil {
		s.spec.OnDown(inst, err)
	}
}

func (s *Supervisor) fault(err error) {
	if s.spec.OnFault != nil {
		s.spec.OnFault(err)
	}
}

// Run supervises the started plugin until ctx ends. It restarts the plugin after each crash, hang or kill, unless the
// breaker opens. When ctx ends it asks the plugin to stop, kills it after a timeout, and returns nil. Run must follow a
// successful Start.
func (s *Supervisor) Run(ctx context.Context) error {
	if s.inst == nil {
		return fmt.Errorf("%w: run without a start", ErrSpec)
	}
	defer func() {
		s.starter.stop()
		s.update(func(st *Status) { st.State, st.PID = StateStopped, 0 })
		close(s.over)
	}()
	failures := 0 // in a row
	for {
		if s.inst != nil {
			select {
			case <-ctx.Done():
				s.end()
				return nil
			case answer := <-s.reloads:
				failures, s.crashes = 0, nil
				answer <- s.replace(ctx)
			case <-s.inst.doomed:
				if time.Since(s.inst.readyAt) >= settled {
					failures = 0
				}
				s.bury(s.inst.cause())
			}
			if s.inst != nil {
				continue
			}
		}
		failures++
		answer, again := s.pause(ctx, failures)
		if !again {
			return nil
		}
		limit := s.nextLimit()
		if answer != nil {
			failures, s.crashes = 0, nil
			limit = s.opt.StartTimeout
		}
		s.update(func(st *Status) { st.Restarts++ })
		s.fault(nil)
		err := s.bringUp(ctx, limit)
		if err != nil && ctx.Err() == nil {
			s.note(err)
			s.fault(err)
		}
		if answer != nil {
			answer <- err
		}
	}
}

// Reload replaces the process and returns when the new one is ready. If the plugin may overlap, or if its executable is
// refused, the running process stays until the new one is ready. Otherwise it is stopped first, and a failed start is
// retried as after a crash. If the plugin waits for a restart or was stopped by the breaker, Reload starts it at once.
// A start that has taken more than a twentieth of Options.StartTimeout is abandoned, because it may hang.
//
// ctx ends the wait but not the reload. Reload returns ErrStopped if the supervisor is not running.
func (s *Supervisor) Reload(ctx context.Context) error {
	answer := make(chan error, 1)
	select {
	case s.reloads <- answer:
	case s.impatient <- struct{}{}:
		return s.Reload(ctx)
	case <-s.over:
		return ErrStopped
	case <-ctx.Done():
		return fmt.Errorf("reload: the plugin is being started already: %w", context.Cause(ctx))
	}
	select {
	case err := <-answer:
		return err
	case <-s.over:
		return ErrStopped
	case <-ctx.Done():
		return fmt.Errorf("reload: the new process is not ready yet: %w", context.Cause(ctx))
	}
}

// replace stops the running instance and starts a successor. On return s.inst is nil only if the successor did not
// start.
func (s *Supervisor) replace(ctx context.Context) error {
	s.log.Info("reloading a plugin", "kind", s.spec.Kind, "name", s.spec.Name, "pid", s.inst.PID())
	if s.spec.Overlap {
		return s.overlap(ctx)
	}
	exe, err := s.executable()
	if err != nil {
		return err // the running instance continues
	}
	if exe != nil {
		_ = exe.Close() // it was only checked
	}
	old := s.inst
	s.inst = nil
	s.retire(old, ErrReloaded)
	s.update(func(st *Status) {
		st.State, st.PID, st.Restarts, st.Reloads = StateStarting, 0, st.Restarts+1, st.Reloads+1
	})
	if err := s.bringUp(ctx, s.nextLimit()); err != nil {
		s.note(err)
		s.fault(err)
		return err
	}
	return nil
}

// overlap starts the successor while the old instance still runs.
func (s *Supervisor) overlap(ctx context.Context) error {
	s.second = !s.second
	next, err := s.raise(ctx, s.nextLimit(), func(*Instance) {})
	if err != nil {
		s.second, s.unfit = !s.second, "" // if the old instance ends, the next start reports the reason again
		s.log.Warn("plugin is not replaced; the previous process keeps running", "kind", s.spec.Kind, "name", s.spec.Name, "err", err)
		s.update(func(st *Status) { st.blame(err) })
		return err
	}
	old := s.inst
	s.show(next)
	s.update(func(st *Status) { st.Restarts, st.Reloads = st.Restarts+1, st.Reloads+1 })
	s.take(next)
	s.retire(old, ErrReloaded)
	return nil
}

// bury releases an instance that is being killed and waits for its end.
func (s *Supervisor) bury(cause error) {
	inst := s.inst
	s.inst = nil
	s.note(cause)
	s.down(inst, cause)
	inst.release()
	s.update(func(st *Status) { st.PID = 0 })
}

// note records why there is no ready instance, and counts a crash.
func (s *Supervisor) note(err error) {
	s.log.Warn("plugin is down", "kind", s.spec.Kind, "name", s.spec.Name, "err", err)
	s.crashes = append(s.crashes, time.Now())
	s.update(func(st *Status) {
		if st.State, st.PID = StateRestarting, 0; s.unfit != "" {
			st.State = StateStopped
		}
		st.blame(err)
	})
}

// blameEvery is the shortest time between two log lines about faults of a running plugin.
const blameEvery = time.Minute

// Blame records a fault of the running plugin as its last error, and logs it at a limited rate. It is safe for
// concurrent use.
func (s *Supervisor) Blame(err error) {
	s.mu.Lock()
	s.status.blame(err)
	now := time.Now()
	tell := now.Sub(s.blamed) >= blameEvery
	if tell {
		s.blamed = now
	}
	s.mu.Unlock()
	if tell {
		s.log.Warn("plugin has failed, but keeps running", "kind", s.spec.Kind, "name", s.spec.Name, "err", err)
	}
}

// retire releases an instance, asks its process to exit, and waits for its end.
func (s *Supervisor) retire(inst *Instance, cause error) {
	s.down(inst, cause)
	inst.shutdown(s.opt.ShutdownTimeout)
	inst.release()
}

// end shuts the running instance down for good.
func (s *Supervisor) end() {
	inst := s.inst
	s.inst = nil
	s.retire(inst, ErrStopped)
	s.log.Info("plugin is stopped", "kind", s.spec.Kind, "name", s.spec.Name, "status", inst.proc.exitStatus())
}

// pause waits until the plugin may be restarted. If the breaker is open, only a reload ends the pause. If the
// executable is not supported, the pause ends when its file has changed. After a request for a reload, pause returns
// the channel for the result. It returns false when ctx has ended.
func (s *Supervisor) pause(ctx context.Context, failures int) (chan<- error, bool) {
	// The jitter spreads the restarts of plugins that crashed together.
	pauses := backoff.Backoff{Min: s.opt.BackoffMin, Max: s.opt.BackoffMax, Jitter: 0.25}
	t := time.NewTimer(pauses.Pause(failures))
	defer t.Stop()
	due := t.C
	if s.broken() {
		due = nil
	}
	for {
		select {
		case <-ctx.Done():
			return nil, false
		case answer := <-s.reloads:
			return answer, true
		case <-due:
			if !s.Unfit() {
				return nil, ctx.Err() == nil
			}
			t.Reset(s.opt.BackoffMax)
		}
	}
}

// broken reports whether there were too many recent crashes, and logs it.
//
// The breaker is off by default, because a disk or a ZooKeeper server may come back at any time. PLUGIN INFO shows the
// state.
func (s *Supervisor) broken() bool {
	if s.opt.BreakerCrashes <= 0 {
		s.crashes = nil
		return false
	}
	begin := time.Now().Add(-s.opt.BreakerWindow)
	for len(s.crashes) > 0 && s.crashes[0].Before(begin) {
		s.crashes = s.crashes[1:]
	}
	if len(s.crashes) < s.opt.BreakerCrashes {
		return false
	}
	s.log.Error("plugin stays stopped until it is reloaded", "kind", s.spec.Kind, "name", s.spec.Name,
		"crashes", len(s.crashes), "within", s.opt.BreakerWindow.String())
	s.update(func(st *Status) {
		st.State = StateStopped
		st.LastError = clean(fmt.Sprintf("%v: %d times within %s; the last: %s", ErrBreaker, len(s.crashes), s.opt.BreakerWindow, st.LastError), lineBytesMax)
	})
	s.fault(ErrBreaker)
	return true
}
