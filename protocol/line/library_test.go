package line

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Headers that a NATS library publishes must reach another NATS library unchanged, whatever their names are. Other
// clients must receive a header block that they can parse.
func TestLibraryHeadersRoundTripUnchanged(t *testing.T) {
	const now = 5
	tests := []struct {
		name, sent, body string
		want             record.Record // its headers aside
		others           string        // what other clients get
	}{
		{"ordinary", "A: 1\r\nA: 2\r\n", "x", record.Record{Timestamp: now}, "A: 1\r\nA: 2\r\n"},
		{"key", "Key: k\r\n", "x", record.Record{Timestamp: now, Key: []byte("k")}, "Key: k\r\n"},
		{"empty key", "Key: \r\n", "x", record.Record{Timestamp: now, Key: []byte{}}, "Key: \r\n"},
		{"two keys", "Key: k\r\nKey: l\r\n", "x", record.Record{Timestamp: now, Key: []byte("k")}, "Key: k\r\n"},
		{"the same key twice", "Key: k\r\nKey: k\r\n", "x", record.Record{Timestamp: now, Key: []byte("k")}, "Key: k\r\n"},
		{"key with a tab", "Key: a\tb\r\n", "x", record.Record{Timestamp: now, Key: []byte("a\tb")}, "Key-Base64: YQli\r\n"},
		{"key in base64", "Key-Base64: AP8=\r\n", "x", record.Record{Timestamp: now, Key: []byte{0, 255}}, "Key-Base64: AP8=\r\n"},
		{"plain key in base64", "Key-Base64: aw==\r\n", "x", record.Record{Timestamp: now, Key: []byte("k")}, "Key: k\r\n"},
		{"no base64", "Key-Base64: ?\r\n", "x", record.Record{Timestamp: now}, ""},
		{"time", "Timestamp: 2026-11-22T09:00:00+01:00\r\n", "x", record.Record{Timestamp: 1795334400000}, ""},
		{"time in seconds", "Timestamp: 1700000000\r\n", "x", record.Record{Timestamp: now}, ""},
		{"two times", "Timestamp: 1970-01-01T00:00:01Z\r\nTimestamp: 1970-01-01T00:00:02Z\r\n", "x", record.Record{Timestamp: 1000}, ""},
		{"null", "Null-Value: true\r\n", "", record.Record{Timestamp: now}, "Null-Value: true\r\n"},
		{"null with a body", "Null-Value: true\r\n", "x", record.Record{Timestamp: now}, ""},
		{"not null", "Null-Value: false\r\n", "", record.Record{Timestamp: now}, ""},
		{"maybe null", "Null-Value: maybe\r\n", "x", record.Record{Timestamp: now}, ""},
		{"name that is no token", "a(b): 1\r\n", "x", record.Record{Timestamp: now}, ""},
		{"name with a space", "a b: 1\r\n", "x", record.Record{Timestamp: now}, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			tt.want.Value = []byte(tt.body)
			if strings.HasPrefix(tt.others, "Null-Value: true") {
				tt.want.Value = nil
			}
			got := record.Record{Timestamp: now, Value: []byte(tt.body)}
			if err := ParseLibraryHeaders([]byte("NATS/1.0\r\n"+tt.sent+"\r\n"), &got, false); err != nil {
				t.Fatal(err)
			}
			block, _ := AppendHeaders(nil, &got, HeaderOptions{Library: true})
			if string(block) != "NATS/1.0\r\n"+tt.sent+"\r\n" {
				t.Errorf("a library gets %q", block)
			}
			block, _ = AppendHeaders(nil, &got, HeaderOptions{})
			if string(block) != "NATS/1.0\r\n"+tt.others+"\r\n" {
				t.Errorf("others get %q, want %q", block, tt.others)
			}
			if _, err := ParseHeaders(block, &record.Record{Value: []byte(tt.body)}); err != nil {
				t.Errorf("others cannot read %q: %v", block, err)
			}
			got.Headers = nil
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestLibraryHeadersBesideAKey(t *testing.T) {
	got := record.Record{Key: []byte("a"), Value: []byte("x")}
	if err := ParseLibraryHeaders([]byte("NATS/1.0\r\nKey: b\r\n\r\n"), &got, true); err != nil || string(got.Key) != "a" || len(got.Headers) != 1 {
		t.Errorf("got %+v, %v", got, err)
	}
	if err := ParseLibraryHeaders([]byte("NATS/1.0\r\nKey b\r\n\r\n"), &got, true); err == nil {
		t.Error("a line without a colon is taken")
	}
}
