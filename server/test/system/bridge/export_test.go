package bridge

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// produce writes records with the numbers [from, to) and two keys.
func produce(t *testing.T, c *trunkline.Client, topic string, from, to int) {
	t.Helper()
	p, err := c.NewProducer()
	if err != nil {
		t.Fatal(err)
	}
	for i := from; i < to; i++ {
		m := &trunkline.Message{Key: fmt.Appendf(nil, "k%d", i%2), Value: fmt.Appendf(nil, "%d", i), Headers: []trunkline.Header{{Name: "Origin", Value: []byte("test")}}}
		if err := p.Produce(t.Context(), topic, m, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// fetch returns n messages of a stream.
func fetch(t testing.TB, s jetstream.Stream, n int) []jetstream.Msg {
	t.Helper()
	c, err := s.OrderedConsumer(t.Context(), jetstream.OrderedConsumerConfig{})
	if err != nil {
		t.Fatal(err)
	}
	var all []jetstream.Msg
	for len(all) < n {
		batch, err := c.Fetch(n-len(all), jetstream.FetchMaxWait(harness.Patience))
		if err != nil {
			t.Fatal(err)
		}
		before := len(all)
		for m := range batch.Messages() {
			all = append(all, m)
		}
		if len(all) == before {
			t.Fatalf("the stream has %d of %d messages: %v", len(all), n, batch.Error())
		}
	}
	return all
}

func TestExportCopiesTopicToStream(t *testing.T) {
	t.Parallel()
	h := start(t, `export:
  - {topic: invoices, subject: "invoices.{key}", jetstream: true}`)
	s := h.stream("INVOICES", "invoices.*")
	c := h.dial()
	produce(t, c, "invoices", 0, 5000)
	for i, m := range fetch(t, s, 5000) {
		if string(m.Data()) != fmt.Sprint(i) || m.Subject() != fmt.Sprintf("invoices.k%d", i%2) || m.Headers().Get("Origin") != "test" || m.Headers().Get("Key") != fmt.Sprintf("k%d", i%2) {
			t.Fatalf("message %d is %s %q %v", i, m.Subject(), m.Data(), m.Headers())
		}
	}
	harness.Eventually(t, "all are counted", func() bool { f := h.flow(c); return f.Messages == 5000 && f.Lag == 0 })
}

func TestExportPublishesToCoreSubjects(t *testing.T) {
	t.Parallel()
	h := start(t, `export:
  - {topic: invoices, subject: "invoices.{header.Country}", start: earliest}`)
	sub, err := h.nats.Connect().SubscribeSync("invoices.>")
	if err != nil {
		t.Fatal(err)
	}
	c := h.dial()
	produce(t, c, "invoices", 0, 100)
	for i := range 100 {
		m, err := sub.NextMsg(harness.Patience)
		if err != nil {
			t.Fatalf("message %d: %v\n%s", i, err, h.trunkline.Stderr())
		}
		if string(m.Data) != fmt.Sprint(i) || m.Subject != "invoices._" {
			t.Fatalf("message %d is %s %q", i, m.Subject, m.Data)
		}
	}
}

func TestTwoExportsOfARecordReachOneStream(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "export:\n  - {topic: t, subject: out.a, jetstream: true}\n  - {topic: t, subject: out.b, jetstream: true, group: second}")
	stream := h.stream("OUT", "out.>")
	store(t, h.run(), "t", keyed("k", "v"))
	if got := fetch(t, stream, 2); got[0].Subject() == got[1].Subject() {
		t.Errorf("both messages have the subject %s", got[0].Subject())
	}
}

func TestExportCopiesARecordWithTheHeadersOfAnImportedOne(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "import: [{stream: IN, to: t}]\nexport: [{topic: t, subject: out, jetstream: true}]")
	h.stream("IN", "in")
	out := h.stream("OUT", "out")
	h.publish("in", 0, 1)
	c := h.run()
	store(t, c, "t", &trunkline.Message{Value: []byte("reply"), Headers: h.read(c, "t", 1)[0].Headers})
	wantStream(t, out, "reply")
}

func TestExportPassesATTLOnWhereTheStreamAllowsIt(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", `export: [{topic: t, subject: "{key}", jetstream: true}]`)
	c := h.run()
	for _, row := range []struct {
		name      string
		allowed   bool
		ttl, want string
	}{{"allowed", true, "1h", "1h"}, {"disabled", false, "1h", ""}, {"invalid", true, "soon", ""}} {
		s, err := h.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: row.name, AllowMsgTTL: row.allowed})
		if err != nil {
			t.Fatal(err)
		}
		store(t, c, "t", &trunkline.Message{Key: []byte(row.name), Headers: []trunkline.Header{{Name: "Nats-TTL", Value: []byte(row.ttl)}}})
		if got := fetch(t, s, 1)[0].Headers().Get("Nats-TTL"); got != row.want {
			t.Errorf("%s: the header is %q", row.name, got)
		}
	}
}
