//go:build linux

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
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/cluster"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/api"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/monitor"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
	"github.com/trunkline-mq/trunkline/server/internal/log/dedup"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

// drainTime is how long clients may take to read their answers after SIGTERM.
const drainTime = 5 * time.Second

// program is one run of the server.
type program struct {
	cfg    config.Config
	source *config.Source
	log    *slog.Logger
	level  *slog.LevelVar // of log
	stderr io.Writer
	hups   <-chan os.Signal // requests to read the configuration again
}

// serve runs the broker until a signal ends it. Everything that was opened is closed again, whatever happens.
func (p *program) serve() (err error) {
	cfg, log := p.cfg, p.log
	if n := descriptors(); n < filesMin {
		return fmt.Errorf("the process may open %d files, and a server needs at least %d; raise the limit (ulimit -n, or LimitNOFILE of a systemd unit)",
			n+fileReserve, filesMin+fileReserve)
	}
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGUSR2)
	defer signal.Stop(signals)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	s := &servers{lameDuck: cfg.Limits.LameDuck, failed: make(chan error, 1)}
	defer func() {
		err = errors.Join(err, closeListener(s.web), closeListener(s.listener), closeListener(s.kafkaPort))
	}()
	if err := s.openPorts(cfg); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.endHTTP(log)) }()
	listener, certs, httpAddr := s.listener, s.certs, "-"
	if s.web != nil {
		httpAddr = s.web.Addr().String()
	}

	data, err := p.openData(ctx, signals, s, httpAddr)
	if err != nil {
		return p.ignoreInterrupt(err)
	}
	defer func() { err = errors.Join(err, data.Close()) }()
	s.health.data.Store(data)
	s.health.isNot("starting: plugins are started and topics opened")
	writes, begin := monitor.NewWrites(), time.Now()
	settings := brokerOptions(cfg, data, log)
	addresses := clusterAddresses(cfg, listener, s.web)
	addresses.Kafka, _ = kafkaAddress(cfg, s.kafkaPort)
	node, err := newNode(cfg, data, cluster.Options{Addresses: addresses, Listener: listener.Addr(), Dialer: new(net.Dialer), TLS: certs.tls, Fail: s.fail, Logger: log})
	if err != nil {
		return err
	}
	if node != nil {
		settings.Cluster, settings.Plugins.Admit, settings.Plugins.Guard = node, node.Admit, node.Guard
	}
	// While a cluster has brokers of a release, an operator must be able to return to it after a crash.
	settings.Plugins.MayJournal = func() bool { return node == nil || !node.Joined() || !node.AllowsReleased() }
	settings.Plugins.Waiting = func(why error) { s.health.isNot(fmt.Sprintf("starting: waiting for the metadata: %v", why)) }
	settings.ObserveWrite, settings.Plugins.ObserveSync = writes.Observe, writes.ObserveSync
	settings.Removals = removal.Dir{FS: data.FS, Path: filepath.Join(data.Path, "removed")}
	settings.Snapshots = dedup.Dir{FS: data.FS, Path: filepath.Join(data.Path, "dedup")}
	b, err := broker.New(settings)
	if err != nil {
		return err
	}
	if err := untilSignal(ctx, signals, b.Start, b.Close); err != nil {
		return p.ignoreInterrupt(err)
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	if node != nil && !node.Joined() {
		node = nil
	}
	return p.serveStarted(ctx, s, started{b, node, data, httpAddr, begin, writes}, signals)
}

// started is a broker that has its metadata, and no clients yet.
type started struct {
	broker   *broker.Broker
	node     *cluster.Node // nil: there is no cluster
	data     *datadir.Dir
	httpAddr string // "-": there is none
	begin    time.Time
	writes   *monitor.Writes
}

// serveStarted adds the layers above the broker, and serves until a signal ends it.
func (p *program) serveStarted(ctx context.Context, s *servers, st started, signals <-chan os.Signal) (err error) {
	cfg, log, b, node, data, httpAddr, listener, certs := p.cfg, p.log, st.broker, st.node, st.data, st.httpAddr, s.listener, s.certs
	local, err := listenLocally(b.RunDir(), data, listener, log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, local.Close()) }()
	links := &bridges{log: log, runDir: b.RunDir(), server: "unix:" + local.Addr().String()}
	options := connOptions(cfg, data, log)
	options.Identity.HTTP, options.TLS, options.Local = strings.TrimPrefix(httpAddr, "-"), certs.tls, local
	if node != nil {
		options.Peers = node
	}
	services := serviceOptions(cfg, b, links, data)
	if node != nil {
		services.Balancer = node.Balancer(b)
	}
	s.layers = newLayers(cfg, data, services, fronts{options, s.kafkaPort})
	defer s.layers.close()
	if err := s.addFirstAdmin(ctx, cfg.Auth, b.Users()); err != nil {
		s.streams.Close()
		return err
	}
	for _, w := range s.accessWarnings(b.Users()) {
		log.Warn(w.What, "do", w.Fix)
	}
	s.gate = web.NewGate(web.GateOptions{
		Service: s.service, Commands: s.clients, Listener: listener.Addr(), Open: cfg.Auth.OpenHTTP,
		Records: &records.Log{PayloadMax: cfg.Limits.Payload, PublishTimeout: cfg.Limits.PublishTimeout},
	})
	kafkaCounts := s.kafka.Counts
	if s.kafkaPort == nil {
		kafkaCounts = nil
	}
	s.addPages(monitor.Source{
		Service: s.service, JetStream: s.jetStream, Clients: s.registry, Identity: options.Identity, Address: listener.Addr().String(), Start: st.begin, Writes: st.writes, Logger: log,
		Certificates: certs.validities, Kafka: kafkaCounts,
	})
	s.reload, s.settle = func() { p.reload(s, b); p.reloadCertificates(certs); links.apply(p.cfg.Bridges) }, b.EndChanges
	if node != nil {
		node.Start(b, clusterClients{s.clients, s.jetStream}, s.router)
		s.handOver = func(ctx context.Context) { s.groups.SaveDeliveries(); node.Replicas().Leave(ctx) }
		defer node.Close()
	}
	defer s.streams.Close() // while the other brokers can be reached
	s.serveClients(log)
	if node != nil {
		node.Register()
	}
	if s.http != nil {
		s.http.SetAPI(api.New(s.gate))
	}
	links.apply(cfg.Bridges)
	defer links.close()
	s.farewell = links.close
	var tasks sync.WaitGroup
	calm, stop := context.WithCancel(ctx)
	tasks.Go(func() { trimHeap(calm) })
	tasks.Go(func() { reportProblems(calm, b, links, s, exposureOf(cfg)) })
	defer tasks.Wait()
	defer stop()
	s.addConsole(log)
	s.health.is(func() error { return readiness(b) })
	_, _ = fmt.Fprintf(p.stderr, "ready client=%s http=%s data=%s\n", listener.Addr(), httpAddr, data.Path)
	return s.run(signals, p.hups, log)
}

