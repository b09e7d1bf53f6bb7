package bridge

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

const deadLetters = "bridge.house.failed"

// denying returns the configuration of a NATS server whose user u lacks some rights. Other clients have all.
func denying(rights string) string {
	return "no_auth_user: admin\nauthorization {users: [{user: admin, password: admin}, {user: u, password: p, permissions: {" + rights + "}}]}"
}

const login = "user: u\npassword: p\n"

// store writes records to partition 0 of a topic, which it creates.
func store(t *testing.T, c *trunkline.Client, topic string, all ...*trunkline.Message) {
	t.Helper()
	_ = c.CreateTopic(t.Context(), topic, trunkline.TopicConfig{}) // it may exist
	p, err := c.NewProducer()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.ProduceAll(t.Context(), topic+"/0", all...); err != nil {
		t.Fatal(err)
	}
}

func keyed(key, value string) *trunkline.Message {
	return &trunkline.Message{Key: []byte(key), Value: []byte(value)}
}

func header(r trunkline.Record, name string) string {
	for _, h := range r.Headers {
		if h.Name == name {
			return string(h.Value)
		}
	}
	return ""
}

// subscribe returns a subscription that the NATS server knows.
func (h *house) subscribe(subject string) *nats.Subscription {
	h.t.Helper()
	nc := h.nats.Connect()
	sub, err := nc.SubscribeSync(subject)
	if err == nil {
		err = nc.Flush()
	}
	if err != nil {
		h.t.Fatal(err)
	}
	return sub
}

func (h *house) next(sub *nats.Subscription) *nats.Msg {
	h.t.Helper()
	m, err := sub.NextMsg(harness.Patience)
	if err != nil {
		h.t.Fatalf("%v\n%s", err, h.trunkline.Stderr())
	}
	return m
}

// wantStream checks all values of a stream.
func wantStream(t *testing.T, s jetstream.Stream, want ...string) {
	t.Helper()
	var got []string
	for _, m := range fetch(t, s, len(want)) {
		got = append(got, string(m.Data()))
	}
	if info, err := s.Info(t.Context()); err != nil || info.State.Msgs != uint64(len(want)) || !slices.Equal(got, want) {
		t.Errorf("the stream begins with %q, want only %q; %+v, %v", got, want, info.State, err)
	}
}

func TestExportGivesUpUnstorableRecords(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		bad   *trunkline.Message
		cause string
	}{
		{"above max_msg_size", keyed("a", strings.Repeat("x", 9000)), "message size exceeds"},
		{"above max_payload", keyed("a", strings.Repeat("x", 1<<20-90)), "max_payload"},
		{"key with a dot", keyed("anna@example.org", "x"), "out.anna@example.org"},
		{"long subject", keyed(strings.Repeat("k", 5000), "x"), "max_control_line"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			h := start(t, "export:\n  - {topic: t, subject: \"out.{key}\", jetstream: true}")
			s, err := h.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OUT", Subjects: []string{"out.*"}, MaxMsgSize: 8000})
			if err != nil {
				t.Fatal(err)
			}
			client := h.dial()
			store(t, client, "t", keyed("a", "0"), c.bad, keyed("a", "2"))
			letter := h.read(client, deadLetters, 1)[0]
			if !strings.Contains(header(letter, "Dead-Letter-Cause"), c.cause) ||
				header(letter, "Dead-Letter-Source") != "t/0@1" || !bytes.Equal(letter.Key, c.bad.Key) {
				t.Errorf("the dead letter has the headers %s", letter.Headers)
			}
			harness.Eventually(t, "all are counted", func() bool {
				f := h.flow(client)
				return f.Messages == 2 && f.GivenUp == 1 && f.State == "running"
			})
			wantStream(t, s, "0", "2")
		})
	}
}

func TestExportRetriesTheRefusedRecordAlone(t *testing.T) {
	t.Parallel()
	h := start(t, "export:\n  - {topic: t, subject: \"out.{key}\", jetstream: true}")
	config := jetstream.StreamConfig{Name: "OUT", Subjects: []string{"out.*"}, MaxMsgsPerSubject: 1, Discard: jetstream.DiscardNew, DiscardNewPerSubject: true}
	s, err := h.js.CreateStream(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	later := h.subscribe("out.b")
	c := h.dial()
	store(t, c, "t", keyed("a", "0"), keyed("a", "1"), keyed("b", "2"))
	h.waits(c, "publish t/0@1 to out.a: stream refuses the message: maximum messages per subject exceeded; "+
		"to skip this record: trunkline group seek bridge-house-t t/0@2 --force")
	config.MaxMsgsPerSubject = 10
	if _, err := h.js.UpdateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "all are counted", func() bool { return h.flow(c).Messages == 3 })
	fetch(t, s, 3)
	if n, _, err := later.Pending(); n > 1 || err != nil {
		t.Errorf("the record after the refused one was published %d times, %v", n, err)
	}
}

