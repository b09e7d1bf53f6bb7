// Package etcdtest runs real etcd servers for tests, one or three. They use free ports and temporary directories, and
// end with the test or its process. Their limits are etcd's defaults.
//
// It needs Debian's etcd-server. Without it a test is skipped, or fails if TRUNKLINE_TEST_REQUIRE is set. With -short a
// test is always skipped.
package etcdtest

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// Patience bounds every wait for something that must come.
const Patience = time.Minute

// Server is one member of etcd. Its methods are for the test's own goroutine.
type Server struct {
	Address string   // HOST:PORT of its clients
	Flags   []string // for the next starts; they take precedence over the usual ones

	t             testing.TB
	dir           string
	peer, monitor string // HOST:PORT each
	members       string // for --initial-cluster
	pid           int
	hold          io.Closer // its keeper ends it when this is closed
	keeper        *exec.Cmd
}

// Start starts a server that runs alone, and waits until it serves.
func Start(t testing.TB, flags ...string) *Server {
	t.Helper()
	return start(t, 1, flags)[0]
}

// StartCluster starts three members, and waits until they serve.
func StartCluster(t testing.TB) []*Server {
	t.Helper()
	return start(t, 3, nil)
}

func start(t testing.TB, n int, flags []string) (all []*Server) {
	t.Helper()
	testenv.Program(t, "etcd")
	var members []string
	for range n {
		s := &Server{
			t: t, Flags: flags, dir: t.TempDir(), Address: testenv.ReserveAddress(t),
			peer: testenv.ReserveAddress(t), monitor: testenv.ReserveAddress(t),
		}
		all, members = append(all, s), append(members, s.peer+"=http://"+s.peer)
		t.Cleanup(s.Kill)
	}
	for _, s := range all {
		s.members = strings.Join(members, ",")
		s.Restart()
	}
	for _, s := range all {
		s.WaitReady()
	}
	return all
}

// Addresses returns those of the servers' clients.
func Addresses(all []*Server) (list []string) {
	for _, s := range all {
		list = append(list, s.Address)
	}
	return list
}

// Leader waits for a leader among the servers, and returns it.
func Leader(t testing.TB, all []*Server) *Server {
	t.Helper()
	at := -1
	Eventually(t, "etcd has a leader", func() bool {
		at = slices.IndexFunc(all, func(s *Server) bool { return strings.Contains(s.get("/metrics"), "\netcd_server_is_leader 1") })
		return at >= 0
	})
	return all[at]
}

// keep is the keeper's script: it starts the server, prints its pid, and kills it when standard input ends.
const keep = `"$@" </dev/null >>"$LOG" 2>&1 & echo $!; read -r _; kill -9 $!; wait`

// Restart starts the server on its data, without waiting for it. Like the tests' ZooKeeper, it does not sync its files.
func (s *Server) Restart() {
	s.t.Helper()
	s.Kill()
	scheme := "http://"
	if slices.Contains(s.Flags, "--cert-file") {
		scheme = "https://"
	}
	s.keeper = exec.Command("sh", append([]string{"-c", keep, "sh", "etcd", "--name", s.peer, "--data-dir", s.Data(), "--unsafe-no-fsync",
		"--listen-client-urls", scheme + s.Address, "--advertise-client-urls", scheme + s.Address, "--listen-metrics-urls", "http://" + s.monitor,
		"--listen-peer-urls", "http://" + s.peer, "--initial-advertise-peer-urls", "http://" + s.peer, "--initial-cluster", s.members}, s.Flags...)...)
	s.keeper.Env = append(os.Environ(), "LOG="+filepath.Join(s.dir, "log"), "ETCD_UNSUPPORTED_ARCH="+runtime.GOARCH)
	in, err := s.keeper.StdinPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	out, err := s.keeper.StdoutPipe()
	if err == nil {
		err = s.keeper.Start()
	}
	if s.hold = in; err != nil {
		s.t.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err == nil {
		s.pid, err = strconv.Atoi(strings.TrimSpace(line))
	}
	if err != nil {
		s.t.Fatalf("start etcd: %q, %v", line, err)
	}
}

// Data returns the server's data directory. Without it, the next start is that of an empty etcd.
func (s *Server) Data() string { return filepath.Join(s.dir, "data") }

// Kill ends the server with SIGKILL and returns when it is gone. It may have ended already.
func (s *Server) Kill() {
	if s.hold != nil {
		_ = s.hold.Close()
		_ = s.keeper.Wait() // the server was killed; there is no good end
		s.hold = nil
	}
}

// Pause stops the server with SIGSTOP. Its connections stay open without answers.
func (s *Server) Pause() { s.signal(syscall.SIGSTOP) }

// Resume continues a paused server.
func (s *Server) Resume() { s.signal(syscall.SIGCONT) }

func (s *Server) signal(sig syscall.Signal) {
	if err := testenv.Signal(s.pid, sig); err != nil {
		s.t.Fatal(err)
	}
}

// WaitReady waits until the server reaches a majority.
func (s *Server) WaitReady() {
	s.t.Helper()
	if !await(func() bool { return strings.Contains(s.get("/health"), `"health":"true"`) }) {
		said, _ := os.ReadFile(filepath.Join(s.dir, "log"))
		s.t.Fatalf("etcd at %s does not serve:\n%s", s.Address, said[max(0, len(said)-4000):])
	}
}

// get returns a page of the server's monitoring, or "".
func (s *Server) get(path string) string {
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get(fmt.Sprintf("http://%s%s", s.monitor, path))
	if err != nil {
		return ""
	}
	defer func() { _ = resp.Body.Close() }()
	text, _ := io.ReadAll(resp.Body)
	return string(text)
}

// Eventually waits until ok, and fails the test after Patience.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	if !await(ok) {
		t.Fatalf("not within %s: %s", Patience, what)
	}
}

func await(ok func() bool) bool {
	for end := time.Now().Add(Patience); !ok(); <-time.After(50 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}
