package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// billing is a cluster with the group billing.
type billing struct {
	*testcluster.Cluster
	coordinator *testcluster.Broker
	at          *testcluster.Broker // to which the members connect
}

func startBilling(t *testing.T, isRelayed bool, config ...string) billing {
	c := billing{Cluster: sim.Start(t, scenario.Options(3, config...))}
	scenario.Ask(t, c.Brokers[0], "TOPIC CREATE orders partitions=2", "+OK")
	scenario.Ask(t, c.Brokers[0], "GROUP CREATE billing", "+OK")
	scenario.AwaitHealth(t, c.Cluster)
	c.coordinator = scenario.Coordinator(t, c.Brokers, "billing")
	c.at = c.coordinator
	if isRelayed {
		c.at = c.Others(c.coordinator)[0]
	}
	return c
}

// atEachBroker runs a test with members at the coordinator, and with members at another broker.
func atEachBroker(t *testing.T, test func(*testing.T, billing), config ...string) {
	for name, isRelayed := range map[string]bool{"at the coordinator": false, "at another broker": true} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) { test(t, startBilling(t, isRelayed, config...)) })
		})
	}
}

// play sends a request, unless it is empty, and compares the next lines.
func play(t *testing.T, l *harness.Line, request string, want ...string) {
	t.Helper()
	if request != "" {
		l.Send(request + "\n")
	}
	for _, one := range want {
		scenario.Expect(t, l, one)
	}
}

func (c billing) send(t *testing.T, addresses ...string) {
	t.Helper()
	for _, to := range addresses {
		scenario.Ask(t, c.at, "SEND "+to+" x", "+OK")
	}
}

// consume returns a member that has both partitions, and has received three records of the first.
func (c billing) consume(t *testing.T, options string) *harness.Line {
	t.Helper()
	c.send(t, "orders/0", "orders/0", "orders/0")
	l := c.at.Line()
	play(t, l, "CONSUME billing orders "+options, "+OK … 0", "ASSIGN billing 1 orders/0@0 orders/1@0")
	expectRecords(t, l, "orders/0", 0, 3)
	return l
}

func expectRecords(t *testing.T, l *harness.Line, partition string, from, to int) {
	t.Helper()
	for offset := from; offset < to; offset++ {
		play(t, l, "", fmt.Sprintf("MSG %s@%d billing 1", partition, offset), "x")
	}
}

func (c billing) expectCommitted(t *testing.T, first, second int) {
	t.Helper()
	want := fmt.Sprintf(`"partition":0,"offset":%d},{"topic":"orders","partition":1,"offset":%d}`, first, second)
	if got := scenario.Query(c.at, "COMMITTED billing orders"); !strings.Contains(got, want) {
		t.Fatalf("got %s, want the offsets %d and %d", got, first, second)
	}
}

func TestConsumePassesUncommittedRecordsToTheNextOwner(t *testing.T) {
	atEachBroker(t, func(t *testing.T, c billing) {
		first := c.consume(t, "member=a")
		c.send(t, "orders/1")
		expectRecords(t, first, "orders/1", 0, 1)
		play(t, first, "COMMIT billing orders/0@0", "+OK")
		second := c.coordinator.Line()
		play(t, second, "CONSUME billing orders member=b", "+OK b 1", "ASSIGN billing 3 orders/0@1")
		expectRecords(t, second, "orders/0", 1, 3)
		play(t, first, "", "REVOKE billing 2 orders/0")
		play(t, first, "COMMIT billing orders/0@2", "-ERR STALE_GENERATION …")
		play(t, first, "COMMIT billing", "+OK")
		c.expectCommitted(t, 1, 1)
		c.send(t, "orders/1")
		expectRecords(t, first, "orders/1", 1, 2) // the partition that stays repeats nothing
		play(t, second, "LEAVE billing", "+OK")
		play(t, first, "", "ASSIGN billing 4 orders/0@1")
		expectRecords(t, first, "orders/0", 1, 3)
		play(t, first, "COMMIT billing\nQUIT", "+OK")
		c.expectCommitted(t, 3, 2)
	})
}

