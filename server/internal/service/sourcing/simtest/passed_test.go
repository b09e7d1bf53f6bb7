package simtest

import (
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestInterruptedSourceReportsNoGapForSkippedMessages(t *testing.T) {
	const rare = `"sources":[{"name":"A","filter_subject":"a.x"}]`
	for name, interrupt := range map[string]func(*testing.T, *testcluster.Broker){
		"update":  func(t *testing.T, b *testcluster.Broker) { update(t, b, "B", rare+`,"description":"new"`) },
		"restart": func(_ *testing.T, b *testcluster.Broker) { b.Stop(); b.Start() },
		"crash":   func(_ *testing.T, b *testcluster.Broker) { <-time.After(11 * time.Second); b.Kill(); b.Start() },
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, testcluster.Options{})
				create(t, c.Brokers[0], "A", `"subjects":["a.>"]`)
				create(t, c.Brokers[0], "B", rare)
				leader := c.Broker(c.WaitInSync("B")[0].Leader)
				send(t, leader, "a.x", "1")
				send(t, leader, "a.y", "2 3")
				scenario.AwaitStream(t, leader, "B", `"messages":1,`, `"lag":0,`)
				scenario.API(t, leader, "STREAM.PURGE.A", "")
				interrupt(t, leader)
				<-time.After(30 * time.Second)
				send(t, leader, "a.x", "4")
				scenario.AwaitSourced(t, leader, "B", "1 4")
				if got := scenario.API(t, leader, "STREAM.INFO.B", ""); strings.Contains(got, "missed") {
					t.Error(got)
				}
			})
		})
	}
}
