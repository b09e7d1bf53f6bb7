package bridge

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// produce writes records with the numbers [from, to) and two keys.
func produce(t *testing.T, c *trunkline.Client, topic string, from, to int) {
	t.Helper()
	p, err := c.NewProducer()
	if err != nil {
		t.Fatal(err)
	}
	for i := from; i < to; i++ {
		m := &trunkline.Message{
			Key: fmt.Appendf(nil, "k%d", i%2), Value: fmt.Appendf(nil, "%d", i),
			Headers: []trunkline.Header{{Name: "Origin", Value: []byte("test")}},
		}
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
		if string(m.Data()) != fmt.Sprint(i) || m.Subject() != fmt.Sprintf("invoices.k%d", i%2) ||
			m.Headers().Get("Origin") != "test" || m.Headers().Get("Key") != fmt.Sprintf("k%d", i%2) {
			t.Fatalf("message %d is %s %q %v", i, m.Subject(), m.Data(), m.Headers())
		}
	}
	harness.Eventually(t, "all are counted", func() bool { f := h.flow(c); return f.Messages == 5000 && f.Lag == 0 })
}

func TestExportPublishesToCoreSubjects(t *testing.T) {
	t.Parallel()
	h := start(t, `export:
  - {topic: invoices, subject: "invoices.{header.Country}", start: earliest}`)
	sub := h.subscribe("invoices.>")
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
	_, err := h.js.PublishMsg(t.Context(),
		&nats.Msg{Subject: "in", Data: []byte("0"), Header: nats.Header{"A": {"\xff", ""}, "Timestamp": {"noon"}, "Key": {"k"}}})
	scenario.Must(t, err)
	c := h.run()
	r := h.read(c, "t", 1)[0]
	store(t, c, "t", &trunkline.Message{Value: []byte("reply"), Headers: r.Headers},
		&trunkline.Message{Key: []byte("other"), Value: r.Value, Timestamp: r.Timestamp, Headers: r.Headers},
		&trunkline.Message{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp, Headers: append(r.Headers, trunkline.Header{Name: "Retry", Value: []byte("1")})})
	wantStream(t, out, "reply", "0", "0")
}

func TestExportCopiesAnExactCopyOfAnImportedRecord(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", `import: [{stream: IN, to: t.stream}, {subject: "core.*", to: "t.{1}"}]
export: [{topic: "t.*", subject: "out.{topic}", jetstream: true}]`)
	h.stream("IN", "in")
	c := h.run()
	h.command(c, "TOPIC CREATE t.batch timestamps=append", "TOPIC CREATE t.single partitions=3 partitioner=jump")
	harness.Eventually(t, "the bridge has subscribed", func() bool {
		b, err := c.BridgeInfo(t.Context(), "house")
		return err == nil && len(b.Flows) == 3 && b.Flows[1].State == "running"
	})
	for name, subject := range map[string]string{"stream": "in", "batch": "core.batch", "single": "core.single"} {
		out := h.stream(name, "out.t."+name)
		for _, value := range []string{"0", "1", "2"} {
			scenario.Must(t, h.js.Conn().Publish(subject, []byte(value)))
		}
		r := h.read(c, "t."+name, 3)[2]
		store(t, c, r.Topic, &trunkline.Message{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp, Headers: r.Headers})
		wantStream(t, out, "2")
	}
}

func TestExportRepeatsAnEarlierIDOnlyIfAnotherBridgeHasUsedIt(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "import: [{subject: unused, to: t}]")
	out := h.stream("OUT", "out")
	c := h.run()
	store(t, c, "t", keyed("k", "0"), keyed("k", "1"), keyed("k", "2"))
	scenario.Must(t, c.CreateGroup(t.Context(), "g", nil))
	t.Log(h.cli(t, "group seek g t/0@0 --force"))
	info, err := c.TopicInfo(t.Context(), "t")
	scenario.Must(t, err)
	for offset, name := range []string{"house", "garden"} {
		id := fmt.Sprintf("t-%.8s/0@%d", info.ID, offset)
		path := fmt.Sprintf("%s-%.8s/%s", name, c.Info().Trunkline.Cluster, id)
		_, err = h.js.PublishMsg(t.Context(), &nats.Msg{Subject: "out", Data: []byte(name), Header: nats.Header{"Nats-Msg-Id": {id}, "Trunkline-Path": {path}}})
		scenario.Must(t, err)
	}
	h.trunkline.Term()
	h.configure("export: [{topic: t, subject: out, jetstream: true, group: g}]")
	h.trunkline.Restart()
	wantStream(t, out, "house", "garden", "1", "2")
}

func TestExportForwardsTTLIfTheStreamAllowsIt(t *testing.T) {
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

func TestExportCopiesOnlyTheDueMessagesOfSchedules(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "export: [{topic: JOBS, subject: out, jetstream: true}]")
	out := h.stream("OUT", "out")
	h.run()
	h.cli(t, "schedule enable JOBS jobs.mail")
	h.cli(t, "pub jobs.mail tomorrow --after 1d")
	h.cli(t, "pub jobs.mail soon --after 1s")
	wantStream(t, out, "soon")
}
