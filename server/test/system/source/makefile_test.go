package source

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

func TestMakeKeepsTheFilesOfTestsOnADisk(t *testing.T) {
	testenv.Program(t, "make")
	const inMemory, moved = "/dev/shm", "/var/tmp /var/tmp"
	onDisk := os.TempDir()
	for name, row := range map[string]struct {
		args             []string // the target, and then variables
		tmpDir, goTmpDir string
		want             string // TMPDIR and GOTMPDIR in the recipe
	}{
		"test in a tmpfs":       {[]string{"test-example"}, inMemory, "", moved},
		"fault run in a tmpfs":  {[]string{"chaos-example"}, inMemory, "", moved},
		"benchmark in a tmpfs":  {[]string{"bench-example"}, inMemory, "", moved},
		"GOTMPDIR in a tmpfs":   {[]string{"test-example"}, onDisk, inMemory, moved},
		"TMPDIR as an argument": {[]string{"test-example", "TMPDIR=" + inMemory}, onDisk, "", moved},
		"test on a disk":        {[]string{"test-example"}, onDisk, "", onDisk},
		"other target":          {[]string{"example"}, inMemory, "", inMemory},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("TMPDIR", row.tmpDir)
			t.Setenv("GOTMPDIR", row.goTmpDir)
			t.Setenv("MAKEFLAGS", "") // it has the variables of the make that started this test
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			rule := "--eval=" + row.args[0] + ": ; @echo $$TMPDIR $$GOTMPDIR"
			out, err := run(ctx, append([]string{rule}, row.args...)...)
			if got := strings.TrimSpace(string(out)); err != nil || got != row.want {
				t.Errorf("the recipe has %q (error %v), want %q", got, err, row.want)
			}
		})
	}
}