func TestConsumeRefusesMistakesAndChangesNothing(t *testing.T) {
	atEachBroker(t, func(t *testing.T, c billing) {
		l := c.consume(t, "")
		for request, want := range map[string]string{
			"COMMIT billing orders/0@3":                   "-ERR OFFSET_OUT_OF_RANGE …",
			"COMMIT billing orders/0@1 orders/7@0":        "-ERR STALE_GENERATION …",
			"COMMIT billing orders/0@9223372036854775807": "-ERR BAD_ADDRESS …",
			"COMMIT billing 1 orders/0@1":                 "-ERR BAD_ADDRESS …",
			"COMMIT billing orders@latest":                "-ERR BAD_ADDRESS …",
			"COMMIT biling":                               "-ERR STALE_GENERATION '…did you mean COMMIT billing?'",
			"COMMIT":                                      "-ERR TRANSACTION_STATE '…did you mean COMMIT billing?'",
			"CONSUME other orders --from earliest":        "-ERR BAD_ARGS …",
			"CONSUME billing orders":                      "-ERR BAD_ARGS '…send LEAVE first…'",
			"JOIN billing orders":                         "-ERR BAD_ARGS '…send LEAVE first…'",
			"UNSUB billing":                               "-ERR BAD_ARGS '…send LEAVE billing'",
			"CONSUME other orders@earliest":               "-ERR BAD_NAME '…GROUP SEEK…'",
			"CONSUME other orders":                        "-ERR LIMIT_EXCEEDED …",
			"SUB orders 1":                                "-ERR LIMIT_EXCEEDED …",
			"ACCEPT billing 1":                            "+OK",
		} {
			play(t, l, request, want)
		}
		c.expectCommitted(t, 0, 0)
	}, "limits: {subscriptions: 1}")
}

func TestConsumeSharesAGroupWithJoin(t *testing.T) {
	atEachBroker(t, func(t *testing.T, c billing) {
		joined := c.at.Line()
		play(t, joined, "JOIN billing orders member=a", "+OK a 0", "ASSIGN billing 1 orders/0@0 orders/1@0")
		play(t, joined, "CONSUME billing orders", "-ERR BAD_ARGS '…send LEAVE first…'")
		play(t, joined, "COMMIT billing", "-ERR BAD_ARGS 'after JOIN, …'")
		c.send(t, "orders/0", "orders/0")
		l := c.at.Line()
		play(t, l, "CONSUME billing orders member=b", "+OK b 1")
		play(t, joined, "", "REVOKE billing 2 orders/0")
		<-time.After(9 * time.Minute)
		play(t, joined, "COMMIT billing 2 orders/0@1\nACCEPT billing 2", "+OK", "+OK")
		play(t, l, "", "ASSIGN billing 3 orders/0@1")
		expectRecords(t, l, "orders/0", 1, 2)
	})
}

func TestExpelledMemberMayJoinOrLeave(t *testing.T) {
	for request, want := range map[string]string{"JOIN billing orders": "+OK m-…", "CONSUME billing orders": "+OK m-…", "LEAVE billing": "+OK"} {
		t.Run(request, func(t *testing.T) {
			atEachBroker(t, func(t *testing.T, c billing) {
				l := c.at.Line()
				play(t, l, "JOIN billing orders member=a session=2s", "+OK a 0", "ASSIGN …")
				play(t, c.at.Line(), "JOIN billing orders member=b", "+OK b 1")
				play(t, l, "", "REVOKE …", "-ERR ASYNC STALE_GENERATION 'JOIN billing: …within 2s; send JOIN again'")
				play(t, l, request, want)
			})
		})
	}
}

func TestTypedMemberKeepsItsPartitionsOnlyForTheSessionAfterItHasGone(t *testing.T) {
	atEachBroker(t, func(t *testing.T, c billing) {
		play(t, c.consume(t, "member=a"), "QUIT")
		begin := time.Now()
		l := c.at.Line()
		play(t, l, "CONSUME billing orders member=b", "+OK b 1", "ASSIGN billing …", "MSG …")
		for strings.Contains(scenario.Query(c.at, "GROUP INFO billing"), `"id":"a"`) {
			<-time.After(time.Second)
		}
		if took := time.Since(begin); took > 15*time.Second {
			t.Errorf("the member was removed after %v", took)
		}
	})
}

