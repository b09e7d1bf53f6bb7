// Package zookeepertest runs real ZooKeeper servers for tests, one or three, and a proxy that can cut a connection.
// Servers use free ports and temporary directories, and end with the test or its process.
//
// It needs Java and Debian's libzookeeper-java. Without them a test is skipped, or fails if TRUNKLINE_TEST_REQUIRE is
// set. With -short a test is always skipped.
package zookeepertest

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

const (
	jars = "/usr/share/java"
	// Patience bounds every wait for something that must come.
	Patience = time.Minute
)

// Require ends the test where ZooKeeper cannot be run.
func Require(t testing.TB) {
	t.Helper()
	testenv.Program(t, "java")
	if _, err := os.Stat(filepath.Join(jars, "zookeeper.jar")); err != nil {
		testenv.Missing(t, "libzookeeper-java is not installed; make test-tools installs it: %v", err)
	}
}

// Server is one ZooKeeper server. Its methods are for the test's own goroutine.
type Server struct {
	t       testing.TB
	dir     string
	Address string // HOST:PORT of its clients
	pid     int
	hold    io.WriteCloser // its keeper ends it when this is closed
	keeper  *exec.Cmd
	altered bool // it was killed or paused, or its files were used
}

// settings are those of every server: short ticks, so that sessions may be short, and small logs.
const settings = `tickTime=250
initLimit=40
syncLimit=8
admin.enableServer=false
maxClientCnxns=0
4lw.commands.whitelist=*
minSessionTimeout=500
maxSessionTimeout=20000
preAllocSize=1024
`

// StartEnsemble starts three servers that elect a leader, and waits for it.
func StartEnsemble(t testing.TB) []*Server {
	t.Helper()
	Require(t)
	var members strings.Builder
	var ports []int
	for id := 1; id <= 3; id++ {
		ports = append(ports, FreePort(t))
		fmt.Fprintf(&members, "server.%d=127.0.0.1:%d:%d\n", id, FreePort(t), FreePort(t))
	}
	var all []*Server
	for i, port := range ports {
		s := prepare(t, port, members.String())
		t.Cleanup(s.remove)
		write(t, filepath.Join(s.dir, "data", "myid"), strconv.Itoa(i+1))
		s.Restart()
		all = append(all, s)
	}
	for _, s := range all {
		s.WaitReady()
	}
	return all
}

// Leader is the ensemble's leader.
func Leader(t testing.TB, all []*Server) *Server {
	t.Helper()
	var found *Server
	Eventually(t, "there is a leader", func() bool {
		for _, s := range all {
			if s.mode() == "leader" {
				found = s
			}
		}
		return found != nil
	})
	return found
}

// Addresses are all the servers', separated by commas.
func Addresses(all []*Server) string {
	var list []string
	for _, s := range all {
		list = append(list, s.Address)
	}
	return strings.Join(list, ",")
}

// FreePort returns a port that is reserved until the test ends.
func FreePort(t testing.TB) int {
	t.Helper()
	return int(netip.MustParseAddrPort(testenv.ReserveAddress(t)).Port())
}

