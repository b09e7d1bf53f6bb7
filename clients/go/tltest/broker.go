package tltest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// processTimeout bounds a start and a clean stop. It is long because parallel tests can overload a machine.
	processTimeout = 2 * time.Minute
	// portTimeout bounds how long a restart waits for another process to release one of the broker's ports.
	portTimeout   = 10 * time.Second
	portInterval  = 100 * time.Millisecond
	readyInterval = 20 * time.Millisecond

	logLinesMax   = 200 // lines of each log that a failed test shows
	errorLinesMax = 5   // lines of a log in an error
)

var errPortTaken = errors.New("another process uses one of its ports")

// Broker is one server process of a Server.
type Broker struct {
	Addresses
	// ID is the broker's ID in the cluster.
	ID int32

	server  *Server
	data    string   // data directory
	logFile string   // standard error of all runs
	process *process // nil while the broker is stopped
	crash   error    // an exit that the test did not cause
}

// process is one run of a broker.
type process struct {
	cmd       *exec.Cmd
	logOffset int // size of the log before this run
	ready     chan struct{}
	output    []byte // standard output until ready is closed
	exited    chan struct{}
	waiter    sync.WaitGroup
}

// Write receives the standard output, where the first line reports that the broker accepts clients.
func (p *process) Write(output []byte) (int, error) {
	if isClosed(p.ready) {
		return len(output), nil
	}
	p.output = append(p.output, output...)
	if bytes.ContainsRune(output, '\n') {
		close(p.ready)
	}
	return len(output), nil
}

// usesTLS reports whether a process that is ready has a certificate.
func (p *process) usesTLS() bool {
	var report struct{ TLS bool }
	return json.NewDecoder(bytes.NewReader(p.output)).Decode(&report) == nil && report.TLS
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func newBroker(s *Server, id int32) (*Broker, error) {
	var addresses [3]string
	for i := range addresses {
		address, err := s.sandbox.reserveAddress()
		if err != nil {
			return nil, fmt.Errorf("reserve a port: %w", err)
		}
		addresses[i] = address
	}
	data := filepath.Join(s.sandbox.dir, fmt.Sprint(id))
	return &Broker{
		Addresses: Addresses{Address: addresses[0], Kafka: []string{addresses[1]}, HTTP: "http://" + addresses[2]},
		ID:        id, server: s, data: data, logFile: data + ".log",
	}, nil
}

// Stop shuts down the broker cleanly, and waits until it has exited. It does nothing if the broker is stopped.
func (b *Broker) Stop() {
	b.server.t.Helper()
	b.server.check(b.server.stop([]*Broker{b}))
}

// Kill ends the broker with SIGKILL, and waits until it has exited. It does nothing if the broker is stopped.
func (b *Broker) Kill() { b.kill() }

// Start starts a stopped broker on its previous addresses and data, and waits until it accepts clients. If both other
// brokers of a cluster are stopped, Start returns at once, and the next Start waits for both brokers.
func (b *Broker) Start() {
	b.server.t.Helper()
	b.server.check(b.server.restart([]*Broker{b}))
}

// Log returns what the broker has logged in all its runs.
func (b *Broker) Log() string {
	text, _ := os.ReadFile(b.logFile) // the file is missing if the broker has never run
	return string(text)
}

func (b *Broker) name() string {
	if b.server.options.brokers == 1 {
		return "the server"
	}
	return fmt.Sprintf("broker %d", b.ID)
}

// ownFlags are the flags that command sets.
var ownFlags = []string{"-c", "--config", "--data", "--ready-file", "--listen", "--kafka", "--http", "--voters"}

func (b *Broker) command() *exec.Cmd {
	s := b.server
	_, httpAddress, _ := strings.Cut(b.HTTP, "://")
	cmd := exec.Command(s.program.path, s.options.flags...)
	cmd.Args = append(cmd.Args, "--config", s.configFile(), "--data", b.data, "--ready-file", "-",
		"--listen", b.Address, "--kafka", b.Kafka[0], "--http", httpAddress)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "TRUNKLINE_") })
	if s.options.brokers == 1 {
		cmd.Args = append(cmd.Args, "--ephemeral")
		return cmd
	}
	// The session timeout keeps its default, because with a short session a busy machine fences the voters' leader.
	cmd.Args = append(cmd.Args, "--voters", s.Address, "--broker-id", fmt.Sprint(b.ID))
	cmd.Env = append(cmd.Env, "TRUNKLINE_CLUSTER_SECRET="+s.secret, "TRUNKLINE_CLUSTER_SIZE="+strconv.Itoa(clusterSize), "TRUNKLINE_STORAGE_RESERVE=0")
	return cmd
}

