package sim

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/jump"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/plugins/storage/memory"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/standby"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/program/inprocess"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/memstore"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// launcher runs the included plugins inside the process. It implements launch.Launcher.
type launcher struct {
	process *process
	data    *datadir.Dir
	cfg     config.Config
}

func (l *launcher) Listen() (net.Listener, error) { return l.process.sockets.local, nil }

func (l *launcher) Close() error { return nil }

func (l *launcher) Supervise(spec launch.Spec, _ host.Options) launch.Supervisor {
	return inprocess.NewSupervisor(spec, l.open, "dev", l.process.log)
}

// errNeedsProcess is the error for the store archive, which lends sockets, and for the plugins of third parties.
var errNeedsProcess = errors.New("this plugin runs only as a process")

// open starts a plugin, and puts its contract into inst.
func (l *launcher) open(spec launch.Spec, inst *launch.Instance, log *slog.Logger) (stop func() error, _ error) {
	switch {
	case spec.Executable != nil:
		return nil, errNeedsProcess
	case spec.Kind == launch.KindStorage:
		return l.openStore(spec.Name, inst, log)
	case spec.Kind == launch.KindMetadata:
		return l.openMetadata(inst)
	case spec.Kind == launch.KindObjects:
		return l.openObjects(inst)
	case spec.Kind == launch.KindAuth:
		return l.openAuth(inst)
	case spec.Kind == launch.KindBridge && strings.HasPrefix(spec.Name, bridge.MirrorPrefix):
		return l.openMirror(spec.Config, inst, log)
	case spec.Kind == launch.KindBridge:
		return l.openBridge(spec.Config, inst, log)
	case spec.Name == "jump":
		inst.Partitioner = launch.DirectPartitioner{Partitioner: jumpWithSettings{jump.New()}}
		return inst.Partitioner.Close, nil
	}
	return inprocess.AttachPartitioner(inst, spec.Name), nil
}

func (l *launcher) openStore(name string, inst *launch.Instance, log *slog.Logger) (stop func() error, err error) {
	var store inprocess.Store
	switch name {
	case filelog.Name:
		store, err = filelog.New(filelog.Options{
			Data: l.data.Path, FS: l.data.FS, Reserve: l.cfg.Storage.Reserve, Clock: &l.process.machine.clock, Logger: log,
		})
	case memory.Name:
		store, err = memory.New(memory.Options{Data: l.data.Path, FS: l.data.FS, Cap: l.cfg.Storage.Memory})
	default:
		err = errNeedsProcess
	}
	return inprocess.AttachStore(inst, store), err
}

func (l *launcher) openMetadata(inst *launch.Instance) (stop func() error, _ error) {
	shared := l.cfg.Metadata != config.MetadataEmbedded
	if !shared && !l.data.HasMetadata() { // a lone server refuses logs without this file
		path := l.data.MetadataPath()
		if err := cmp.Or(vfs.MakeDirs(l.data.FS, filepath.Dir(path)), vfs.WriteDurably(l.data.FS, path, nil)); err != nil {
			return nil, err
		}
	}
	client := l.process.machine.world.metadata.Connect(memstore.Options{
		Link: link{l.process.sockets, testcluster.ZooKeeper}, Session: l.cfg.Cluster.Session, Shared: shared,
	})
	inst.Metadata = client
	return client.Close, nil
}

func (l *launcher) openObjects(inst *launch.Instance) (stop func() error, _ error) {
	m := l.process.machine
	bucket := m.world.cluster.Options.Bucket
	if bucket == nil {
		return nil, errNeedsProcess
	}
	inst.Objects = bucket.Connect(m.broker.ID, link{l.process.sockets, testcluster.Bucket})
	return func() error { return nil }, nil
}

func (l *launcher) openAuth(inst *launch.Instance) (stop func() error, _ error) {
	inst.Auth = l.process.machine.world.cluster.Options.Auth
	if inst.Auth == nil {
		return nil, errNeedsProcess
	}
	return func() error { return nil }, nil
}

func (l *launcher) openMirror(text []byte, inst *launch.Instance, log *slog.Logger) (stop func() error, _ error) {
	var c mirror.Config
	if err := json.Unmarshal(text, &c); err != nil {
		return nil, err
	}
	start := mirror.Start
	if c.Trunkline != "" {
		start = standby.Start
	}
	m, err := start(c, l.process.sockets, log)
	if err != nil {
		return nil, err
	}
	inst.Bridge = func(context.Context) (bridge.Status, error) { return m.Status(), nil }
	return m.Close, nil
}

func (l *launcher) openBridge(text []byte, inst *launch.Instance, log *slog.Logger) (stop func() error, _ error) {
	var c bridge.Config
	if err := json.Unmarshal(text, &c); err != nil {
		return nil, err
	}
	if err := c.Check(); err != nil {
		return nil, err
	}
	b, err := nats.Start(nats.Options{Config: c, Dialer: l.process.sockets, Logger: log})
	if err != nil {
		return nil, err
	}
	inst.Bridge = func(context.Context) (bridge.Status, error) { return b.Status(), nil }
	return b.Close, nil
}
