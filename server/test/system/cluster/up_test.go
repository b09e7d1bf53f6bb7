package cluster

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// local is a running trunkline cluster up.
type local struct {
	t      *testing.T
	cmd    *exec.Cmd
	out    *bufio.Reader
	reader sync.WaitGroup

	mu  sync.Mutex
	err bytes.Buffer
}

const onQuorum = "--metadata=quorum"

// up starts trunkline cluster up on free ports. Its temporary directory is in tmp.
func up(t *testing.T, tmp string, args ...string) *local {
	t.Helper()
	if !slices.Contains(args, onQuorum) {
		zookeepertest.Require(t)
	}
	l := &local{t: t, cmd: exec.Command(harness.Binary("trunkline"), append([]string{"cluster", "up", "--port", freePorts(t)}, args...)...)}
	l.cmd.Env = append(os.Environ(), "TMPDIR="+tmp, "GORACE=atexit_sleep_ms=0")
	out, err := l.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	said, err := l.cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := l.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	l.out = bufio.NewReader(out)
	l.reader.Go(func() { _, _ = io.Copy(l, said) })
	t.Cleanup(func() { l.end(syscall.SIGKILL) })
	return l
}

// usedPorts counts the ports that freePorts has looked at, so that no two tests get the same.
var usedPorts atomic.Int32

// freePorts returns the first of some free ports next to each other, below those that the system hands out.
func freePorts(t *testing.T) string {
	t.Helper()
	for range 100 {
		first, free := 10000+os.Getpid()%20*1000+int(usedPorts.Add(10)), true
		for port := first; port < first+10 && free; port++ {
			nc, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
			if free = err == nil; free {
				_ = nc.Close()
			}
		}
		if free {
			return strconv.Itoa(first)
		}
	}
	t.Fatal("there are no free ports")
	return ""
}

// Write receives standard error.
func (l *local) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err.Write(b)
}

func (l *local) stderr() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err.String()
}

// line returns the next line of standard output.
func (l *local) line() string {
	l.t.Helper()
	text, err := l.out.ReadString('\n')
	if err != nil {
		l.t.Fatalf("%v after %q\n%s", err, text, l.stderr())
	}
	return strings.TrimSuffix(text, "\n")
}

// end sends a signal and returns the exit code, -1 after a kill. The command may have ended already.
func (l *local) end(s syscall.Signal) int {
	_ = l.cmd.Process.Signal(s)
	l.reader.Wait()
	_ = l.cmd.Wait()
	return l.cmd.ProcessState.ExitCode()
}

var parentOf = regexp.MustCompile(`(?m)^PPid:\s+(\d+)$`)

// descendants returns the processes that a process has started, and those that they have started.
func descendants(t *testing.T, pid int) (all []int) {
	t.Helper()
	children := map[int][]int{}
	files, err := filepath.Glob("/proc/[0-9]*/status")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		text, _ := os.ReadFile(file) // the process may have ended
		child, err := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if m := parentOf.FindSubmatch(text); m != nil && err == nil {
			parent, _ := strconv.Atoi(string(m[1])) // digits
			children[parent] = append(children[parent], child)
		}
	}
	for next := children[pid]; len(next) > 0; next = next[1:] {
		all = append(all, next[0])
		next = append(next, children[next[0]]...)
	}
	return all
}

// gone waits until processes have ended and a directory is empty.
func gone(t *testing.T, pids []int, dir string) {
	t.Helper()
	for _, pid := range pids {
		harness.Eventually(t, fmt.Sprintf("process %d is gone", pid), func() bool { return !harness.Alive(pid) })
	}
	harness.Eventually(t, "the temporary directory is deleted", func() bool {
		left, err := os.ReadDir(dir)
		return err == nil && len(left) == 0
	})
}

func TestClusterUpStartsAKilledBrokerAgain(t *testing.T) {
	t.Parallel()
	tmp := t.TempDir()
	l := up(t, tmp, "--json", "--restart", "1s")
	var started struct {
		URL     string
		Data    string
		Config  string
		Plugins string
		Brokers []struct {
			ID, PID       int
			Address, HTTP string
		}
	}
	if err := json.Unmarshal([]byte(l.line()), &started); err != nil || len(started.Brokers) != 3 || filepath.Dir(started.Data) != tmp {
		t.Fatalf("got %+v, %v", started, err)
	}
	console := harness.NewConsole(t, started.URL)
	run := func(command, want string) {
		t.Helper()
		if out, code := console.Run(t, command); code != "0" || !harness.Matches(want, out) {
			t.Errorf("%s: [%s]\n%swant\n%s", command, code, out, want)
		}
	}
	run("tail -1 "+started.Config+" && ls "+started.Plugins, fmt.Sprintf("  dir: %q\n", filepath.Join(started.Data, "plugins")))
	run("trunkline topic create orders --partitions 3 && for p in 0 1 2; do trunkline pub orders/$p before; done",
		"created orders, partitions: 3\norders/0@0 disk\norders/1@0 disk\norders/2@0 disk\n")
	if err := syscall.Kill(started.Brokers[1].PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "broker 2 runs again", func() bool { return strings.Contains(l.stderr(), "\nbroker 2 runs again, with pid ") })
	if said := l.stderr(); !strings.Contains(said, "\nbroker 2 has exited (signal: killed); it starts again after 1s\n") ||
		!strings.Contains(said, " WARN  no connection to a broker") {
		t.Errorf("it said\n%s", said)
	}
	harness.Eventually(t, "all brokers are connected", func() bool {
		out, _ := console.Run(t, "trunkline cluster info")
		return strings.Count(out, "  running  1 ") == 3 && !strings.Contains(out, "OFFLINE")
	})
	run("for p in 0 1 2; do trunkline pub orders/$p after; done", "orders/0@1 disk\norders/1@1 disk\norders/2@1 disk\n")
	run("trunkline doctor | grep cluster", "ok    cluster     3 brokers are running\n")
	all := descendants(t, l.cmd.Process.Pid)
	if code := l.end(syscall.SIGTERM); code != 0 {
		t.Errorf("it ended with %d\n%s", code, l.stderr())
	}
	gone(t, all, tmp)
}

