// Package kafkawire tests the port for Kafka's clients with real servers, franz-go and single requests.
package kafkawire

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// start starts a server with a port for Kafka's clients. env has more KEY=VALUE pairs.
func start(t *testing.T, env ...string) *harness.Server {
	return harness.StartIn(t, env, "--kafka", harness.FreeAddress(t))
}

func newClient(t *testing.T, address string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(address), kgo.MetadataMinAge(20 * time.Millisecond), kgo.FetchMaxWait(200 * time.Millisecond)}, options...)...)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// ask sends one request in its version, on a new connection.
func ask(t *testing.T, address string, r kmsg.Request) kmsg.Response {
	t.Helper()
	c := kafkaconn.Dial(t, address)
	defer c.Close()
	return c.Ask(r)
}

// do sends a command of the text protocol, which must succeed, and returns the first line of its answer.
func do(t *testing.T, s *harness.Server, command string) string {
	t.Helper()
	got := s.Dial().Ask(command)
	if strings.HasPrefix(got, "-ERR") {
		t.Fatalf("%s: %s", command, got)
	}
	return got
}

// patient returns a context that ends before a test counts as hung.
func patient(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	t.Cleanup(cancel)
	return ctx
}

// poll returns at least n records.
func poll(t *testing.T, c *kgo.Client, n int) (all []*kgo.Record) {
	t.Helper()
	for ctx := patient(t); len(all) < n; {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("after %d of %d records: %v", len(all), n, err)
		}
		all = append(all, fetches.Records()...)
	}
	return all
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
