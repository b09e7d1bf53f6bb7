package guides

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

// Package system/fixtures runs the guide's examples for Go and pytest.
func TestFixturesStartServerAndReportEarlyExit(t *testing.T) {
	for _, tool := range []string{"mvn", "node"} {
		t.Run(tool, func(t *testing.T) {
			testenv.Program(t, tool)
			console := harness.NewConsole(t, "")
			console.Set("TRUNKLINE_LIMITS_PAYLOAD", "invalid") // a server does not start if this variable reaches it
			files := map[string]string{"broken/trunkline-server": "#!/bin/sh\necho the reason >&2\nexit 3\n"}
			var steps []harness.Step
			for _, block := range manual.Blocks(t, "../../../../docs/guides/testing.md") {
				if block.File != "" {
					files[block.File] = block.Text
				} else if strings.Contains(block.Text, "$ "+tool+" ") {
					steps = harness.Steps(t, block.Text)
				}
			}
			if steps == nil {
				t.Fatalf("the guide does not run %s", tool)
			}
			for name, text := range files {
				path := filepath.Join(console.Dir, name)
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			runTests := &steps[len(steps)-1]
			runTests.Code = "0"
			runTests.Want = strings.TrimSpace(runTests.Want) // Maven prints escape codes after its last line
			console.Play(t, steps, strings.NewReplacer())

			out, code := console.Run(t, "PATH=$PWD/broken:$PATH; "+runTests.Command)
			if code == "0" || !strings.Contains(out, "trunkline-server exited with code 3") || !strings.Contains(out, "the reason") {
				t.Errorf("exit code %s:\n%s", code, out)
			}
		})
	}
}
