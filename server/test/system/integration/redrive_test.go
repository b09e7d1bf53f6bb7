package integration

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// failing subscribes to the group's records and gives up those with an odd number, or none. It returns a function for the
// records that it has received.
func failing(t *testing.T, nc *nats.Conn, odd bool) func() []string {
	t.Helper()
	var mu sync.Mutex
	var got []string
	if _, err := nc.QueueSubscribe("jobs", "workers", func(m *nats.Msg) {
		mu.Lock()
		defer mu.Unlock()
		got = append(got, string(m.Data))
		answer := "+ACK"
		if last := m.Data[len(m.Data)-1]; odd && last%2 == 1 {
			answer = "+TERM odd"
		}
		_ = m.Respond([]byte(answer))
	}); err != nil {
		t.Fatal(err)
	}
	if err := nc.Flush(); err != nil {
		t.Fatal(err)
	}
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Sorted(slices.Values(got))
	}
}

func groupHas(t *testing.T, s *harness.Server, want ...string) {
	t.Helper()
	l := s.Dial()
	harness.Eventually(t, strings.Join(want, " and "), func() bool {
		l.Send("GROUP INFO jobs:workers\n")
		l.Read()
		info := l.Read()
		return !slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(info, w) })
	})
}

func TestRedriveDeliversFailedRecordsOnce(t *testing.T) {
	t.Parallel()
	for _, order := range []string{"none", "key"} {
		t.Run(order, func(t *testing.T) {
			s := harness.Start(t)
			l := explicitGroup(t, s, "max_deliver=1 dead_letter=dead.jobs order="+order)
			redrive := func(args, want string) {
				t.Helper()
				request(t, l, "GROUP REDRIVE jobs:workers"+args, "DATA …")
				expect(t, l, `{"group":"jobs:workers",`+want+`}`)
			}
			redrive("", `"dry_run":false,"records":0,"deleted":0`) // no record has failed yet
			nc := connectNATS(t, s)
			failing(t, nc, true)
			publishNumbers(t, nc, "jobs", 0, 10)
			groupHas(t, s, `"given_up":5`, `"lag":0`)
			redrive(" dry_run=true", `"dry_run":true,"records":5,"deleted":0`)
			nc.Close()
			groupHas(t, s, `"members":0`)
			redrive("", `"dry_run":false,"records":5,"deleted":0`)
			groupHas(t, s, `"lag":5`)
			s.Kill()
			s.Restart()
			nc, l = connectNATS(t, s), s.Dial()
			got := failing(t, nc, false)
			groupHas(t, s, `"lag":0`)
			if want := []string{"1", "3", "5", "7", "9"}; !slices.Equal(got(), want) {
				t.Errorf("got %q, want %q", got(), want)
			}
			redrive("", `"dry_run":false,"records":0,"deleted":0`)
			nc.Close()

			nc = connectNATS(t, s)
			failing(t, nc, true)
			publishNumbers(t, nc, "jobs", 11, 12)
			groupHas(t, s, `"given_up":6`, `"lag":0`)
			request(t, l, "TOPIC TRIM jobs/0@latest", "+OK …")
			redrive("", `"dry_run":false,"records":1,"deleted":0`)
			groupHas(t, s, `"given_up":7`, `"lag":0`)
			request(t, l, "TOPIC DELETE jobs", "+OK jobs")
			harness.Eventually(t, "the group has no such topic", func() bool {
				l.Ask("GROUP REDRIVE jobs:workers dry_run=true")
				return strings.HasSuffix(l.Read(), `"records":0,"deleted":1}`)
			})
		})
	}
}