func TestConsumeContinuesAfterTheCoordinatorHasFailed(t *testing.T) {
	for name, fail := range map[string]func(*testcluster.Broker){
		"kill": (*testcluster.Broker).Kill, "pause": (*testcluster.Broker).Pause, "stop": func(b *testcluster.Broker) { b.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := startBilling(t, true)
				l := c.consume(t, "")
				play(t, l, "COMMIT billing orders/0@0", "+OK")
				fail(c.coordinator)
				expectAfterOutages(t, l, "REVOKE billing 1 orders/0 orders/1")
				expectAfterOutages(t, l, "ASSIGN billing … orders/0@1 orders/1@0")
				for _, want := range []string{"MSG orders/0@1 billing 1", "x", "MSG orders/0@2 billing 1", "x"} {
					expectAfterOutages(t, l, want)
				}
				play(t, l, "COMMIT billing", "+OK")
				c.expectCommitted(t, 3, 0)
			})
		})
	}
}

func TestConsumeOfAPersonSurvivesAPauseOfItsBroker(t *testing.T) {
	atEachBroker(t, func(t *testing.T, c billing) {
		l := c.consume(t, "")
		play(t, l, "COMMIT billing", "+OK")
		c.at.Pause()
		<-time.After(time.Minute)
		c.at.Resume()
		expectAfterOutages(t, l, "REVOKE billing …")
		expectAfterOutages(t, l, "ASSIGN billing … orders/0@3 orders/1@0")
		scenario.AwaitHealth(t, c.Cluster)
		c.send(t, "orders/0")
		expectAfterOutages(t, l, "MSG orders/0@3 billing 1")
	})
}

// expectAfterOutages compares the next line that does not report a temporary outage.
func expectAfterOutages(t *testing.T, l *harness.Line, want string) {
	t.Helper()
	got := l.Read()
	for strings.HasPrefix(got, "-ERR ASYNC STORAGE_UNAVAILABLE") {
		got = l.Read()
	}
	if !harness.Matches(want, got) {
		t.Fatalf("got %q, want %q", got, want)
	}
}

func TestConsumeOfASilentProgramEnds(t *testing.T) {
	atEachBroker(t, func(t *testing.T, c billing) {
		l := c.at.Line()
		play(t, l, "CONNECT {}\nCONSUME billing orders session=4s", "+OK")
		expectAfterPings(t, l, "+OK m-… 0")
		expectAfterPings(t, l, "ASSIGN …")
		for range 10 { // any input is a sign of life, because the PING may wait behind records
			<-time.After(3700 * time.Millisecond)
			l.Send("PING\n")
			expectAfterPings(t, l, "PONG")
		}
		expectAfterPings(t, l, "-ERR ASYNC STALE_GENERATION 'CONSUME billing: …silent…; send CONSUME again'")
		c.send(t, "orders/0")
		play(t, l, "CONSUME billing orders", "+OK m-…")
	})
}

func TestConsumeEndsWithItsGroupOrItsID(t *testing.T) {
	for _, request := range []string{"GROUP DELETE billing force=true", "JOIN billing orders member=a"} {
		t.Run(request, func(t *testing.T) {
			atEachBroker(t, func(t *testing.T, c billing) {
				l := c.consume(t, "member=a")
				play(t, c.at.Line(), request, "+OK …")
				play(t, l, "", "-ERR ASYNC STALE_GENERATION 'CONSUME billing: …; send CONSUME again'")
				c.send(t, "orders/0")
				<-time.After(time.Minute)
				play(t, l, "PING", "PONG")
			})
		})
	}
}

func TestCommitOfAnEarlierDeliveryDoesNotUndoASeek(t *testing.T) {
	atEachBroker(t, func(t *testing.T, c billing) {
		l := c.consume(t, "")
		play(t, l, "COMMIT billing orders/0@0", "+OK")
		scenario.Ask(t, c.at, "GROUP SEEK billing orders/0@earliest force=true", "DATA")
		play(t, l, "", "ASSIGN billing 2 orders/0@0")
		expectRecords(t, l, "orders/0", 0, 3)
		play(t, l, "COMMIT billing orders/0@2", "-ERR STALE_GENERATION …")
		c.expectCommitted(t, 0, 0)
		play(t, l, "COMMIT billing orders/0@0", "+OK")
		c.expectCommitted(t, 1, 0)
	})
}

