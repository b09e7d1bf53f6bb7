package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs/crashfs"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/program/server"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// machine is the testcluster.Machine of one broker.
type machine struct {
	world       *world
	broker      *testcluster.Broker
	disk        *crashfs.Disk
	clock       wallClock
	args, flags []string
	env         []string
	process     atomic.Pointer[process] // the newest one

	mu  sync.Mutex
	log strings.Builder
}

// process is one run of a server with its plugins.
//
// Goroutines cannot be killed. So a killed process loses its sockets and its files at once, and then its server closes
// in the background, without an effect that others can see.
type process struct {
	machine *machine
	server  *server.Server
	sockets *sockets
	files   *crashfs.Mount
	log     *slog.Logger
	reloads chan func(*server.Server)
	stop    context.CancelFunc // as SIGTERM
	killed  atomic.Bool
	ended   chan struct{}
	err     error // why it has ended; valid when ended is closed
}

func (m *machine) Setenv(env ...string)     { m.env = append(m.env, env...) }
func (m *machine) SetFlags(flags ...string) { m.flags = flags }

func (m *machine) readConfig() (config.Config, error) {
	env := (&exec.Cmd{Env: m.env}).Environ() // as for a process, the last value of a variable counts
	cfg, _, err := config.Open(slices.Concat(m.args, m.flags), env)
	if m.world.cluster.Options.Auth != nil {
		cfg.Auth.Plugin = config.AuthOIDC
	}
	return cfg, err
}

func (m *machine) Start() error {
	cfg, err := m.readConfig()
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	p := &process{
		machine: m, sockets: newSockets(m.world, m.broker.ID), files: m.disk.Mount(),
		reloads: make(chan func(*server.Server)), stop: stop, ended: make(chan struct{}),
	}
	p.log = slog.New(slog.NewJSONHandler(p, &slog.HandlerOptions{Level: cfg.Log.Level}))
	m.process.Store(p)
	p.server = p.newServer(cfg)
	ready := make(chan struct{})
	m.world.servers.Go(func() { p.exit(p.serve(ctx, p.server, ready)) })
	select {
	case <-ready:
		if p.killed.Load() {
			return errors.New("server was killed during its start")
		}
		return nil
	case <-p.ended:
		return fmt.Errorf("server exited with 1: %w", p.err)
	case <-time.After(harness.Patience):
		p.kill()
		return fmt.Errorf("server is not ready after %s:\n%s", harness.Patience, m.Log())
	}
}

func (p *process) newServer(cfg config.Config) *server.Server {
	b := p.machine.broker
	ports := server.Listeners{Clients: p.sockets.listen(b.Address), HTTP: p.sockets.listen(b.HTTP)}
	for _, address := range cfg.Kafka.Listen {
		ports.Kafka = append(ports.Kafka, p.sockets.listen(address))
	}
	if cfg.WebSocket.Listen != "" {
		ports.WebSocket = p.sockets.listen(cfg.WebSocket.Listen)
	}
	return server.New(server.Options{
		Config:    cfg,
		Listeners: ports,
		Dialer:    p.sockets,
		FS:        p.files,
		Clock:     &p.machine.clock,
		Launcher:  func(data *datadir.Dir) (launch.Launcher, error) { return &launcher{p, data, cfg}, nil },
		Metadata:  pluginpool.Metadata{Name: cfg.Metadata},
		Version:   "dev",
		Logger:    p.log,
	})
}

// serve runs a server until ctx or a fault ends it.
func (p *process) serve(ctx context.Context, s *server.Server, ready chan<- struct{}) error {
	if err := s.Start(ctx); err != nil {
		return err
	}
	close(ready)
	for {
		select {
		case reload := <-p.reloads:
			reload(s)
		case fault := <-s.Ended():
			return errors.Join(fault, p.closeServer(s))
		case <-ctx.Done():
			return p.closeServer(s)
		}
	}
}

func (p *process) closeServer(s *server.Server) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if p.killed.Load() {
		cancel()
	}
	return s.Close(ctx)
}

func (p *process) exit(err error) {
	if err != nil {
		_, _ = fmt.Fprintf(p, "trunkline-server: %v\n", err)
	}
	p.err = err
	p.kill()
	close(p.ended)
}

// kill first takes all effects from the server, which runs on and would react to the loss of its first socket.
func (p *process) kill() {
	if p.killed.Swap(true) {
		return
	}
	p.sockets.mute()
	p.files.Close()
	p.sockets.close()
	p.stop()
}

// Write adds a line to the log of the machine.
func (p *process) Write(line []byte) (int, error) {
	if p.killed.Load() {
		return len(line), nil
	}
	m := p.machine
	if bytes.Contains(line, []byte(`"msg":"connection failed"`)) { // the server has recovered from a panic
		m.world.t.Errorf("broker %d: %s", m.broker.ID, line)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.log.Write(line)
}

func (m *machine) Log() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.log.String()
}

// reload returns when the server has applied the configuration, or has ended.
func (m *machine) reload() {
	cfg, err := m.readConfig()
	if err != nil {
		m.world.t.Fatal(err)
	}
	p := m.process.Load()
	if p.killed.Load() {
		return
	}
	applied := make(chan struct{})
	apply := func(s *server.Server) {
		s.Reload(config.Reading{Config: cfg})
		close(applied)
	}
	select {
	case p.reloads <- apply:
		<-applied
	case <-p.ended:
	}
}

func (m *machine) Stop() int {
	m.process.Load().stop()
	return m.Wait()
}

func (m *machine) Wait() int {
	p := m.process.Load()
	select {
	case <-p.ended:
	case <-time.After(harness.Patience):
		p.kill()
		m.world.t.Fatalf("broker %d has not ended", m.broker.ID)
	}
	if p.err != nil {
		return 1
	}
	return 0
}

func (m *machine) Kill() func() {
	p := m.process.Load()
	select {
	case <-p.ended:
		m.world.t.Errorf("broker %d has ended by itself: %v", m.broker.ID, p.err)
	default:
		p.kill()
	}
	return func() {}
}

// Pause stops all that others can see of the server. Its timers go on.
func (m *machine) Pause() func() {
	p := m.process.Load()
	p.sockets.pause()
	thaw := m.disk.Freeze()
	return func() {
		thaw()
		p.sockets.resume()
	}
}
