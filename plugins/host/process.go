package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-plugin/runner"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

const (
	// drainTime is how long output is read after the process has ended. Its last lines are in the pipe already; a
	// grandchild that keeps the pipe open must not delay the restart.
	drainTime = 50 * time.Millisecond
	// exitGrace is how long a plugin may take to end after it has closed its standard output. Then its own exit status
	// is reported, and not the host's kill.
	exitGrace = 200 * time.Millisecond
	// headBytesMax is how much of standard output is kept for the error about a wrong handshake.
	headBytesMax = 256
)

// process is the child process. It replaces go-plugin's runner, because the host logs standard error itself. Also,
// waiting must depend only on the process and not on its pipes.
type process struct {
	starter *starter
	cmd     *exec.Cmd
	sockDir string
	lines   *lineLog
	// protocol versions that the host supports, for error messages
	versions []string

	group   *sys.Group
	stdout  *headReader
	stderr  *os.File
	exited  chan struct{} // closed when the process has ended
	drained chan struct{} // closed at the end of standard error, after exited
	wg      sync.WaitGroup

	mu        sync.Mutex
	started   bool
	condemned bool // killed before it was started
	reaped    bool
	status    string // exit status; set together with reaped
}

var _ runner.Runner = (*process)(nil)

// newProcess returns a process that Start will start with cmd.
func newProcess(s *starter, cmd *exec.Cmd, sockDir string, lines *lineLog) *process {
	return &process{
		starter: s, cmd: cmd, sockDir: sockDir, lines: lines,
		exited: make(chan struct{}), drained: make(chan struct{}),
	}
}

// Start starts the child. On error all resources are released.
func (p *process) Start(context.Context) error {
	outR, outW, err := os.Pipe()
	if err != nil {
		return err
	}
	errR, errW, err := os.Pipe()
	if err != nil {
		return errors.Join(err, outR.Close(), outW.Close())
	}
	p.cmd.Stdout, p.cmd.Stderr = outW, errW
	p.starter.do(func() { p.group, err = sys.StartGroup(p.cmd) })
	_ = outW.Close() // the child has its own copies
	_ = errW.Close()
	if err != nil {
		return errors.Join(err, outR.Close(), errR.Close())
	}
	p.stdout, p.stderr = &headReader{f: outR, rest: p.lines}, errR
	p.mu.Lock()
	p.started = true
	condemned := p.condemned
	p.mu.Unlock()
	if condemned {
		p.kill()
	}
	p.wg.Go(p.reap)
	p.wg.Go(func() {
		defer close(p.drained)
		p.lines.readAll(errR)
		_ = errR.Close()
	})
	return nil
}

// reap waits for the process, kills the rest of its process group, and then releases the pid.
func (p *process) reap() {
	p.group.AwaitExit()
	p.mu.Lock()
	err := p.group.Reap()
	p.reaped = true
	p.status = "exit status 0"
	if err != nil {
		p.status = err.Error()
	}
	p.mu.Unlock()
	deadline := time.Now().Add(drainTime)
	_ = p.stdout.f.SetReadDeadline(deadline)
	_ = p.stderr.SetReadDeadline(deadline)
	close(p.exited)
}

// kill sends SIGKILL to the process and its group. It does not wait and may be called at any time. A process that is
// still being started is killed right after its start.
func (p *process) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.started || p.reaped {
		p.condemned = true
		return
	}
	p.group.Kill()
}

// join waits until the process is reaped and its pipes are closed. If the process was never started, it returns at
// once.
func (p *process) join() {
	p.wg.Wait()
	if p.stdout != nil {
		_ = p.stdout.Close()
	}
}

func (p *process) isStarted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.started
}

// pid returns 0 before the start.
func (p *process) pid() int {
	if !p.isStarted() {
		return 0
	}
	return p.cmd.Process.Pid
}

func (p *process) exitStatus() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.status
}

// Wait returns when the process is reaped.
func (p *process) Wait(context.Context) error {
	<-p.exited
	return nil
}

// Kill ends the process. go-plugin calls it after a failed start.
func (p *process) Kill(context.Context) error {
	if p.isStarted() && p.stdout.ended() {
		select {
		case <-p.exited:
			return nil
		case <-time.After(exitGrace):
		}
	}
	p.kill()
	return nil
}

// Stdout returns the pipe with the handshake.
func (p *process) Stdout() io.ReadCloser { return p.stdout }

// Stderr returns an empty stream, because the host reads standard error itself.
func (p *process) Stderr() io.ReadCloser { return io.NopCloser(strings.NewReader("")) }

// Name returns the program's path.
func (p *process) Name() string { return p.cmd.Path }

// ID returns the pid, or an empty text before the start.
func (p *process) ID() string {
	if !p.isStarted() {
		return ""
	}
	return strconv.Itoa(p.cmd.Process.Pid)
}

// Diagnose returns an empty text, because the host has its own error messages.
func (p *process) Diagnose(context.Context) string { return "" }

// PluginToHost accepts the plugin's address only in its own socket directory.
func (p *process) PluginToHost(network, addr string) (string, string, error) {
	if network != "unix" || filepath.Dir(addr) != p.sockDir {
		return "", "", fmt.Errorf("plugin listens on %s %q, not in its socket directory", clean(network, 20), clean(addr, 200))
	}
	return network, addr, nil
}

// HostToPlugin returns the address unchanged, because host and plugin see the same file system.
func (p *process) HostToPlugin(network, addr string) (string, string, error) {
	return network, addr, nil
}

// headReader passes the first line of standard output, the handshake, to go-plugin. It logs the other lines itself.
// go-plugin would stop reading at a line that is too long for it, and the plugin would then hang in its next print.
// headReader also keeps the beginning of the output, and whether the output has ended.
type headReader struct {
	f    *os.File
	rest *lineLog
	past bool // the first line has been read; used by Read only

	mu   sync.Mutex
	head []byte
	eof  bool
}

func (h *headReader) Read(p []byte) (int, error) {
	if h.past {
		h.rest.readAll(h.f)
		h.mu.Lock()
		defer h.mu.Unlock()
		h.eof = true
		return 0, io.EOF
	}
	n, err := h.f.Read(p)
	h.mu.Lock()
	defer h.mu.Unlock()
	if room := headBytesMax - len(h.head); room > 0 {
		h.head = append(h.head, p[:min(n, room)]...)
	}
	if err != nil {
		h.eof = true
	}
	if end := bytes.IndexByte(p[:n], '\n') + 1; end > 0 {
		h.past = true
		if end < n {
			_, _ = h.rest.Write(p[end:n])
		}
		n = end
	}
	return n, err
}

func (h *headReader) Close() error { return h.f.Close() }

func (h *headReader) ended() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.eof
}

func (h *headReader) firstLine() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	line, _, _ := strings.Cut(string(h.head), "\n")
	return line
}