// A member that is connected receives the records at once.
func TestRedriveReachesMembers(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := explicitGroup(t, s, "max_deliver=2 dead_letter=dead.jobs")
	nc := connectNATS(t, s)
	got := failing(t, nc, true)
	publishNumbers(t, nc, "jobs", 0, 4)
	groupHas(t, s, `"given_up":2`, `"lag":0`)
	request(t, l, "GROUP REDRIVE jobs:workers", "DATA …")
	expect(t, l, `{"group":"jobs:workers","dry_run":false,"records":2,"deleted":0}`)
	groupHas(t, s, `"given_up":4`, `"lag":0`) // they fail again, which makes new dead letters
	if want := []string{"0", "1", "1", "2", "3", "3"}; !slices.Equal(got(), want) {
		t.Errorf("got %q, want %q", got(), want)
	}
	request(t, l, "GROUP REDRIVE jobs:workers", "DATA …")
	expect(t, l, `{"group":"jobs:workers","dry_run":false,"records":2,"deleted":0}`)
	request(t, l, "GROUP REDRIVE jobs:workers now", "-ERR BAD_ARGS '…now… is not known; …'")
	request(t, l, "GROUP SEEK jobs:workers jobs@0 jobs/0@1 force=true", "-ERR BAD_ARGS 'jobs/0 has two positions; …'")
	request(t, l, "GROUP SEEK jobs:workers dead.jobs@0 force=true", "-ERR BAD_ARGS 'group jobs:workers does not read topic dead.jobs; …'")
	groupHas(t, s, `"given_up":6`, `"lag":0`)
	request(t, l, "GROUP SEEK jobs:workers jobs@0 force=true", "DATA …")
	l.Read()
	groupHas(t, s, `"given_up":8`, `"lag":0`)
	request(t, l, "GROUP REDRIVE jobs:workers dry_run=true", "DATA …") // each of the two records has two dead letters
	expect(t, l, `{"group":"jobs:workers","dry_run":true,"records":2,"deleted":0}`)
	request(t, l, "GROUP CREATE jobs:other share=records", "+OK jobs:other")
	request(t, l, "GROUP REDRIVE jobs:other", "-ERR BAD_SETTING 'group jobs:other stores no dead letters; …'")
	request(t, l, "GROUP ALTER jobs:workers dead_letter=", "+OK jobs:workers")
	request(t, l, "GROUP REDRIVE jobs:workers", "-ERR BAD_SETTING 'group jobs:workers has no topic for dead letters now, but has given up records; …'")
}

// The original is deleted before or after the redrive, and the server is killed in between.
func TestRedriveOutlivesTheOriginal(t *testing.T) {
	t.Parallel()
	for _, steps := range [][]string{
		{"TOPIC TRIM jobs/0@latest", "GROUP REDRIVE jobs:workers"},
		{"GROUP REDRIVE jobs:workers", "TOPIC TRIM jobs/0@latest"},
	} {
		s := harness.Start(t)
		l := explicitGroup(t, s, "dead_letter=dead")
		nc := connectNATS(t, s)
		failing(t, nc, true)
		publishNumbers(t, nc, "jobs", 0, 4)
		groupHas(t, s, `"given_up":2`, `"lag":0`)
		nc.Close()
		groupHas(t, s, `"members":0`)
		for _, step := range steps {
			if strings.HasPrefix(l.Ask(step), "DATA") {
				expect(t, l, `…"records":2,"deleted":0}`)
			}
		}
		s.Kill()
		s.Restart()
		l = subscribeJobs(t, s)
		report(t, s, nextJob(t, l, 1, 1), "+ACK") // MSG: it has no headers
		nextJob(t, l, 3, 1)
		s.Kill()
		s.Restart()
		groupHas(t, s, `"lag":1,`)
		got := failing(t, connectNATS(t, s), false)
		groupHas(t, s, `"lag":0,`)
		if !slices.Equal(got(), []string{"3"}) {
			t.Errorf("%q: got %q", steps, got())
		}
		l = s.Dial()
		l.Ask("GROUP LAG jobs:workers")
		expect(t, l, `…"offset":4,…"skipped":0}]}`)
	}
}

func TestDeadLettersFitAndLastAsLongAsTheirSource(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := explicitGroup(t, s, "dead_letter=dead")
	keeps := func(want string) {
		t.Helper()
		harness.Eventually(t, "dead has retention.time="+want, func() bool {
			l.Ask("TOPIC INFO dead")
			return strings.Contains(l.Read(), `"retention.time":"`+want+`"`)
		})
	}
	request(t, l, "TOPIC ALTER jobs retention.time=30d", "+OK …")
	nc := connectNATS(t, s)
	failing(t, nc, true)
	if err := nc.Publish("jobs", []byte(strings.Repeat("1", 1<<20))); err != nil {
		t.Fatal(err)
	}
	groupHas(t, s, `"given_up":1`, `"lag":0`)
	keeps("30d")
	request(t, l, "TOPIC ALTER jobs retention.time=90d", "+OK …")
	keeps("90d")
	request(t, l, "TOPIC TRIM jobs/0@latest", "+OK …")
	request(t, l, "GROUP REDRIVE jobs:workers", "DATA …")
	groupHas(t, s, `"given_up":2`, `"lag":0`)
}
