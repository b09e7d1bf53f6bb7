//go:build linux || darwin

package program

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/program/server"
)

// program is one run of the server.
type program struct {
	cfg    config.Config
	source *config.Source
	log    *slog.Logger
	level  *slog.LevelVar // of log
	stderr io.Writer
	hups   <-chan os.Signal // requests to read the configuration again
	stops  chan os.Signal   // requests to end
	budget atomic.Int64     // bytes for all clients; a reload changes it
}

// serve runs the server until a signal or a fault ends it.
func (p *program) serve() error {
	if err := server.CheckDescriptors(); err != nil {
		return err
	}
	signal.Notify(p.stops, syscall.SIGTERM, syscall.SIGINT, syscall.SIGUSR2)
	defer signal.Stop(p.stops)
	ready := readyFile(p.cfg.ReadyFile).followLink()
	if err := ready.remove(); err != nil {
		return err
	}
	if p.cfg.TemporaryData {
		removeData, err := p.makeTemporaryData()
		if err != nil {
			return err
		}
		defer removeData()
	}
	stopHeap := p.manageHeap()
	defer stopHeap()
	var ports server.Listeners
	interrupted, err := p.untilSignal(func(ctx context.Context) (err error) {
		ports, err = p.openPorts(ctx)
		return err
	})
	if interrupted {
		p.log.Info("received a stop signal during startup")
		return ports.Close()
	}
	if err != nil {
		return err
	}
	s := server.New(server.Options{
		Config: p.cfg, Listeners: ports, Dialer: new(net.Dialer), FS: p.fileSystem(), Metadata: metadataOptions(p.cfg), Version: version, Logger: p.log,
		Objects: objectsOptions(p.cfg.Tier, os.Environ()), Auth: oidcOptions(p.cfg.Auth.OIDC, os.Environ()), Launcher: p.newLauncher,
	})
	interrupted, err = p.untilSignal(s.Start)
	if interrupted {
		p.log.Info("received a stop signal during startup")
	}
	switch {
	case err != nil && interrupted: // the signal has caused the error
		return nil
	case err != nil:
		return err
	case !interrupted:
		report := newReadyReport(ports, s.DataPath())
		report.TLS = p.cfg.TLS.CertFile != ""
		err = ready.write(report, os.Stdout)
		if err != nil {
			break
		}
		_, _ = fmt.Fprintf(p.stderr, "ready client=%s http=%s data=%s\n", ports.Clients.Addr(), ports.HTTPAddress(), s.DataPath())
		err = p.handleSignals(s)
		err = errors.Join(err, ready.remove())
	}
	_, closeErr := p.untilSignal(s.Close, syscall.SIGUSR2)
	return errors.Join(err, closeErr)
}

func (p *program) fileSystem() vfs.FS {
	if p.cfg.Ephemeral {
		return vfs.Ephemeral()
	}
	return vfs.OS()
}

func (p *program) newLauncher(data *datadir.Dir) (launch.Launcher, error) {
	processes, err := launch.NewProcesses(data, sys.Executable(), p.log)
	if err != nil {
		return nil, err
	}
	if p.cfg.Ephemeral {
		return ephemeralLauncher{Launcher: processes, data: data, reserve: p.cfg.Storage.Reserve, log: p.log}, nil
	}
	return processes, nil
}

// handleSignals returns when the server is to be closed.
func (p *program) handleSignals(s *server.Server) error {
	for {
		select {
		case <-backoff.NextTick(time.Second):
			s.PollCertificates()
		case <-p.hups:
			p.reload(s)
		case sig := <-p.stops:
			if sig == syscall.SIGUSR2 {
				_, err := p.untilSignal(s.Retire, syscall.SIGUSR2)
				return err
			}
			p.log.Info("shutting down", "signal", sig.String())
			return nil
		case fault := <-s.Ended():
			return fault
		}
	}
}

// reload applies a changed configuration, either all of it or nothing. The certificates are read in both cases.
func (p *program) reload(s *server.Server) {
	next, ok := p.readAgain(s.Service().Gate().HasUsers())
	if !ok {
		s.ReloadCertificates()
		return
	}
	p.source.Accept(next)
	p.level.Set(next.Config.Log.Level)
	p.budget.Store(int64(next.Config.Limits.Budget()))
	s.Reload(next)
}

// readAgain returns the configuration if a running server can apply it. Otherwise it logs the reason.
func (p *program) readAgain(hasUsers bool) (_ config.Reading, ok bool) {
	next, err := p.source.Read()
	if oversized := oversizedConfigs(next.Config); err == nil && oversized != nil {
		err = &config.Error{Faults: oversized}
	}
	if err == nil {
		err = next.Config.CheckRisks(hasUsers)
	}
	if faulty, ok := errors.AsType[*config.Error](err); ok {
		p.log.Error("configuration not reloaded, because it has errors; nothing was changed", "faults", len(faulty.Faults))
		for _, fault := range faulty.Faults {
			p.log.Error("configuration error", "fault", fault)
		}
		return next, false
	}
	var fixed []string
	for _, c := range next.Changes {
		if c.Restart {
			fixed = append(fixed, c.Key)
		}
	}
	if len(fixed) > 0 {
		p.log.Error("configuration not reloaded, because these options need a restart; nothing was changed", "keys", strings.Join(fixed, " "))
		return next, false
	}
	for _, w := range next.Config.Warnings {
		p.log.Warn("configuration", "warning", w)
	}
	return next, true
}

// untilSignal runs a step that may wait for other systems. A request to end cancels the step, unless it is one of the
// ignored signals.
func (p *program) untilSignal(step func(context.Context) error, ignored ...os.Signal) (interrupted bool, _ error) {
	ctx, cancel := context.WithCancel(context.Background())
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer cancel()
		for !interrupted {
			select {
			case sig := <-p.stops:
				interrupted = !slices.Contains(ignored, sig)
			case <-ctx.Done():
				return
			}
		}
	})
	err := step(ctx)
	cancel()
	watcher.Wait()
	return interrupted, err
}
