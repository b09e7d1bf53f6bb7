package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

var republishing = jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, RePublish: &jetstream.RePublish{Destination: "again.>"}}

func subscribeAgain(t *testing.T, b *testcluster.Broker) *nats.Subscription {
	sub, err := scenario.DialNATS(t, b).SubscribeSync("again.>")
	scenario.Must(t, err)
	<-time.After(time.Second) // the other brokers learn of it
	return sub
}

// wantRepublished compares the messages until a pause, each as SUBJECT:SEQUENCE<LAST.
func wantRepublished(t *testing.T, sub *nats.Subscription, want string) {
	t.Helper()
	var got []string
	for {
		m, err := sub.NextMsg(3 * time.Second)
		if err != nil {
			break
		}
		got = append(got, strings.TrimPrefix(m.Subject, "again.")+":"+m.Header.Get("Nats-Sequence")+"<"+m.Header.Get("Nats-Last-Sequence"))
	}
	if strings.Join(got, " ") != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOnlyNewMessagesAreRepublishedAfterFailoverAndRestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		var subs []*nats.Subscription
		for _, b := range c.Brokers {
			subs = append(subs, subscribeAgain(t, b))
		}
		js, _ := scenario.CreateStream(t, c.Brokers[0], republishing)
		scenario.Publish(t, js, "s.a", "1", "2")
		for _, sub := range subs {
			wantRepublished(t, sub, "s.a:1<0 s.a:2<1")
		}
		leader := c.Broker(c.WaitInSync("S")[0].Leader)
		other := c.Others(leader)[0]
		sub := subscribeAgain(t, other)
		leader.Kill()
		scenario.AwaitAnswer(t, other, "SEND s.a 3", "+OK")
		wantRepublished(t, sub, "s.a:3<2")
		leader.Start()
		c.WaitInSync("S")
		wantRepublished(t, sub, "")

		testcluster.PowerLoss(c.Brokers...)
		c.StartAll()
		sub = subscribeAgain(t, other)
		c.WaitInSync("S")
		scenario.AwaitAnswer(t, other, "SEND s.a 4", "+OK")
		wantRepublished(t, sub, "s.a:4<3")
	})
}

func TestKafkaRecordsAreRepublishedWithoutAbortedOnes(t *testing.T) {
	aloneAndInCluster(t, func(t *testing.T, c *testcluster.Cluster) {
		sub := subscribeAgain(t, c.Brokers[0])
		config := republishing
		config.Name = "t"
		scenario.CreateStream(t, c.Brokers[0], config)
		askAny(t, c, kafkaconn.Produce("t", 0, packedBatch(t, withHeaders(""), withHeaders("k", "Nats-Subject", "s.a"))))
		wantRepublished(t, sub, "t:1<0 s.a:2<0")
		w := newStepwise(t, c, "one")
		w.send("aborted").end(false)
		w.send("committed")
		wantRepublished(t, sub, "")
		w.end(true)
		wantRepublished(t, sub, "t:5<1")
	})
}

func TestEveryUpdateOfOneKeyIsRepublished(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.StartServer(t)
		sub := subscribeAgain(t, b)
		config := republishing
		config.MaxMsgsPerSubject = 1
		js, _ := scenario.CreateStream(t, b, config)
		scenario.PublishNumbers(t, js.Conn(), "s.a", 0, 1000)
		var want []string
		for i := range 1000 {
			want = append(want, fmt.Sprintf("s.a:%d<%d", i+1, i))
		}
		wantRepublished(t, sub, strings.Join(want, " "))
	})
}

func TestDestinationAppliesItsOwnRulesToRepublishedMessages(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.StartServer(t)
		config := republishing
		config.AllowMsgSchedules = true
		js, _ := scenario.CreateStream(t, b, config)
		scenario.Publish(t, js, "s.live", "creates no topic")
		<-time.After(time.Second)
		scenario.Ask(t, b, "TOPIC INFO again.s.live", "-ERR UNKNOWN_TOPIC")
		scenario.Ask(t, b, "TOPIC CREATE again.s.topic", "+OK")
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "D", Subjects: []string{"again.s.a"}})
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "E", Subjects: []string{"again.s.later", "again.s.due"}, AllowMsgSchedules: true})
		sub := subscribeAgain(t, b)
		for _, m := range []*nats.Msg{
			{Subject: "s.a", Data: []byte("expects"), Header: nats.Header{"Nats-Expected-Stream": {"S"}, "Nats-Expected-Last-Sequence": {"1"}}},
			{Subject: "s.a", Data: []byte("refused"), Header: nats.Header{"Nats-Rollup": {"sub"}}},
			{Subject: "s.topic", Data: []byte("plain")},
			{Subject: "s.later", Data: []byte("once"), Header: nats.Header{"Nats-Schedule": {dueIn(time.Second)}, "Nats-Schedule-Target": {"s.due"}}},
		} {
			_, err := js.PublishMsg(t.Context(), m)
			scenario.Must(t, err)
			<-time.After(100 * time.Millisecond)
		}
		wantRepublished(t, sub, "s.a:2<0 s.a:3<2 s.topic:4<0 s.later:5<0 s.due:6<0")
		scenario.WantMessages(t, b, "D", "expects")
		scenario.WantMessages(t, b, "E", "once once")
		scenario.AwaitAnswer(t, b, "CLUSTER INFO", "stream S has dropped 1 of the messages to republish")
	})
}

func TestStreamDoesNotStoreWhatItRepublishes(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.StartServer(t)
		js, _ := scenario.CreateStream(t, b, republishing)
		scenario.Ask(t, b, "TOPIC ALTER S subjects=s.*,again.>", "+OK")
		scenario.Publish(t, js, "s.a", "1")
		scenario.AwaitAnswer(t, b, "CLUSTER INFO", "dropped_republishing")
		scenario.WantMessages(t, b, "S", "1")
	})
}
