package pluginpool

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

// specRecorder lets a test take the place of a supervisor.
type specRecorder struct {
	launch.Launcher
	spec launch.Spec
}

func (r *specRecorder) Supervise(spec launch.Spec, _ host.Options) launch.Supervisor {
	r.spec = spec
	return nil
}

func TestObjectsUsesTheNewestProcess(t *testing.T) {
	recorder, store := new(specRecorder), NewObjects("dir", []byte("{}"))
	store.attach(&Pool{opt: Options{Launcher: recorder}, log: slog.Default()})
	spec, bucket := recorder.spec, membucket.New()
	old, next := &launch.Instance{Objects: membucket.New()}, &launch.Instance{Objects: bucket}
	ctx := t.Context()
	err := errors.Join(spec.OnUp(ctx, old), spec.OnUp(ctx, next))
	spec.OnDown(old, host.ErrReloaded)
	if err := errors.Join(err, store.Delete(ctx, "a")); err != nil || bucket.Counts().Deletes != 1 {
		t.Errorf("after a reload: %+v, %v", bucket.Counts(), err)
	}
	spec.OnDown(next, host.ErrExited)
	expired, cancel := context.WithTimeout(ctx, 0)
	defer cancel()
	if err := store.Delete(expired, "a"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("during a restart: %v", err)
	}
	spec.OnFault(host.ErrBreaker)
	if err := store.Delete(ctx, "a"); !errors.Is(err, host.ErrBreaker) {
		t.Errorf("after a failed restart: %v", err)
	}
}
