// Package harness runs the real binaries for whole-system tests: it builds them once a test package, starts servers on
// free ports and fresh directories, kills them and their plugins, and talks to them line by line.
package harness

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// Patience is how long a test waits for an expected event.
const Patience = time.Minute

// binEnv names the directory with the built binaries between Main and the tests.
const binEnv = "TRUNKLINE_TEST_BIN"

// Main builds the binaries, with build tags if given, runs the tests of a package and returns their exit code. TestMain
// calls it. If the environment names a directory with binaries, these are used, unless there are tags.
func Main(m *testing.M, tags ...string) int {
	code := buildAndRun(m, tags)
	if code != 0 {
		fmt.Fprint(os.Stderr, tempDirAdvice(os.Getenv))
	}
	return code
}

// tempDirAdvice returns a line of advice if the directories of t.TempDir are in memory, and otherwise "".
func tempDirAdvice(getenv func(string) string) string {
	variable := "TMPDIR"
	if getenv("GOTMPDIR") != "" {
		variable = "GOTMPDIR"
	}
	dir := cmp.Or(getenv(variable), "/tmp")
	volume, err := vfs.OS().(vfs.Room).Volume(dir)
	if err != nil || !volume.Volatile {
		return ""
	}
	return fmt.Sprintf("%s is in memory, so the server acknowledges records as \"memory\"; set %s to a directory on a disk\n", dir, variable)
}

