package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestSubscriptionReadsTheOtherPartitionsOfATopic(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		first, second := scenario.AddLeader(t, sim.Start(t, scenario.Options(1)))
		scenario.Ask(t, first, "TOPIC CREATE t partitions=30", "+OK t")
		leaders := scenario.LeadersOf(t, first, "t")
		own, other := slices.Index(leaders, 1), slices.Index(leaders, 2)
		second.Kill()
		scenario.Ask(t, first, fmt.Sprintf("SUB t/%d 1", other), "-ERR STORAGE_UNAVAILABLE ")
		sub := first.Line()
		if got := sub.Ask("SUB t 1"); got != "+OK" {
			t.Fatal(got)
		}
		if got := sub.Read(); !strings.HasPrefix(got, "-ERR ASYNC STORAGE_UNAVAILABLE 'SUB t: ") {
			t.Error(got)
		}
		scenario.Ask(t, first, fmt.Sprintf("SEND t/%d own", own), "+OK")
		if got := []string{sub.Read(), sub.Read()}; got[1] != "own" {
			t.Errorf("got %q", got)
		}
		second.Start()
		scenario.Ask(t, second, fmt.Sprintf("SEND t/%d other", other), "+OK")
		if got := []string{sub.Read(), sub.Read()}; got[1] != "other" {
			t.Errorf("got %q", got)
		}
	})
}
