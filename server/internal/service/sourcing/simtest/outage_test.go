package simtest

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestStreamInfoDescribesTheFollowers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		for _, name := range []string{"A", "B", "C"} { // their leaders and coordinators differ
			_, stream := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: name, Replicas: 3})
			send(t, c.Brokers[0], name, "1")
			<-time.After(time.Minute)
			info, err := stream.Info(t.Context())
			scenario.Must(t, err)
			if len(info.Cluster.Replicas) != 2 {
				t.Fatalf("%s has %+v", name, info.Cluster)
			}
			for _, r := range info.Cluster.Replicas {
				if !r.Current || r.Offline || r.Lag != 0 || r.Active <= 0 || r.Active > 2*time.Second {
					t.Errorf("the idle stream %s has %+v", name, r)
				}
			}
		}
		leader := c.Broker(c.WaitInSync("A")[0].Leader)
		follower := c.Others(leader)[0]
		follower.Kill()
		<-time.After(time.Minute)
		send(t, leader, "A", "2 3")
		scenario.AwaitStream(t, leader, "A", fmt.Sprintf(`"trunkline-%d","current":false,"offline":true`, follower.ID), `"lag":2}`)
	})
}

func TestDirectGetWithoutCoordinatorReceivesAStatus(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		create(t, c.Brokers[0], "A", `"allow_direct":true`)
		survivor := c.Add() // it has no replicas
		nc := scenario.DialNATS(t, survivor)
		for _, b := range c.Others(survivor) {
			b.Kill()
		}
		<-time.After(time.Minute)
		if reply, err := nc.Request("$JS.API.DIRECT.GET.A.A", nil, time.Minute); !errors.Is(err, nats.ErrNoResponders) {
			t.Errorf("got %+v and %v", reply, err)
		}
	})
}
