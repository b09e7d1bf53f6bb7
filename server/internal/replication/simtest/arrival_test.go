package simtest

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// publishDated publishes a message with a timestamp and the id "a", and reports whether it is a duplicate.
func publishDated(t *testing.T, b *testcluster.Broker, topic string, at time.Time) bool {
	t.Helper()
	js, _ := jetstream.New(scenario.DialNATS(t, b)) // only options fail
	var ack *jetstream.PubAck
	testcluster.Await(t, "a publish", func() (err error) {
		m := &nats.Msg{Subject: topic, Header: nats.Header{"Timestamp": {at.UTC().Format(time.RFC3339)}}}
		ack, err = js.PublishMsg(t.Context(), m, jetstream.WithMsgID("a"))
		return err
	})
	return ack.Duplicate
}

func TestIDWithAnOldTimestampLastsForItsWindow(t *testing.T) {
	for _, name := range []string{"alone", "cluster", "trimmed", "caught up"} {
		runCase(t, name, func(t *testing.T) {
			c := sim.Start(t, testcluster.Options{Alone: name == "alone"})
			c.CreateTopic("t", "sync=never")
			b, old := c.Brokers[0], time.Now().AddDate(-10, 0, 0)
			if name == "caught up" {
				b = c.Broker(c.WaitInSync("t")[0].Leader)
				b.Stop()
				publishDated(t, c.Others(b)[0], "t", old)
				b.Start()
				b.WaitFor("t", "the preferred leader", func(p testcluster.Partition) bool { return p.Leader == b.ID })
			} else {
				publishDated(t, b, "t", old)
				if name == "trimmed" {
					wantSuccess(t, b, "TOPIC TRIM t/0@1")
				}
				testcluster.Kill(c.Brokers...)
				c.StartAll()
			}
			within := publishDated(t, b, "t", old)
			<-time.After(2*time.Minute + 2*time.Second)
			after := publishDated(t, b, "t", old)
			if !within || after {
				t.Errorf("duplicate within the window: %t, after it: %t", within, after)
			}
		})
	}
}

func TestFirstLimitTrustsNoTimestamp(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true}).Brokers[0]
		config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, Duplicates: time.Second}
		js, stream := scenario.CreateStream(t, b, config)
		scenario.Publish(t, js, "s", "first")
		batch := testcluster.Batch("late")
		<-time.After(time.Minute)
		wantSuccess(t, b, testcluster.Produce("S/0", batch))
		config.MaxAge = 30 * time.Second
		_, err := js.UpdateStream(t.Context(), config)
		scenario.Must(t, err)
		<-time.After(29 * time.Second)
		_, err = stream.GetMsg(t.Context(), 2)
		scenario.Must(t, err)
		<-time.After(2 * time.Second)
		if n := scenario.StreamState(t, stream).Msgs; n != 0 {
			t.Errorf("%d messages stay", n)
		}
	})
}
