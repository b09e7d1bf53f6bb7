package simtest

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestTraceOnlyMessageIsNeitherStoredNorDelivered(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, stream := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "jobs", Subjects: []string{"jobs.>"}})
		nc := js.Conn()
		sub, err := nc.SubscribeSync("_INBOX.live")
		scenario.Must(t, err)
		for destination, only := range map[string]string{"a": "true", "b": "ON", "c": "false", "": "true", "trace disabled": "true"} {
			for _, subject := range []string{"jobs.pay", sub.Subject} {
				header := nats.Header{"Nats-Trace-Dest": {destination}, "Nats-Trace-Only": {only}}
				scenario.Must(t, nc.PublishMsg(&nats.Msg{Subject: subject, Header: header}))
			}
		}
		<-time.After(time.Second)
		delivered, _, _ := sub.Pending()
		if stored := scenario.StreamState(t, stream).Msgs; stored != 3 || delivered != 3 {
			t.Errorf("%d messages are stored and %d delivered, want three of each", stored, delivered)
		}
	})
}

func TestStreamAcceptsAllowBatchedAndRefusesSuchBatches(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		nc := scenario.DialNATS(t, sim.StartServer(t))
		sub, err := nc.SubscribeSync("_INBOX.a.>")
		scenario.Must(t, err)
		for _, step := range []struct{ subject, reply, body, want string }{
			{"$JS.API.STREAM.CREATE.S", "_INBOX.a.1", `{"name":"S","subjects":["b"],"allow_batched":true}`, `"allow_batched":true`},
			{"b", "_INBOX.a.id.10.fail.1.0.$FI", "x", "fast batches"},
			{"b", "_INBOX.a.2", "x", `"seq":1`},
		} {
			scenario.Must(t, nc.PublishRequest(step.subject, step.reply, []byte(step.body)))
			m, err := sub.NextMsg(time.Minute)
			scenario.Must(t, err)
			if !strings.Contains(string(m.Data), step.want) {
				t.Errorf("%s lacks %s", m.Data, step.want)
			}
		}
	})
}

func TestWaitingPullGetsAStatusAtShutdown(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, stream := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "C"})
		js.Conn().Close()
		l := s.Line()
		scenario.ExpectOK(t, l, "SUB _INBOX.a 1")
		scenario.ExpectOK(t, l, "PUB $JS.API.CONSUMER.MSG.NEXT.S.C _INBOX.a 1\r\n1")
		<-time.After(time.Second)
		s.Stop()
		scenario.ExpectLines(t, l, "HMSG _INBOX.a …", "NATS/1.0 409 Server Shutdown")
	})
}
