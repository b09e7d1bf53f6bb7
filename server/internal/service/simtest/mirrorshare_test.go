package simtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestMirroredShareGroupsNeedLevel9(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(2))
		c.Broker(2).Stop() // the level does not rise without it
		b := c.Broker(1)
		b.Stop()
		sim.SetLevel(t, c, 8)
		b.Start()
		for _, name := range []string{"workers", "jobs:workers"} {
			body := fmt.Sprintf(`{"groups":[{"name":%q,"transient":true,"settings":{"share":"records","ack":"explicit"}}]}`, name)
			got := b.Line().Ask(fmt.Sprintf("RESTORE MIRROR-GROUPS 0 %d\r\n%s", len(body), body))
			if !strings.Contains(got, "share group "+name+" needs version 0.6.0") {
				t.Errorf("%s: %s", name, got)
			}
		}
	})
}
