package simtest

import (
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// The member is already connected, and must receive the redriven records without subscribing again.
func TestRedriveReachesMembers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "max_deliver=2 dead_letter=dead.jobs")
		nc := scenario.DialNATS(t, s)
		got := scenario.StartWorker(t, nc, true)
		scenario.PublishNumbers(t, nc, "jobs", 0, 4)
		scenario.AwaitJobsInfo(t, s, `"given_up":2`, `"lag":0`)
		scenario.Request(t, l, "GROUP REDRIVE jobs:workers", "DATA …")
		scenario.Expect(t, l, `{"group":"jobs:workers","dry_run":false,"records":2,"deleted":0}`)
		scenario.AwaitJobsInfo(t, s, `"given_up":4`, `"lag":0`) // they fail again, which makes new dead letters
		if want := []string{"0", "1", "1", "2", "3", "3"}; !slices.Equal(got(), want) {
			t.Errorf("got %q, want %q", got(), want)
		}
		scenario.Request(t, l, "GROUP REDRIVE jobs:workers", "DATA …")
		scenario.Expect(t, l, `{"group":"jobs:workers","dry_run":false,"records":2,"deleted":0}`)
		scenario.Request(t, l, "GROUP REDRIVE jobs:workers now", "-ERR BAD_ARGS '…now… is not known; …'")
		scenario.Request(t, l, "GROUP SEEK jobs:workers jobs@0 jobs/0@1 force=true", "-ERR BAD_ARGS 'jobs/0 has two positions; …'")
		scenario.Request(t, l, "GROUP SEEK jobs:workers dead.jobs@0 force=true", "-ERR BAD_ARGS 'group jobs:workers does not read topic dead.jobs; …'")
		scenario.AwaitJobsInfo(t, s, `"given_up":6`, `"lag":0`)
		scenario.Request(t, l, "GROUP SEEK jobs:workers jobs@0 force=true", "DATA …")
		l.Read()
		scenario.AwaitJobsInfo(t, s, `"given_up":8`, `"lag":0`)
		scenario.Request(t, l, "GROUP REDRIVE jobs:workers dry_run=true", "DATA …") // each of the two records has two dead letters
		scenario.Expect(t, l, `{"group":"jobs:workers","dry_run":true,"records":2,"deleted":0,"preview":"4-…","oldest":[{"topic":"dead.jobs",…}]}`)
		scenario.Request(t, l, "GROUP CREATE jobs:other share=records ack=none", "+OK jobs:other")
		scenario.Request(t, l, "GROUP REDRIVE jobs:other", "-ERR BAD_SETTING 'group jobs:other stores no dead letters; …'")
		scenario.Request(t, l, "GROUP ALTER jobs:workers dead_letter=", "+OK jobs:workers")
		scenario.Request(t, l, "GROUP REDRIVE jobs:workers",
			"-ERR BAD_SETTING 'group jobs:workers has no dead-letter topic now, but has given up on records; …'")
	})
}

// The original records are trimmed before or after the redrive, and the server is killed before they are delivered
// again.
func TestRedriveOutlivesTheOriginal(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		for _, steps := range [][]string{
			{"TOPIC TRIM jobs/0@latest", "GROUP REDRIVE jobs:workers"},
			{"GROUP REDRIVE jobs:workers", "TOPIC TRIM jobs/0@latest"},
		} {
			s := sim.StartServer(t)
			l := scenario.CreateJobs(t, s, "dead_letter=dead")
			nc := scenario.DialNATS(t, s)
			scenario.StartWorker(t, nc, true)
			scenario.PublishNumbers(t, nc, "jobs", 0, 4)
			scenario.AwaitJobsInfo(t, s, `"given_up":2`, `"lag":0`)
			nc.Close()
			scenario.AwaitJobsInfo(t, s, `"members":0`)
			for _, step := range steps {
				if strings.HasPrefix(l.Ask(step), "DATA") {
					scenario.Expect(t, l, `…"records":2,"deleted":0}`)
				}
			}
			s.Kill()
			s.Start()
			l = scenario.SubscribeJobs(t, s)
			scenario.Acknowledge(t, s, scenario.NextJob(t, l, 1, 1), "+ACK") // MSG: it has no headers
			scenario.NextJob(t, l, 3, 1)
			s.Kill()
			s.Start()
			scenario.AwaitJobsInfo(t, s, `"lag":1,`)
			got := scenario.StartWorker(t, scenario.DialNATS(t, s), false)
			scenario.AwaitJobsInfo(t, s, `"lag":0,`)
			if !slices.Equal(got(), []string{"3"}) {
				t.Errorf("%q: got %q", steps, got())
			}
			l = s.Line()
			l.Ask("GROUP LAG jobs:workers")
			scenario.Expect(t, l, `…"offset":4,…"skipped":0}]}`)
		}
	})
}

func TestDeadLettersFitAndLastAsLongAsTheirSource(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "dead_letter=dead")
		keeps := func(want string) {
			t.Helper()
			harness.Eventually(t, "dead has retention.time="+want, func() bool {
				l.Ask("TOPIC INFO dead")
				return strings.Contains(l.Read(), `"retention.time":"`+want+`"`)
			})
		}
		scenario.Request(t, l, "TOPIC ALTER jobs retention.time=30d", "+OK …")
		nc := scenario.DialNATS(t, s)
		scenario.StartWorker(t, nc, true)
		if err := nc.Publish("jobs", []byte(strings.Repeat("1", 1<<20))); err != nil {
			t.Fatal(err)
		}
		scenario.AwaitJobsInfo(t, s, `"given_up":1`, `"lag":0`)
		keeps("30d")
		scenario.Request(t, l, "TOPIC ALTER jobs retention.time=90d", "+OK …")
		keeps("90d")
		scenario.Request(t, l, "TOPIC TRIM jobs/0@latest", "+OK …")
		scenario.Request(t, l, "GROUP REDRIVE jobs:workers", "DATA …")
		scenario.AwaitJobsInfo(t, s, `"given_up":2`, `"lag":0`)
	})
}
