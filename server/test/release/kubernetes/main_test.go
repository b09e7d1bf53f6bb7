// Package kubernetes tests the Helm chart without a container engine. A real kube-apiserver checks its objects. For its
// pods, the tests take the place of the kubelet, of the cluster's DNS and of the controller of StatefulSets.
package kubernetes

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

const (
	repository = "../../../.."
	chart      = repository + "/packaging/helm"
)

// As root, the tests run in namespaces of their own, so that no address, mount or process outlives them.
func TestMain(m *testing.M) {
	const isolated = "TRUNKLINE_TEST_ISOLATED"
	if os.Geteuid() != 0 || os.Getenv(isolated) != "" {
		os.Exit(harness.Main(m))
	}
	_, _ = kafkad.FetchJars(context.Background()) // while there is a network; the test that needs them reports an error
	const script = `exec unshare --net --pid --mount-proc --kill-child sh -ec 'ip link set lo up; "$@"' sh "$@"`
	args := append([]string{"sh", "-c", script, "sh"}, os.Args...)
	fmt.Fprintln(os.Stderr, syscall.Exec("/bin/sh", args, append(os.Environ(), isolated+"=1")))
	os.Exit(1)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// output runs a command that must succeed.
func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
	return string(out)
}

func shell(t *testing.T, format string, args ...any) {
	t.Helper()
	output(t, exec.Command("sh", "-ec", fmt.Sprintf(format, args...)))
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return string(content)
}

func writeFile(t *testing.T, path, content string, mode os.FileMode) string {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte(content), mode))
	return path
}

// start starts a command whose last output is shown if the test fails.
func start(t *testing.T, name string, cmd *exec.Cmd) {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	defer log.Close()
	cmd.Stdout = log
	cmd.Stderr = log
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			text := readFile(t, log.Name())
			t.Logf("%s:\n%s", name, text[max(0, len(text)-8000):])
		}
	})
}

// await polls slowly, because some conditions start a process.
func await(t *testing.T, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(3 * harness.Patience)
	tick := time.Tick(250 * time.Millisecond)
	for !ok() {
		if time.Now().After(deadline) {
			t.Fatalf("not in time: %s", what)
		}
		<-tick
	}
}
