//go:build linux && amd64

// Package arm runs the arm64 programs under QEMU's user-mode emulation. The emulator executes their instructions, but keeps
// the memory ordering and the page size of this machine.
package arm

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

const root = "../../../.."

// programsEnv names the directory with the arm64 programs. It is set for the process that runs the tests.
const programsEnv = "TRUNKLINE_TEST_ARM64_BIN"

// register makes the kernel pass arm64 programs to the emulator $0, and then runs its arguments. This is needed because
// the server starts its plugins by executing itself. Since Linux 6.7, a user namespace that mounts binfmt_misc has its
// own registrations, so those of the machine do not change. Older kernels refuse the mount. The pattern matches the
// ELF header of an arm64 executable.
const register = `mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
printf ':arm64:M::%s:%s:%s:PF' '\x7fELF\x02\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\xb7\x00' \
	'\xff\xff\xff\xff\xff\xff\xff\x00\xff\xff\xff\xff\xff\xff\xff\xff\xfe\xff\xff\xff' "$0" >/proc/sys/fs/binfmt_misc/register
exec "$@"`

func TestMain(m *testing.M) {
	if os.Getenv(programsEnv) != "" {
		os.Exit(harness.Main(m))
	}
	if err := buildAndRunAgain(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// buildAndRunAgain builds the arm64 programs, and runs the tests in a child process that can execute them.
func buildAndRunAgain() error {
	emulator, err := exec.LookPath("qemu-aarch64-static")
	if err != nil {
		if testenv.Required() {
			return err
		}
		fmt.Println("skipped:", err)
		return nil
	}
	dir, err := os.MkdirTemp("", "trunkline-arm64-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	// These are the compiler flags of make build, so that both share the build cache.
	build := exec.Command("go", "build", "-trimpath", "-gcflags=all=-dwarf=false", "-ldflags=-s", "-o", dir+"/",
		"./server/trunkline-server", "./clients/trunkline")
	build.Dir, build.Env = root, append(os.Environ(), "GOARCH=arm64", "CGO_ENABLED=0", "GOGC=400")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build the arm64 programs: %w\n%s", err, out)
	}

	command := os.Args
	if err := exec.Command(filepath.Join(dir, "trunkline"), "--version").Run(); errors.Is(err, syscall.ENOEXEC) {
		command = append([]string{"unshare", "--user", "--map-root-user", "--mount", "sh", "-ec", register, emulator}, command...)
	} else {
		fmt.Println("using this machine's binfmt_misc registration for arm64")
	}
	tests := exec.Command(command[0], command[1:]...)
	tests.Env = append(os.Environ(), programsEnv+"="+dir)
	tests.Stdout, tests.Stderr = os.Stdout, os.Stderr
	return tests.Run()
}

func TestArm64ProgramsPassTheSmokeTests(t *testing.T) {
	smoke := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-count=1", "-parallel=1", "-v", "./server/test/smoke")
	smoke.Dir, smoke.Env = root, append(os.Environ(), "TRUNKLINE_TEST_BIN="+os.Getenv(programsEnv))
	out, err := smoke.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS") || strings.Contains(string(out), "--- SKIP") {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Logf("%s", out)
}
