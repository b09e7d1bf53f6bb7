package simtest

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestStreamWithoutMaxMsgSizeFollowsTheServersLimit(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Config: "limits: {payload: 4MiB}\ntopics: {defaults: {message.bytes: 3MiB}}"})
		config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}}
		js, _ := scenario.CreateStream(t, c.Brokers[0], config)
		updated, err := js.UpdateStream(t.Context(), config)
		if err != nil || updated.CachedInfo().Config.MaxMsgSize != -1 {
			t.Fatalf("update: %+v, %v", updated, err)
		}
		wantSettings(t, c.Brokers[0], "S", "message.bytes=3145728")
		for size, fits := range map[int]bool{2 << 20: true, 3<<20 + 1: false} {
			if _, err := js.Publish(t.Context(), "s", make([]byte, size)); (err == nil) != fits {
				t.Errorf("%d bytes: %v", size, err)
			}
		}
	})
}

func TestStreamWithNoAckLeavesTheReplyToAService(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		js, stream := scenario.CreateStream(t, sim.StartServer(t), jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, NoAck: true})
		nc := js.Conn()
		if _, err := nc.Subscribe("s.served", func(m *nats.Msg) { _ = m.Respond([]byte("served")) }); err != nil {
			t.Fatal(err)
		}
		if m, err := nc.Request("s.served", nil, time.Second); err != nil || string(m.Data) != "served" {
			t.Errorf("the service's reply: %v, %v", m, err)
		}
		for _, header := range []nats.Header{nil, {"Nats-Expected-Stream": {"other"}}, {"Nats-Expected-Last-Sequence": {"9"}}} {
			if m, err := nc.RequestMsg(&nats.Msg{Subject: "s.other", Header: header}, time.Second); !errors.Is(err, nats.ErrTimeout) {
				t.Errorf("with %v: %v, %v", header, m, err)
			}
		}
		if info, err := stream.Info(t.Context()); err != nil || info.State.Msgs != 2 || !info.Config.NoAck {
			t.Errorf("%+v, %v", info, err)
		}
	})
}
