package service

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
)

func TestBridgesWaitUnlessTheClusterIsAPrimary(t *testing.T) {
	for name, row := range map[string]struct {
		role                 switchover.Role
		isPartial, hasTopics bool
		undecided            string
		waits, isFenced      bool
	}{
		"no mirror":             {},
		"primary":               {role: switchover.Primary},
		"standby":               {role: switchover.Standby, hasTopics: true, waits: true},
		"promoting":             {role: switchover.Promoting, waits: true},
		"fenced":                {role: switchover.Fenced, waits: true, isFenced: true},
		"rejoining":             {role: switchover.Rejoining, waits: true},
		"copy of some topics":   {role: switchover.Standby, isPartial: true},
		"undecided and empty":   {undecided: "m", waits: true},
		"undecided with topics": {undecided: "m", hasTopics: true},
	} {
		links := switchover.Links{}
		if row.role != "" {
			links["m"] = switchover.Link{State: switchover.State{Role: row.role}, IsPartial: row.isPartial}
		}
		if reason, isFenced := whyBridgesWait(links, row.undecided, row.hasTopics); (reason != "") != row.waits || isFenced != row.isFenced {
			t.Errorf("%s: got the reason %q, and fenced is %t", name, reason, isFenced)
		}
	}
}
