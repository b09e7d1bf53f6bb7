package membroker

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/declarative"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/memstore"
)

// launcher runs the default plugins inside the process. It implements launch.Launcher.
type launcher struct {
	data *datadir.Dir
	log  *slog.Logger
}

func (launcher) Listen() (net.Listener, error) { return nil, errors.ErrUnsupported }
func (launcher) Close() error                  { return nil }

func (l launcher) Supervise(spec launch.Spec, _ host.Options) launch.Supervisor {
	return &supervisor{launcher: l, spec: spec}
}

// supervisor starts a plugin once, and never restarts it.
type supervisor struct {
	launcher
	spec     launch.Spec
	instance launch.Instance
	stop     func() error
}

func (s *supervisor) Start(ctx context.Context) error {
	s.instance = launch.Instance{PID: func() int { return 0 }, Kill: func(error) {}}
	switch s.spec.Kind {
	case launch.KindStorage:
		store, err := filelog.New(filelog.Options{Data: s.data.Path, FS: s.data.FS, Logger: s.log})
		if err != nil {
			return err
		}
		s.instance.Storage = store
		s.stop = store.Stop
	case launch.KindMetadata:
		store := memstore.NewBackend().Connect(memstore.Options{Link: directLink{}, Session: time.Hour})
		s.instance.Metadata = store
		s.stop = store.Close
	default:
		plans, ok := declarative.New(s.spec.Name)
		if !ok {
			return errors.ErrUnsupported
		}
		s.instance.Partitioner = launch.DirectPartitioner{Partitioner: plans}
		s.stop = s.instance.Partitioner.Close
	}
	return s.spec.OnUp(ctx, &s.instance)
}

func (s *supervisor) Run(ctx context.Context) error {
	<-ctx.Done()
	s.spec.OnDown(&s.instance, host.ErrStopped)
	return s.stop()
}

func (s *supervisor) Status() host.Status {
	return host.Status{Kind: s.spec.Kind, Name: s.spec.Name, State: host.StateReady}
}

func (*supervisor) Reload(context.Context) error { return errors.ErrUnsupported }
func (*supervisor) Unfit() bool                  { return false }
func (*supervisor) Blame(error)                  {}

type directLink struct{}

func (directLink) Send(context.Context, []byte) error { return nil }
func (directLink) Receive(context.Context) error      { return nil }
