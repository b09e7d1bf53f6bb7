package integration

import (
	"fmt"
	"strings"
	"testing"

	client "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// nextJob reads a record of jobs/0 with its number of deliveries, and returns its reply subject.
func nextJob(t *testing.T, l *harness.Line, offset, attempt int) string {
	t.Helper()
	head := expect(t, l, fmt.Sprintf("MSG jobs/0@%d 1 $JS.ACK.jobs.jobs:workers.%d.…", offset, attempt))
	l.Read()
	return strings.Fields(head)[3]
}

// report sends an acknowledgement on a connection of its own, and waits until it is stored.
func report(t *testing.T, s *harness.Server, subject, text string) {
	t.Helper()
	nc := connectNATS(t, s)
	defer nc.Close()
	if _, err := nc.Request(subject, []byte(text), harness.Patience); err != nil {
		t.Fatal(err)
	}
}

func subscribeJobs(t *testing.T, s *harness.Server) *harness.Line {
	t.Helper()
	l := s.Dial()
	request(t, l, "SUB jobs workers 1", "+OK")
	return l
}

func TestClosedQueueConsumerReturnsUnseenRecords(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	explicitGroup(t, s, "max_deliver=1")
	publishNumbers(t, connectNATS(t, s), "jobs", 0, 30)
	c, err := client.Dial(t.Context(), s.Client)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	for i := range 4 {
		q, err := c.NewQueueConsumer(t.Context(), "jobs:workers")
		if err != nil {
			t.Fatal(err)
		}
		if i > 0 { // the first one looks at nothing
			got, err := q.Poll(t.Context(), 1)
			if err != nil || string(got[0].Value) != itoa(i-1) || got[0].Ack() != nil {
				t.Fatalf("consumer %d: %v, %v", i, got, err)
			}
		}
		if err := q.Close(); err != nil {
			t.Fatal(err)
		}
	}
	l := subscribeJobs(t, s)
	for i := 3; i < 10; i++ {
		nextJob(t, l, i, 1)
	}
	groupHas(t, s, `"given_up":0`)
	request(t, s.Dial(), "UNSUB 1 seen=none", "+OK")
}

func TestRecordThatCrashesMembersTakesNoOthersAlong(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	explicitGroup(t, s, "max_deliver=1")
	publishNumbers(t, connectNATS(t, s), "jobs", 0, 3)
	crash := func(l *harness.Line) {
		_ = l.Conn().Close()
		groupHas(t, s, `"members":0`)
	}
	l := subscribeJobs(t, s)
	for i := range 3 {
		nextJob(t, l, i, 1)
	}
	crash(l)
	s.Term() // the suspicion is stored
	s.Restart()
	l = subscribeJobs(t, s)
	nextJob(t, l, 0, 2)
	groupHas(t, s, `"in_flight":1,"delayed"`)
	crash(l)
	l = subscribeJobs(t, s)
	for i := 1; i < 3; i++ {
		report(t, s, nextJob(t, l, i, 2), "+ACK")
	}
	groupHas(t, s, `"given_up":1`, `"lag":0`)
}

func TestSecondWorkerGetsPartOfABacklog(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	explicitGroup(t, s, "")
	publishNumbers(t, connectNATS(t, s), "jobs", 0, 999)
	nextJob(t, subscribeJobs(t, s), 0, 1)
	expect(t, subscribeJobs(t, s), "MSG jobs/0@… 1 $JS.ACK.jobs.jobs:workers.1.…")
}

func TestDelaysAndDeliveriesOutlastAStop(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	explicitGroup(t, s, "max_deliver=2")
	publishNumbers(t, connectNATS(t, s), "jobs", 0, 2)
	l := subscribeJobs(t, s)
	first, second := nextJob(t, l, 0, 1), nextJob(t, l, 1, 1)
	report(t, s, first, `-NAK {"delay":3600000000000}`)
	report(t, s, second, "-NAK")
	nextJob(t, l, 1, 2)
	s.Term() // this is no failure of the record in flight
	s.Restart()
	groupHas(t, s, `"delayed":1`)
	nextJob(t, subscribeJobs(t, s), 1, 3)
	groupHas(t, s, `"in_flight":1,"delayed":1,"lost":0,"given_up":0`)
}

func TestAnswerToNakPrecedesTheNextDelivery(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	request(t, explicitGroup(t, s, ""), "SEND jobs x", "+OK jobs/0@0 disk")
	l := subscribeJobs(t, s)
	for attempt := 1; attempt <= 20; attempt++ {
		l.Send("SEND other x\nPUB " + nextJob(t, l, 0, attempt) + " 4\n-NAK\n")
		expect(t, l, "+OK other/0@…")
		expect(t, l, "+OK")
	}
}

func TestDelayOfAnOwnedPartitionOutlastsARestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE jobs partitions=2", "+OK jobs")
	request(t, l, "GROUP CREATE jobs:workers ack=explicit", "+OK jobs:workers")
	request(t, l, "SEND jobs/0 later", "+OK jobs/0@0 disk")
	report(t, s, nextJob(t, subscribeJobs(t, s), 0, 1), `-NAK {"delay":3600000000000}`)
	s.Kill()
	s.Restart()
	l = subscribeJobs(t, s)
	for i := range 2 {
		request(t, s.Dial(), "SEND jobs/1 now", "+OK …")
		expect(t, l, fmt.Sprintf("MSG jobs/1@%d …", i))
		l.Read()
	}
}
