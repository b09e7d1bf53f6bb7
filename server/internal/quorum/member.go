package quorum

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/fairtimeout"
	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
)

// MemberConfig is what the process of a member reads from its standard input, as JSON.
type MemberConfig struct {
	Name          string
	Dir           string
	URL           string // at which other members reach it
	Members       string // NAME=URL of each member, joined by commas; used only if Dir has no log
	Founds        bool
	Quota         int64
	OperationsMax int
}

const (
	// PeerSocket is where a member listens for other members, relative to its working directory.
	PeerSocket = "peer:0"
	// ClientSocket is where it listens for clients.
	ClientSocket = "client:0"
	// Started is the line that a member writes to its standard error when it serves PeerSocket.
	Started = "started"

	// handOverTime is how long a member may take to stop.
	handOverTime = 2 * time.Second
)

var (
	errDiskFull   = errors.New("its disk is full")
	errNotStarted = errors.New("its process cannot be started")
	errUnrepaired = errors.New("its log was torn and cannot be repaired, perhaps because its disk is full")
)

// member is one process of etcd. It is safe for concurrent use.
type member struct {
	*prober
	began    time.Time
	cmd      *exec.Cmd
	started  atomic.Bool
	took     atomic.Int64 // shortest time until started was set, among this process and its predecessors
	audited  atomic.Bool
	disputed atomic.Bool
	exited   chan struct{}
	life     context.Context         // its cause is why the process has ended
	kill     context.CancelCauseFunc // does not wait
	tasks    sync.WaitGroup
}

// startMember raises changed when the member's health has changed, and when it has exited. The parameter fastest is the
// shortest start of an earlier process, or 0.
func startMember(o Options, changed wake.Signal, config MemberConfig, fastest time.Duration) (*member, error) {
	m := &member{began: time.Now(), exited: make(chan struct{}), prober: newProber(o)}
	m.took.Store(int64(fastest))
	m.life, m.kill = context.WithCancelCause(context.Background())
	input, _ := json.Marshal(config) // cannot fail: texts and numbers
	m.cmd = exec.CommandContext(m.life, o.Command[0], o.Command[1:]...)
	m.cmd.Dir = o.SocketDir
	m.cmd.Stdin = bytes.NewReader(input)
	m.cmd.SysProcAttr = sys.EndWithThread()
	launched := make(chan error)
	m.tasks.Go(func() {
		defer changed.Raise()
		defer close(m.exited)
		m.kill(m.runProcess(o.Logger, launched))
	})
	if err := <-launched; err != nil {
		m.tasks.Wait()
		return nil, fmt.Errorf("%w: %w", errNotStarted, err)
	}
	m.tasks.Go(func() { m.kill(m.probeUntilFenced(m.life, changed)) })
	return m, nil
}

// runProcess returns why the process has exited.
func (m *member) runProcess(log *slog.Logger, launched chan<- error) error {
	runtime.LockOSThread() // Pdeathsig refers to the thread that has started the process
	defer runtime.UnlockOSThread()
	output, err := m.cmd.StderrPipe()
	if err == nil {
		err = m.cmd.Start()
	}
	launched <- err
	if err != nil {
		return err
	}
	reason := m.readOutput(output, log)
	return cmp.Or(reason, m.cmd.Wait(), errors.New("it was stopped"))
}

// readOutput logs etcd's errors, and returns the error with which the process has ended, if any.
func (m *member) readOutput(output io.Reader, log *slog.Logger) (reason error) {
	for lines := bufio.NewScanner(output); lines.Scan(); {
		line := lines.Text()
		log.Debug("output of this broker's voter", "line", line)
		switch {
		case line == Started:
			took := int64(time.Since(m.began))
			m.took.Store(min(took, cmp.Or(m.took.Load(), took)))
			m.started.Store(true)
		case reason != nil, !strings.HasPrefix(line, "fatal") && !strings.HasPrefix(line, "panic"):
		case strings.Contains(line, syscall.ENOSPC.Error()), strings.Contains(line, syscall.EDQUOT.Error()):
			reason = errDiskFull
		case strings.Contains(line, "to repair WAL"): // the repair copies 64 MB, and this line lacks the cause
			reason = errUnrepaired
		default:
			reason = fmt.Errorf("%.300s", line)
		}
	}
	_, _ = io.Copy(io.Discard, output) // after a line that was too long
	return reason
}

func (m *member) hasExited() bool {
	select {
	case <-m.exited:
		return true
	default:
		return false
	}
}

func (m *member) cause() error { return context.Cause(m.life) }

// stretch returns a time limit that is longer if every start has been slow.
func (m *member) stretch(usual time.Duration) time.Duration {
	return fairtimeout.Stretch(usual, time.Duration(m.took.Load()))
}

// stop lets a leader hand over, and returns when the process has exited.
func (m *member) stop() {
	_ = m.cmd.Process.Signal(syscall.SIGTERM) // it may have exited
	if fairtimeout.Wait(m.exited, func() int { return m.cmd.Process.Pid }, m.stretch(handOverTime)) {
		m.kill(nil)
	}
	m.tasks.Wait()
}