func TestExportCountsOnlyTheAnswerOfAStream(t *testing.T) {
	t.Parallel()
	h := start(t, "export:\n  - {topic: t, subject: out, jetstream: true}")
	service := h.subscribe("out")
	c := h.dial()
	store(t, c, "t", keyed("a", "0"))
	if err := h.next(service).Respond([]byte(`{"stream":"yes"}`)); err != nil {
		t.Fatal(err)
	}
	s := h.stream("OUT", "out")
	store(t, c, "t", keyed("a", "1"))
	fetch(t, s, 1)
	h.trunkline.KillPlugin("bridge", "house", syscall.SIGTERM) // quicker than its timeout; it commits what it has counted
	wantStream(t, s, "1", "0")
}

func TestExportWaitsWhileItsPublishesAreDenied(t *testing.T) {
	t.Parallel()
	h := prepare(t, denying(`publish: {deny: "out.no"}`), login+"export:\n  - {topic: t, subject: \"out.{key}\", start: earliest}")
	h.stream("OUT", "out.no")
	c := h.run()
	store(t, c, "t", keyed("yes", "0"), keyed("no", "1"))
	h.waits(c, "publish t/0@1 to out.no: nats: permissions violation")
	if f := h.flow(c); f.Messages != 1 || f.Lag == 0 {
		t.Errorf("%+v", f)
	}
	harness.Eventually(t, "the cluster's problems name the bridge", func() bool {
		info, err := c.ClusterInfo(t.Context())
		return err == nil && len(info.Problems) == 1 && info.Problems[0].Kind == "stalled_bridges"
	})
	h.nats.Configure(denying(""))
	harness.Eventually(t, "the record has arrived", func() bool {
		s, err := h.js.Stream(t.Context(), "OUT")
		return err == nil && s.CachedInfo().State.Msgs == 1
	})
}

func TestExportKeepsHeaderValues(t *testing.T) {
	t.Parallel()
	h := start(t, "export:\n  - {topic: t, subject: out, start: earliest}")
	sub := h.subscribe("out")
	m := keyed("k", "v")
	for name, value := range map[string]string{"trace/id": "1", "Count": "\x00\n\x01\r", "Padded": " x", "Bytes": "\xff", "Plain": "a b"} {
		m.Headers = append(m.Headers, trunkline.Header{Name: name, Value: []byte(value)})
	}
	store(t, h.dial(), "t", m)
	got := h.next(sub).Header
	delete(got, "Nats-Msg-Id")
	delete(got, "Trunkline-Path")
	if want := "map[Bytes-Base64:[/w==] Count-Base64:[AAoBDQ==] Key:[k] Padded-Base64:[IHg=] Plain:[a b]]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestImportGivesUpUnstorableMessages(t *testing.T) {
	t.Parallel()
	for name, source := range map[string]string{"stream": "stream: IN, ", "core": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := start(t, "import:\n  - {"+source+"subject: \"in.*\", to: \"{1}\"}")
			h.stream("IN", "in.*")
			c := h.dial()
			harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
			h.command(c, "TOPIC CREATE t message.bytes=1048575")
			large := bytes.Repeat([]byte("0123456789abcdef"), 1<<16)
			for _, m := range []*nats.Msg{
				{Subject: "in.t", Data: []byte("0"), Header: nats.Header{"Nats-Expected-Stream": {"IN"}, "Timestamp": {"noon"}}},
				{Subject: "in.t", Data: large}, {Subject: "in.__t", Data: []byte("bad topic")}, {Subject: "in.t", Data: []byte("3")},
			} {
				if _, err := h.js.PublishMsg(t.Context(), m); err != nil {
					t.Fatal(err)
				}
			}
			if all := h.read(c, "t", 2); string(all[0].Value) != "0" || string(all[1].Value) != "3" {
				t.Errorf("the topic has %.20q and %.20q", all[0].Value, all[1].Value)
			}
			all := h.read(c, deadLetters, 3)
			if !bytes.Equal(slices.Concat(all[0].Value, all[1].Value), large) || header(all[1], "Dead-Letter-Part") != "2/2" ||
				!strings.Contains(header(all[0], "Dead-Letter-Cause"), "message.bytes") ||
				!strings.Contains(header(all[2], "Dead-Letter-Cause"), "begins with __") {
				t.Errorf("the dead letters have the headers %s, %s and %s", all[0].Headers, all[1].Headers, all[2].Headers)
			}
			harness.Eventually(t, "all are counted", func() bool { f := h.flow(c); return f.Messages == 2 && f.GivenUp == 2 })
			if _, text := get(t, "http://"+h.trunkline.HTTP+"/metrics"); !strings.Contains(text, "trunkline_bridge_given_up_total{") {
				t.Error("the metric is missing")
			}
			if out, _ := harness.NewConsole(t, h.trunkline.Client).Run(t,
				"trunkline doctor --http -"); !strings.Contains(out, "dead letters in "+deadLetters+": 3") {
				t.Errorf("doctor says\n%s", out)
			}
		})
	}
}