func buildAndRun(m *testing.M, tags []string) int {
	if os.Getenv(binEnv) != "" && len(tags) == 0 {
		return m.Run()
	}
	dir, err := os.MkdirTemp("", "trunkline-bin-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if sys.Portable {
		tags = append(tags, "portable")
	}
	args := []string{"build", "-buildvcs=false", "-o", dir + "/", "-tags", strings.Join(tags, ","), "-ldflags", "-s -X main.version=dev"}
	if raceDetector {
		args = append(args, "-race")
	}
	build := exec.Command("go",
		append(args, "github.com/trunkline-mq/trunkline/server/trunkline-server", "github.com/trunkline-mq/trunkline/clients/trunkline")...)
	if out, err := build.CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "build the binaries: %v\n%s", err, out)
		return 1
	}
	if err := os.Setenv(binEnv, dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// Race reports whether the binaries that Main builds are built with the race detector, which takes memory of its own.
func Race() bool { return raceDetector }

// Binary is the path of one of the binaries: "trunkline-server" or "trunkline".
func Binary(name string) string {
	path := filepath.Join(os.Getenv(binEnv), name)
	// Go's test cache tracks the files in the repository that a test looks at, so each build by make reruns this test.
	_, _ = os.Stat(path)
	return path
}

// Server is a running server, and can be started again on the same data after its end.
type Server struct {
	t       testing.TB
	Data    string
	Client  string // HOST:PORT
	HTTP    string
	Kafka   string   // empty without --kafka
	Flags   []string // for the next starts, in addition to the arguments
	Program string   // path of another build, for the next starts; empty: this build
	// SocketOptions, unless nil, prepares the sockets of later calls of Dial.
	SocketOptions func(network, address string, c syscall.RawConn) error

	env  []string // in addition to the test's own
	args []string
	// descriptors is the limit on open ones; 0: the test's own.
	descriptors int
	cmd         *exec.Cmd
	exited      chan struct{}
	code        int
	mu          sync.Mutex
	stderr      bytes.Buffer
	reader      sync.WaitGroup
}

// Start starts a server with extra arguments on a fresh data directory and waits until it is ready. It is killed when
// the test ends.
func Start(t testing.TB, args ...string) *Server {
	t.Helper()
	return StartOn(t, t.TempDir(), args...)
}

// StartIn is Start with more in the environment, as KEY=VALUE.
func StartIn(t testing.TB, env []string, args ...string) *Server {
	t.Helper()
	s := &Server{t: t, Data: t.TempDir(), env: env, args: args}
	s.Restart()
	t.Cleanup(s.Kill)
	return s
}

// StartLimited is Start with a limit on the descriptors that the server, and each of its plugins, may have open.
func StartLimited(t testing.TB, descriptors int, args ...string) *Server {
	t.Helper()
	s := &Server{t: t, Data: t.TempDir(), descriptors: descriptors, args: args}
	s.Restart()
	t.Cleanup(s.Kill)
	return s
}

// Prepare returns a server that is not started, for tests that expect Launch to fail.
func Prepare(t testing.TB, data string, args ...string) *Server {
	return &Server{t: t, Data: data, args: args}
}

// Setenv adds KEY=VALUE pairs to the environment of later starts.
func (s *Server) Setenv(env ...string) { s.env = append(s.env, env...) }

// StartOn is Start on a data directory of the caller's.
func StartOn(t testing.TB, data string, args ...string) *Server {
	t.Helper()
	s := Prepare(t, data, args...)
	s.Restart()
	t.Cleanup(s.Kill)
	return s
}

var kafkaLine = regexp.MustCompile(`(?:Kafka port|Kafka's clients) is ready.*address[=":]+([^"\s]+)`)

var readyLine = regexp.MustCompile(`(?m)^ready client=(\S+) http=(\S+) data=(\S+)$`)

// Restart starts the server again on its data; it has ended before. A later start gets other ports.
func (s *Server) Restart() {
	s.t.Helper()
	if err := s.Launch(); err != nil {
		s.t.Fatal(err)
	}
}

// InCluster reports whether the flag -brokers makes each server one of several.
func InCluster() bool { return *brokers > 1 }

// Launch is Restart for tests that expect it to fail.
func (s *Server) Launch() error {
	if InCluster() && s.isAlone() {
		s.args = append(slices.Clone(s.args), among(s.t, s.Data)...)
	}
	args := append([]string{"--data", s.Data, "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"}, s.args...)
	args = append(args, s.Flags...)
	program := cmp.Or(s.Program, Binary("trunkline-server"))
	s.cmd = exec.Command(program, args...)
	if s.descriptors > 0 {
		limited := fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, s.descriptors) // the process stays the same
		s.cmd = exec.Command("sh", append([]string{"-c", limited, program}, args...)...)
	}
	s.cmd.Env = os.Environ()
	if raceDetector { // dozens of processes share the cores, and their idle threads would take a quarter of the time
		s.cmd.Env = append(s.cmd.Env, "GOMAXPROCS=1")
	}
	s.cmd.Env = append(s.cmd.Env, s.env...)
	pipe, err := s.cmd.StderrPipe()
	if err != nil {
		return err
	}
	if err := s.cmd.Start(); err != nil {
		return err
	}
	s.exited = make(chan struct{})
	earlier := len(s.Stderr()) // the log of earlier runs would hide the reason of a failure
	ready := make(chan []string, 1)
	s.reader.Go(func() { s.watch(bufio.NewReader(pipe), ready) })
	select {
	case m := <-ready:
		s.Client, s.HTTP = m[1], m[2]
		if m = kafkaLine.FindStringSubmatch(s.Stderr()[earlier:]); m != nil {
			s.Kafka = m[1]
		}
		return nil
	case <-s.exited:
		return fmt.Errorf("server exited with %d:\n%s", s.code, s.Stderr()[earlier:])
	case <-time.After(Patience):
		s.Kill()
		return fmt.Errorf("server is not ready after %s:\n%s", Patience, s.Stderr()[earlier:])
	}
}

func (s *Server) watch(r *bufio.Reader, ready chan<- []string) {
	for {
		text, err := r.ReadString('\n')
		s.mu.Lock()
		s.stderr.WriteString(text)
		s.mu.Unlock()
		if m := readyLine.FindStringSubmatch(strings.TrimRight(text, "\n")); m != nil {
			ready <- m
		}
		if err != nil {
			break
		}
	}
	_ = s.cmd.Wait()
	s.code = s.cmd.ProcessState.ExitCode()
	close(s.exited)
}

