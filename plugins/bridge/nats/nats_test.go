package nats

import (
	"bytes"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestHasPassed(t *testing.T) {
	for _, c := range []struct {
		name, path string
		want       bool
	}{
		{"other bridge", "garden-1/S:4", false},
		{"this bridge", "house-1/S:4", true},
		{"this bridge before another", "house-1/S:4, garden-1/t-ab/0@7", true},
		{"longer name", "house-12/S:4", false},
		{"no path", "", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := hasPassed(c.path, "house-1"); got != c.want {
				t.Errorf("got %v", got)
			}
		})
	}
}

func TestPlaceOfReturnsTheLastPlace(t *testing.T) {
	if got := placeOf("garden-1/S:4, house-1/S:5", "house-1"); got != "S:5" {
		t.Error(got)
	}
	if got := placeOf("house-1/S:4, garden-1/S:5", "house-1"); got != "" {
		t.Error(got)
	}
}

func TestConvertTakesFieldsFromHeaders(t *testing.T) {
	for _, c := range []struct {
		name   string
		header natsgo.Header
		key    string
		null   bool
		id     string
	}{
		{"no headers", nil, "a.b", false, "S:7"},
		{"a key", natsgo.Header{"Key": {"anna"}}, "anna", false, "S:7"},
		{"a binary key", natsgo.Header{"Key-Base64": {"AP8="}}, "\x00\xff", false, "S:7"},
		{"null", natsgo.Header{"Null-Value": {"true"}}, "a.b", true, "S:7"},
		{"an id", natsgo.Header{"Nats-Msg-Id": {"mine"}}, "a.b", false, "mine"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r, err := newRecorder(&bridge.Import{Stream: "S", To: "t"})
			if err != nil {
				t.Fatal(err)
			}
			r.self = "house-1"
			at := time.Unix(1, 0)
			m := r.convert(&source{subject: "a.b", header: c.header, time: at, stream: "S", sequence: 7})
			headers := map[string]string{}
			for _, h := range m.Headers {
				headers[h.Name] = string(h.Value)
			}
			if string(m.Key) != c.key || (m.Value == nil) != c.null || !m.Timestamp.Equal(at) || headers["Nats-Msg-Id"] != c.id ||
				headers["Trunkline-Path"] != "house-1/S:7" || headers["Nats-Subject"] != "a.b" || len(headers) != 3 {
				t.Errorf("got %+v with %v", m, headers)
			}
		})
	}
}

func TestParseReply(t *testing.T) {
	want := place{deliveries: 1, stream: 17, consumer: 4, pending: 9, time: time.Unix(0, 5)}
	for _, subject := range []string{"$JS.ACK.S.C.1.17.4.5.9", "$JS.ACK._.hash.S.C.1.17.4.5.9", "$JS.ACK.domain.hash.S.C.1.17.4.5.9.token"} {
		if got, ok := parseReply(subject); !ok || got != want {
			t.Errorf("%s: %+v %v", subject, got, ok)
		}
	}
	for _, subject := range []string{"", "_INBOX.x", "$JS.ACK.S.C.1", "$JS.ACK.S.C.1.x.4.5.9"} {
		if got, ok := parseReply(subject); ok {
			t.Errorf("%s: %+v", subject, got)
		}
	}
}

func TestRingRemovesFinishedMessagesInOrder(t *testing.T) {
	r := newRing[int](4)
	for i := range 4 {
		at, err := r.add(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		r.slots[at].value = i
		r.publish()
	}
	var removed []int
	take := func(i *int) { removed = append(removed, *i) }
	r.finish(1)
	if r.remove(take); len(removed) != 0 {
		t.Errorf("removed %v", removed)
	}
	r.finish(0)
	if r.remove(take); len(removed) != 2 || removed[1] != 1 || r.inFlight() != 2 {
		t.Errorf("removed %v, in flight %d", removed, r.inFlight())
	}
}

func TestAckError(t *testing.T) {
	for _, c := range []struct {
		name, data string
		fails      bool
	}{
		{"stored", `{"stream":"S","seq":1}`, false},
		{"duplicate", `{"stream":"S","seq":1,"duplicate":true}`, false},
		{"refused", `{"error":{"code":503,"description":"maximum messages exceeded"}}`, true},
		{"no stream", "", true},
		{"cut", `{"error":`, true},
		{"stored in a domain", `{"stream":"S","domain":"hub","seq":1}`, false},
		{"a service", "ok", true},
		{"a service with JSON", `{"stream":"S"}`, true},
		{"no sequence", `{"stream":"S","seq":0}`, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			if err := ackError(&natsgo.Msg{Data: []byte(c.data)}); (err != nil) != c.fails {
				t.Error(err)
			}
		})
	}
}

