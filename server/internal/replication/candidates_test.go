package replication

import (
	"strings"
	"testing"
)

func TestErrSilentAdvisesForceOnlyIfAReplicaHasAnswered(t *testing.T) {
	for _, canForce := range []bool{false, true} {
		if hint := errSilent("t/0", []int32{1}, canForce).Hint; strings.Contains(hint, "--force") != canForce {
			t.Errorf("canForce %t: got %q", canForce, hint)
		}
	}
}
