// Package tltest starts a real Trunkline server for a test:
//
//	server := tltest.Start(t)
//	client, err := trunkline.Dial(ctx, server.Address)
//	connection, err := nats.Connect(server.Address)
//	kafka, err := kgo.NewClient(kgo.SeedBrokers(server.Kafka...))
//	response, err := http.Get(server.HTTP + "/metrics")
//
// The server is a child process with its own ports and temporary directory, so tests can run in parallel. It ignores
// the TRUNKLINE_ variables and configuration files of the developer. If the test fails, it shows the server's log. The
// processes and the directory are removed when the test ends, even if the test process is killed.
//
// Start uses the first of these programs:
//
//  1. The program that WithProgram names.
//  2. The program that the environment variable TRUNKLINE_TEST_SERVER names.
//  3. The version of this module in the test's go.mod. Start builds it in the directory trunkline/tltest below
//     os.UserCacheDir, where all test processes share it.
//  4. trunkline-server on the PATH, but only if the go command is missing or cannot find this module.
//
// The package imports only the standard library. On systems other than Linux and macOS, Start skips the test.
package tltest

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

const (
	clusterSize = 3
	// startAttempts bounds how often Start chooses ports, because another process can take a port before the server does.
	startAttempts = 5
)

// Option configures a Server.
type Option func(*options)

type options struct {
	brokers int
	program string
	flags   []string
	configs []string
}

// WithCluster starts three brokers, which are also the cluster's voters. They write with fsync, unlike a single server,
// which runs with --ephemeral.
func WithCluster() Option { return func(o *options) { o.brokers = clusterSize } }

// WithFlags adds command-line flags for each broker. Start refuses flags for its addresses, files and directories.
func WithFlags(flags ...string) Option {
	return func(o *options) { o.flags = append(o.flags, flags...) }
}

// WithConfig sets the content of each broker's configuration file, in YAML. Give it at most once. The addresses and the
// data directory that Start chooses override the file.
func WithConfig(yaml string) Option { return func(o *options) { o.configs = append(o.configs, yaml) } }

// check refuses options that would have no effect.
func (o options) check() error {
	if len(o.configs) > 1 {
		return errors.New("WithConfig is given more than once; join the texts into one")
	}
	for _, flag := range o.flags {
		if name, _, _ := strings.Cut(flag, "="); slices.Contains(ownFlags, name) {
			return fmt.Errorf("WithFlags has %s, which Start sets itself; leave it out", name)
		}
	}
	return nil
}

// WithProgram names the trunkline-server to run, as a path or as a name on the PATH.
func WithProgram(name string) Option { return func(o *options) { o.program = name } }

// Addresses are the addresses of a server or a broker. They stay the same after a restart.
type Addresses struct {
	// Address is the text protocol's HOST:PORT, for trunkline.Dial and nats.Connect. For a cluster, it lists all brokers
	// with commas between them.
	Address string
	// Kafka has each broker's HOST:PORT for Kafka clients.
	Kafka []string
	// HTTP is the URL of the HTTP port, http://HOST:PORT, or https with TLS. For a cluster, it is the URL of broker 1.
	HTTP string
}

// Server is a single server or a cluster. Its methods, and those of its brokers, report errors with Fatal, so call
// them from the goroutine of the test that called Start.
type Server struct {
	Addresses

	t       testing.TB
	options options
	program program
	sandbox *sandbox
	secret  string    // cluster secret
	brokers []*Broker // ordered by ID
}

// Start starts a server, and returns when it accepts clients. It fails the test if the server does not start.
func Start(t testing.TB, opts ...Option) *Server {
	t.Helper()
	if !supported {
		t.Skipf("tltest: trunkline-server runs only on Linux and macOS, not on %s", runtime.GOOS)
	}
	s := &Server{t: t, options: options{brokers: 1}, secret: rand.Text()}
	for _, apply := range opts {
		apply(&s.options)
	}
	s.check(s.options.check())
	var err error
	s.program, err = findProgram(s.options.program)
	s.check(err)
	t.Cleanup(s.cleanUp)
	for attempt := 1; ; attempt++ {
		s.check(s.prepare())
		err := s.start(s.brokers)
		if !errors.Is(err, errPortTaken) || attempt == startAttempts {
			s.check(err)
			s.noteTLS()
			return s
		}
		s.check(s.release()) // the voters have stored their addresses, so the next attempt needs new directories
	}
}

