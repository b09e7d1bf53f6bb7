package simtest

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// A client with echo=false publishes to a topic that it reads, while a second client publishes to the same partitions
// through the other broker.
func TestEchoIsOffForPartitionsOfOtherBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(2)).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE news partitions=2", "+OK news")
		me, other := brokers[0].Line(), brokers[1].Line()
		for _, line := range []string{`CONNECT {"echo":false}`, "SUB news 1"} {
			if got := me.Ask(line); got != "+OK" {
				t.Fatalf("%s: %s", line, got)
			}
		}
		const records = 300
		var task sync.WaitGroup
		defer task.Wait()
		task.Go(func() {
			for i := range records {
				other.Send(fmt.Sprintf("SEND news/%d other %d\n", i%2, i))
			}
		})
		for i := range records {
			switch i % 6 { // both partitions get each kind of publish
			case 0, 1:
				me.Send(fmt.Sprintf("SEND news/%d mine\n", i%2))
			case 2, 3:
				me.Send(fmt.Sprintf("PUB news/%d 4\r\nmine\r\n", i%2))
			default: // a record with an id is checked by the leader, and has an answer of its own
				id := fmt.Sprintf("NATS/1.0\r\nNats-Msg-Id: %d\r\n\r\n", i)
				me.Send(fmt.Sprintf("HPUB news/%d %d %d\r\n%smine\r\n", i%2, len(id), len(id)+4, id))
			}
		}
		var got [2][]string
		for acked := 0; acked < records || len(got[0])+len(got[1]) < records; {
			head := me.Read()
			switch {
			case strings.HasPrefix(head, "+OK news/"):
				acked++
			case strings.HasPrefix(head, "MSG news/0"):
				got[0] = append(got[0], me.Read())
			case strings.HasPrefix(head, "MSG news/1"):
				got[1] = append(got[1], me.Read())
			default:
				t.Fatalf("got %q after %d answers and %d records", head, acked, len(got[0])+len(got[1]))
			}
		}
		for id, values := range got {
			var want []string
			for i := id; i < records; i += 2 {
				want = append(want, fmt.Sprintf("other %d", i))
			}
			if !slices.Equal(values, want) {
				t.Errorf("from partition %d: %q", id, values)
			}
		}
	})
}

func TestNoEchoOfNATSLibraryHoldsAcrossBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		brokers := sim.Start(t, scenario.Options(2)).Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE news partitions=2", "+OK news")
		me, other := scenario.DialNATS(t, brokers[0], nats.NoEcho()), scenario.DialNATS(t, brokers[1])
		got := make(chan string, 1000)
		if _, err := me.Subscribe("news", func(m *nats.Msg) { got <- string(m.Data) }); err != nil {
			t.Fatal(err)
		}
		if err := me.Flush(); err != nil {
			t.Fatal(err)
		}
		const records = 100
		for range records {
			for nc, text := range map[*nats.Conn]string{me: "mine", other: "other"} {
				if err := nc.Publish("news", []byte(text)); err != nil {
					t.Fatal(err)
				}
			}
		}
		for _, nc := range []*nats.Conn{me, other} {
			if err := nc.Flush(); err != nil {
				t.Fatal(err)
			}
		}
		for range records {
			if text := <-got; text != "other" {
				t.Fatalf("got %q", text)
			}
		}
		scenario.Ask(t, brokers[0], "SEND news last", "+OK")
		harness.Eventually(t, "the last record arrives", func() bool {
			text := <-got
			if text != "last" {
				t.Errorf("got %q", text)
			}
			return true
		})
	})
}
