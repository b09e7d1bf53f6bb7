package simtest

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestSourceContinuesAfterTakeover(t *testing.T) {
	for name, c := range map[string]struct {
		topics     []string // in the order of their takeover
		isNewOwner bool     // false: the first cluster deletes them, and takes them back
	}{
		"origin":                    {[]string{"A"}, false},
		"stream":                    {[]string{"B"}, false},
		"new cluster, origin first": {[]string{"A", "B"}, true},
		"new cluster, stream first": {[]string{"B", "A"}, true},
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				options := testcluster.Options{Bucket: membucket.New(), Brokers: 1, Alone: true}
				s := sim.Start(t, options).Brokers[0]
				create(t, s, "A", `"subjects":["a.>"]`)
				create(t, s, "B", fromA)
				for _, topic := range c.topics {
					scenario.Ask(t, s, "TOPIC ALTER "+topic+" tier=on", "+OK")
				}
				send(t, s, "a.x", "1 2")
				scenario.AwaitSourced(t, s, "B", "1 2")
				if slices.Contains(c.topics, "B") {
					scenario.AwaitAnswer(t, s, "TIER RELEASE B", `"released":true`)
				}
				send(t, s, "a.x", "3") // a released stream must get it after its takeover
				if slices.Contains(c.topics, "A") {
					scenario.AwaitAnswer(t, s, "TIER RELEASE A", `"released":true`)
				}
				for _, topic := range c.topics {
					scenario.Ask(t, s, "TOPIC DELETE "+topic, "+OK")
				}
				if c.isNewOwner {
					s = sim.Start(t, options).Brokers[0]
				}
				for _, topic := range c.topics {
					scenario.AwaitAnswer(t, s, "TIER TAKEOVER "+topic, `"state":"owned"`)
					<-time.After(10 * time.Second) // the source runs before the next takeover
				}
				send(t, s, "a.x", "4")
				scenario.AwaitSourced(t, s, "B", "1 2 3 4")
				if got := scenario.API(t, s, "STREAM.INFO.B", ""); strings.Contains(got, "gap at") {
					t.Error(got)
				}
			})
		})
	}
}
