package harness

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// Missing is testenv.Missing.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	testenv.Missing(t, format, args...)
}

// FreeAddress is testenv.ReserveAddress.
func FreeAddress(t testing.TB) string {
	t.Helper()
	return testenv.ReserveAddress(t)
}
