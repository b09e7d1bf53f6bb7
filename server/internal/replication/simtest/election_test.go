package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestUncleanElectionWaitsForARunningBrokerThatIsSilent(t *testing.T) {
	for name, row := range map[string]struct {
		silence       time.Duration // 0: the broker is paused, and loses its session
		options, want string        // want has the id of the silent broker
	}{
		"it answers in time": {5 * time.Second, "", `"leader":%d`},
		"it stays silent":    {time.Hour, "", "broker %d is running, but has not described"},
		"it is paused":       {0, "", "broker %d is running, but has not described"},
		"a dry run":          {time.Hour, " dry_run=true", "broker %d is running, but has not described"},
		"with force":         {time.Hour, " force=true", `"silent":[%d]`},
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, testcluster.Options{})
				c.CreateTopic("t", "partitions=1 replicas=3 min.insync=1")
				leader := c.Broker(c.WaitInSync("t")[0].Leader)
				empty, longer := c.Others(leader)[0], c.Others(leader)[1]
				for _, b := range []*testcluster.Broker{empty, longer} {
					b.Stop()
					<-time.After(time.Minute)
					scenario.Ask(t, leader, "SEND t x", "+OK")
				}
				leader.Kill()
				empty.Start()
				longer.Start()
				<-time.After(time.Minute)

				if row.silence == 0 {
					longer.Pause()
					defer longer.Resume()
				} else {
					c.Cut(empty.ID, longer.ID)
					defer time.AfterFunc(row.silence, c.Heal).Stop()
				}
				got := scenario.Query(empty, "CLUSTER ELECT t/0 unclean=true"+row.options)
				if want := fmt.Sprintf(row.want, longer.ID); !strings.Contains(got, want) {
					t.Errorf("got %s, want %s", got, want)
				}
			})
		})
	}
}
