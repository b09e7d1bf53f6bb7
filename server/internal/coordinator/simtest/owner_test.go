package simtest

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// ownerGroup creates a topic and a group whose queue subscriptions own partitions.
func ownerGroup(t *testing.T, s *testcluster.Broker, partitions int, settings string) *harness.Line {
	t.Helper()
	l := s.Line()
	scenario.Request(t, l, fmt.Sprintf("TOPIC CREATE jobs partitions=%d", partitions), "+OK jobs")
	scenario.Request(t, l, "GROUP CREATE jobs:workers share=partitions "+settings, "+OK jobs:workers")
	return l
}

func TestQueueSubscriptionOwnsPartitions(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := ownerGroup(t, s, 2, "ack=none")
		one, two := s.Line(), s.Line()
		for i := range 3 {
			scenario.Request(t, l, fmt.Sprintf("SEND jobs/0 %d", i), fmt.Sprintf("+OK jobs/0@%d disk", i))
		}
		scenario.Request(t, one, "SUB jobs workers 1", "+OK")
		for i := range 3 {
			scenario.Expect(t, one, fmt.Sprintf("MSG jobs/0@%d 1 1", i))
			scenario.Expect(t, one, strconv.Itoa(i))
		}
		scenario.AwaitJobsInfo(t, s, `"lag":0,`)
		scenario.Request(t, two, "SUB jobs workers 2", "+OK")
		scenario.AwaitJobsInfo(t, s, `"settled":true`, `"partitions":1,"address"`)
		scenario.Request(t, l, "SEND jobs/0 x", "+OK jobs/0@3 disk")
		scenario.Request(t, l, "SEND jobs/1 y", "+OK jobs/1@0 disk")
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
			scenario.Expect(t, two, "MSG jobs/1@0 2 1")
		} else {
			scenario.Expect(t, two, "MSG jobs/0@3 2 1")
		}
		two.Read()
		scenario.AwaitJobsInfo(t, s, `"lag":0,`)
		first.Ask(map[bool]string{false: "UNSUB 1", true: "UNSUB 2"}[moved])
		scenario.Request(t, l, "SEND jobs/0 z", "+OK jobs/0@4 disk")
		scenario.Expect(t, second, "MSG jobs/0@4 … 1")
		scenario.Expect(t, second, "z")
		_ = second.Conn().Close()
		scenario.AwaitJobsInfo(t, s, `"members":0,`, `"lag":0,`)
	})
}

func TestPartitionMovesBetweenJoinAndSub(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := ownerGroup(t, s, 2, "ack=none")
		for i := range 4 {
			scenario.Request(t, l, fmt.Sprintf("SEND jobs/%d x", i%2), "+OK …")
		}
		sub := s.Line()
		scenario.Request(t, sub, "SUB jobs workers 1", "+OK")
		for range 4 {
			scenario.Expect(t, sub, "MSG jobs/…")
			scenario.Expect(t, sub, "x")
		}
		scenario.Request(t, l, "JOIN jobs:workers jobs member=m", "+OK m …")
		event := strings.Fields(scenario.Expect(t, l, "ASSIGN jobs:workers … jobs/…@2")) // where the subscription was
		generation, moved := event[2], event[3]
		name := strings.TrimSuffix(moved, "@2")
		scenario.Request(t, l, "SEND "+name+" y", "+OK …")
		scenario.Request(t, l, fmt.Sprintf("COMMIT jobs:workers %s %s@3", generation, name), "+OK")
		scenario.Request(t, l, "SEND "+name+" z", "+OK …")
		scenario.Request(t, l, "LEAVE jobs:workers", "+OK")
		scenario.Expect(t, sub, "MSG "+name+"@3 1 1")
		scenario.Expect(t, sub, "z")
	})
}

func TestOwnerAcknowledgesAllEarlierRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := ownerGroup(t, s, 1, "ack=explicit")
		nc := scenario.DialNATS(t, s)
		scenario.PublishNumbers(t, nc, "jobs", 0, 10)
		sub, err := nc.QueueSubscribeSync("jobs", "workers")
		if err != nil {
			t.Fatal(err)
		}
		next := func(want int) *nats.Msg {
			t.Helper()
			m, err := sub.NextMsg(harness.Patience)
			if err != nil || string(m.Data) != strconv.Itoa(want) {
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
		scenario.Request(t, l, "COMMITTED jobs:workers", "DATA …")
		scenario.Expect(t, l, `…"offset":4}]}`)
		if err := all[6].Nak(); err != nil { // this record and the later ones are sent again
			t.Fatal(err)
		}
		if err := all[8].Ack(); err != nil { // it must not count for record 6
			t.Fatal(err)
		}
		for i := 6; i < 10; i++ {
			all[i] = next(i)
		}
		scenario.AwaitJobsInfo(t, s, `"stale_acks":1}`, `"lag":6,`)
		if err := all[7].AckSync(nats.AckWait(harness.Patience)); err != nil {
			t.Fatal(err)
		}
		nc.Close()
		other := s.Line()
		scenario.Request(t, other, "SUB jobs workers 1", "+OK")
		scenario.Expect(t, other, "MSG jobs/0@8 1 $JS.ACK.jobs.jobs:workers.1.9.… 1")
	})
}

// The previous owner acknowledges its record after it has unsubscribed. The next owner must not receive that record
// again.
func TestNextOwnerContinuesAfterRecordAcknowledgedByPreviousOwner(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := ownerGroup(t, s, 1, "ack=explicit")
		scenario.Request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
		one, two := s.Line(), s.Line()
		scenario.Request(t, one, "SUB jobs workers 1", "+OK")
		subject := strings.Fields(scenario.Expect(t, one, "MSG jobs/0@0 …"))[3]
		scenario.Expect(t, one, "x")
		scenario.Request(t, one, "UNSUB 1", "+OK")
		scenario.Request(t, two, "SUB jobs workers 1", "+OK")
		scenario.Request(t, one, "PUB "+subject+" 4\n+ACK", "+OK")
		scenario.Request(t, l, "SEND jobs y", "+OK jobs/0@1 disk")
		scenario.Expect(t, two, "MSG jobs/0@1 …")
	})
}

func TestSilentOwnerHasNoPartitionsUntilItAnswers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := ownerGroup(t, s, 1, "ack=none")
		scenario.Request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
		silent, other := s.Line(), s.Line()
		scenario.Request(t, silent, `CONNECT {"verbose":true}`, "+OK")
		scenario.Request(t, silent, "SUB jobs workers 1", "+OK")
		scenario.Expect(t, silent, "MSG jobs/0@0 1 1")
		scenario.Expect(t, silent, "x")
		scenario.Expect(t, silent, "PING")
		scenario.Request(t, l, "GROUP INFO jobs:workers", "DATA …")
		_, id, _ := strings.Cut(l.Read(), `"member_list":[{"id":"`)
		id, _, _ = strings.Cut(id, `"`)
		scenario.Request(t, other, "SUB jobs workers 1", "+OK")
		scenario.AwaitJobsInfo(t, s, `"id":"`+id+`","connected":true,"topics":["jobs"],"partitions":0,"address"`, `"partitions":1,"address"`)
		scenario.Request(t, l, "SEND jobs y", "+OK jobs/0@1 disk")
		harness.Eventually(t, "the other member has the partition", func() bool {
			l.Send("GROUP LAG jobs:workers\n")
			l.Read()
			return strings.Contains(l.Read(), `"offset":2`)
		})
		silent.Send("PONG\n")
		scenario.Request(t, other, "UNSUB 1", "MSG jobs/0@1 1 1")
		scenario.Expect(t, other, "y")
		scenario.Expect(t, other, "+OK")
		scenario.Request(t, l, "SEND jobs z", "+OK jobs/0@2 disk")
		scenario.Expect(t, silent, "MSG jobs/0@2 1 1")
	})
}
