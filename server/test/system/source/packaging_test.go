package source

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// standIns returns a directory with shell scripts, by their names.
func standIns(t *testing.T, scripts map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range scripts {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+text+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestPagesNeedNoFlagOfGNUInstall(t *testing.T) {
	tools := standIns(t, map[string]string{"install": `[ "$1" = -m ] && cp "$3" "$4"`})
	cmd := exec.CommandContext(t.Context(), filepath.Join(root, "packaging", "pages"), t.TempDir())
	cmd.Env = []string{"PATH=" + tools + ":" + os.Getenv("PATH")}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

func TestPackageCreatesItsGroupOnlyIfItIsMissing(t *testing.T) {
	for getent, want := range map[string]string{
		"false":            "groupadd --system trunkline\nuseradd --system --gid trunkline ",
		`[ "$1" = group ]`: "useradd --system --gid trunkline ",
	} {
		scripts := map[string]string{"getent": getent, "groupadd": `echo groupadd "$@"`, "useradd": `echo useradd "$@"`}
		for _, name := range []string{"install", "systemctl", "deb-systemd-helper", "deb-systemd-invoke"} {
			scripts[name] = ""
		}
		cmd := exec.CommandContext(t.Context(), "/bin/sh", filepath.Join(root, "packaging", "debian", "postinst"), "configure")
		cmd.Env = []string{"PATH=" + standIns(t, scripts)} // so that it changes nothing
		if out, err := cmd.CombinedOutput(); err != nil || !strings.HasPrefix(string(out), want) {
			t.Errorf("with %s: %v: %s", getent, err, out)
		}
	}
}

func TestProgramsOfTestsDoNotTakeTheirVersionFromATag(t *testing.T) {
	testenv.Program(t, "make")
	out, err := run(t.Context(), "-n", "test-programs", "race-programs")
	if builds := strings.Count(string(out), "main.version=dev"); err != nil || builds == 0 || strings.Count(string(out), "-buildvcs=false") != builds {
		t.Errorf("%v: %s", err, out)
	}
}
