package integration

import (
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// prints checks that the output of a command matches regular expressions.
func prints(t *testing.T, s *harness.Server, command string, want ...string) {
	t.Helper()
	got := trunkline(t, s.Client, nil, strings.Fields(command)...)
	for _, w := range want {
		if !regexp.MustCompile(w).MatchString(got.out + got.err) {
			t.Errorf("%s: no %s in\n%s%s", command, w, got.out, got.err)
		}
	}
}

func TestMembersShowAddressNameAndLastCommit(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := scenario.CreateJobs(t, s, "")
	scenario.Request(t, l, "SEND jobs 0", "+OK jobs/0@0 disk")
	scenario.Request(t, l, `CONNECT {"name":"till"}`, "+OK")
	scenario.Request(t, l, "JOIN billing jobs member=one session=1h", "+OK one 0")
	scenario.Expect(t, l, "ASSIGN billing 1 jobs/0@0")
	who := regexp.QuoteMeta(l.Conn().LocalAddr().String())
	prints(t, s, "group info billing", who+` +till +none`)
	scenario.Request(t, l, "COMMIT billing 1 jobs/0@1", "+OK")
	prints(t, s, "group info billing --json", `"address":"`+who+`","client_name":"till","last_commit":"20`)

	nc := connectNATS(t, s, nats.Name("mailer"))
	scenario.StartWorker(t, nc, false)
	scenario.AwaitJobsInfo(t, s, `"lag":0`)
	prints(t, s, "group lag jobs:workers", `jobs/0 +s-`, regexp.QuoteMeta(nc.LocalAddr())+` +mailer +\S+ ago`)
}

func TestGivenUpAndSkippedRecordsAreReported(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := scenario.CreateJobs(t, s, "dead_letter=dead")
	scenario.Request(t, l, "GROUP CREATE jobs:late share=records ack=none", "+OK jobs:late")
	scenario.Request(t, l, "GROUP CREATE caf\xe9:workers ack=none", "+OK …")
	nc := connectNATS(t, s)
	scenario.StartWorker(t, nc, true)
	scenario.PublishNumbers(t, nc, "jobs", 0, 4)
	scenario.AwaitJobsInfo(t, s, `"given_up":2`, `"lag":0`)
	nc.Close()
	scenario.Request(t, l, "TOPIC TRIM jobs/0@3", "+OK …")
	prints(t, s, "doctor", "warn.* jobs:workers has given up on 2 records", "trunkline group redrive jobs:workers", "warn.* jobs:late has skipped 3 records")
	if !harness.InCluster() {
		text := page(t, s, "/metrics")
		for _, want := range []string{`given_up_records_total{group="jobs:workers"} 2`, `skipped_records_total{group="jobs:late"} 3`, `caf\\xe9:workers`} {
			if !strings.Contains(text, want) {
				t.Errorf("the metrics have no %s", want)
			}
		}
	}
	succeeds(t, s, nil, "group", "redrive", "jobs:workers")
	if got := succeeds(t, s, nil, "doctor").out; strings.Contains(got, "given up") {
		t.Errorf("after the redrive: %s", got)
	}
}

func TestLagOfAFilterCountsItsOwnRecords(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	scenario.Request(t, l, "TOPIC CREATE jobs subjects=w.>", "+OK jobs")
	scenario.Request(t, l, "GROUP CREATE jobs:workers share=records ack=explicit filter=w.b", "+OK jobs:workers")
	old := "NATS/1.0\r\nTimestamp: 2001-01-01T00:00:00Z\r\n\r\n"
	scenario.Request(t, l, "HPUB w.a "+strconv.Itoa(len(old))+" "+strconv.Itoa(len(old))+"\r\n"+old, "+OK …")
	for range 2 {
		scenario.Request(t, l, "SEND w.b x", "+OK …")
	}
	scenario.AwaitJobsInfo(t, s, `"lag":2,`)
	prints(t, s, "group lag jobs:workers --json", `"lag":2,"lag_seconds":\d{1,3}[.,]`)
	l = scenario.SubscribeJobs(t, s)
	head := ""
	for !strings.Contains(head, "jobs:workers.1.3.") {
		head = l.Read()
	}
	scenario.Acknowledge(t, s, strings.Fields(head)[3], "+ACK")
	s.Kill()
	s.Restart()
	scenario.AwaitJobsInfo(t, s, `"lag":1,`)
}

func TestPositionsInOneTopicCanBeDeleted(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	scenario.Request(t, l, "SEND a x", "+OK a/0@0 disk")
	scenario.Request(t, l, "SEND b x", "+OK b/0@0 disk")
	scenario.Request(t, l, "JOIN g a b", "+OK …")
	scenario.Expect(t, l, "ASSIGN g 1 a/0@0 b/0@0")
	prints(t, s, "group rm g --topic b", "GROUP_ACTIVE")
	scenario.Request(t, l, "LEAVE g", "+OK")
	prints(t, s, "group rm g --topic b --dry-run", "would be deleted; partitions: 1, lag: 1 record")
	prints(t, s, "group rm g --topic b", "are deleted")
	prints(t, s, "group rm g --topic b", "no committed offset in topic b")
	s.Kill()
	s.Restart()
	prints(t, s, "group info g", "partitions: 1, lag: 1 record")
}

func TestDeletingTheGroupOfABridgeWarns(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	succeeds(t, s, nil, "group", "create", "bridge-house-orders")
	prints(t, s, "group rm bridge-house-orders", "warning: a bridge may keep its committed offsets")
}

func TestTimeOfTheLastGivenUpRecordSurvivesARestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	scenario.CreateJobs(t, s, "")
	nc := connectNATS(t, s)
	scenario.StartWorker(t, nc, true)
	scenario.PublishNumbers(t, nc, "jobs", 0, 4)
	scenario.AwaitJobsInfo(t, s, `"given_up":2`, `"lag":0`)
	nc.Close()
	s.Term()
	s.Restart()
	prints(t, s, "doctor", "warn.* jobs:workers has given up on 2 records, and stores no dead letters")
}