// ignoreInterrupt returns nil if a signal has ended the start, and otherwise err.
func (p *program) ignoreInterrupt(err error) error {
	if errors.Is(err, errInterrupted) {
		p.log.Info("received a stop signal during startup")
		return nil
	}
	return err
}

// openData opens the data directory. It may have to wait for another server.
func (p *program) openData(ctx context.Context, signals <-chan os.Signal, s *servers, httpAddr string) (data *datadir.Dir, _ error) {
	waited := false
	err := untilSignal(ctx, signals, func(ctx context.Context) (err error) {
		data, err = datadir.Open(ctx, vfs.OS(), p.cfg.Data, int(p.cfg.BrokerID), func(holder string) {
			waited = true
			s.health.isNot(fmt.Sprintf("waiting for the data directory %s: another server has it (%s)", p.cfg.Data, holder))
			p.log.Warn("another server uses the data directory; this one will take over when it ends", "data", p.cfg.Data, "holder", holder,
				"http", httpAddr, "gives_up_after", datadir.LockWait.String(), "do", "stop one of them, or name another directory with --data")
		})
		return err
	}, func() error { return data.Close() })
	if err == nil && waited {
		p.log.Warn("the other server has ended; this one uses the data directory now", "data", data.Path)
	}
	return data, err
}

// reload applies a changed configuration, either all of it or nothing. In the second case it logs the reason.
func (p *program) reload(s *servers, b *broker.Broker) {
	next, err := p.source.Read()
	if faulty, ok := errors.AsType[*config.Error](err); ok {
		p.log.Error("configuration not reloaded, because it has errors; nothing was changed", "faults", len(faulty.Faults))
		for _, fault := range faulty.Faults {
			p.log.Error("configuration fault", "fault", fault)
		}
		return
	}
	var fixed []string
	for _, c := range next.Changes {
		if c.Restart {
			fixed = append(fixed, c.Key)
		}
	}
	if len(fixed) > 0 {
		p.log.Error("configuration not reloaded, because these keys need a restart; nothing was changed", "keys", strings.Join(fixed, " "))
		return
	}
	for _, w := range next.Config.Warnings {
		p.log.Warn("configuration", "warning", w)
	}
	p.cfg = next.Config
	p.source.Accept(next)
	p.level.Set(p.cfg.Log.Level)
	s.lameDuck = p.cfg.Limits.LameDuck
	b.Tune(creation(p.cfg))
	b.Cleaner().Tune(cleanerLimits(p.cfg))
	s.tune(p.cfg, p.log)
	for _, c := range next.Changes {
		p.log.Info("configuration changed", "key", c.Key, "old", c.Old, "new", c.New)
	}
	p.log.Info("configuration reloaded", "file", p.cfg.File, "changes", len(next.Changes))
	p.tellPlugins(b)
}

// tellPlugins logs the plugins whose configuration has changed. HUP does not replace their processes; PLUGIN RELOAD
// does, one at a time.
func (p *program) tellPlugins(b *broker.Broker) {
	named, err := thirdParty(p.cfg)()
	if err != nil {
		p.log.Error("plugins in the configuration cannot be read", "err", err)
		return
	}
	for _, c := range b.PluginChanges(named) {
		do := "trunkline plugin reload " + c.Kind + "/" + c.Name
		if c.What == "removed" {
			do = "restart the server"
		}
		p.log.Warn("the configuration of a plugin has changed; HUP does not restart plugins", "kind", c.Kind, "name", c.Name, "change", c.What, "do", do)
	}
}

// errInterrupted says that a signal came before the broker was up.
var errInterrupted = errors.New("received a stop signal during startup")

// untilSignal runs a step of the start, which may wait for other systems. A signal cancels the step. If the step
// succeeds anyway, undo reverses it.
func untilSignal(ctx context.Context, signals <-chan os.Signal, step func(context.Context) error, undo func() error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var listener errgroup.Group
	listener.Go(func() error {
		select {
		case <-signals:
			cancel(errInterrupted)
		case <-ctx.Done():
		}
		return nil
	})
	err := step(ctx)
	interrupted := errors.Is(context.Cause(ctx), errInterrupted)
	cancel(nil)
	_ = listener.Wait()
	switch {
	case interrupted && err == nil:
		return errors.Join(errInterrupted, undo())
	case interrupted: // the rest of err comes of it
		return errInterrupted
	}
	return err
}
