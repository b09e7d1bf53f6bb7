package inprocess

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
)

// restartPause is the time between the end of a plugin and the start of its successor.
const restartPause = 100 * time.Millisecond

// supervisor keeps one plugin running inside the process. It implements launch.Supervisor.
type supervisor struct {
	spec    launch.Spec
	open    Opener
	log     *slog.Logger
	reloads chan chan error
	current *plugin // owned by Start, then by Run; nil after a failed start

	mu     sync.Mutex
	status host.Status
}

// plugin is one run of a plugin.
type plugin struct {
	launch.Instance
	stop   func() error
	killed chan error      // has the first reason
	failed <-chan struct{} // closed when the plugin gives up; may be nil
}

// NewSupervisor returns a supervisor that has not started its plugin yet. The plugin has no process id.
func NewSupervisor(spec launch.Spec, open Opener, version string, log *slog.Logger) launch.Supervisor {
	status := host.Status{Kind: spec.Kind, Name: spec.Name, State: host.StateStopped, Since: time.Now(), Version: version}
	return &supervisor{spec: spec, open: open, log: log.With("kind", spec.Kind, "name", spec.Name), reloads: make(chan chan error), status: status}
}

func (s *supervisor) Start(ctx context.Context) (err error) {
	p := &plugin{killed: make(chan error, 1)}
	p.PID = func() int { return 0 }
	p.Kill = func(reason error) {
		select {
		case p.killed <- reason:
		default:
		}
	}
	p.stop, err = s.open(s.spec, &p.Instance, s.log)
	if err != nil {
		s.Blame(err)
		return err
	}
	if store, ok := p.Metadata.(interface{ Failed() <-chan struct{} }); ok {
		p.failed = store.Failed()
	}
	if err := s.spec.OnUp(ctx, &p.Instance); err != nil {
		s.Blame(err)
		return errors.Join(err, p.stop())
	}
	s.current = p
	s.setState(host.StateReady)
	return nil
}

func (s *supervisor) Run(ctx context.Context) error {
	defer s.setState(host.StateStopped)
	for {
		for s.current == nil {
			if backoff.Sleep(ctx, restartPause) != nil {
				return nil
			}
			_ = s.Start(ctx) // it has recorded its error
		}
		select {
		case <-ctx.Done():
			s.retire(host.ErrStopped)
			return nil
		case reason := <-s.current.killed:
			s.Blame(reason)
			s.retire(reason)
		case <-s.current.failed:
			s.Blame(host.ErrExited)
			s.retire(host.ErrExited)
		case answer := <-s.reloads:
			s.retire(host.ErrReloaded)
			answer <- s.Start(ctx)
		}
	}
}

// retire ends the current plugin, and waits for it.
func (s *supervisor) retire(reason error) {
	s.setState(host.StateRestarting)
	s.spec.OnDown(&s.current.Instance, reason)
	if err := s.current.stop(); err != nil {
		s.Blame(err)
	}
	s.current = nil
}

func (s *supervisor) Reload(ctx context.Context) error {
	if s.Status().State == host.StateStopped {
		return host.ErrStopped
	}
	answer := make(chan error, 1)
	select {
	case s.reloads <- answer:
		return <-answer
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *supervisor) setState(state string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status.State == host.StateRestarting && state == host.StateReady {
		s.status.Restarts++
	}
	s.status.State = state
	s.status.Since = time.Now()
}

func (s *supervisor) Status() host.Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

func (s *supervisor) Unfit() bool { return false }

func (s *supervisor) Blame(err error) {
	s.log.Warn("plugin has failed", "err", err)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status.LastError = err.Error()
	s.status.ErrorAt = time.Now()
}