// Stderr returns everything that the server has logged.
func (s *Server) Stderr() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stderr.String()
}

// PID is the server's process id.
func (s *Server) PID() int { return s.cmd.Process.Pid }

// Kill ends the server with SIGKILL, its plugins with it, and waits until all are gone. It may have ended already.
func (s *Server) Kill() {
	plugins := s.Plugins()
	_ = s.cmd.Process.Kill()
	s.reader.Wait()
	for _, bad := range []string{"DATA RACE", "\npanic: ", "fatal error: ", `msg="connection failed"`, `"msg":"connection failed"`} {
		if said := s.Stderr(); strings.Contains(said, bad) {
			s.t.Errorf("server said %q:\n%s", bad, said[strings.Index(said, bad):min(len(said), strings.Index(said, bad)+4000)])
		}
	}
	for _, pid := range plugins {
		Eventually(s.t, fmt.Sprintf("plugin %d is gone", pid), func() bool { return !Alive(pid) })
	}
}

// Alive reports whether a process runs. One that is dead and not yet reaped does not, except in the portable build.
func Alive(pid int) bool {
	if sys.Portable {
		return syscall.Kill(pid, 0) == nil
	}
	state, _, ok := procStat(pid)
	return ok && state != "Z" && state != "X"
}

// procStat reads the state and the parent of a process.
func procStat(pid int) (state string, parent int, ok bool) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return "", 0, false
	}
	fields := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
	if len(fields) < 2 {
		return "", 0, false
	}
	parent, err = strconv.Atoi(fields[1])
	return fields[0], parent, err == nil
}

// Term ends the server with SIGTERM and returns its exit code.
func (s *Server) Term() int {
	s.t.Helper()
	_ = s.cmd.Process.Signal(syscall.SIGTERM)
	return s.Wait()
}

// Wait waits for the server's end and returns its exit code.
func (s *Server) Wait() int {
	s.t.Helper()
	select {
	case <-s.exited:
		return s.code
	case <-time.After(Patience):
		s.t.Fatalf("server has not ended:\n%s", s.Stderr())
		return -1
	}
}

// Plugins returns the process ids of the server's plugins by kind; where several of a kind run, one of them.
func (s *Server) Plugins() map[string]int {
	found := map[string]int{}
	s.eachPlugin(func(kind, _ string, pid int) { found[kind] = pid })
	return found
}

// Plugin returns the process id of a shipped plugin, 0 while it does not run.
func (s *Server) Plugin(kind, name string) (found int) {
	s.eachPlugin(func(k, n string, pid int) {
		if k == kind && n == name {
			found = pid
		}
	})
	return found
}

// KillPlugin ends a shipped plugin by a signal and, where that replaces it, waits for its successor.
func (s *Server) KillPlugin(kind, name string, signal syscall.Signal) {
	s.t.Helper()
	pid := 0
	Eventually(s.t, name+" runs", func() bool { pid = s.Plugin(kind, name); return pid != 0 })
	if err := testenv.Signal(pid, signal); err != nil {
		s.t.Fatal(err)
	}
	Eventually(s.t, name+" is replaced", func() bool { p := s.Plugin(kind, name); return p != 0 && p != pid })
}

func (s *Server) eachPlugin(f func(kind, name string, pid int)) {
	if sys.Portable {
		for _, p := range s.listPlugins() {
			if p.PID != 0 && Alive(p.PID) {
				f(p.Kind, p.Name, p.PID)
			}
		}
		return
	}
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		if !s.hasStarted(pid) || !Alive(pid) {
			continue
		}
		line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		args := strings.Split(string(line), "\x00")
		if len(args) > 2 && strings.Contains(filepath.Base(args[0]), "aarch64") { // an emulator, and the path of its program
			args = args[2:]
		}
		if len(args) >= 4 && args[1] == "plugin" {
			f(args[2], args[3], pid)
		}
	}
}

// listedPlugin is an entry of PLUGIN LIST.
type listedPlugin struct {
	Kind, Name string
	PID        int
}