// launch starts the broker's process, unless it runs.
func (b *Broker) launch() error {
	if b.process != nil {
		return nil
	}
	log, err := os.OpenFile(b.logFile, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	p := &process{cmd: b.command(), logOffset: len(b.Log()), ready: make(chan struct{}), exited: make(chan struct{})}
	p.cmd.Stdout = p
	p.cmd.Stderr = log
	p.cmd.WaitDelay = time.Second // a child of the broker may have inherited its standard output
	b.server.sandbox.adopt(p.cmd)
	if err := p.cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", b.name(), err)
	}
	p.waiter.Go(func() {
		_ = p.cmd.Wait() // ProcessState has the result
		close(p.exited)
	})
	b.process = p
	return nil
}

// awaitReady waits until all brokers accept clients, or one of them has exited. It checks all brokers while it waits,
// because the exit of one broker can keep the others from becoming ready.
func awaitReady(brokers []*Broker) error {
	timeout := time.After(processTimeout)
	for _, awaited := range brokers {
		for isReady := false; !isReady; {
			select {
			case <-awaited.process.ready:
				isReady = true
			case <-time.After(readyInterval):
			case <-timeout:
				return fmt.Errorf("%s is not ready after %v", awaited.name(), processTimeout)
			}
			for _, b := range brokers {
				if isClosed(b.process.exited) {
					return b.reapUnexpected()
				}
			}
		}
	}
	return nil
}

// retryWhilePortTaken repeats start until the ports are free, or portTimeout has passed.
func retryWhilePortTaken(start func() error) error {
	deadline := time.Now().Add(portTimeout)
	for {
		err := start()
		if !errors.Is(err, errPortTaken) || time.Now().After(deadline) {
			return err
		}
		time.Sleep(portInterval)
	}
}

// reap waits for the exit of the process, and marks the broker as stopped.
func (b *Broker) reap() *process {
	p := b.process
	p.waiter.Wait()
	b.process = nil
	return p
}

// reapUnexpected reaps a process that has exited by itself, and returns the reason.
func (b *Broker) reapUnexpected() error {
	p := b.reap()
	log := b.Log()
	log = lastLines(log[min(p.logOffset, len(log)):], errorLinesMax)
	switch {
	case isClosed(p.ready):
		return fmt.Errorf("%s has exited unexpectedly (%v):\n%s", b.name(), p.cmd.ProcessState, log)
	case strings.Contains(log, " is in use: "):
		return fmt.Errorf("%s cannot start, because %w:\n%s", b.name(), errPortTaken, log)
	}
	return fmt.Errorf("%s has exited before it was ready (%v):\n%s", b.name(), p.cmd.ProcessState, log)
}

// signal sends a signal to the broker, and reports whether it was running. It records a crash.
func (b *Broker) signal(signal os.Signal) bool {
	if b.process == nil {
		return false
	}
	if isClosed(b.process.exited) {
		b.crash = b.reapUnexpected()
		return false
	}
	_ = b.process.cmd.Process.Signal(signal) // fails only if the process has just exited
	return true
}

func (b *Broker) kill() {
	if b.signal(os.Kill) {
		b.reap()
	}
}

func (b *Broker) terminate() { b.signal(syscall.SIGTERM) }

// awaitCleanExit waits for the effect of terminate.
func (b *Broker) awaitCleanExit() error {
	if b.process == nil {
		return nil
	}
	select {
	case <-b.process.exited:
	case <-time.After(processTimeout):
		b.kill()
		return fmt.Errorf("%s has not stopped within %v", b.name(), processTimeout)
	}
	// A broker that is not ready may not handle signals yet.
	if p := b.reap(); !p.cmd.ProcessState.Success() && isClosed(p.ready) {
		return fmt.Errorf("%s has not stopped cleanly (%v)", b.name(), p.cmd.ProcessState)
	}
	return nil
}

// lastLines returns the last n lines of a log, and states how many lines it omits.
func lastLines(log string, n int) string {
	lines := strings.Split(strings.TrimSpace(log), "\n")
	if omitted := len(lines) - n; omitted > 0 {
		lines = append([]string{fmt.Sprintf("(%d earlier lines are omitted)", omitted)}, lines[omitted:]...)
	}
	return strings.Join(lines, "\n")
}
