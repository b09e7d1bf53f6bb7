package cluster

import (
	"context"
	"syscall"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestClientFindsNextLeaderWhileItsOwnBrokerIsSilent(t *testing.T) {
	cluster := testcluster.Start(t, scenario.Options(3))
	cluster.CreateTopic("t", "replicas=3")
	silent := cluster.Broker(cluster.WaitInSync("t")[0].Leader)
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	c, err := trunkline.Dial(ctx, silent.Address, trunkline.WithPingInterval(time.Hour), trunkline.WithMetadataAge(time.Second))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	p, err := c.NewProducer()
	if err != nil {
		t.Fatal(err)
	}
	consumer, err := c.NewConsumer(ctx, []string{"t@earliest"})
	if err != nil {
		t.Fatal(err)
	}
	roundTrip := func(value string) {
		t.Helper()
		if _, err := p.ProduceSync(ctx, "t", &trunkline.Message{Value: []byte(value)}); err != nil {
			t.Fatal(err)
		}
		for r, err := range consumer.Records(ctx) {
			if err != nil || string(r.Value) != value {
				t.Fatalf("want %s, got %v, %v", value, r, err)
			}
			return
		}
		t.Fatalf("%s was not read", value)
	}
	roundTrip("a")
	if err := testenv.Signal(silent.Server.PID(), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer silent.Kill()
	roundTrip("b")
}