func TestSplitFitsEveryMessage(t *testing.T) {
	long := bytes.Repeat([]byte("x"), 3000)
	for name, m := range map[string]*source{
		"long value":  {data: long},
		"long key":    {header: natsgo.Header{"Key": {string(long)}}},
		"long header": {header: natsgo.Header{"H": {string(long)}}},
	} {
		t.Run(name, func(t *testing.T) {
			var joined []byte
			for _, part := range split((&recorder{}).convert(m), nil, 1024) {
				if n := bytesBound(part); n > 1024 {
					t.Errorf("a part has %d bytes", n)
				}
				joined = append(joined, part.Value...)
			}
			if !bytes.Contains(joined, long) {
				t.Errorf("the parts have %q", joined)
			}
		})
	}
}

func TestAdmitRemovesInstructionsThatTheServerWouldApply(t *testing.T) {
	all := &targets{known: map[string]*target{"t": {bytesMax: 1024, singly: true}}}
	m := (&recorder{}).convert(&source{header: natsgo.Header{"Nats-Expected-Stream": {"S"}, headerID: {"1"}, "Nats-TTL": {"1h"}}})
	if _, err := all.admit(t.Context(), "t", m); err != nil || len(m.Headers) != 3 || m.Headers[0].Name != headerID { // and subject and path
		t.Errorf("%v, %v", m.Headers, err)
	}
}

func TestPastComparesSequenceAndTime(t *testing.T) {
	at := time.UnixMilli(100_000)
	p := &past{last: 9, topics: map[string]*topicEnd{"t": {stored: map[stamp]struct{}{{7, at.UnixMilli()}: {}}}}}
	d := &destination{topic: "t"}
	d.Unsure = 9
	for when, want := range map[time.Time]bool{at: true, at.Add(time.Second): false} {
		if got, err := p.contains(t.Context(), d, &source{sequence: 7, time: when},
			&trunkline.Message{Headers: []trunkline.Header{{Name: headerSubject}}}); got != want || err != nil {
			t.Errorf("at %v: %v, %v", when, got, err)
		}
	}
}

// TestAckFloorIsTheStartOfANewConsumer uses the consumer info of nats-server 2.10, which reports an ack floor of 0
// until the first acknowledgement.
func TestAckFloorIsTheStartOfANewConsumer(t *testing.T) {
	s := &streamSession{consumer: &jetstream.ConsumerInfo{
		Config: jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverNewPolicy}, Delivered: jetstream.SequenceInfo{Stream: 50},
	}}
	if floor, err := s.ackFloor(t.Context()); floor != 50 || err != nil {
		t.Error(floor, err)
	}
}

func TestFlowWithoutProgressWaits(t *testing.T) {
	f := newFlow(bridge.DirectionImport, "a", "b", slog.New(slog.DiscardHandler))
	f.running()
	f.lag.Store(5)
	for range stallSeconds {
		f.sample()
	}
	if st := f.status(); st.State != bridge.StateWaiting || st.Error != "nothing was copied for 20s, although 5 messages wait" {
		t.Errorf("%+v", st)
	}
	f.copied(1)
	if f.sample(); f.status().State != bridge.StateRunning {
		t.Errorf("%+v", f.status())
	}
}

func TestFlowCountsItsRate(t *testing.T) {
	f := newFlow(bridge.DirectionImport, "a", "b", slog.New(slog.DiscardHandler))
	for range rateSeconds + 1 {
		f.sample()
		f.messages.Add(10)
	}
	f.fail(errors.New("away"))
	if st := f.status(); st.Rate != 10 || st.State != bridge.StateWaiting || st.Error != "away" {
		t.Errorf("%+v", st)
	}
}

func TestSplitMovesTooManyHeadersIntoTheValue(t *testing.T) {
	m := &trunkline.Message{Headers: slices.Repeat([]trunkline.Header{{Name: "a"}}, record.HeadersMax)}
	parts := split(m, []trunkline.Header{{Name: "added"}}, 1<<20)
	if len(parts) != 1 || len(parts[0].Headers) > 10 || bytes.Count(parts[0].Value, []byte("a:")) != record.HeadersMax {
		t.Errorf("%d parts, of which the first has %d headers", len(parts), len(parts[0].Headers))
	}
}