func TestHeadersOfAnImportDoNotCountAgainstTheLimits(t *testing.T) {
	t.Parallel()
	for name, source := range map[string]string{"stream": "stream: IN", "core": "subject: in"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := start(t, "import:\n  - {"+source+", to: t}")
			h.stream("IN", "in")
			c := h.dial()
			harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
			sizes := []int{1, 1 << 20, 2}
			for _, size := range sizes {
				if _, err := h.js.Publish(t.Context(), "in", make([]byte, size)); err != nil {
					t.Fatal(err)
				}
			}
			for i, r := range h.read(c, "t", len(sizes)) {
				if len(r.Value) != sizes[i] {
					t.Errorf("record %d has %d bytes, want %d", i, len(r.Value), sizes[i])
				}
			}
		})
	}
}

func TestImportGivesUpAMessageAboveALoweredLimit(t *testing.T) {
	t.Parallel()
	for name, source := range map[string]string{"stream": "stream: IN", "core": "subject: in"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := start(t, "import:\n  - {"+source+", to: t}")
			h.stream("IN", "in")
			c := h.dial()
			harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
			if err := c.AlterTopic(t.Context(), "t", map[string]string{"message.bytes": "1KiB"}); err != nil {
				t.Fatal(err)
			}
			if _, err := h.js.Publish(t.Context(), "in", make([]byte, 2000)); err != nil {
				t.Fatal(err)
			}
			h.publish("in", 0, 3)
			h.wantNumbers(c, "t", 0, 3)
			if letter := h.read(c, deadLetters, 1)[0]; len(letter.Value) != 2000 {
				t.Errorf("the dead letter has %d bytes", len(letter.Value))
			}
		})
	}
}

func TestImportWaitsWhileItsSubscriptionIsDenied(t *testing.T) {
	t.Parallel()
	h := prepare(t, denying(`subscribe: {deny: "in"}`), login+"import:\n  - {subject: in, to: t}")
	c := h.run()
	h.waits(c, "Permissions Violation")
	h.nats.Configure(denying(""))
	harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
	if err := h.nats.Connect().Publish("in", nil); err != nil {
		t.Fatal(err)
	}
	h.read(c, "t", 1)
}

func TestHangingBridgeIsReportedAsDown(t *testing.T) {
	t.Parallel()
	h := start(t, "import:\n  - {subject: in, to: t}")
	c := h.dial()
	harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
	defer h.signalBridge(syscall.SIGCONT)
	harness.Eventually(t, "the metric is 0", func() bool {
		h.signalBridge(syscall.SIGSTOP) // each time, because a hanging process is replaced within seconds
		_, text := get(t, "http://"+h.trunkline.HTTP+"/metrics")
		return strings.Contains(text, `trunkline_bridge_up{bridge="house",direction="import",from="in",to="t"} 0`)
	})
}

func TestExportNamesItsGroup(t *testing.T) {
	t.Parallel()
	h := start(t, "export:\n  - {topic: t, subject: out, group: own}")
	c := h.dial()
	harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
	if f := h.flow(c); f.Group != "own" {
		t.Errorf("%+v", f)
	}
}