func TestClusterUpLeavesNothingWhenItIsKilled(t *testing.T) {
	t.Parallel()
	tmp := t.TempDir()
	l := up(t, tmp, "-n", "1")
	var typed []string
	for range 7 { // with the line before the commands, and an empty one on both sides
		if command, ok := strings.CutPrefix(l.line(), "  "); ok {
			typed = append(typed, command)
		}
	}
	console := harness.NewConsole(t, "127.0.0.1:1")
	out, code := console.Run(t, "set -e\n"+strings.Join(typed, "\n"))
	want := "created orders, partitions: 2\norders/…@0 disk\ncluster …\n1 … running  2 …\n"
	if len(typed) != 4 || code != "0" || !harness.Matches(want, out) {
		t.Errorf("%q: [%s]\n%swant\n%s", typed, code, out, want)
	}
	all := descendants(t, l.cmd.Process.Pid)
	if len(all) < 5 { // ZooKeeper, the broker with its plugins, and what deletes the directory
		t.Errorf("it has only the processes %d", all)
	}
	l.end(syscall.SIGKILL)
	gone(t, all, tmp)
}

// The first start is given the address of a running ZooKeeper ensemble. The second start must find that address in the
// data directory.
func TestClusterUpContinuesWithItsData(t *testing.T) {
	t.Parallel()
	zk := zookeepertest.Start(t)
	data := filepath.Join(t.TempDir(), "data")
	for _, tc := range []struct{ args, command, want string }{
		{"--zookeeper " + zk.Address, "trunkline pub orders first && echo s3cret | trunkline user add root --admin", "orders/0@0 disk\n"},
		{"", "TRUNKLINE_PASSWORD=s3cret trunkline get orders --user root", "first\n"},
	} {
		l := up(t, t.TempDir(), append(strings.Fields(tc.args), "-n", "2", "--data", data, "--json")...)
		var started struct{ URL string }
		if err := json.Unmarshal([]byte(l.line()), &started); err != nil {
			t.Fatal(err)
		}
		if out, code := harness.NewConsole(t, started.URL).Run(t, tc.command); code != "0" || !strings.HasPrefix(out, tc.want) {
			t.Errorf("%s: [%s] %s", tc.command, code, out)
		}
		if code := l.end(syscall.SIGINT); code != 130 {
			t.Errorf("it ended with %d\n%s", code, l.stderr())
		}
	}
}

func TestClusterUpOnEtcdContinuesInItsDirectory(t *testing.T) {
	t.Parallel()
	testenv.Program(t, "etcd")
	data := filepath.Join(t.TempDir(), "cluster")
	for _, run := range []struct{ flag, command string }{
		{"--metadata=etcd", "trunkline topic create t && trunkline pub t kept"},
		{"--brokers=1", "trunkline plugin info metadata/etcd"}, // on other ports
	} {
		l := up(t, t.TempDir(), "--json", "-n", "1", "--data", data, run.flag)
		var started struct{ URL string }
		if err := json.Unmarshal([]byte(l.line()), &started); err != nil {
			t.Fatal(err)
		}
		if out, code := harness.NewConsole(t, started.URL).Run(t, run.command+" && trunkline get t/0@0"); code != "0" || !strings.Contains(out, "kept") {
			t.Errorf("%s: [%s]\n%s", run.command, code, out)
		}
		if code := l.end(syscall.SIGTERM); code != 0 {
			t.Errorf("exit code %d:\n%s", code, l.stderr())
		}
	}
}

func TestClusterUpOnQuorumGrowsInItsDirectory(t *testing.T) {
	t.Parallel()
	data := filepath.Join(t.TempDir(), "cluster")
	for _, run := range []struct{ brokers, command, want string }{
		{"2", "trunkline pub t kept; trunkline cluster restart-check 1", "…majority…; add voters…"},
		{"4", "trunkline get t/0@0; trunkline cluster info", "kept\n…voters: 1, 2, 3\n…"}, // on other ports
	} {
		l := up(t, t.TempDir(), onQuorum, "--json", "-n", run.brokers, "--data", data)
		var started struct{ URL string }
		if err := json.Unmarshal([]byte(l.line()), &started); err != nil {
			t.Fatal(err)
		}
		console := harness.NewConsole(t, started.URL)
		harness.Eventually(t, run.command+" prints "+run.want, func() bool {
			out, _ := console.Run(t, run.command)
			return harness.Matches(run.want, out)
		})
		if code := l.end(syscall.SIGTERM); code != 0 {
			t.Errorf("exit code %d:\n%s", code, l.stderr())
		}
	}
}
