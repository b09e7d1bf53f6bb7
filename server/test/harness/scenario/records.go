package scenario

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// SendToEach publishes a record to each partition of orders.
func SendToEach(t *testing.T, s harness.Endpoint, prefix string) (values []string) {
	t.Helper()
	for id := range 3 {
		values = append(values, fmt.Sprint(prefix, "-", id))
		AwaitAnswer(t, s, fmt.Sprintf("SEND orders/%d %s", id, values[id]), "+OK")
	}
	return values
}

// NumberedRequest returns a PRODUCE to t/0 with the n-th batch of a producer, which has two records of 4 KiB. Producer
// -1 has no id.
func NumberedRequest(producer int64, n int) string {
	var builder record.Builder
	builder.Reset(nil)
	for range 2 {
		builder.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Value: make([]byte, 4<<10)})
	}
	b := builder.Finish(0, -1)
	if producer >= 0 {
		b.SetProducer(producer, 0, int32(2*n))
	}
	return fmt.Sprintf("PRODUCE t/0 %d\r\n%s\r\n", len(b), b)
}

// IDRequest returns an HPUB to t/0 with a message id and more headers.
func IDRequest(id, more string) string {
	header := "NATS/1.0\r\nNats-Msg-Id: " + id + "\r\n" + more + "\r\n"
	return fmt.Sprintf("HPUB t/0 %d %d\r\n%s\r\n", len(header), len(header), header)
}

// Pipeline sends all requests at once. want has an offset or an error code for each.
func Pipeline(t *testing.T, s harness.Endpoint, want string, requests ...string) {
	t.Helper()
	c := s.Line()
	defer func() { _ = c.Conn().Close() }()
	c.Send(strings.Join(requests, ""))
	var got, lines []string
	for i := range requests {
		lines = append(lines, c.Read())
		got = append(got, strings.TrimPrefix(strings.Fields(lines[i])[1], "t/0@"))
	}
	if strings.Join(got, " ") != want {
		t.Fatalf("want %s, got:\n%s", want, strings.Join(lines, "\n"))
	}
}

// Read returns the values of the first n records of a partition.
func Read(t *testing.T, s harness.Endpoint, partition string, n int) (values []string) {
	t.Helper()
	c := s.Line()
	defer func() { _ = c.Conn().Close() }()
	c.Send(fmt.Sprintf("GET %s %d\n", partition, n))
	for {
		head := c.Read()
		if !strings.HasPrefix(head, "MSG ") {
			if !strings.HasPrefix(head, "+OK") {
				t.Errorf("GET %s: %s", partition, head)
			}
			return values
		}
		values = append(values, c.Read())
	}
}

// FillTo publishes about a number of bytes in records of 10,000 bytes, and returns how many these are.
func FillTo(t *testing.T, s harness.Endpoint, address string, bytes int) int {
	t.Helper()
	c := s.Line()
	for range bytes / 10_000 {
		if got := c.Ask("PUB " + address + " 10000\r\n" + strings.Repeat("x", 10_000)); !strings.HasPrefix(got, "+OK") {
			t.Fatal(got)
		}
	}
	return bytes / 10_000
}

// Fill publishes at least n records of 200 bytes.
func Fill(t *testing.T, s harness.Endpoint, topic string, n int) *harness.History {
	t.Helper()
	load := harness.StartLoad(t, s, topic, harness.LoadOptions{Name: "fill", Bytes: 200})
	load.WaitMore(n)
	return EndFlawless(t, load)
}

// EndFlawless ends a load of which no publish may have failed.
func EndFlawless(t *testing.T, load *harness.Load) *harness.History {
	t.Helper()
	h := load.End()
	if h.Unknown > 0 || len(h.Refused) > 0 {
		t.Errorf("%s: %q", h, slices.Compact(slices.Sorted(maps.Values(h.Refused))))
	}
	return h
}
