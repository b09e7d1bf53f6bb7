package simtest

import (
	"testing"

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
