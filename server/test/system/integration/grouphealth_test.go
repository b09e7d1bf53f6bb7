package integration

import (
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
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
	l := explicitGroup(t, s, "")
	request(t, l, "SEND jobs 0", "+OK jobs/0@0 disk")
	request(t, l, `CONNECT {"name":"till"}`, "+OK")
	request(t, l, "JOIN billing jobs member=one session=1h", "+OK one 0")
	expect(t, l, "ASSIGN billing 1 jobs/0@0")
	who := regexp.QuoteMeta(l.Conn().LocalAddr().String())
	prints(t, s, "group info billing", who+` +till +none`)
	request(t, l, "COMMIT billing 1 jobs/0@1", "+OK")
	prints(t, s, "group info billing --json", `"address":"`+who+`","client_name":"till","last_commit":"20`)

	nc := connectNATS(t, s, nats.Name("mailer"))
	failing(t, nc, false)
	groupHas(t, s, `"lag":0`)
	prints(t, s, "group lag jobs:workers", `jobs/0 +s-`, regexp.QuoteMeta(nc.LocalAddr())+` +mailer +\S+ ago`)
}

func TestGivenUpAndSkippedRecordsAreReported(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := explicitGroup(t, s, "dead_letter=dead")
	request(t, l, "GROUP CREATE jobs:late share=records", "+OK jobs:late")
	request(t, l, "GROUP CREATE caf\xe9:workers", "+OK …")
	nc := connectNATS(t, s)
	failing(t, nc, true)
	publishNumbers(t, nc, "jobs", 0, 4)
	groupHas(t, s, `"given_up":2`, `"lag":0`)
	nc.Close()
	request(t, l, "TOPIC TRIM jobs/0@3", "+OK …")
	prints(t, s, "doctor", "warn.* jobs:workers has given up 2 records", "trunkline group redrive jobs:workers", "warn.* jobs:late has skipped 3 records")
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
	request(t, l, "TOPIC CREATE jobs subjects=w.>", "+OK jobs")
	request(t, l, "GROUP CREATE jobs:workers share=records ack=explicit filter=w.b", "+OK jobs:workers")
	old := "NATS/1.0\r\nTimestamp: 2001-01-01T00:00:00Z\r\n\r\n"
	request(t, l, "HPUB w.a "+itoa(len(old))+" "+itoa(len(old))+"\r\n"+old, "+OK …")
	for range 2 {
		request(t, l, "SEND w.b x", "+OK …")
	}
	groupHas(t, s, `"lag":2,`)
	prints(t, s, "group lag jobs:workers --json", `"lag":2,"lag_seconds":\d{1,3}[.,]`)
	l = subscribeJobs(t, s)
	head := ""
	for !strings.Contains(head, "jobs:workers.1.3.") {
		head = l.Read()
	}
	report(t, s, strings.Fields(head)[3], "+ACK")
	s.Kill()
	s.Restart()
	groupHas(t, s, `"lag":1,`)
}

func TestPositionsInOneTopicCanBeDeleted(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "SEND a x", "+OK a/0@0 disk")
	request(t, l, "SEND b x", "+OK b/0@0 disk")
	request(t, l, "JOIN g a b", "+OK …")
	expect(t, l, "ASSIGN g 1 a/0@0 b/0@0")
	prints(t, s, "group rm g --topic b", "GROUP_ACTIVE")
	request(t, l, "LEAVE g", "+OK")
	prints(t, s, "group rm g --topic b --dry-run", "would be deleted; partitions: 1, lag: 1 record")
	prints(t, s, "group rm g --topic b", "are deleted")
	prints(t, s, "group rm g --topic b", "no position in topic b")
	s.Kill()
	s.Restart()
	prints(t, s, "group info g", "partitions: 1, lag: 1 record")
}

func TestDeletingTheGroupOfABridgeWarns(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	succeeds(t, s, nil, "group", "create", "bridge-house-orders")
	prints(t, s, "group rm bridge-house-orders", "warning: a bridge may keep its position")
}

func TestFetchRefusesATopicWithAnotherID(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "SEND t x", "+OK t/0@0 disk")
	l.Ask("TOPIC INFO t")
	id := regexp.MustCompile(`"id":"(\w+)"`).FindStringSubmatch(l.Read())[1]
	body := `{"partitions":[{"topic":"t","topic_id":"` + id + `","partition":0,"offset":1}]}`
	request(t, l, "FETCH "+itoa(len(body))+"\n"+body, "+OK")
	request(t, l, "TOPIC DELETE t", "+OK t")
	for range 2 {
		request(t, l, "SEND t y", "+OK …")
	}
	request(t, l, "FETCH t/0@1", "PART t/0 -1 -1 TOPIC_DELETED")
	expect(t, l, "+OK")
}

func TestTimeOfTheLastGivenUpRecordSurvivesARestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	explicitGroup(t, s, "")
	nc := connectNATS(t, s)
	failing(t, nc, true)
	publishNumbers(t, nc, "jobs", 0, 4)
	groupHas(t, s, `"given_up":2`, `"lag":0`)
	nc.Close()
	s.Term()
	s.Restart()
	prints(t, s, "doctor", "warn.* jobs:workers has given up 2 records, and stores no dead letters")
}
