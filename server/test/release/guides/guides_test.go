// Package guides follows the manual's guides for Java and JavaScript, which need Maven and npm.
package guides

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

func TestFirstProgramsRun(t *testing.T) {
	for page, tool := range map[string]string{"java.md": "mvn", "javascript.md": "npm"} {
		t.Run(page, func(t *testing.T) {
			testenv.Program(t, tool)
			server := harness.Start(t, "--kafka", harness.FreeAddress(t))
			console := harness.NewConsole(t, server.Client)
			for _, block := range manual.Blocks(t, "../../../../docs/guides/"+page) {
				if block.File == "" {
					console.Play(t, harness.Steps(t, block.Text), server.Ports())
					continue
				}
				text := server.Ports().Replace(block.Text)
				if err := os.WriteFile(filepath.Join(console.Dir, block.File), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}
