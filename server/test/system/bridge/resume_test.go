package bridge

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// wantNumbers checks that a topic begins with the numbers [from, to).
func (h *house) wantNumbers(c *trunkline.Client, topic string, from, to int) {
	h.t.Helper()
	for i, r := range h.read(c, topic, to-from) {
		if string(r.Value) != fmt.Sprint(from+i) {
			h.t.Fatalf("record %d is %q, want %d", i, r.Value, from+i)
		}
	}
}

func TestImportKeepsToTheLimitsOfJetStream(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, server, keys string
		consumer           jetstream.ConsumerConfig
	}{
		{name: "batch of the server", server: "jetstream {limits {max_request_batch: 10}}"},
		{name: "pending acknowledgements", server: "jetstream {limits {max_ack_pending: 20}}"},
		{name: "domain", server: "jetstream {domain: hub}", keys: "domain: hub\n"},
		{name: "one short request", consumer: jetstream.ConsumerConfig{Durable: "c", MaxWaiting: 1, MaxRequestBatch: 7, MaxRequestExpires: 2 * time.Second}},
		{name: "fewer bytes than a message", consumer: jetstream.ConsumerConfig{Durable: "c", MaxRequestMaxBytes: 10}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			h := prepare(t, c.server, c.keys+"import:\n  - {stream: S, to: t, consumer: c}")
			if s := h.stream("S", "in"); c.consumer.Durable != "" {
				if _, err := s.CreateConsumer(t.Context(), c.consumer); err != nil {
					t.Fatal(err)
				}
			}
			h.publish("in", 0, 300)
			client := h.run()
			h.wantNumbers(client, "t", 0, 300)
			if f := h.flow(client); f.Restarts != 0 {
				t.Errorf("%+v", f)
			}
		})
	}
}

func TestImportStoresOnceAfterLostAcknowledgements(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]jetstream.StreamConfig{
		"mirror":       {Name: "S", Mirror: &jetstream.StreamSource{Name: "ORIGIN"}},
		"one consumer": {Name: "S", Sources: []*jetstream.StreamSource{{Name: "ORIGIN"}}, MaxConsumers: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := prepare(t, denying(`publish: {deny: "$JS.ACK.>"}`), login+"import:\n  - {stream: S, to: t}")
			h.stream("ORIGIN", "in")
			h.publish("in", 0, 20)
			s, err := h.js.CreateStream(t.Context(), config)
			if err != nil {
				t.Fatal(err)
			}
			fetchAll := func() bool { info, err := s.Info(t.Context()); return err == nil && info.State.Msgs == 20 }
			harness.Eventually(t, "the stream has all messages", fetchAll)
			c := h.run()
			harness.Eventually(t, "the import has resumed", func() bool { return h.flow(c).Restarts > 1 })
			h.nats.Configure(denying(""))
			harness.Eventually(t, "NATS is back", fetchAll)
			h.publish("in", 20, 21)
			h.wantNumbers(c, "t", 0, 21)
		})
	}
}

// TestImportCopiesSequencesThatAreUsedAgain also checks that start: latest applies only to the first start.
func TestImportCopiesSequencesThatAreUsedAgain(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "import:\n  - {stream: S, to: t, start: latest}")
	s := h.stream("S", "in")
	h.publish("in", -3, 0)
	c := h.run()
	harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
	h.publish("in", 0, 5)
	h.read(c, "t", 5)

	h.trunkline.Term()
	names := s.ConsumerNames(t.Context())
	for name := range names.Name() {
		if err := s.DeleteConsumer(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
	h.publish("in", 5, 8)
	h.trunkline.Restart()
	h.wantNumbers(h.dial(), "t", 0, 8)

	h.trunkline.Term()
	if err := h.js.DeleteStream(t.Context(), "S"); err != nil {
		t.Fatal(err)
	}
	h.stream("S", "in")
	h.publish("in", 8, 20)
	h.trunkline.Restart()
	h.wantNumbers(h.dial(), "t", 0, 20)
}

func TestWaitingExportReportsUnknownLag(t *testing.T) {
	t.Parallel()
	h := start(t, "export:\n  - {topic: t, subject: out}")
	c := h.dial()
	harness.Eventually(t, "the lag is known", func() bool { return h.flow(c).Lag == 0 })
	h.nats.Kill()
	h.waits(c, "")
	if f := h.flow(c); f.Lag != -1 {
		t.Errorf("%+v", f)
	}
}

// The messages in flight have headers that nats.go cannot parse, or that it mistakes for a status message.
func TestResumeCopiesMessagesWithOddHeaders(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, header string
		stream       jetstream.StreamConfig
	}{
		{"unparsable, one by one", "no version", jetstream.StreamConfig{Retention: jetstream.WorkQueuePolicy}},
		{"unparsable, direct get", "no version", jetstream.StreamConfig{MaxConsumers: 1, AllowDirect: true}},
		{"unparsable, in batches", "no version", jetstream.StreamConfig{}},
		{"status, direct get", "NATS/1.0\r\nStatus: 404", jetstream.StreamConfig{MaxConsumers: 1, AllowDirect: true}},
		{"status, in batches", "NATS/1.0\r\nStatus: shipped", jetstream.StreamConfig{}},
		{"heartbeat, in batches", "NATS/1.0\r\nStatus: 100", jetstream.StreamConfig{}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			h := prepare(t, "", "import:\n  - {stream: S, to: t, consumer: c}")
			c.stream.Name, c.stream.Subjects = "S", []string{"in"}
			s, err := h.js.CreateStream(t.Context(), c.stream)
			if err != nil {
				t.Fatal(err)
			}
			consumer, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c", AckWait: time.Hour})
			if err != nil {
				t.Fatal(err)
			}
			raw, err := net.Dial("tcp", strings.TrimPrefix(h.nats.URL, "nats://"))
			if err != nil {
				t.Fatal(err)
			}
			defer raw.Close()
			block := c.header + "\r\n\r\n"
			fmt.Fprintf(raw, "CONNECT {\"headers\":true}\r\nPUB in 1\r\na\r\nHPUB in %d %[1]d\r\n%s\r\nPUB in 1\r\nb\r\n", len(block), block)
			fmt.Fprint(raw, "SUB box 1\r\nPUB $JS.API.CONSUMER.MSG.NEXT.S.c box 1\r\n3\r\n")
			harness.Eventually(t, "the messages are in flight", func() bool {
				info, err := consumer.Info(t.Context())
				return err == nil && info.NumAckPending == 3
			})
			h.publish("in", 0, 1)
			for i, r := range h.read(h.run(), "t", 4) {
				if want := []string{"a", "", "b", "0"}[i]; string(r.Value) != want {
					t.Errorf("record %d is %q, want %q", i, r.Value, want)
				}
			}
		})
	}
}
