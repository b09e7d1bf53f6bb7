package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// Each broker leads enough partitions for a session.
func TestWideGoConsumerGetsEachRecordOnce(t *testing.T) {
	const partitions = 102
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(3))
		c.CreateTopic("t", fmt.Sprint("replicas=3 partitions=", partitions))
		c.WaitInSync("t")
		home := c.Brokers[0]
		client, err := trunkline.Dial(t.Context(), home.Address, trunkline.WithDialer(c.DialContext))
		scenario.Must(t, err)
		defer func() { _ = client.Close() }()
		consumer, err := client.NewConsumer(t.Context(), []string{"t@earliest"})
		scenario.Must(t, err)
		send := func(id int, value string) {
			testcluster.Await(t, "the record is stored", func() error {
				if a := home.Ask(fmt.Sprintf("SEND t/%d %s", id, value)); a.Outcome != testcluster.Acked {
					return fmt.Errorf("%s", a.Line)
				}
				return nil
			})
		}
		receive := func(want string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			got, err := consumer.Poll(ctx, 10)
			if err != nil || len(got) != 1 || string(got[0].Value) != want {
				t.Fatalf("got %v, %v, want %s", got, err, want)
			}
		}
		round := func(name string) {
			for id := 0; id < partitions; id += 7 {
				send(id, fmt.Sprint(name, id))
				receive(fmt.Sprint(name, id))
			}
		}
		round("first")
		scenario.Must(t, consumer.Pause("t/1"))
		send(1, "paused")
		round("second")
		scenario.Must(t, consumer.Resume("t/1"))
		receive("paused")
		c.Brokers[1].Kill()
		home.WaitFor("t", "the others lead", func(p testcluster.Partition) bool { return p.Leader == 1 || p.Leader == 3 })
		round("third")
	})
}
