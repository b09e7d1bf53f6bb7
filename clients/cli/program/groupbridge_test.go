package program

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

func TestGroupOfAConfiguredBridgeNeedsForce(t *testing.T) {
	script := named + "> BRIDGE LIST\n" + data(`{"bridges":[{"name":"house"}]}`)
	got := runWith(t, t.Context(), nil, "group", "rm", "bridge-house-orders", "-s", scripted.Start(t, script))
	if got.code == 0 || !strings.Contains(got.err, "has the position of bridge house") {
		t.Errorf("%+v", got)
	}
	script += "> GROUP DELETE bridge-house-orders force=true\n< +OK bridge-house-orders\n"
	got = runWith(t, t.Context(), nil, "group", "rm", "bridge-house-orders", "--force", "-s", scripted.Start(t, script))
	if got.code != 0 || !strings.Contains(got.err, "warning") {
		t.Errorf("%+v", got)
	}
}
