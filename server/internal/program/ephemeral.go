//go:build linux || darwin

package program

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/plugins/storage/filelog"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/program/inprocess"
)

// makeTemporaryData replaces the pattern in the option data with a new directory.
func (p *program) makeTemporaryData() (remove func(), _ error) {
	dir, err := os.MkdirTemp(filepath.Split(p.cfg.Data))
	if err != nil {
		return nil, fmt.Errorf("make a temporary data directory: %w; set TMPDIR, or name a directory with --data", err)
	}
	p.cfg.Data = dir
	return func() {
		if err := os.RemoveAll(dir); err != nil {
			p.log.Warn("the temporary data directory was not removed", "err", err)
		}
	}, nil
}

// ephemeralLauncher runs the three plugins that every server starts inside its process, and all others as usual.
type ephemeralLauncher struct {
	launch.Launcher
	data    *datadir.Dir
	reserve int64 // storage.reserve
	log     *slog.Logger
}

// Supervise implements launch.Launcher.
func (l ephemeralLauncher) Supervise(spec launch.Spec, o host.Options) launch.Supervisor {
	open := map[string]inprocess.Opener{
		launch.KindStorage + "/" + filelog.Name:                      l.openStore,
		launch.KindMetadata + "/" + embedded.Name:                    l.openMetadata,
		launch.KindPartitioner + "/" + pluginpool.DefaultPartitioner: openPartitioner,
	}[spec.Kind+"/"+spec.Name]
	if open == nil || spec.Executable != nil {
		return l.Launcher.Supervise(spec, o)
	}
	return inprocess.NewSupervisor(spec, open, version, l.log)
}

func (l ephemeralLauncher) openStore(_ launch.Spec, inst *launch.Instance, log *slog.Logger) (stop func() error, _ error) {
	store, err := filelog.New(filelog.Options{Data: l.data.Path, FS: l.data.FS, Reserve: l.reserve, Logger: log})
	if err != nil {
		return nil, err
	}
	return inprocess.AttachStore(inst, store), nil
}

func (l ephemeralLauncher) openMetadata(_ launch.Spec, inst *launch.Instance, log *slog.Logger) (stop func() error, _ error) {
	store, err := openEmbedded(l.data.Path, embedded.Options{NoSync: true, Logger: log})
	if err != nil {
		return nil, err
	}
	inst.Metadata = store
	return store.Close, nil
}

func openPartitioner(spec launch.Spec, inst *launch.Instance, _ *slog.Logger) (stop func() error, _ error) {
	return inprocess.AttachPartitioner(inst, spec.Name), nil
}
