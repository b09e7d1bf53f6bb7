package harness

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

func TestTempDirAdviceNamesTheVariableOfADirectoryInMemory(t *testing.T) {
	const inMemory, notInMemory = "/dev/shm", "/proc"
	if volume, err := vfs.OS().(vfs.Room).Volume(inMemory); err != nil || !volume.Volatile {
		t.Skip(inMemory + " is not a tmpfs")
	}
	for name, row := range map[string]struct {
		env  map[string]string
		want string // empty: no advice
	}{
		"TMPDIR in memory":          {map[string]string{"TMPDIR": inMemory}, "set TMPDIR "},
		"TMPDIR not in memory":      {map[string]string{"TMPDIR": notInMemory}, ""},
		"GOTMPDIR in memory":        {map[string]string{"TMPDIR": notInMemory, "GOTMPDIR": inMemory}, "set GOTMPDIR "},
		"GOTMPDIR overrides TMPDIR": {map[string]string{"TMPDIR": inMemory, "GOTMPDIR": notInMemory}, ""},
	} {
		got := tempDirAdvice(func(variable string) string { return row.env[variable] })
		if !strings.Contains(got, row.want) || row.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, row.want)
		}
	}
}
