package simtest

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestNewStreamOptionsNeedLevel9(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(2))
		c.Broker(2).Stop() // the level does not rise without it
		b := c.Broker(1)
		b.Stop()
		sim.SetLevel(t, c, 8)
		b.Start()
		scenario.DeclareStream(t, b, "CREATE", "OLD", `"compression":"s2"`)
		for _, option := range []string{
			`"sources":[{"name":"A"}]`, `"subject_transform":{"src":"a","dest":"b"}`, `"republish":{"src":"a","dest":"b"}`, `"no_ack":true`,
		} {
			for verb, name := range map[string]string{"CREATE": "NEW", "UPDATE": "OLD"} {
				got := scenario.API(t, b, "STREAM."+verb+"."+name, `{"name":"`+name+`",`+option+`}`)
				if !strings.Contains(got, "needs version 0.6.0") {
					t.Errorf("%s with %s: %s", verb, option, got)
				}
			}
		}
	})
}