func write(t testing.TB, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func prepare(t testing.TB, port int, members string) *Server {
	t.Helper()
	dir, err := os.MkdirTemp("", "zookeeper-")
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{t: t, dir: dir, Address: fmt.Sprintf("127.0.0.1:%d", port)}
	write(t, filepath.Join(s.dir, "zoo.cfg"), fmt.Sprintf("%sdataDir=%s\nclientPort=%d\nclientPortAddress=127.0.0.1\n%s",
		settings, filepath.Join(s.dir, "data"), port, members))
	write(t, filepath.Join(s.dir, "log4j.properties"), "log4j.rootLogger=WARN, out\nlog4j.appender.out=org.apache.log4j.ConsoleAppender\n"+
		"log4j.appender.out.layout=org.apache.log4j.PatternLayout\nlog4j.appender.out.layout.ConversionPattern=%d %p %m%n\n")
	write(t, filepath.Join(s.dir, "data", ".keep"), "")
	return s
}

// keep is the keeper's script: it starts the server, prints its pid, and kills it when standard input has a line or
// ends. Without a line, it also removes the directory.
const keep = `"$@" </dev/null >"$DIR/log" 2>&1 & echo $!; read -r stay; kill -9 $!; wait; [ "$stay" ] || rm -rf "$DIR"`

// Restart starts the server on its data, without waiting for it.
func (s *Server) Restart() {
	s.t.Helper()
	s.end()
	classpath := strings.Join([]string{s.dir, jars + "/zookeeper.jar", jars + "/slf4j-log4j12.jar", jars + "/log4j-1.2.jar",
		jars + "/netty-codec.jar"}, ":") // TLS needs the last one, which Debian's manifest lacks
	s.keeper = exec.Command("sh", "-c", keep, "sh", "java", "-Xms16m", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
		"-XX:-UsePerfData", "-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote", // a cheaper start
		"-Dzookeeper.jmx.log4j.disable=true", "-Dzookeeper.preAllocSize=1024", "-Dzookeeper.commitLogCount=20", "-Dzookeeper.forceSync=no",
		"-cp", classpath,
		"org.apache.zookeeper.server.quorum.QuorumPeerMain", filepath.Join(s.dir, "zoo.cfg"))
	s.keeper.Env = append(os.Environ(), "DIR="+s.dir)
	in, err := s.keeper.StdinPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	out, err := s.keeper.StdoutPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	if err := s.keeper.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.hold = in
	line, err := bufio.NewReader(out).ReadString('\n')
	if err == nil {
		s.pid, err = strconv.Atoi(strings.TrimSpace(line))
	}
	if err != nil {
		s.t.Fatalf("start ZooKeeper: %q, %v", line, err)
	}
}

// Data returns the directory with the server's snapshots and transaction logs.
func (s *Server) Data() string {
	s.altered = true
	return filepath.Join(s.dir, "data", "version-2")
}

// Kill ends the server with SIGKILL and returns when it is gone. It may have ended already.
func (s *Server) Kill() { s.end() }

func (s *Server) end() {
	if s.keeper == nil {
		return
	}
	s.altered = true
	_, _ = io.WriteString(s.hold, "stay\n") // a keeper that has ended has nothing to keep
	_ = s.hold.Close()
	_ = s.keeper.Wait() // the server was killed; there is no good end
	s.keeper = nil
}

func (s *Server) remove() {
	s.end()
	_ = os.RemoveAll(s.dir) // a temporary directory
}

// Pause stops the server with SIGSTOP and returns when every thread has stopped. Its connections stay open without
// answers.
func (s *Server) Pause() {
	s.t.Helper()
	s.altered = true
	s.signal(syscall.SIGSTOP)
}

// Resume continues a paused server.
func (s *Server) Resume() { s.signal(syscall.SIGCONT) }

func (s *Server) signal(sig syscall.Signal) {
	s.t.Helper()
	if err := testenv.Signal(s.pid, sig); err != nil {
		s.t.Fatal(err)
	}
}

// WaitReady waits until the server serves clients.
func (s *Server) WaitReady() {
	s.t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(Patience); s.mode() == ""; <-tick.C {
		if time.Now().After(end) {
			said, _ := os.ReadFile(filepath.Join(s.dir, "log"))
			s.t.Fatalf("ZooKeeper at %s does not serve:\n%s", s.Address, said)
		}
	}
}

// WaitNoEphemerals waits until the sessions that own ephemeral nodes have ended, such as those of killed brokers.
func (s *Server) WaitNoEphemerals() {
	s.t.Helper()
	Eventually(s.t, "no ephemeral node is left", func() bool { return s.query("mntr", "zk_ephemerals_count") == "0" })
}

// mode returns the server's mode, standalone, leader or follower, or "" if it does not answer.
func (s *Server) mode() string { return s.query("srvr", "Mode:") }

// query sends a four-letter command. It returns the rest of the answer's line that begins with a prefix, or "".
func (s *Server) query(command, prefix string) string {
	nc, err := net.DialTimeout("tcp", s.Address, time.Second)
	if err != nil {
		return ""
	}
	defer func() { _ = nc.Close() }()
	_ = nc.SetDeadline(time.Now().Add(time.Second))
	if _, err := nc.Write([]byte(command)); err != nil {
		return ""
	}
	answer, _ := io.ReadAll(nc)
	for line := range strings.Lines(string(answer)) {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			return strings.TrimSpace(rest)
		}
	}
	return ""
}

// Eventually waits until ok, and fails the test after Patience.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(Patience); time.Now().Before(end); <-tick.C {
		if ok() {
			return
		}
	}
	t.Fatalf("not within %s: %s", Patience, what)
}
