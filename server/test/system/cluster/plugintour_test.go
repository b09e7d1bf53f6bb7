package cluster

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

// TestManualSwapsInAPythonPartitioner runs all console blocks of docs/guides/plugins.md.
func TestManualSwapsInAPythonPartitioner(t *testing.T) {
	t.Parallel()
	harness.RequirePython(t, harness.Python)
	page := manual.Read(t, "../../../../docs/guides/plugins.md")
	var steps []harness.Step
	for _, block := range regexp.MustCompile("(?s)```console\n(.*?)```").FindAllStringSubmatch(page, -1) {
		steps = append(steps, harness.Steps(t, block[1])...)
	}
	console := harness.NewConsole(t, "")
	l := up(t, t.TempDir(), "--data", filepath.Join(console.Dir, "demo"))
	defer l.end(syscall.SIGTERM)
	var out string
	for !strings.Contains(out, "Plugin folder: ") {
		out += l.line() + "\n"
	}
	if steps[0].Command != "bin/trunkline cluster up --data demo" || !harness.Matches(steps[0].Want, out+"\n") {
		t.Fatalf("%s\n%swant\n%s", steps[0].Command, out, steps[0].Want)
	}
	console.Set("TRUNKLINE_URL", "127.0.0.1:"+l.cmd.Args[slices.Index(l.cmd.Args, "--port")+1])
	for _, step := range steps[1:] {
		if step.Code == "" {
			step.Code = "0"
		}
		if console.Play(t, []harness.Step{step}, strings.NewReplacer()); t.Failed() {
			t.Fatalf("the cluster has printed\n%s", l.stderr())
		}
	}
}
