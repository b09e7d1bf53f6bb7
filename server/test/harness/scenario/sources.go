package scenario

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// API sends a request of JetStream's API on a new connection, and returns the response or the error.
func API(t *testing.T, s harness.Endpoint, subject, body string, o ...nats.Option) string {
	t.Helper()
	nc := DialNATS(t, s, o...)
	defer nc.Close()
	reply, err := nc.Request("$JS.API."+subject, []byte(body), harness.Patience)
	if err != nil {
		return `"error":` + err.Error()
	}
	return string(reply.Data)
}

// DeclareStream creates or updates a stream with some fields of its configuration.
func DeclareStream(t *testing.T, s harness.Endpoint, verb, name, fields string) {
	t.Helper()
	if got := API(t, s, "STREAM."+verb+"."+name, fmt.Sprintf(`{"name":%q,%s}`, name, fields)); !strings.Contains(got, `"config":`) {
		t.Fatalf("%s %s: %s", verb, name, got)
	}
}

// AwaitStream waits until the response to STREAM.INFO has all texts.
func AwaitStream(t *testing.T, s harness.Endpoint, name string, texts ...string) {
	t.Helper()
	testcluster.Await(t, "the stream "+name, func() error {
		got := API(t, s, "STREAM.INFO."+name, "")
		for _, text := range texts {
			if !strings.Contains(got, text) {
				return fmt.Errorf("%s lacks %s", got, text)
			}
		}
		return nil
	})
}

// AwaitSourced waits until the first source of a stream has no lag, and then compares the stream's values.
func AwaitSourced(t *testing.T, s harness.Endpoint, name, want string) {
	t.Helper()
	count := len(strings.Fields(want))
	AwaitStream(t, s, name, `"lag":0,`, fmt.Sprintf(`"messages":%d,`, count))
	values := FetchValues(t, s, name) // the first batch may begin with purged messages
	if got := strings.Join(values[max(len(values)-count, 0):], " "); got != want {
		t.Fatalf("%s has %q, want %q", name, got, want)
	}
}
