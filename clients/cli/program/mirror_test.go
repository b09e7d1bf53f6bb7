package program

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

// The Go client's tests cover the steps. Here, the standby west has been promoted, and its source is east.
func TestSwitchoverReportsItsResult(t *testing.T) {
	const differences = `,"differences":[{"topic":"t","partitions":[{"partition":1,"from":3,"to":5}],"save":"trunkline sub t/1@3"}]`
	for name, row := range map[string]struct {
		role, more, flag string // of east, and of the command
		code             int
		want             []string
	}{
		"already done": {role: "standby", want: []string{"already done", "note: a retry across the switch can be stored twice"}},
		"dry run":      {role: "primary", flag: "--dry-run", want: []string{"would:\n  fence the other cluster", "deliveries repeat"}},
		"too late":     {role: "primary", flag: "--abandon", code: 1, want: []string{"the standby has been promoted"}},
		"kept":         {role: "standby", more: `,"kept":["old"]`, want: []string{"trunkline topic rm old -s EAST"}},
		"differences": {role: "standby", more: differences, code: 1, want: []string{
			"topic t, partition 1: the offsets 3 to 4 may exist only in the former primary", "with trunkline sub t/1@3 -s EAST",
		}},
		"JSON": {role: "standby", more: differences, flag: "--json", code: 1, want: []string{
			`{"mirror":"east","peer_mirror":"west","steps":[],"differences":[`, `"save":"trunkline sub t/1@3 -s EAST"}],"limits":"a retry`,
		}},
	} {
		t.Run(name, func(t *testing.T) {
			entry := fmt.Sprintf(`{"name":"west","standby":{"cluster":"e","role":%q,"peer":"w","peer_role":"primary"%s}}`, row.role, row.more)
			east := scripted.Start(t, named+"> MIRROR LIST\n"+data(`{"mirrors":[`+entry+`]}`)+"> MIRROR SWITCH west\n"+data(entry))
			own := data(fmt.Sprintf(`{"name":"east","source":%q,"standby":{"cluster":"w","role":"primary","term":1,"peer":"e"}}`, east))
			west := scripted.Start(t, named+"> MIRROR INFO east\n"+own+strings.Repeat("> MIRROR SWITCH east\n"+own, 2))
			got := runWith(t, t.Context(), nil, strings.Fields("mirror switchover east -s "+west+" "+row.flag)...)
			for _, want := range row.want {
				if got.code != row.code || !strings.Contains(got.out+got.err, strings.ReplaceAll(want, "EAST", east)) {
					t.Errorf("got %+v, want the exit code %d and %q", got, row.code, want)
				}
			}
		})
	}
}
