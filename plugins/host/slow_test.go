package host

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// onLine is a log that calls a function for each line that contains a text.
type onLine struct {
	text string
	call func()
}

func (w onLine) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(w.text)) {
		w.call()
	}
	return len(line), nil
}

func TestStartWaitsForSlowPluginAndLogsIt(t *testing.T) {
	t.Parallel()
	const usualStart, slowdown = time.Second, 50
	if limit := (Options{}).withDefaults().StartTimeout; limit < slowdown*usualStart {
		t.Errorf("the default limit of %v is too short for a slow machine", limit)
	}
	held, release, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	spec := specOf("held", shortDir(t))
	spec.Files = func() ([]*os.File, error) { return []*os.File{held}, nil }
	log := onLine{`"waiting for a plugin to start" kind=partitioner name=probe`, func() { _ = release.Close() }}
	start(t, spec, Options{StartTimeout: 10 * time.Second, Logger: slog.New(slog.NewTextHandler(log, nil))})
}

// stall stops the process for 400 ms, and returns why it was killed meanwhile, or nil.
func stall(inst *Instance) error {
	if err := testenv.Signal(inst.PID(), syscall.SIGSTOP); err != nil {
		return err
	}
	select {
	case <-inst.doomed:
		return inst.cause()
	case <-time.After(400 * time.Millisecond):
		return syscall.Kill(inst.PID(), syscall.SIGCONT)
	}
}

func TestFirstAdoptionOutlastsMissedHeartbeats(t *testing.T) {
	t.Parallel()
	spec := specOf("probe", shortDir(t))
	spec.OnUp = func(_ context.Context, inst *Instance) error {
		if limit := inst.Limit(time.Second); limit < time.Minute {
			t.Errorf("a first call has only %v", limit)
		}
		if err := stall(inst); err != nil {
			return err
		}
		_, err := inst.health(t.Context())
		return err
	}
	r := start(t, spec, Options{HeartbeatEvery: time.Millisecond, HeartbeatTimeout: 150 * time.Millisecond})
	if limit := r.latest().Limit(time.Second); limit >= time.Minute {
		t.Errorf("a later call has %v", limit)
	}
}

func TestSlowStartStretchesHeartbeatAndShutdown(t *testing.T) {
	t.Parallel()
	marker := filepath.Join(t.TempDir(), "closed")
	const limit = 150 * time.Millisecond
	r := record(specOf("probe", shortDir(t), marker), Options{HeartbeatEvery: time.Millisecond, HeartbeatTimeout: limit, ShutdownTimeout: limit})
	var clock time.Time
	r.now = func() time.Time {
		clock = clock.Add(time.Minute)
		return clock
	}
	if err := r.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.run(t)
	inst := r.latest()
	if err := stall(inst); err != nil {
		t.Fatal(err)
	}
	if err := testenv.Signal(inst.PID(), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	var stopping sync.WaitGroup
	stopping.Go(r.stop)
	err := stall(inst)
	stopping.Wait()
	if _, closeErr := os.Stat(marker); err != nil || closeErr != nil {
		t.Errorf("the plugin was not closed: %v, %v", err, closeErr)
	}
}

func TestReloadAbandonsStartThatHangs(t *testing.T) {
	t.Parallel()
	held, release, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer release.Close()
	spec := specOf("held", shortDir(t))
	spec.Files = func() ([]*os.File, error) { return []*os.File{held}, nil }
	r := record(spec, Options{StartTimeout: 10 * time.Second})
	var reload sync.WaitGroup
	defer reload.Wait()
	reload.Go(func() { _ = r.Reload(t.Context()) }) // it fails, because the supervisor never runs
	if err := r.Start(t.Context()); !errors.Is(err, ErrReloaded) {
		t.Errorf("start: %v", err)
	}
}

func TestRestartThatHangsIsRepeatedSoonWithMoreTime(t *testing.T) {
	t.Parallel()
	const firstLimit = 10 * time.Millisecond
	var r *running
	starts := 0
	spec := specOf("held", shortDir(t))
	spec.Files = func() ([]*os.File, error) { // only the second start hangs
		starts++
		held, release, err := os.Pipe()
		if starts == 2 {
			t.Cleanup(func() { _ = release.Close() })
		} else {
			_ = release.Close()
		}
		if starts == 3 && r.nextLimit() <= firstLimit {
			t.Errorf("the start after a timeout has only %v", r.nextLimit())
		}
		return []*os.File{held}, err
	}
	r = record(spec, Options{BackoffMin: time.Millisecond, BackoffMax: time.Millisecond})
	if err := r.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.restartLimit = firstLimit
	r.run(t)
	r.latest().Kill(ErrHung)
	eventually(t, "the plugin runs again", func() bool { return r.latest().Number() > 1 })
	if got := r.Status().LastError; !strings.Contains(got, ErrStartTimeout.Error()) {
		t.Errorf("the last error is %q", got)
	}
}

func TestLimitsFollowTheShortestStart(t *testing.T) {
	t.Parallel()
	r := record(specOf("probe", shortDir(t)), Options{})
	var clock time.Time
	step := 20 * time.Second
	r.now = func() time.Time {
		clock = clock.Add(step)
		return clock
	}
	if err := r.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.run(t)
	for _, step = range []time.Duration{time.Second, 18 * time.Second} {
		if err := r.Reload(t.Context()); err != nil {
			t.Fatal(err)
		}
		if inst := r.latest(); inst.StartTime() != time.Second || inst.Limit(time.Second) != time.Second {
			t.Errorf("after a start of %v, the start time is %v and the limit %v", step, inst.StartTime(), inst.Limit(time.Second))
		}
	}
}

func TestReloadAbandonsFirstAdoptionThatHangs(t *testing.T) {
	t.Parallel()
	var r *running
	spec := specOf("probe", shortDir(t))
	spec.OnUp = func(ctx context.Context, _ *Instance) error {
		ctx, cancel := context.WithTimeout(ctx, waitMax)
		defer cancel()
		_ = r.Reload(ctx) // it returns when the adoption is abandoned
		return context.Cause(ctx)
	}
	r = record(spec, Options{StartTimeout: 10 * time.Second})
	if err := r.Start(t.Context()); !errors.Is(err, ErrReloaded) {
		t.Errorf("start: %v", err)
	}
}

func TestReloadHasTheGrowingLimitOfARestart(t *testing.T) {
	t.Parallel()
	for _, overlap := range []bool{false, true} {
		spec := specOf("probe", shortDir(t))
		spec.Overlap = overlap
		r := record(spec, Options{BackoffMin: time.Hour, BackoffMax: time.Hour})
		if err := r.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.spec.Command = specOf("hang", "").Command
		r.restartLimit = time.Millisecond
		r.run(t)
		ctx, cancel := context.WithTimeout(t.Context(), waitMax)
		err := r.Reload(ctx)
		cancel()
		r.stop()
		if !errors.Is(err, ErrStartTimeout) || r.restartLimit != restartFactor*time.Millisecond {
			t.Errorf("overlap %v: %v; the next limit is %v", overlap, err, r.restartLimit)
		}
	}
}
