package trunkline

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/buildinfo"
)

// Version must be a constant, so it cannot read the file.
func TestVersionIsTheNumberOfTheRelease(t *testing.T) {
	if want := buildinfo.Number(); Version != want {
		t.Errorf("Version is %s; set it to %s, as in internal/buildinfo/VERSION", Version, want)
	}
}
