package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestSilentClientIsPingedAndDisconnected(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.Start(t, testcluster.Options{Alone: true, Config: "limits: {ping_interval: 2s}"}).Brokers[0]
		byHand := s.Line() // sends no CONNECT, so it gets no PING
		for connect, want := range map[string]string{
			`CONNECT {"verbose":false}`:                                        "-ERR ASYNC TIMEOUT '…",
			`CONNECT {"verbose":false,"lang":"go","version":"1","protocol":1}`: "-ERR 'Stale Connection'",
		} {
			alive, silent := s.Line(), s.Line()
			for _, l := range []*harness.Line{alive, silent} {
				scenario.RequestLines(t, l, connect+"\nPING", "PONG")
				if strings.Contains(connect, `"protocol":1`) { // a NATS library gets another INFO after its first PONG
					scenario.ExpectLines(t, l, "INFO {…")
				}
			}
			for range 5 {
				scenario.ExpectLines(t, alive, "PING")
				alive.Send("PONG\n")
			}
			scenario.ExpectLines(t, silent, "PING", "PING", want)
			if got, err := silent.TryRead(); err == nil {
				t.Errorf("it goes on with %q", got)
			}
		}
		scenario.RequestLines(t, byHand, "PING", "PONG")
	})
}

func TestIncompleteKafkaRequestEndsItsConnection(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true, Config: "limits: {write_deadline: 300ms}"})
		dial := func() *kafkaconn.Conn {
			nc, err := c.DialContext(t.Context(), "tcp", c.Brokers[0].Kafka)
			scenario.Must(t, err)
			return kafkaconn.New(t, nc)
		}
		idle := dial()
		conn := dial()
		start := time.Now()
		_, err := conn.Write([]byte("\x05\x00\x00\x00\x00\x00\x00\x09"))
		scenario.Must(t, err)
		conn.AwaitEnd()
		if took := time.Since(start); took < 300*time.Millisecond || took > 400*time.Millisecond {
			t.Errorf("the connection ended after %s, want limits.write_deadline", took)
		}
		<-time.After(time.Second)
		idle.Ask(kafkaconn.Metadata("t", false)) // the deadline does not apply between requests
		if !strings.Contains(scenario.Metrics(t, c.Brokers[0]), "trunkline_kafka_refused_connections_total 1\n") {
			t.Error("the metrics lack the connection")
		}
	})
}

func TestRecordsAreRedeliveredAfterTimeoutOrNak(t *testing.T) {
	for _, row := range []struct{ name, settings, answer string }{
		{"after ack_wait", "ack_wait=2s", ""},
		{"after backoff", "backoff=200ms,24h", ""},
		{"after refusal", "", "-NAK"},
		{"after refusal with delay", "", `-NAK {"delay":200000000}`},
	} {
		t.Run(row.name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				s := sim.StartServer(t)
				l := scenario.CreateJobs(t, s, row.settings)
				scenario.Request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
				scenario.Request(t, l, "SUB jobs workers 1", "+OK")
				first := strings.Fields(scenario.Expect(t, l, "MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.1.… 1"))[3]
				scenario.Expect(t, l, "x")
				if row.answer != "" {
					scenario.Request(t, l, fmt.Sprintf("PUB %s %d\n%s", first, len(row.answer), row.answer), "+OK")
				}
				second := strings.Fields(scenario.Expect(t, l, "MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.2.… 1"))[3]
				scenario.Expect(t, l, "x")
				scenario.Request(t, l, "PUB "+first+" 4\n-NAK", "+OK") // too late: it has no effect
				scenario.Request(t, l, "PUB "+second+" 0\n", "+OK")
				harness.Eventually(t, "the record is done", func() bool {
					l.Send("GROUP INFO jobs:workers\n")
					l.Read()
					return strings.Contains(l.Read(), `"lag":0,`)
				})
				l.Send("GROUP INFO jobs:workers\n")
				l.Read()
				scenario.Expect(t, l, `…"records":{"in_flight":0,"delayed":0,"lost":0,"given_up":0,"stale_acks":1}…`)
			})
		})
	}
}
