package integration

import (
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestRedriveDeliversFailedRecordsOnce(t *testing.T) {
	t.Parallel()
	for _, order := range []string{"none", "key"} {
		t.Run(order, func(t *testing.T) {
			s := harness.Start(t)
			l := scenario.CreateJobs(t, s, "max_deliver=1 dead_letter=dead.jobs order="+order)
			redrive := func(args, want string) {
				t.Helper()
				scenario.Request(t, l, "GROUP REDRIVE jobs:workers"+args, "DATA …")
				scenario.Expect(t, l, `{"group":"jobs:workers",`+want+`}`)
			}
			redrive("", `"dry_run":false,"records":0,"deleted":0`) // no record has failed yet
			nc := connectNATS(t, s)
			scenario.StartWorker(t, nc, true)
			scenario.PublishNumbers(t, nc, "jobs", 0, 10)
			scenario.AwaitJobsInfo(t, s, `"given_up":5`, `"lag":0`)
			redrive(" dry_run=true", `"dry_run":true,"records":5,"deleted":0,"preview":"5-…","oldest":[…]`)
			nc.Close()
			scenario.AwaitJobsInfo(t, s, `"members":0`)
			redrive("", `"dry_run":false,"records":5,"deleted":0`)
			scenario.AwaitJobsInfo(t, s, `"lag":5`)
			s.Kill()
			s.Restart()
			nc, l = connectNATS(t, s), s.Dial()
			got := scenario.StartWorker(t, nc, false)
			scenario.AwaitJobsInfo(t, s, `"lag":0`)
			if want := []string{"1", "3", "5", "7", "9"}; !slices.Equal(got(), want) {
				t.Errorf("got %q, want %q", got(), want)
			}
			redrive("", `"dry_run":false,"records":0,"deleted":0`)
			nc.Close()

			nc = connectNATS(t, s)
			scenario.StartWorker(t, nc, true)
			scenario.PublishNumbers(t, nc, "jobs", 11, 12)
			scenario.AwaitJobsInfo(t, s, `"given_up":6`, `"lag":0`)
			scenario.Request(t, l, "TOPIC TRIM jobs/0@latest", "+OK …")
			redrive("", `"dry_run":false,"records":1,"deleted":0`)
			scenario.AwaitJobsInfo(t, s, `"given_up":7`, `"lag":0`)
			scenario.Request(t, l, "TOPIC DELETE jobs", "+OK jobs")
			harness.Eventually(t, "the group has no such topic", func() bool {
				l.Ask("GROUP REDRIVE jobs:workers dry_run=true")
				return strings.Contains(l.Read(), `"records":0,"deleted":1`)
			})
		})
	}
}