// noteTLS changes the URLs of a server that has started with a certificate.
func (s *Server) noteTLS() {
	for _, b := range s.brokers {
		if b.process.usesTLS() {
			b.HTTP = strings.Replace(b.HTTP, "http:", "https:", 1)
		}
	}
	s.HTTP = s.brokers[0].HTTP
}

// Broker returns the broker with an ID from 1 to 3, such as the leader of a partition. A single server is broker 1.
func (s *Server) Broker(id int32) *Broker {
	s.t.Helper()
	if id < 1 || int(id) > len(s.brokers) {
		s.t.Fatalf("tltest: there is no broker %d; the IDs are 1 to %d", id, len(s.brokers))
	}
	return s.brokers[id-1]
}

// Stop shuts down all running brokers cleanly, and waits until they have exited.
func (s *Server) Stop() {
	s.t.Helper()
	s.check(s.stop(s.brokers))
}

// Kill ends all running brokers with SIGKILL, and waits until they have exited.
func (s *Server) Kill() { s.kill(s.brokers) }

// Start starts all stopped brokers on their previous addresses and data, and waits until they accept clients.
func (s *Server) Start() {
	s.t.Helper()
	s.check(s.restart(s.brokers))
}

func (s *Server) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("tltest: %v", err)
	}
}

// prepare creates the directory and chooses the ports.
func (s *Server) prepare() (err error) {
	s.sandbox, err = newSandbox()
	if err != nil {
		return err
	}
	var all []string
	s.Addresses = Addresses{}
	for i := range s.options.brokers {
		b, err := newBroker(s, int32(i+1))
		if err != nil {
			return err
		}
		s.brokers = append(s.brokers, b)
		all = append(all, b.Address)
		s.Kafka = append(s.Kafka, b.Kafka...)
	}
	s.Address = strings.Join(all, ",")
	s.HTTP = s.brokers[0].HTTP
	return os.WriteFile(s.configFile(), []byte(strings.Join(s.options.configs, "")), 0o600)
}

func (s *Server) configFile() string { return filepath.Join(s.sandbox.dir, "trunkline.yaml") }

// start starts those of brokers that are stopped. A broker cannot become ready without a majority of the voters, so
// start waits only if a majority runs. It then also waits for the brokers of earlier calls.
func (s *Server) start(brokers []*Broker) error {
	for _, b := range brokers {
		if err := b.launch(); err != nil {
			return err
		}
	}
	running := slices.DeleteFunc(slices.Clone(s.brokers), func(b *Broker) bool { return b.process == nil })
	if len(running) <= len(s.brokers)/2 {
		return nil
	}
	return awaitReady(running)
}

func (s *Server) restart(brokers []*Broker) error {
	return retryWhilePortTaken(func() error { return s.start(brokers) })
}

func (s *Server) stop(brokers []*Broker) error {
	for _, b := range brokers {
		b.terminate()
	}
	var err error
	for _, b := range brokers {
		err = errors.Join(err, b.awaitCleanExit())
	}
	return err
}

func (s *Server) kill(brokers []*Broker) {
	for _, b := range brokers {
		b.kill()
	}
}

// cleanUp runs at the end of the test. It fails the test if a broker has crashed.
func (s *Server) cleanUp() {
	s.t.Helper()
	s.kill(s.brokers)
	for _, b := range s.brokers {
		if b.crash != nil {
			s.t.Errorf("tltest: %v", b.crash)
		}
	}
	if s.t.Failed() {
		s.t.Logf("tltest: the program is %s", s.program)
		for _, b := range s.brokers {
			s.t.Logf("tltest: log of %s:\n%s", b.name(), lastLines(b.Log(), logLinesMax))
		}
	}
	if err := s.release(); err != nil {
		s.t.Errorf("tltest: %v", err)
	}
}

// release kills the brokers, frees their ports and removes their directory.
func (s *Server) release() error {
	if s.sandbox == nil {
		return nil
	}
	s.kill(s.brokers)
	if s.options.brokers == 1 {
		// This saves the sweeper's delay, which is for the plugin processes of a cluster. The sweeper retries after an error.
		_ = os.RemoveAll(s.sandbox.dir)
	}
	err := s.sandbox.close()
	s.sandbox = nil
	s.brokers = nil
	if err != nil {
		return fmt.Errorf("clean up: %w", err)
	}
	return nil
}
