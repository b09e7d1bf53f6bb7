package program

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

func TestGroupOfAConfiguredBridgeNeedsForce(t *testing.T) {
	for _, name := range []string{"bridge-house-orders", "own"} {
		script := named + "> BRIDGE LIST\n" + data(`{"bridges":[{"name":"house","flows":[{"group":"own"}]}]}`)
		got := runWith(t, t.Context(), nil, "group", "rm", name, "-s", scripted.Start(t, script))
		if got.code == 0 || !strings.Contains(got.err, "holds the committed offsets of bridge house") {
			t.Errorf("%+v", got)
		}
		script += "> GROUP DELETE " + name + " force=true\n< +OK " + name + "\n"
		got = runWith(t, t.Context(), nil, "group", "rm", name, "--force", "-s", scripted.Start(t, script))
		if got.code != 0 || !strings.Contains(got.err, "warning") {
			t.Errorf("%+v", got)
		}
	}
}
