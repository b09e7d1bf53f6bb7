package cluster

import (
	"encoding/json"
	"fmt"
	"regexp"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestMoveContinuesAfterAKillAtEachStep(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3, "cluster: {balance: off, move_rate: 1MiB}")).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE t replicas=1 segment.bytes=128KiB", "+OK")
		records, from := scenario.FillTo(t, brokers[0], "t", 1_500_000), scenario.Placements(t, brokers[0], "t")[0].Leader
		for _, step := range []string{`"count":1`, `"state":"copying"|"count":0,`, `"state":"(switching|deleting)"|"count":0,`} {
			for _, victim := range []string{"source", "target", "controller"} {
				var info struct{ Controller int }
				harness.Eventually(t, "there is a controller", func() bool {
					return json.Unmarshal([]byte(scenario.Query(brokers[from-1], "CLUSTER INFO")), &info) == nil && info.Controller > 0
				})
				to := from%3 + 1
				scenario.AwaitAnswer(t, brokers[to-1], fmt.Sprint("CLUSTER MOVE t/0 to=", to), `"count":1`)
				harness.Eventually(t, step, func() bool {
					return step == `"count":1` || regexp.MustCompile(step).MatchString(scenario.Query(brokers[to-1], "CLUSTER MOVES"))
				})
				killed := brokers[map[string]int{"source": from, "target": to, "controller": info.Controller}[victim]-1]
				killed.Kill()
				killed.Start()
				scenario.AwaitHolders(t, brokers, "t", to)
				scenario.AwaitMoved(t, brokers[to-1])
				scenario.AwaitAnswer(t, brokers[to-1], "SEND t x", fmt.Sprintf("+OK t/0@%d ", records))
				records, from = records+1, to
			}
		}
		if got := scenario.Read(t, brokers[0], "t/0@earliest", records); len(got) != records {
			t.Errorf("%d of %d records are left", len(got), records)
		}
	})
}

func TestMoveIsRolledBackWhenItsTargetFills(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(2, "cluster: {move_rate: 16KiB}")).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE t replicas=1 segment.bytes=64KiB", "+OK")
		scenario.FillTo(t, brokers[0], "t", 3_000_000)
		scenario.Ask(t, brokers[0], "CLUSTER MOVE t/0 to=2", "DATA")
		scenario.AwaitAnswer(t, brokers[0], "CLUSTER MOVES", `"state":"copying"`)
		brokers[1].FillDisk(0)
		scenario.AwaitHolders(t, brokers, "t", 1)
		scenario.AwaitAnswer(t, brokers[0], "CLUSTER INFO", `"full":true`)
		scenario.Ask(t, brokers[0], "CLUSTER MOVE t/0 to=2", "-ERR BAD_ARGS 'the disk of broker 2 has no room for t/0")
		scenario.Ask(t, brokers[0], "SEND t x", "+OK")
	})
}
