// Package trouble has the steps that tests of replication share, with processes and in a simulation. They publish to
// one partition during a fault, and then compare all replicas with the answers.
package trouble

import (
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// Cluster is a cluster with the partition t/0, and the answers to all publishes.
type Cluster struct {
	*testcluster.Cluster
	T                       *testing.T
	Leader, Follower, Third *testcluster.Broker           // the roles at the start
	Answers                 map[string]testcluster.Answer // by value
	Padding                 string                        // appended to each value
}

// New leaves the topic to the caller. The cluster is nil for a test of a lone server.
func New(t *testing.T, cluster *testcluster.Cluster) *Cluster {
	return &Cluster{Cluster: cluster, T: t, Answers: map[string]testcluster.Answer{}}
}

// Start creates t/0 with three replicas and one record.
func Start(t *testing.T, cluster *testcluster.Cluster) *Cluster {
	c := New(t, cluster)
	c.CreateTopic("t", "partitions=1 replicas=3 min.insync=2")
	c.Publish(c.Brokers[0])
	c.FindRoles()
	return c
}

// FindRoles sets Leader, Follower and Third.
func (c *Cluster) FindRoles() {
	c.Leader = c.Broker(c.WaitInSync("t")[0].Leader)
	c.Follower, c.Third = c.Others(c.Leader)[0], c.Others(c.Leader)[1]
}

// Send publishes a new value once.
func (c *Cluster) Send(b *testcluster.Broker, acks string) testcluster.Answer {
	value := fmt.Sprint("value-", len(c.Answers), c.Padding)
	c.Answers[value] = b.Ask(testcluster.Produce("t/0 acks="+acks, testcluster.Batch(value)))
	return c.Answers[value]
}

// Await repeats a request until its answer has a prefix.
func (c *Cluster) Await(prefix string, ask func() testcluster.Answer) (a testcluster.Answer) {
	c.T.Helper()
	testcluster.Await(c.T, "an answer begins with "+prefix, func() error {
		if a = ask(); !strings.HasPrefix(a.Line, prefix) {
			return fmt.Errorf("the answer is %q", a.Line)
		}
		return nil
	})
	return a
}

// Must repeats a request until it succeeds.
func (c *Cluster) Must(b *testcluster.Broker, request string) testcluster.Answer {
	c.T.Helper()
	return c.Await("+OK", func() testcluster.Answer { return b.Ask(request) })
}

// Publish sends values until one is acknowledged.
func (c *Cluster) Publish(b *testcluster.Broker) {
	c.T.Helper()
	c.Await("+OK", func() testcluster.Answer { return c.Send(b, "all") })
}

// AwaitFailover waits until another broker than Leader leads, and publishes a value.
func (c *Cluster) AwaitFailover() {
	c.T.Helper()
	c.Follower.WaitFor("t", "another broker leads", func(p testcluster.Partition) bool { return p.Leader > 0 && p.Leader != c.Leader.ID })
	c.Publish(c.Follower)
}

// AwaitShrink waits until one replica has left the ISR.
func (c *Cluster) AwaitShrink() {
	c.T.Helper()
	c.Third.WaitFor("t", "the ISR has shrunk", func(p testcluster.Partition) bool { return len(p.ISR) == 2 })
}

// Verify ends all faults. It checks that the copies become equal, and that every broker returns each acknowledged
// value at its offset, no refused value, and no value twice.
func (c *Cluster) Verify() {
	c.T.Helper()
	c.Heal()
	c.StartAll()
	c.Publish(c.Leader)
	c.WaitInSync("t")
	testcluster.Await(c.T, "the copies are equal", func() error { return c.CompareCopies("t", 0) })
	for _, b := range c.Brokers {
		offsets := map[string][]int64{}
		for _, r := range b.ReadAll("t", 0) {
			offsets[r.Value] = append(offsets[r.Value], r.Offset)
		}
		for value, a := range c.Answers {
			at := offsets[value]
			if len(at) > 1 || a.Outcome == testcluster.Acked && !slices.Contains(at, a.Offset) || a.Outcome == testcluster.Refused && at != nil {
				c.T.Errorf("%.20q was answered %q, and broker %d has it at %v", value, a.Line, b.ID, at)
			}
		}
	}
}

// Dial returns a connection that ends with the test.
func (c *Cluster) Dial(b *testcluster.Broker) *testcluster.Conn {
	c.T.Helper()
	conn, err := b.Dial()
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(conn.Close)
	return conn
}

// KillInSession kills a broker and leaves its session open. Without the cut, its metadata plugin could close the session
// in the moment that it outlives the broker.
func (c *Cluster) KillInSession(b *testcluster.Broker) {
	c.Cut(b.ID, testcluster.ZooKeeper)
	b.Kill()
}

// CheckRegistered fails the test if the session of a broker has ended.
func (c *Cluster) CheckRegistered(b *testcluster.Broker) {
	c.T.Helper()
	for _, other := range c.Others(b) {
		if strings.Contains(other.Log(), "broker has left") {
			c.T.Errorf("broker %d has waited for the end of a session", other.ID)
		}
	}
}

// FillSegments publishes until the log has several closed segments.
func (c *Cluster) FillSegments() {
	c.Must(c.Leader, "TOPIC ALTER t segment.bytes=64KiB")
	c.Padding = strings.Repeat("x", 20_000)
	for range 13 {
		c.Publish(c.Leader)
	}
}

// HasAll returns an error unless a text contains all parts.
func HasAll(text string, parts ...string) error {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return fmt.Errorf("%q is not in %q", part, text[max(0, len(text)-2000):])
		}
	}
	return nil
}

// StartEarly is Start for a cluster in which neither a session nor a lag ends soon enough to explain a change.
func StartEarly(t *testing.T, start func(testing.TB, testcluster.Options) *testcluster.Cluster) *Cluster {
	c := Start(t, start(t, testcluster.Options{Session: 20 * time.Second, LagMax: 10 * time.Minute, PublishTimeout: 2 * time.Second}))
	for _, b := range c.Brokers {
		testcluster.Await(t, "the cluster elects early", func() error {
			var info struct{ Level int }
			if err := b.Query("CLUSTER INFO", &info); err != nil || info.Level < broker.Level {
				return fmt.Errorf("level %d, %v", info.Level, err)
			}
			return nil
		})
	}
	return c
}

// AwaitPage waits until an HTTP page has a status and some texts.
func (c *Cluster) AwaitPage(b *testcluster.Broker, path string, status int, texts ...string) {
	c.T.Helper()
	testcluster.Await(c.T, path, func() error {
		got, err := b.HTTPClient().Get("http://" + b.HTTP + path)
		if err != nil {
			return err
		}
		defer func() { _ = got.Body.Close() }()
		body, _ := io.ReadAll(got.Body)
		if got.StatusCode != status {
			return fmt.Errorf("status %d: %s", got.StatusCode, body)
		}
		return HasAll(string(body), texts...)
	})
}

// Segments returns the paths of a replica's segments, the oldest first. Without one the test fails.
func Segments(t *testing.T, b *testcluster.Broker, topic string, partition int) (paths []string) {
	t.Helper()
	dir := b.Dir(topic, partition)
	entries, err := b.Files().ReadDir(dir)
	for _, e := range entries {
		if filepath.Ext(e.Name()) == ".log" {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	if len(paths) == 0 {
		t.Fatalf("broker %d has no segment: %v", b.ID, err)
	}
	return paths
}
