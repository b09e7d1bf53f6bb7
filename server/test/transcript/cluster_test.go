package transcript

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

var everywhere = flag.Bool("everywhere", false, "replay every session at each of three brokers, and not only those of SPEC.md at one of two")

// single are the sessions that show that a server is alone.
var single = map[string]string{
	"SPEC.md/CLUSTER a":           "its answer names one broker",
	"SPEC.md/The text protocol a": "its greeting names broker 1",
	"topiclife.txt":               "it names the leader",
	"refused.txt":                 "PEER is refused without a cluster only",
	"SPEC.md/Moves a":             "it has no cluster",
}

// By default, the sessions are replayed at the second broker. The first partition of each topic is on the first broker,
// so its requests are forwarded.
func TestRecordedSessionsPassInACluster(t *testing.T) {
	count, at := 2, []int{1}
	if *everywhere {
		count, at = 3, []int{0, 1, 2}
	}
	for name, text := range sessions(t) {
		if !*everywhere && !strings.HasPrefix(name, "SPEC.md/") {
			continue
		}
		for _, i := range at {
			t.Run(fmt.Sprintf("%s at broker %d", name, i+1), func(t *testing.T) {
				if why := single[name]; why != "" {
					t.Skip(why)
				}
				if needsProcesses.MatchString(text) {
					t.Skip("its plugins must be processes")
				}
				sim.Run(t, func(t *testing.T) {
					replay(t, ways()["whole"], text, sim.Start(t, scenario.Options(count)).Brokers[i])
				})
			})
		}
	}
}
