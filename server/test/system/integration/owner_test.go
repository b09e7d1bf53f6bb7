package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// ownerGroup creates a topic and a group whose queue subscriptions own partitions.
func ownerGroup(t *testing.T, s *harness.Server, partitions int, settings string) *harness.Line {
	t.Helper()
	l := s.Dial()
	request(t, l, fmt.Sprintf("TOPIC CREATE jobs partitions=%d", partitions), "+OK jobs")
	request(t, l, "GROUP CREATE jobs:workers share=partitions "+settings, "+OK jobs:workers")
	return l
}

func TestQueueSubscriptionOwnsPartitions(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := ownerGroup(t, s, 2, "")
	one, two := s.Dial(), s.Dial()
	for i := range 3 {
		request(t, l, fmt.Sprintf("SEND jobs/0 %d", i), fmt.Sprintf("+OK jobs/0@%d disk", i))
	}
	request(t, one, "SUB jobs workers 1", "+OK")
	for i := range 3 {
		expect(t, one, fmt.Sprintf("MSG jobs/0@%d 1 1", i))
		expect(t, one, itoa(i))
	}
	groupHas(t, s, `"lag":0,`)
	request(t, two, "SUB jobs workers 2", "+OK")
	groupHas(t, s, `"settled":true`, `"partitions":1,"address"`)
	request(t, l, "SEND jobs/0 x", "+OK jobs/0@3 disk")
	request(t, l, "SEND jobs/1 y", "+OK jobs/1@0 disk")
	first, second := one, two // either partition may have moved
	moved := false
	got := one.Read()
	if strings.HasPrefix(got, "MSG jobs/1@0") {
		first, second, moved = two, one, true
	} else if !strings.HasPrefix(got, "MSG jobs/0@3") {
		t.Fatal(got)
	}
	one.Read()
	if !moved {
		expect(t, two, "MSG jobs/1@0 2 1")
	} else {
		expect(t, two, "MSG jobs/0@3 2 1")
	}
	two.Read()
	groupHas(t, s, `"lag":0,`)
	first.Ask(map[bool]string{false: "UNSUB 1", true: "UNSUB 2"}[moved])
	request(t, l, "SEND jobs/0 z", "+OK jobs/0@4 disk")
	expect(t, second, "MSG jobs/0@4 … 1")
	expect(t, second, "z")
	_ = second.Conn().Close()
	groupHas(t, s, `"members":0,`, `"lag":0,`)
}

func TestPartitionMovesBetweenJoinAndSub(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := ownerGroup(t, s, 2, "")
	for i := range 4 {
		request(t, l, fmt.Sprintf("SEND jobs/%d x", i%2), "+OK …")
	}
	sub := s.Dial()
	request(t, sub, "SUB jobs workers 1", "+OK")
	for range 4 {
		expect(t, sub, "MSG jobs/…")
		expect(t, sub, "x")
	}
	request(t, l, "JOIN jobs:workers jobs member=m", "+OK m …")
	event := strings.Fields(expect(t, l, "ASSIGN jobs:workers … jobs/…@2")) // where the subscription was
	generation, moved := event[2], event[3]
	name := strings.TrimSuffix(moved, "@2")
	request(t, l, "SEND "+name+" y", "+OK …")
	request(t, l, fmt.Sprintf("COMMIT jobs:workers %s %s@3", generation, name), "+OK")
	request(t, l, "SEND "+name+" z", "+OK …")
	request(t, l, "LEAVE jobs:workers", "+OK")
	expect(t, sub, "MSG "+name+"@3 1 1")
	expect(t, sub, "z")
}

func TestOwnerAcknowledgesAllEarlierRecords(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := ownerGroup(t, s, 1, "ack=explicit")
	nc := connectNATS(t, s)
	publishNumbers(t, nc, "jobs", 0, 10)
	sub, err := nc.QueueSubscribeSync("jobs", "workers")
	if err != nil {
		t.Fatal(err)
	}
	next := func(want int) *nats.Msg {
		t.Helper()
		m, err := sub.NextMsg(harness.Patience)
		if err != nil || string(m.Data) != itoa(want) {
			t.Fatalf("%v, %v; want record %d", m, err, want)
		}
		return m
	}
	var all []*nats.Msg
	for i := range 10 {
		all = append(all, next(i))
	}
	if err := all[3].AckSync(nats.AckWait(harness.Patience)); err != nil {
		t.Fatal(err)
	}
	request(t, l, "COMMITTED jobs:workers", "DATA …")
	expect(t, l, `…"offset":4}]}`)
	if err := all[6].Nak(); err != nil { // this record and the later ones are sent again
		t.Fatal(err)
	}
	if err := all[8].Ack(); err != nil { // it must not count for record 6
		t.Fatal(err)
	}
	for i := 6; i < 10; i++ {
		all[i] = next(i)
	}
	groupHas(t, s, `"stale_acks":1}`, `"lag":6,`)
	if err := all[7].AckSync(nats.AckWait(harness.Patience)); err != nil {
		t.Fatal(err)
	}
	nc.Close()
	other := s.Dial()
	request(t, other, "SUB jobs workers 1", "+OK")
	expect(t, other, "MSG jobs/0@8 1 $JS.ACK.jobs.jobs:workers.1.9.… 1")
}

// The next owner of a partition waits for the acknowledgements of the last one.
func TestPartitionMovesAfterItsRecordsAreAcknowledged(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := ownerGroup(t, s, 1, "ack=explicit")
	request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
	one, two := s.Dial(), s.Dial()
	request(t, one, "SUB jobs workers 1", "+OK")
	subject := strings.Fields(expect(t, one, "MSG jobs/0@0 …"))[3]
	expect(t, one, "x")
	request(t, one, "UNSUB 1", "+OK")
	request(t, two, "SUB jobs workers 1", "+OK")
	request(t, one, "PUB "+subject+" 4\n+ACK", "+OK")
	request(t, l, "SEND jobs y", "+OK jobs/0@1 disk")
	expect(t, two, "MSG jobs/0@1 …")
}

func TestSilentOwnerHasNoPartitionsUntilItAnswers(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := ownerGroup(t, s, 1, "")
	request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
	silent, other := s.Dial(), s.Dial()
	request(t, silent, `CONNECT {"verbose":true}`, "+OK")
	request(t, silent, "SUB jobs workers 1", "+OK")
	expect(t, silent, "MSG jobs/0@0 1 1")
	expect(t, silent, "x")
	expect(t, silent, "PING")
	request(t, l, "GROUP INFO jobs:workers", "DATA …")
	_, id, _ := strings.Cut(l.Read(), `"member_list":[{"id":"`)
	id, _, _ = strings.Cut(id, `"`)
	request(t, other, "SUB jobs workers 1", "+OK")
	groupHas(t, s, `"id":"`+id+`","connected":true,"topics":["jobs"],"partitions":0,"address"`, `"partitions":1,"address"`)
	request(t, l, "SEND jobs y", "+OK jobs/0@1 disk")
	harness.Eventually(t, "the other member has the partition", func() bool {
		l.Send("GROUP LAG jobs:workers\n")
		l.Read()
		return strings.Contains(l.Read(), `"offset":2`)
	})
	silent.Send("PONG\n")
	request(t, other, "UNSUB 1", "MSG jobs/0@1 1 1")
	expect(t, other, "y")
	expect(t, other, "+OK")
	request(t, l, "SEND jobs z", "+OK jobs/0@2 disk")
	expect(t, silent, "MSG jobs/0@2 1 1")
}
