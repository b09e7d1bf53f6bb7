package simtest

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// connectionCounts has the numbers that /varz and the connections in /connz share.
type connectionCounts struct {
	Subscriptions int64
	In            int64 `json:"in_msgs"`
	Out           int64 `json:"out_msgs"`
	OutBytes      int64 `json:"out_bytes"`
}

func TestVarzMatchesTheSumOfConnz(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		options := scenario.Options(1)
		options.Alone = true
		b := sim.Start(t, options).Brokers[0]
		publisher, subscriber := scenario.DialNATS(t, b), scenario.DialNATS(t, b)
		sub, err := subscriber.SubscribeSync("_INBOX.a")
		scenario.Must(t, err)
		publish := func() error { return publisher.Publish("_INBOX.a", []byte("value")) }
		for i, step := range []func() error{subscriber.Flush, publish, func() error { return sub.AutoUnsubscribe(2) }, publish, publish} {
			scenario.Must(t, step())
			<-time.After(time.Second)
			var want connectionCounts
			for _, c := range getJSON[struct{ Connections []connectionCounts }](t, b, "/connz").Connections {
				want = connectionCounts{want.Subscriptions + c.Subscriptions, want.In + c.In, want.Out + c.Out, want.OutBytes + c.OutBytes}
			}
			if got := getJSON[connectionCounts](t, b, "/varz"); got != want {
				t.Errorf("step %d: /varz has %+v, want %+v", i, got, want)
			}
		}
		publisher.Close()
		subscriber.Close()
		<-time.After(time.Second)
		if got, want := getJSON[connectionCounts](t, b, "/varz"), (connectionCounts{In: 3, Out: 2, OutBytes: 10}); got != want {
			t.Errorf("without connections, /varz has %+v, want %+v", got, want)
		}
	})
}
