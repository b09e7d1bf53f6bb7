// Package scenario has the steps that tests in several packages share. They work with processes and with package sim.
package scenario

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// Query returns the JSON that answers a request, or the answer if it has none.
func Query(s harness.Endpoint, request string) string {
	c := s.Line()
	defer func() { _ = c.Conn().Close() }()
	if head := c.Ask(request); !strings.HasPrefix(head, "DATA ") {
		return head
	}
	return c.Read()
}

// AwaitAnswer repeats a request until its answer contains want.
func AwaitAnswer(t *testing.T, s harness.Endpoint, request, want string) {
	t.Helper()
	got := ""
	defer func() {
		if !strings.Contains(got, want) {
			t.Log("the last answer:", got)
		}
	}()
	harness.Eventually(t, request+" has "+want, func() bool {
		got = Query(s, request)
		return strings.Contains(got, want)
	})
}

// AddLeader adds a second broker to a cluster of one. It leads the topics with one partition that are created afterwards.
func AddLeader(t *testing.T, c *testcluster.Cluster) (first, second *testcluster.Broker) {
	t.Helper()
	first = c.Brokers[0]
	Ask(t, first, "TOPIC CREATE pad partitions=20", "+OK pad")
	second = c.Add()
	AwaitConnected(t, first, second)
	return first, second
}

// Must ends the test after an error.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// LeadersOf returns the brokers that lead the partitions of a topic.
func LeadersOf(t *testing.T, s harness.Endpoint, topic string) (leaders []int) {
	t.Helper()
	c := s.Line()
	c.Send("TOPIC INFO " + topic + "\n")
	c.Read()
	var info struct{ Partitions []struct{ Leader int } }
	if err := json.Unmarshal([]byte(c.Read()), &info); err != nil {
		t.Fatal(err)
	}
	for _, p := range info.Partitions {
		leaders = append(leaders, p.Leader)
	}
	return leaders
}

// AwaitConnected waits until each of the brokers sees all others.
func AwaitConnected[E harness.Endpoint](t *testing.T, brokers ...E) {
	t.Helper()
	for _, b := range brokers {
		harness.Eventually(t, "all brokers are connected", func() bool {
			c := b.Line()
			defer func() { _ = c.Conn().Close() }()
			c.Send("CLUSTER INFO\n")
			c.Read()
			return strings.Count(c.Read(), `"state":"running"`) == len(brokers)
		})
	}
}

// Ask sends a line on a connection of its own, whose answer must begin with want.
func Ask(t *testing.T, s harness.Endpoint, line, want string) {
	t.Helper()
	c := s.Line()
	defer func() { _ = c.Conn().Close() }()
	if got := c.Ask(line); !strings.HasPrefix(got, want) {
		t.Errorf("%s: %q, want %q", line, got, want)
	}
}

// AwaitMoved waits until a broker reports no pending move.
func AwaitMoved(t *testing.T, b *testcluster.Broker) {
	t.Helper()
	harness.Eventually(t, "all moves have ended", func() bool {
		var moves struct{ Count int }
		return b.Query("CLUSTER MOVES", &moves) == nil && moves.Count == 0
	})
}

// Placements returns a broker's view of the partitions of a topic.
func Placements(t *testing.T, b *testcluster.Broker, topic string) []testcluster.Partition {
	t.Helper()
	all, err := b.Partitions(topic)
	Must(t, err)
	return all
}

// AwaitInSync waits until each partition has a leader and n replicas in sync.
func AwaitInSync(t *testing.T, s *testcluster.Broker, topic string, n int) {
	t.Helper()
	harness.Eventually(t, fmt.Sprintf("%d replicas of %s are in sync", n, topic), func() bool {
		return !slices.ContainsFunc(Placements(t, s, topic), func(p testcluster.Partition) bool { return len(p.ISR) != n || p.Leader < 0 })
	})
}

// ExpectOK sends a request whose answer must be +OK.
func ExpectOK(t *testing.T, l *harness.Line, request string) {
	t.Helper()
	if got := l.Ask(request); got != "+OK" {
		t.Fatalf("%s: %s", request, got)
	}
}

// AwaitSlowDisks waits until a broker reports that the cluster avoids the disks of exactly these brokers.
func AwaitSlowDisks(t *testing.T, asked *testcluster.Broker, want ...int) {
	t.Helper()
	testcluster.Await(t, fmt.Sprint("the slow disks are ", want), func() error {
		got, err := asked.SlowDisks()
		if err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("they are %v", got)
		}
		return err
	})
}

// Metrics returns a broker's page /metrics.
func Metrics(t *testing.T, s *testcluster.Broker) string {
	t.Helper()
	got, err := s.HTTPClient().Get("http://" + s.HTTP + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = got.Body.Close() }()
	text, err := io.ReadAll(got.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Options returns those of a cluster of n brokers with the program's own time limits, except for a shorter session.
// config has lines of the configuration file.
func Options(n int, config ...string) testcluster.Options {
	return testcluster.Options{
		Brokers: n, Direct: true, Session: 4 * time.Second, LagMax: 4 * time.Second, PublishTimeout: 10 * time.Second,
		Config: "storage: {reserve: 1MiB}\n" + strings.Join(config, "\n"),
	}
}

// AwaitHealth waits until all replicas are in sync.
func AwaitHealth(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	AwaitConnected(t, c.Brokers...)
	for _, b := range c.Brokers {
		AwaitAnswer(t, b, "CLUSTER INFO", `"offline":[]}`)
	}
}
