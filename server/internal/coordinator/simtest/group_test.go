package simtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestMembersOfAGroupJoinAtAnyBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[2], "TOPIC CREATE orders partitions=6", "+OK orders")
		scenario.Ask(t, brokers[0], "GROUP CREATE billing", "+OK billing") // its broker runs the groups
		members := make([]*harness.Line, 3)
		for i, b := range brokers {
			members[i] = b.Line()
			if got := members[i].Ask("JOIN billing orders"); !strings.HasPrefix(got, "+OK m-") {
				t.Fatalf("at broker %d: %s", i+1, got)
			}
		}
		for i, m := range members {
			for count := 0; count != 2; { // until each member has two of the six
				fields := strings.Fields(m.Read())
				switch fields[0] {
				case "ASSIGN":
					count += len(fields) - 3
				case "REVOKE":
					count -= len(fields) - 3
					m.Send("ACCEPT billing " + fields[2] + "\n")
				case "+OK", "PING":
				default:
					t.Fatalf("member %d gets %q", i, fields)
				}
			}
		}
		list := brokers[1].Line()
		list.Send("GROUP INFO billing\n")
		list.Read()
		if got := list.Read(); strings.Count(got, `"id":"m-`) != 3 {
			t.Errorf("GROUP INFO at another broker: %s", got)
		}
	})
}

func TestQueueSubscriptionsShareATopicAcrossBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[1], "TOPIC CREATE orders partitions=3", "+OK orders")
		got := make(chan string, 100)
		for _, b := range brokers {
			c := b.Line()
			if answer := c.Ask("SUB orders workers 7"); answer != "+OK" {
				t.Fatal(answer)
			}
			go func() {
				for {
					head, err := c.TryRead()
					if err != nil {
						return
					}
					if strings.HasPrefix(head, "MSG orders/") {
						got <- c.Read()
					}
				}
			}()
		}
		const records = 60
		for i := range records {
			scenario.Ask(t, brokers[i%3], fmt.Sprintf("SEND orders/%d %d", i%3, i), "+OK")
		}
		seen := map[string]bool{}
		for range records {
			value := <-got
			if seen[value] {
				t.Errorf("%s was delivered twice", value)
			}
			seen[value] = true
		}
	})
}

func TestGroupReadsPartitionsOfOtherBrokersSoon(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[0], "GROUP CREATE billing", "+OK billing") // its broker runs the groups
		scenario.Ask(t, brokers[2], "TOPIC CREATE orders partitions=100", "+OK orders")
		member := brokers[0].Line()
		if got := member.Ask("JOIN billing orders"); !strings.HasPrefix(got, "+OK m-") {
			t.Fatal(got)
		}
		harness.Eventually(t, "the member has all partitions", func() bool { // slow leaders add theirs later
			got := member.Read()
			if got == "PING" {
				member.Send("PONG\n")
			}
			return len(strings.Fields(got)) == 3+100
		})
		for i := range 3 {
			scenario.Ask(t, brokers[1], fmt.Sprintf("SEND orders/%d x", i), "+OK")
			for at, b := range brokers {
				c := b.Line()
				c.Send("GROUP LAG billing\n")
				c.Read()
				if got, want := c.Read(), fmt.Sprintf(`"lag":%d,`, i+1); !strings.Contains(got, want) {
					t.Errorf("broker %d: %.80s, want %s", at+1, got, want)
				}
			}
		}
	})
}

func TestCommitsAtAnotherBrokerThanTheRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, brokers[0], "GROUP CREATE billing start=latest", "+OK billing") // its broker runs the groups
		scenario.Ask(t, brokers[1], "TOPIC CREATE orders partitions=3", "+OK orders")
		scenario.Read(t, brokers[0], "orders", 1) // it has asked for the extents
		for id := range 3 {
			scenario.Ask(t, brokers[id], fmt.Sprintf("SEND orders/%d old", id), "+OK")
		}
		member := brokers[0].Line()
		if got := member.Ask("JOIN billing orders"); !strings.HasPrefix(got, "+OK m-") {
			t.Fatal(got)
		}
		if got, want := member.Read(), "ASSIGN billing 1 orders/0@1 orders/1@1 orders/2@1"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		for id := range 3 {
			scenario.Ask(t, brokers[id], fmt.Sprintf("SEND orders/%d new", id), "+OK")
		}
		if got := member.Ask("COMMIT billing 1 orders/0@2 orders/1@2 orders/2@2"); got != "+OK" {
			t.Error(got)
		}
		if got := member.Ask("COMMIT billing 1 orders/0@2 orders/1@9"); !strings.HasPrefix(got, "-ERR OFFSET_OUT_OF_RANGE") {
			t.Error(got)
		}
	})
}

func TestPositionsStayWhenTheBrokerOfTheGroupsRestarts(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(2)).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE other", "+OK other")
		scenario.Ask(t, brokers[0], "GROUP CREATE billing", "+OK billing") // its broker runs the groups
		scenario.Ask(t, brokers[0], "TOPIC CREATE orders sync=interval:1s", "+OK orders")
		if scenario.LeadersOf(t, brokers[0], "orders")[0] != 2 {
			t.Fatal("broker 2 does not lead the topic")
		}
		sub, member := brokers[0].Line(), brokers[0].Line()
		if got := sub.Ask("SUB orders workers 1"); got != "+OK" {
			t.Fatal(got)
		}
		for i := range 5 {
			scenario.Ask(t, brokers[1], fmt.Sprintf("SEND orders %d", i), "+OK")
			sub.Read()
			sub.Read()
		}
		if got := member.Ask("JOIN billing orders"); !strings.HasPrefix(got, "+OK m-") {
			t.Fatal(got)
		}
		generation := strings.Fields(member.Read())[2]
		if got := member.Ask("COMMIT billing " + generation + " orders/0@5"); got != "+OK" {
			t.Fatal(got)
		}
		sub.Send("QUIT\n")
		member.Send("QUIT\n")
		harness.Eventually(t, "the position of the queue group is stored", func() bool {
			c := brokers[0].Line()
			c.Send("GROUP LAG orders:workers\n")
			c.Read()
			return strings.Contains(c.Read(), `"lag":0,`)
		})
		if code := brokers[0].Stop(); code != 0 {
			t.Fatal(code)
		}
		brokers[0].Start()
		scenario.AwaitConnected(t, brokers...)
		member = brokers[1].Line()
		if got := member.Ask("JOIN billing orders"); !strings.HasPrefix(got, "+OK m-") {
			t.Fatal(got)
		}
		if got := member.Read(); !strings.HasSuffix(got, " orders/0@5") {
			t.Errorf("the group continues at %q", got)
		}
		sub = brokers[0].Line()
		if got := sub.Ask("SUB orders workers 1"); got != "+OK" {
			t.Fatal(got)
		}
		scenario.Ask(t, brokers[1], "SEND orders new", "+OK")
		if got := sub.Read(); !strings.HasPrefix(got, "MSG orders/0@5 ") {
			t.Errorf("the queue group continues with %q", got)
		}
	})
}

func TestRelayedRecordsFollowTheAnswerToSub(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(2)).Brokers
		scenario.Ask(t, brokers[0], "SEND orders waiting", "+OK")
		for i := range 50 {
			scenario.Ask(t, brokers[0], fmt.Sprintf("GROUP CREATE orders:q%d share=records ack=none", i), "+OK") // its broker runs the groups
			scenario.Ask(t, brokers[1], fmt.Sprintf("SUB orders q%d 1", i), "+OK")
		}
	})
}
