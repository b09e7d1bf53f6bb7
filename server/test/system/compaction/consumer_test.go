package compaction

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestConsumerCountsAndRedeliversOnlyRetainedRecords(t *testing.T) {
	t.Parallel()
	s := open(t, harness.Start(t))
	connect := func() jetstream.JetStream {
		nc, err := nats.Connect(s.server.Client, nats.NoReconnect(), nats.Timeout(harness.Patience))
		must(t, err)
		t.Cleanup(nc.Close)
		js, err := jetstream.New(nc)
		must(t, err)
		return js
	}
	s.update(0, 3, "old")
	c, err := connect().CreateConsumer(patient(t), "t", jetstream.ConsumerConfig{Durable: "c", AckWait: time.Hour})
	must(t, err)
	next := func(want string) jetstream.Msg {
		t.Helper()
		m, err := c.Next(jetstream.FetchMaxWait(harness.Patience))
		must(t, err)
		meta, err := m.Metadata()
		must(t, err)
		expect(t, fmt.Sprintf("%d, %d more", meta.Sequence.Stream, meta.NumPending), want)
		return m
	}
	held := next("1, 2 more")
	s.update(0, 2, "new")
	s.update(1, 2, "newest")
	s.compactTo(3)
	must(t, held.Nak())
	must(t, next("3, 2 more").DoubleAck(patient(t)))
	s.server.Kill()
	s.server.Restart()
	c, err = connect().Consumer(patient(t), "t", "c")
	must(t, err)
	expect(t, fmt.Sprintf("%d wait", c.CachedInfo().NumPending), "2 wait")
	next("4, 1 more")
}
