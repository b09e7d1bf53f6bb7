package integration

import (
	"bufio"
	"encoding/json"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestEphemeralServerNeverSaysDiskAndSurvivesKill(t *testing.T) {
	t.Parallel()
	s := harness.Prepare(t, t.TempDir(), "--ephemeral", "--metadata", "embedded")
	s.Restart()
	t.Cleanup(s.Kill)
	for store, word := range map[string]string{"filelog": "page", "archive": "page", "memory": "memory"} {
		scenario.Ask(t, s, "TOPIC CREATE "+store+" retention.bytes=8MiB storage="+store, "+OK")
		scenario.Ask(t, s, "SEND "+store+" first", "+OK "+store+"/0@0 "+word)
	}
	for _, plugin := range []string{"storage/filelog", "metadata/embedded", "partitioner/murmur2"} {
		scenario.Ask(t, s, "PLUGIN RELOAD "+plugin, "+OK")
	}
	scenario.Ask(t, s, "SEND filelog second", "+OK filelog/0@1 page")
	s.Kill()
	s.Restart()
	scenario.AwaitAnswer(t, s, "GET filelog/0@1", "MSG filelog/0@1")
	scenario.Ask(t, s, "SEND filelog third", "+OK filelog/0@2 page")
}

func TestDataDirectoryKeepsToItsKindOfServer(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		first, second []string
		want          string
	}{
		"durable":   {nil, []string{"--ephemeral"}, "has durable data"},
		"ephemeral": {[]string{"--ephemeral"}, nil, "was created with --ephemeral"},
	} {
		t.Run(name, func(t *testing.T) {
			s := harness.Prepare(t, t.TempDir(), "--metadata", "embedded")
			s.Flags = tc.first
			s.Restart()
			t.Cleanup(s.Kill)
			scenario.Ask(t, s, "SEND orders first", "+OK orders/0@0")
			s.Term()
			s.Flags = tc.second
			if err := s.Launch(); err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Fatalf("the other kind of server starts with %v, want %q", err, tc.want)
			}
			s.Flags = tc.first
			s.Restart()
			scenario.AwaitAnswer(t, s, "GET orders/0@0", "MSG orders/0@0")
		})
	}
}

func TestEphemeralServerReportsAddressesSyncsNothingAndLeavesNothing(t *testing.T) {
	t.Parallel()
	const anyPort = "127.0.0.1:0"
	temporary := t.TempDir()
	trace := filepath.Join(t.TempDir(), "trace")
	cmd := exec.Command(testenv.Program(t, "strace"), "-f", "-y", "-o", trace, "-e", "trace=fsync,fdatasync", harness.Binary("trunkline-server"),
		"--ephemeral", "--ready-file", "-", "--listen", anyPort, "--http", anyPort, "--kafka", anyPort, "--websocket", anyPort)
	cmd.Env = append(os.Environ(), "TMPDIR="+temporary)
	stdout, err := cmd.StdoutPipe()
	scenario.Must(t, err)
	scenario.Must(t, cmd.Start())
	var ready struct {
		PID                                  int
		Client, HTTP, Kafka, WebSocket, Data string
	}
	scenario.Must(t, json.NewDecoder(bufio.NewReader(stdout)).Decode(&ready))
	server, err := os.FindProcess(ready.PID)
	scenario.Must(t, err)
	t.Cleanup(func() { _ = server.Kill() }) // it has usually ended
	for _, address := range []string{ready.Client, ready.HTTP, ready.Kafka, ready.WebSocket} {
		conn, err := net.Dial("tcp", address)
		scenario.Must(t, err)
		defer conn.Close()
	}
	if filepath.Dir(ready.Data) != temporary {
		t.Errorf("the data is in %s, want a directory in %s", ready.Data, temporary)
	}
	out, err := exec.Command(harness.Binary("trunkline"), "-s", ready.Client, "pub", "orders", "first").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "orders/0@0 page") {
		t.Errorf("pub: %v, %s", err, out)
	}
	scenario.Must(t, server.Signal(syscall.SIGTERM))
	scenario.Must(t, cmd.Wait())
	if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
		t.Errorf("the server has left %v, %v", left, err)
	}
	calls, err := os.ReadFile(trace)
	scenario.Must(t, err)
	for call := range strings.Lines(string(calls)) {
		if strings.Contains(call, "sync(") && !strings.Contains(call, "embedded.db.new") { // bbolt always syncs a new file
			t.Errorf("the server has synced: %s", call)
		}
	}
}

func TestEphemeralServerRestartsOnFullDisk(t *testing.T) {
	t.Parallel()
	testenv.Root(t)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=4m"); err != nil {
		harness.Missing(t, "mount: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	s := harness.StartOn(t, filepath.Join(disk, "data"), "--ephemeral", "--metadata", "embedded")
	scenario.Ask(t, s, "SEND orders first", "+OK orders/0@0 page")
	if os.WriteFile(filepath.Join(disk, "ballast"), make([]byte, 4<<20), 0o600) == nil {
		t.Fatal("the disk is not full")
	}
	s.Kill()
	s.Restart()
	scenario.AwaitAnswer(t, s, "GET orders/0@0", "MSG orders/0@0")
}
