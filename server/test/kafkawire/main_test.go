// Package kafkawire tests the port for Kafka's clients with franz-go and single requests. Its single servers are
// processes, and its clusters run inside the test.
package kafkawire

import (
	"context"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// start starts a server with a port for Kafka's clients. env has more KEY=VALUE pairs.
func start(t *testing.T, env ...string) *harness.Server {
	return harness.StartIn(t, env, "--kafka", harness.FreeAddress(t))
}

// clusters has the *testcluster.Cluster of each *testing.T that has started one.
var clusters sync.Map

// startCluster starts three brokers inside the test. They run in real time, because franz-go holds mutexes while it waits.
func startCluster(t *testing.T) *testcluster.Cluster {
	c := sim.Start(t, testcluster.Options{Kafka: true})
	clusters.Store(t, c)
	t.Cleanup(func() { clusters.Delete(t) })
	return c
}

func connect(t *testing.T, address string) *kafkaconn.Conn {
	t.Helper()
	c, ok := clusters.Load(t)
	if !ok {
		return kafkaconn.Dial(t, address)
	}
	nc, err := c.(*testcluster.Cluster).DialContext(patient(t), "tcp", address)
	must(t, err)
	return kafkaconn.New(t, nc)
}

func newClient(t *testing.T, address string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	if c, ok := clusters.Load(t); ok {
		options = append(options, kgo.Dialer(c.(*testcluster.Cluster).DialContext))
	}
	c, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(address), kgo.MetadataMinAge(20 * time.Millisecond), kgo.FetchMaxWait(200 * time.Millisecond),
	}, options...)...)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// ask sends one request in its version, on a new connection.
func ask(t *testing.T, address string, r kmsg.Request) kmsg.Response {
	t.Helper()
	c := connect(t, address)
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
