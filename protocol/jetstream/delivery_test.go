package jetstream

import (
	"strings"
	"testing"
	"time"
)

func TestParseDeliveryReadsWhatAppendSubjectWrites(t *testing.T) {
	for _, d := range []Delivery{
		{Stream: "orders", Group: "orders:workers", Attempt: 1, Offset: 0, Time: 1_700_000_000_123},
		{Stream: "orders_eu", Group: "orders.*:a%2Eb", Attempt: 12, Partition: 2047, Offset: 1<<42 - 2,
			Generation: 8191, Count: 1<<40 - 1, Time: 1, Run: RunMax - 1, Pending: 7},
	} {
		subject := d.AppendSubject(nil)
		if tokens := strings.Split(string(subject), "."); len(tokens) != 9 {
			t.Errorf("%s has %d tokens; libraries expect 9", subject, len(tokens))
		}
		if got, ok := ParseDelivery(subject); !ok || got != d {
			t.Errorf("%s\ngot  %+v, %v\nwant %+v", subject, got, ok, d)
		}
		for cut := len(ackPrefix) + 1; cut < len(subject)-1; cut++ {
			if _, ok := ParseDelivery(subject[:cut]); ok == IsCutOff(subject[:cut]) {
				t.Errorf("%s: parsed %v, and cut off %v", subject[:cut], ok, ok)
			}
		}
	}
}

func TestSubjectWriterMatchesAppendSubject(t *testing.T) {
	var w SubjectWriter
	d := Delivery{Stream: "orders", Group: "c", Attempt: 1, Offset: 7, Time: 1, Pending: 1001}
	check := func() {
		t.Helper()
		if got, want := string(w.Subject(&d)), string(d.AppendSubject(nil)); got != want {
			t.Fatalf("got  %s\nwant %s", got, want)
		}
	}
	for range 1002 { // the numbers get more digits, and fewer
		check()
		d.Offset, d.Count, d.Pending = d.Offset+1, d.Count+1, d.Pending-1
	}
	for _, change := range []func(){
		func() { d.Pending = 12345 }, func() { d.Offset += 2 }, func() { d.Offset-- }, func() { d.Count += 90 }, func() { d.Time++ }, func() { d.Attempt++ },
		func() { d.Group = "e" }, func() { d.Stream = "other" }, func() { d.Partition++ }, func() { d.Generation++ }, func() { d.Run++ }, func() {},
	} {
		d.Offset, d.Count = d.Offset+1, d.Count+1
		change()
		check()
	}
}

func TestParseDeliveryRejectsInvalidSubjects(t *testing.T) {
	for _, subject := range []string{
		"", "$JS.ACK.", "$JS.ACK.a.b", "$JS.ACK.a.b.1.1.1.1", "$JS.ACK.a.b.1.1.1.1.1.1", "$JS.ACK.a.b.0.1.1.1.1", "$JS.ACK.a.b.1.0.1.1.1",
		"$JS.ACK.a.b.1.x.1.1.1", "$JS.ACK.a.b%.1.1.1.1.1", "$JS.ACK.a.b%GG.1.1.1.1.1", "$JS.ACK..b.1.1.1.1.1", "$JS.ACK.a.b.-1.1.1.1.1",
		"$JS.ACK.a.b.1.1.1.1.9223372036854775808", "$JS.ACK.a.b.1.1.1.1.", "$JS.ACK.a.b.1.1..1.1", "$JS.ACK.a.b.",
	} {
		if d, ok := ParseDelivery([]byte(subject)); ok {
			t.Errorf("%s is accepted as %+v", subject, d)
		}
	}
}

func TestReplySubjectOfARecordWithoutTimeIsValid(t *testing.T) {
	for _, ms := range []int64{-1, 1 << 62} {
		d := Delivery{Stream: "s", Group: "s:g", Attempt: 1, Time: ms, Run: 5}
		if got, ok := ParseDelivery(d.AppendSubject(nil)); !ok || got.Run != 5 || got.Time != 0 {
			t.Errorf("time %d: got %+v, %v", ms, got, ok)
		}
	}
}

func TestJetStreamsReplySubjectsAreNotCutOff(t *testing.T) {
	for _, subject := range []string{"$JS.ACK.S.C.1.2.3.4.5", "$JS.ACK.domain.hash.S.C.1.2.3.4.5.token", "orders", "$JS.API.INFO"} {
		if IsCutOff([]byte(subject)) {
			t.Error(subject)
		}
	}
}

func TestParseAck(t *testing.T) {
	for payload, want := range map[string]struct {
		kind   AckKind
		delay  time.Duration
		reason string
		ok     bool
	}{
		"":                        {Acked, 0, "", true},
		"+ACK":                    {Acked, 0, "", true},
		"+NXT":                    {Acked, 0, "", true},
		"-NAK":                    {Refused, 0, "", true},
		`-NAK {"delay": 5000000}`: {Refused, 5 * time.Millisecond, "", true},
		`-NAK {"delay": -1}`:      {Refused, 0, "", true},
		`-NAK{"delay":7}`:         {Refused, 7, "", true},
		"-NAK 5s":                 {Refused, 5 * time.Second, "", true},
		"-NAK soon":               {Refused, 0, "", false},
		"+WPI":                    {InProgress, 0, "", true},
		"+TERM":                   {Terminated, 0, "", true},
		"+TERM no such order":     {Terminated, 0, "no such order", true},
		"hello":                   {Acked, 0, "", false},
	} {
		kind, delay, reason, ok := ParseAck([]byte(payload))
		if kind != want.kind || delay != want.delay || reason != want.reason || ok != want.ok {
			t.Errorf("%q: got %d %s %q %v", payload, kind, delay, reason, ok)
		}
	}
}
