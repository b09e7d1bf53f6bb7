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
	onDisk := os.TempDir()
	for name, row := range map[string]struct{ target, given, want string }{
		"test in a tmpfs":      {"test-example", "/dev/shm", "/var/tmp"},
		"fault run in a tmpfs": {"chaos-example", "/dev/shm", "/var/tmp"},
		"benchmark in a tmpfs": {"bench-example", "/dev/shm", "/var/tmp"},
		"test on a disk":       {"test-example", onDisk, onDisk},
		"other target":         {"example", "/dev/shm", "/dev/shm"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("TMPDIR", row.given)
			t.Setenv("MAKEFLAGS", "") // it has the variables of the make that started this test
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			out, err := run(ctx, "--eval", row.target+": ; @echo $$TMPDIR", row.target)
			if got := strings.TrimSpace(string(out)); err != nil || got != row.want {
				t.Errorf("TMPDIR is %q (error %v), want %q", got, err, row.want)
			}
		})
	}
}
