package plugincmd

import (
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestFileCommandsCompleteKinds(t *testing.T) {
	for line, want := range map[string]string{
		"test --kind ":         "objects\n",
		"install f --kind sto": "storage\n",
		"test f --kind=sto":    "storage\n",
		"test --kind storage ": ":0\n", // files
	} {
		var out strings.Builder
		root := new(cobra.Command)
		root.AddCommand(new(commands).fileCommands()...)
		root.SetOut(&out)
		root.SetErr(io.Discard)
		root.SetArgs(strings.Split("__complete "+line, " "))
		if err := root.Execute(); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("%q: %q, %v", line, out.String(), err)
		}
	}
}
