package pluginpool

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
)

// slowAuth is a process whose calls succeed after a delay, unless it exits before.
type slowAuth struct {
	auth.Authenticator
	delay  time.Duration
	exited chan struct{}
}

func (s slowAuth) wait(ctx context.Context) error {
	select {
	case <-time.After(s.delay):
		return nil
	case <-s.exited:
		return host.ErrExited
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s slowAuth) Authenticate(ctx context.Context, _ auth.Credentials) (auth.Identity, error) {
	return auth.Identity{}, s.wait(ctx)
}

func (s slowAuth) Redeem(ctx context.Context, _ auth.Grant) (string, error) { return "", s.wait(ctx) }

func TestAuthCallOutlivesReloadButNotCrash(t *testing.T) {
	for name, row := range map[string]struct {
		redeems     bool
		delay       time.Duration // of the first process
		cause, want error
	}{
		"a reload repeats a check":          {false, time.Hour, host.ErrReloaded, nil},
		"a reload waits for a code":         {true, time.Second, host.ErrReloaded, nil},
		"a reload waits for a limited time": {true, time.Hour, host.ErrReloaded, context.DeadlineExceeded},
		"a crash fails a check":             {false, time.Hour, host.ErrExited, host.ErrExited},
		"a crash fails a code":              {true, time.Hour, host.ErrExited, host.ErrExited},
	} {
		synctest.Test(t, func(t *testing.T) {
			recorder, a := new(specRecorder), NewAuth("oidc", []byte("{}"))
			a.attach(&Pool{opt: Options{Launcher: recorder}, log: slog.Default()})
			first := slowAuth{delay: row.delay, exited: make(chan struct{})}
			old := &launch.Instance{Auth: first}
			_ = recorder.spec.OnUp(t.Context(), old)
			var err error
			var call sync.WaitGroup
			call.Go(func() {
				if row.redeems {
					_, err = a.Exchange(t.Context(), auth.Grant{})
				} else {
					_, err = a.Authenticate(t.Context(), auth.Credentials{})
				}
			})
			synctest.Wait()
			if errors.Is(row.cause, host.ErrReloaded) {
				withoutRedeem := struct{ auth.Authenticator }{slowAuth{}}
				_ = recorder.spec.OnUp(t.Context(), &launch.Instance{Auth: withoutRedeem})
			}
			recorder.spec.OnDown(old, row.cause)
			close(first.exited)
			call.Wait()
			if !errors.Is(err, row.want) {
				t.Errorf("%s: %v, want %v", name, err, row.want)
			}
		})
	}
}

func TestAuthIsNilUnlessConfigured(t *testing.T) {
	if a := new(Pool).Auth(); a != nil {
		t.Errorf("%#v", a)
	}
}
