// Package testenv checks what tests need of the machine, and reserves ports for them. Only tests import it.
//
// The Makefile sets TRUNKLINE_TEST_REQUIRE, so that a missing program fails a test instead of skipping it.
package testenv

import (
	"os"
	"os/exec"
	"testing"
)

// Root skips a test unless it runs as root.
func Root(t testing.TB) {
	t.Helper()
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
	t.Skipf(format, args...)
}

// Program returns the path of a program. It calls Missing if the program is not installed.
func Program(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, "%s is not installed; run make test-tools, and see the requirements in CONTRIBUTING.md", name)
	}
	return path
}
