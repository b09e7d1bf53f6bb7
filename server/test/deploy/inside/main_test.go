//go:build linux

// Package inside has the tests that run in the guest of package deploy. They install packages, start services and set the
// clock, so they refuse to run on any other machine. The guest is slow, so they assert no times.
package inside

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

const (
	project  = "/project" // the read-only disk with the manual, the packaging and the built files
	patience = 15 * time.Minute
)

var began = time.Now()

func TestMain(m *testing.M) {
	_, err := os.Stat("/dev/virtio-ports/shell")
	if program, _ := os.Executable(); err != nil || program != project+"/inside.test" {
		fmt.Println("these tests run only in the guest of make test-deploy")
		return
	}
	// As in a clone, the manual's commands find the project's folders in the working directory.
	if out, err := try("ln -sf " + project + "/* /root/"); err != nil || os.Chdir("/root") != nil {
		panic(out)
	}
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// try runs a command in bash. It returns the standard output and then the standard error, because Docker and Kubernetes do
// not keep their order. The error has the output too.
func try(command string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-eo", "pipefail", "-c", command)
	cmd.WaitDelay = time.Minute
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	out := string(stdout) + stderr.String()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", command, err, out)
	}
	return out, err
}

// note logs a step with the time since the start.
func note(t *testing.T, step string) {
	t.Helper()
	first, _, _ := strings.Cut(step, "\n")
	t.Logf("%.0f s: %s", time.Since(began).Seconds(), first)
}

// sh runs a command that must succeed.
func sh(t *testing.T, command string) string {
	t.Helper()
	note(t, "$ "+command)
	out, err := try(command)
	must(t, err)
	return out
}

// expect runs a command whose output must match a pattern, in which … matches anything.
func expect(t *testing.T, command, want string) {
	t.Helper()
	if got := sh(t, command); !harness.Matches(strings.TrimSpace(want), strings.TrimSpace(got)) {
		t.Fatalf("%s: got\n%swant\n%s", command, got, want)
	}
}

// await polls slowly, because most conditions start a process.
func await(t *testing.T, what string, check func() error) {
	t.Helper()
	note(t, "waiting until "+what)
	deadline := time.Now().Add(patience)
	tick := time.Tick(2 * time.Second)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			t.Fatalf("not in time: %s: %v", what, err)
		}
		<-tick
	}
}

// awaitSuccess repeats a command that changes nothing until it succeeds.
func awaitSuccess(t *testing.T, command string) {
	t.Helper()
	await(t, command, func() error {
		_, err := try(command)
		return err
	})
}

// showOnFailure logs the output of a command if the test fails.
func showOnFailure(t *testing.T, command string) {
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := try("set +e; " + command)
			t.Logf("%s:\n%s", command, out)
		}
	})
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte(content), 0o644))
}

// guide is a page of the manual. Its methods fail if the page lacks the example.
type guide struct {
	t    *testing.T
	path string
}

func openGuide(t *testing.T, name string) guide { return guide{t, project + "/docs/guides/" + name} }

// quote returns a command that the text of the page shows as code.
func (g guide) quote(command string) string {
	g.t.Helper()
	if !strings.Contains(manual.Read(g.t, g.path), "`"+command+"`") {
		g.t.Fatalf("%s does not show %q", g.path, command)
	}
	return command
}

// file returns the example that the reader saves under a name.
func (g guide) file(name string) string {
	g.t.Helper()
	for _, block := range manual.Blocks(g.t, g.path) {
		if block.File == name {
			return block.Text
		}
	}
	g.t.Fatalf("%s has no file %s", g.path, name)
	return ""
}

// play runs the console examples that contain a text.
func (g guide) play(text string) {
	g.t.Helper()
	played := 0
	for _, block := range manual.Blocks(g.t, g.path) {
		if block.Kind != "console" || !strings.Contains(block.Text, text) {
			continue
		}
		played++
		for _, step := range harness.Steps(g.t, block.Text) {
			expect(g.t, step.Command, step.Want)
		}
	}
	if played == 0 {
		g.t.Fatalf("%s has no example with %q", g.path, text)
	}
}
