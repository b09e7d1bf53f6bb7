package integration

import (
	"bufio"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// The test closes the pipe that the server logs to. The server must still reload a plugin, store a record and exit
// cleanly.
func TestServerOutlivesTheReaderOfItsLog(t *testing.T) {
	t.Parallel()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(harness.Binary("trunkline-server"), "--data", t.TempDir(), "--listen", "127.0.0.1:0", "--http", "-")
	cmd.Stderr = w
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	_ = w.Close()
	address := ""
	for lines := bufio.NewScanner(r); address == "" && lines.Scan(); {
		if rest, ok := strings.CutPrefix(lines.Text(), "ready client="); ok {
			address, _, _ = strings.Cut(rest, " ")
		}
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	nc, err := net.DialTimeout("tcp", address, 10*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	if err := nc.SetDeadline(time.Now().Add(harness.Patience)); err != nil {
		t.Fatal(err)
	}
	answers := bufio.NewReader(nc)
	for _, step := range []struct{ command, answer string }{
		{"", "INFO "}, {"PLUGIN RELOAD partitioner/murmur2\n", "+OK"}, {"SEND t still here\n", "+OK t/0@0 disk"},
	} {
		if _, err := nc.Write([]byte(step.command)); err != nil {
			t.Fatal(err)
		}
		if got, err := answers.ReadString('\n'); err != nil || !strings.HasPrefix(got, step.answer) {
			t.Fatalf("%q: %q, %v", step.command, got, err)
		}
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}
