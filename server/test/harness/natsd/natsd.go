// Package natsd runs real NATS servers with JetStream for tests, each in a process of its own that can be killed.
package natsd

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// These variables make a test's binary a NATS server.
const (
	dirEnv    = "TRUNKLINE_TEST_NATSD_DIR"
	portEnv   = "TRUNKLINE_TEST_NATSD_PORT"
	userEnv   = "TRUNKLINE_TEST_NATSD_USER"
	configEnv = "TRUNKLINE_TEST_NATSD_CONFIG"
)

// Server is a NATS server, which can be started again on its data and port.
type Server struct {
	URL    string
	User   string // and password; empty: none. It counts for the next start
	dir    string
	config string // text of the configuration file
	port   string
	t      testing.TB
	cmd    *exec.Cmd
}

// Start starts a server and waits until it is ready. It is killed when the test ends.
func Start(t testing.TB) *Server {
	t.Helper()
	return StartWith(t, "")
}

// StartWith works like Start, with the text of a configuration file.
func StartWith(t testing.TB, config string) *Server {
	t.Helper()
	s := launch(t, t.TempDir(), config)
	s.await()
	return s
}

// StartCluster starts a cluster of n servers, and waits until it is ready. The name of a server is its index.
func StartCluster(t testing.TB, n int) []*Server {
	t.Helper()
	dirs := make([]string, n)
	for i := range dirs {
		dirs[i] = t.TempDir()
	}
	return StartOn(t, dirs, "")
}

// StartOn starts a server on each data directory, with more text for its configuration file. Several servers form a
// cluster, as with StartCluster.
func StartOn(t testing.TB, dirs []string, config string) []*Server {
	t.Helper()
	n := len(dirs)
	addresses, servers := make([]string, n), make([]*Server, n)
	for i := range n {
		addresses[i] = testenv.ReserveAddress(t)
	}
	routes := `"nats://` + strings.Join(addresses, `", "nats://`) + `"`
	for i := range n {
		var cluster string
		if n > 1 {
			cluster = fmt.Sprintf("server_name: \"%d\"\ncluster { name: c, listen: %q, routes: [%s] }\n", i, addresses[i], routes)
		}
		servers[i] = launch(t, dirs[i], cluster+config)
	}
	for _, s := range servers {
		s.await()
	}
	return servers
}

func launch(t testing.TB, dir, config string) *Server {
	t.Helper()
	address := testenv.ReserveAddress(t)
	s := &Server{URL: "nats://" + address, dir: dir, config: config, t: t}
	_, s.port, _ = net.SplitHostPort(address) // cannot fail
	s.spawn()
	t.Cleanup(s.Kill)
	return s
}

// Configure starts the server again with another configuration file.
func (s *Server) Configure(config string) {
	s.t.Helper()
	s.Kill()
	s.config = config
	s.Restart()
}

// Dir returns the directory with the data.
func (s *Server) Dir() string { return s.dir }

// Restart starts the server again.
func (s *Server) Restart() {
	s.t.Helper()
	s.spawn()
	s.await()
}

func (s *Server) spawn() {
	s.t.Helper()
	s.cmd = exec.Command(sys.Executable(), "-test.run=^$")
	s.cmd.Env = append(os.Environ(), dirEnv+"="+s.dir, portEnv+"="+s.port, userEnv+"="+s.User, configEnv+"="+s.config)
	s.cmd.Stderr = os.Stderr
	s.cmd.SysProcAttr = sys.EndWithThread()
	if err := s.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *Server) await() {
	s.t.Helper()
	harness.Eventually(s.t, "NATS server is ready", func() bool {
		nc, err := nats.Connect(s.URL, nats.UserInfo(s.User, s.User), nats.Timeout(time.Second))
		if err != nil {
			return false
		}
		defer nc.Close()
		js, err := nc.JetStream(nats.MaxWait(time.Second))
		if err != nil {
			return false
		}
		_, err = js.AccountInfo()
		return err == nil
	})
}

// Kill ends the server with SIGKILL and waits for its end.
func (s *Server) Kill() {
	_ = s.cmd.Process.Kill() // it may have ended
	_ = s.cmd.Wait()
}

// Stop shuts the server down cleanly, and waits for its end.
func (s *Server) Stop() {
	s.t.Helper()
	s.Signal(syscall.SIGTERM)
	_ = s.cmd.Wait() // the exit code of a shutdown has no meaning
}

// PID returns the server's process id.
func (s *Server) PID() int { return s.cmd.Process.Pid }

// Signal sends a signal to the server.
func (s *Server) Signal(signal syscall.Signal) {
	s.t.Helper()
	if err := s.cmd.Process.Signal(signal); err != nil {
		s.t.Fatal(err)
	}
}

// Connect returns a connection that lives as long as the test.
func (s *Server) Connect() *nats.Conn {
	s.t.Helper()
	nc, err := nats.Connect(s.URL, nats.UserInfo(s.User, s.User), nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond),
		nats.IgnoreAuthErrorAbort())
	if err != nil {
		s.t.Fatal(fmt.Errorf("connect to %s: %w", s.URL, err))
	}
	s.t.Cleanup(nc.Close)
	return nc
}