// listPlugins returns the response to PLUGIN LIST. It returns nil if the server has exited, does not respond or needs a login.
func (s *Server) listPlugins() []listedPlugin {
	if !Alive(s.PID()) { // another server may have the port by now
		return nil
	}
	nc, err := s.Connect()
	if err != nil {
		return nil
	}
	defer func() { _ = nc.Close() }()
	_ = nc.SetDeadline(time.Now().Add(Patience))
	_, _ = fmt.Fprint(nc, "PLUGIN LIST\nQUIT\n") // after an error, no response follows
	for lines := bufio.NewScanner(nc); lines.Scan(); {
		var list struct{ Plugins []listedPlugin }
		if json.Unmarshal(lines.Bytes(), &list) == nil {
			return list.Plugins
		}
	}
	return nil
}

// hasStarted reports whether a process is a child of the server, or of one of its plugins.
func (s *Server) hasStarted(pid int) bool {
	_, parent, _ := procStat(pid)
	if parent == s.PID() {
		return true
	}
	_, grandparent, _ := procStat(parent)
	return grandparent == s.PID()
}

// Eventually waits until ok, and fails the test after Patience. The longer it waits, the less often it calls ok, so that
// waiting tests leave the processors to the others.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	pause := time.NewTimer(0)
	defer pause.Stop()
	for begin := time.Now(); time.Since(begin) < Patience; <-pause.C {
		pause.Reset(min(max(time.Since(begin)/20, 5*time.Millisecond), 50*time.Millisecond))
		if ok() {
			return
		}
	}
	t.Fatalf("not within %s: %s", Patience, what)
}

// Line is a connection as a person would have it.
type Line struct {
	t  testing.TB
	nc net.Conn
	r  *bufio.Reader
}

// Dial connects and reads the greeting.
func (s *Server) Dial() *Line {
	s.t.Helper()
	return Dial(s.t, s)
}

// DialRaw connects without reading INFO.
func (s *Server) DialRaw() *Line {
	s.t.Helper()
	return dialRaw(s.t, s)
}

// StartTLS makes the handshake. Afterwards the line is encrypted.
func (l *Line) StartTLS(config *tls.Config) error {
	_ = l.nc.SetDeadline(time.Now().Add(Patience))
	secured := tls.Client(l.nc, config)
	l.nc = secured
	l.r.Reset(secured)
	return secured.Handshake()
}

// Conn is the connection itself.
func (l *Line) Conn() net.Conn { return l.nc }

// Send writes text unchanged.
func (l *Line) Send(text string) {
	l.t.Helper()
	_ = l.nc.SetWriteDeadline(time.Now().Add(Patience))
	if _, err := l.nc.Write([]byte(text)); err != nil {
		l.t.Fatalf("send %.60q: %v", text, err)
	}
}

// Read reads one line, without its end.
func (l *Line) Read() string {
	l.t.Helper()
	text, err := l.TryRead()
	if err != nil {
		l.t.Fatalf("read a line: %v (got %q)", err, text)
	}
	return text
}

// TryRead is Read for tests that expect the end.
func (l *Line) TryRead() (string, error) {
	_ = l.nc.SetReadDeadline(time.Now().Add(Patience))
	text, err := l.r.ReadString('\n')
	return strings.TrimRight(text, "\r\n"), err
}

// ReadN reads exactly n bytes.
func (l *Line) ReadN(n int) string {
	l.t.Helper()
	_ = l.nc.SetReadDeadline(time.Now().Add(Patience))
	b := make([]byte, n)
	for got := 0; got < n; {
		m, err := l.r.Read(b[got:])
		got += m
		if err != nil {
			l.t.Fatalf("read %d of %d bytes: %v", got, n, err)
		}
	}
	return string(b)
}

// Ask sends a line and returns the line that answers it.
func (l *Line) Ask(text string) string {
	l.t.Helper()
	l.Send(text + "\n")
	return l.Read()
}
