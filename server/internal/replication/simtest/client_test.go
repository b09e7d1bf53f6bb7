package simtest

import (
	"context"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

// The intervals for PING and for the metadata refresh are an hour, so the client must detect the failover without them.
func TestClientLeavesItsOwnBrokerForTheNextLeader(t *testing.T) {
	for name, fail := range map[string]func(*trouble.Cluster){
		"silent":   func(c *trouble.Cluster) { c.Leader.Pause() },
		"isolated": func(c *trouble.Cluster) { c.Isolate(c.Leader) },
	} {
		runCase(t, name, func(t *testing.T) {
			c := startTrouble(t, testcluster.Options{})
			ctx, cancel := context.WithTimeout(t.Context(), harness.Patience/2)
			defer cancel()
			client, err := trunkline.Dial(ctx, c.Leader.Address, trunkline.WithDialer(c.DialContext),
				trunkline.WithPingInterval(time.Hour), trunkline.WithMetadataAge(time.Hour))
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = client.Close() }()
			producer, err := client.NewProducer()
			if err != nil {
				t.Fatal(err)
			}
			consumer, err := client.NewConsumer(ctx, []string{"t"})
			if err != nil {
				t.Fatal(err)
			}
			roundTrip := func(value string, meanwhile func()) {
				if err := producer.Produce(ctx, "t", &trunkline.Message{Value: []byte(value)}, nil); err != nil {
					t.Fatal(err)
				}
				meanwhile()
				begin := time.Now()
				if err := producer.Flush(ctx); err != nil {
					t.Fatalf("produce %s: %v", value, err)
				}
				written := time.Since(begin)
				if got, err := consumer.Poll(ctx, 10); err != nil || len(got) != 1 || string(got[0].Value) != value {
					t.Fatalf("consume %s: %v, %v", value, got, err)
				}
				t.Logf("%s was written after %v and read after %v", value, written, time.Since(begin))
			}
			roundTrip("a", func() {})
			fail(c)
			roundTrip("b", func() {
				c.Follower.WaitFor("t", "another broker leads", func(p testcluster.Partition) bool { return p.Leader > 0 && p.Leader != c.Leader.ID })
			})
			roundTrip("c", func() {})
		})
	}
}
