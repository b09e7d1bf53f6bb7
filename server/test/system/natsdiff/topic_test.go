package natsdiff

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func connect(t *testing.T, addr string, o ...nats.Option) *nats.Conn {
	t.Helper()
	nc, err := nats.Connect("nats://"+addr, append(o, nats.Timeout(harness.Patience))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	return nc
}

// both runs a test against nats-server and against this server, where the subjects are topics.
func both(t *testing.T, test func(t *testing.T, addr string)) {
	t.Run("nats-server", func(t *testing.T) { test(t, startNATS(t)) })
	t.Run("trunkline", func(t *testing.T) { test(t, harness.Start(t).Client) })
}

func TestDrainDeliversEarlierPublishes(t *testing.T) {
	const n = 500
	both(t, func(t *testing.T, addr string) {
		nc, other := connect(t, addr), connect(t, addr)
		for _, publisher := range []*nats.Conn{nc, other} {
			subject := fmt.Sprintf("drained.%t", publisher == nc)
			sub, err := nc.SubscribeSync(subject)
			if err != nil || nc.Flush() != nil {
				t.Fatal(err)
			}
			for range n {
				if err := publisher.Publish(subject, []byte("x")); err != nil {
					t.Fatal(err)
				}
			}
			if err := publisher.Flush(); err != nil {
				t.Fatal(err)
			}
			if err := sub.Drain(); err != nil {
				t.Fatal(err)
			}
			got := 0
			for ; got < n; got++ {
				if _, err := sub.NextMsg(10 * time.Second); err != nil {
					break
				}
			}
			if got != n {
				t.Errorf("%s: %d of %d messages came", subject, got, n)
			}
		}
	})
}

func TestHeadersReachOtherLibrariesUnchanged(t *testing.T) {
	both(t, func(t *testing.T, addr string) {
		nc := connect(t, addr)
		sub, err := nc.SubscribeSync("headers")
		if err != nil || nc.Flush() != nil {
			t.Fatal(err)
		}
		for _, want := range []nats.Header{
			{"Timestamp": {"1700000000"}},
			{"Timestamp": {"2026-11-22T08:00:00Z", "yesterday"}},
			{"Key": {"a", "b"}, "Key-Base64": {"aGk=", "?"}},
			{"Null-Value": {"true"}, "X": {"1", "2"}},
		} {
			if err := nc.PublishMsg(&nats.Msg{Subject: "headers", Header: want, Data: []byte("x")}); err != nil {
				t.Fatal(err)
			}
			got, err := sub.NextMsg(10 * time.Second)
			if err != nil || string(got.Data) != "x" || fmt.Sprint(got.Header) != fmt.Sprint(want) {
				t.Fatalf("sent %v, got %+v, %v", want, got, err)
			}
		}
	})
}

// nats-server sends the same error text. The test does not run against it, because it may close the connection before
// the library has read the error.
func TestConnectionLimitErrorIsRecognizedByLibraries(t *testing.T) {
	addr := harness.StartIn(t, []string{"TRUNKLINE_LIMITS_CONNECTIONS=1"}).Client
	connect(t, addr)
	if _, err := nats.Connect("nats://"+addr, nats.Timeout(harness.Patience)); err == nil || !strings.Contains(err.Error(), "maximum connections exceeded") {
		t.Errorf("the second connection ends with %v", err)
	}
}
