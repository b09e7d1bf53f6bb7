// Package testenv decides which tests run in which tier, and reserves ports for them. Only tests import it.
//
// make test runs with -short and needs no program but Go, make and git. make test-all runs everything and sets
// TRUNKLINE_TEST_REQUIRE, so that a missing program fails a test instead of skipping it.
package testenv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Long leaves a test to make test-all. The reason names what the test needs, or why it takes long.
func Long(t testing.TB, reason string) {
	t.Helper()
	if testing.Short() {
		LeaveOut(t)
		t.Skipf("left to make test-all: %s", reason)
	}
}

// Root leaves a test to make test-all, and skips it there unless it runs as root.
func Root(t testing.TB) {
	t.Helper()
	Long(t, "needs root")
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
}

// Required reports whether everything that tests need must be installed.
func Required() bool { return os.Getenv("TRUNKLINE_TEST_REQUIRE") != "" }

// Missing skips a test that cannot run on this machine. If everything is required, it fails the test instead.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	if Required() {
		t.Fatalf(format, args...)
	}
	LeaveOut(t)
	t.Skipf(format, args...)
}

// packageDir is where the tests of a package start.
var packageDir, _ = os.Getwd()

// LeaveOut notes that a test, or a part of it, does not run. make test-all runs the noted tests after make test.
func LeaveOut(t testing.TB) {
	t.Helper()
	if path := os.Getenv("TRUNKLINE_TEST_LEFT_OUT"); path != "" {
		name, _, _ := strings.Cut(t.Name(), "/")
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
		if err == nil {
			_, err = fmt.Fprintln(f, name, packageDir)
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Program returns the path of a program. It calls Missing if the program is not installed.
func Program(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, "%s is not installed; make test-tools installs it", name)
	}
	return path
}
