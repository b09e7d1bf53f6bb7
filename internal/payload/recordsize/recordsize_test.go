package recordsize

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestOnlyCopiesLeaveOutTheHeadersOfTheServer(t *testing.T) {
	long := strings.Repeat("x", AddedMax)
	for name, c := range map[string]struct {
		key, headers      string
		published, copied int
	}{
		"own key and header": {"k", "a=b", 3, 3},
		"subject":            {"s", "Nats-Subject=s", 0, 0},
		"source":             {"", "Nats-Stream-Source=A", 19, 0},
		"earlier subject":    {"s", "Nats-Subject=s Nats-Subject=t", 14, 0},
		"dead letter":        {"dead-letter-1", "Dead-Letter-Cause=x", 31, 0},
		"import":             {"", "Trunkline-Path=x Nats-Msg-Id=1", 27, 0},
		"forged header":      {"", "Nats-Stream=" + long, AddedMax + 11, 11},
		"forged subject":     {long, "Nats-Subject=" + long, 2*AddedMax + 12, AddedMax + 12},
	} {
		r := &record.Record{Key: []byte(c.key)}
		for h := range strings.FieldsSeq(c.headers) {
			key, value, _ := strings.Cut(h, "=")
			r.Headers = append(r.Headers, record.Header{Key: []byte(key), Value: []byte(value)})
		}
		if Published(r) != c.published || Copied(r) != c.copied {
			t.Errorf("%s: got %d and %d, want %d and %d", name, Published(r), Copied(r), c.published, c.copied)
		}
	}
}

func TestImportedRecordLeavesRoomForTheHeadersOfCopies(t *testing.T) {
	r := &record.Record{Headers: []record.Header{{Key: []byte("Trunkline-Path"), Value: make([]byte, AddedMax)}}}
	limit := Imported(r)
	r.Headers = append(r.Headers, record.Header{Key: []byte("Nats-Stream-Source"), Value: make([]byte, 3*4096)})
	if Copied(r) > limit {
		t.Errorf("the copy counts %d bytes, and the import %d", Copied(r), limit)
	}
}