func TestConsumeFollowsTopics(t *testing.T) {
	atEachBroker(t, func(t *testing.T, c billing) {
		l := c.at.Line()
		play(t, l, "CONSUME billing shop.*", "+OK …", "-ERR ASYNC UNKNOWN_TOPIC 'CONSUME billing: no topic matches shop.* yet; …'")
		c.send(t, "shop.a")
		play(t, l, "", "ASSIGN billing … shop.a/0@0")
		expectRecords(t, l, "shop.a/0", 0, 1)
		scenario.Ask(t, c.coordinator, "TOPIC ALTER shop.a partitions=2 accept_reorder=true", "+OK")
		play(t, l, "", "ASSIGN billing … shop.a/1@0")
		c.send(t, "shop.a/1")
		expectRecords(t, l, "shop.a/1", 0, 1)
		play(t, l, "COMMIT billing", "+OK")
		scenario.Ask(t, c.at, "TOPIC DELETE shop.a", "+OK")
		play(t, l, "", "-ERR ASYNC TOPIC_DELETED 'CONSUME billing: …'", "REVOKE billing … shop.a/0 shop.a/1")
		c.send(t, "shop.a")
		play(t, l, "", "ASSIGN billing … shop.a/0@0")
		expectRecords(t, l, "shop.a/0", 0, 1)
		play(t, l, "CONSUME orders audit", "+OK …", "-ERR ASYNC UNKNOWN_TOPIC '…topic audit does not exist yet; …CONSUME audit orders'")
		play(t, l, "CONSUME mails order", "+OK …", "-ERR ASYNC UNKNOWN_TOPIC '…send LEAVE mails and CONSUME mails orders'")
	})
}

func TestConsumeCommitsManyPartitionsAndInTransactions(t *testing.T) {
	atEachBroker(t, func(t *testing.T, c billing) {
		l := c.consume(t, "")
		play(t, l, "BEGIN\nCOMMIT billing orders/0@1\nABORT", "+OK", "+OK staged", "+OK")
		c.expectCommitted(t, 0, 0)
		play(t, l, "BEGIN\nCOMMIT billing orders/0@1\nCOMMIT", "+OK", "+OK staged", "+OK")
		c.expectCommitted(t, 2, 0)
		play(t, l, "BEGIN\nCOMMIT billing orders/0@1\nCOMMIT", "+OK", "-ERR OFFSET_OUT_OF_RANGE …", "-ERR TRANSACTION_ABORTED …")
		c.send(t, "orders/0")
		expectRecords(t, l, "orders/0", 3, 4)
		play(t, l, "BEGIN\nCOMMIT billing orders/0@2\nSEND no/such/ x\nABORT", "+OK", "+OK staged", "-ERR BAD_ADDRESS …", "+OK")
		play(t, l, "BEGIN\nCOMMIT billing orders/0@3\nABORT", "+OK", "-ERR STALE_GENERATION '…follows offset 2, whose transaction has failed; …'", "+OK")
		play(t, l, "BEGIN\nCOMMIT billing orders/0@2\nCOMMIT", "+OK", "+OK staged", "+OK")
		play(t, l, "BEGIN\nCOMMIT billing\nCOMMIT", "+OK", "+OK staged", "+OK")
		c.expectCommitted(t, 4, 0)
		play(t, l, "LEAVE billing", "+OK")

		const partitions = 20
		long := strings.Repeat("t", 200)
		scenario.Ask(t, c.at, fmt.Sprintf("TOPIC CREATE %s partitions=%d", long, partitions), "+OK")
		for id := range partitions {
			c.send(t, fmt.Sprintf("%s/%d", long, id))
		}
		play(t, l, "CONSUME billing "+long, "+OK …")
		for records := 0; records < partitions; {
			if l.Read() == "x" {
				records++
			}
		}
		play(t, l, "COMMIT billing", "+OK")
		if got := scenario.Query(c.at, "COMMITTED billing "+long); strings.Count(got, `"offset":1`) != partitions {
			t.Error(got)
		}
	}, "limits: {control_line: 1KiB}")
}
