package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// The older JetStream API of nats.go uses push consumers by default.
func TestOlderJetStreamAPIReceivesAllMessagesInOrder(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	nc := connectNATS(t, s)
	js, err := nc.JetStream(nats.MaxWait(harness.Patience))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.AddStream(&nats.StreamConfig{Name: "LOGS", Subjects: []string{"logs.>"}}); err != nil {
		t.Fatal(err)
	}
	const n = 500
	for i := range n {
		if _, err := js.PublishAsync("logs.a", fmt.Append(nil, i)); err != nil {
			t.Fatal(err)
		}
	}
	<-js.PublishAsyncComplete()
	for name, options := range map[string][]nats.SubOpt{
		"ephemeral": nil, "ordered": {nats.OrderedConsumer()}, "durable": {nats.Durable("d"), nats.ManualAck()},
		"flow control": {nats.EnableFlowControl(), nats.IdleHeartbeat(time.Second)},
	} {
		t.Run(name, func(t *testing.T) {
			sub, err := js.SubscribeSync("logs.>", options...)
			if err != nil {
				t.Fatal(err)
			}
			for i := range n {
				m, err := sub.NextMsg(harness.Patience)
				if err != nil || string(m.Data) != fmt.Sprint(i) {
					t.Fatalf("message %d: %v, %v", i, m, err)
				}
				if name != "ordered" {
					if err := m.Ack(); err != nil {
						t.Fatal(err)
					}
				}
			}
			if err := sub.Unsubscribe(); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestJetStreamAnswersRequestsAsNATSDoes(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	nc := connectNATS(t, s)
	for _, tt := range []struct{ name, subject, body, want string }{
		{"get from an unknown stream", "DIRECT.GET.NONE", `{"seq":1}`, nats.ErrNoResponders.Error()},
		{"other durable name", "CONSUMER.CREATE.S.a", `{"stream_name":"S","config":{"durable_name":"b"}}`, `"err_code":10017`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m, err := nc.Request("$JS.API."+tt.subject, []byte(tt.body), harness.Patience)
			if got := fmt.Sprint(err); err != nil && got != tt.want || err == nil && !strings.Contains(string(m.Data), tt.want) {
				t.Errorf("got %v, %v; want %s", m, err, tt.want)
			}
		})
	}
}

func TestLimitOfAStreamIsAppliedAfterAFailedTrim(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxMsgs: 1})
	checkpoint := filepath.Join(s.Data, "logs", kafkalog.LogStartCheckpointName)
	if err := errors.Join(os.RemoveAll(checkpoint), os.Mkdir(checkpoint, 0o700)); err != nil {
		t.Fatal(err)
	}
	scenario.Publish(t, js, "s", "a", "b")
	harness.Eventually(t, "the trim is retried", func() bool { return strings.Contains(s.Stderr(), "cannot be applied or stored; will retry") })
	if _, err := made.GetMsg(t.Context(), 1); !errors.Is(err, jetstream.ErrMsgNotFound) {
		t.Errorf("the first message is not hidden: %v", err)
	}
	if err := os.Remove(checkpoint); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the first message is deleted", func() bool { return strings.Contains(s.Dial().Ask("GET S/0@0"), "OFFSET_OUT_OF_RANGE") })
}
