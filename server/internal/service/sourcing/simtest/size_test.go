package simtest

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestHeadersOfTheServerDoNotCountAgainstTheSizeLimit(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.Start(t, testcluster.Options{}).Brokers[0]
		const limit = 100
		const limited = `"max_msg_size":100,`
		create(t, s, "A", limited+`"subjects":["a.>"],"allow_msg_schedules":true`)
		create(t, s, "B", limited+`"sources":[{"name":"A","filter_subject":"a.x"}]`)
		create(t, s, "C", limited+`"sources":[{"name":"B"}],"republish":{"src":"a.*","dest":"d.$1"}`)
		create(t, s, "D", limited+`"subjects":["d.*"],"republish":{"src":"d.*","dest":"e.$1"}`)
		create(t, s, "E", limited+`"subjects":["e.*"],"max_msgs":9,"discard":"new"`)
		create(t, s, "F", limited+`"sources":[{"name":"E"}]`)
		nc := scenario.DialNATS(t, s)
		publish := func(subject string, header nats.Header, size int, want string) {
			t.Helper()
			for name, values := range header {
				size -= len(name) + len(values[0])
			}
			reply, err := nc.RequestMsg(&nats.Msg{Subject: subject, Header: header, Data: make([]byte, size)}, time.Minute)
			scenario.Must(t, err)
			if !strings.Contains(string(reply.Data), want) {
				t.Fatalf("with %v: %s lacks %s", header, reply.Data, want)
			}
		}
		publish("a.x", nil, limit, `"seq":1`)
		publish("a.x", nats.Header{"Nats-Stream-Source": {"forged"}}, limit+1, "exceeds")
		publish("a.later", nats.Header{"Nats-Schedule": {"@at 2000-01-01T00:00:00Z"}, "Nats-Schedule-Target": {"a.x"}}, limit, `"seq":2`)
		scenario.AwaitStream(t, s, "F", `"messages":2,`)
	})
}
