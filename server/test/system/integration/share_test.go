package integration

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// tally counts received records by text.
type tally struct {
	mu    sync.Mutex
	count map[string]int
	by    map[string]int // by receiver
}

func newTally() *tally { return &tally{count: make(map[string]int), by: make(map[string]int)} }

func (c *tally) add(by, text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count[text]++
	c.by[by]++
}

func (c *tally) len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.count)
}

// checkOnce fails the test unless each of the records 0 to n-1 was received once.
func (c *tally) checkOnce(t *testing.T, n int) {
	t.Helper()
	harness.Eventually(t, "all records are received", func() bool { return c.len() >= n })
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range n {
		if got := c.count[strconv.Itoa(i)]; got != 1 {
			t.Fatalf("record %d was received %d times", i, got)
		}
	}
}

// queueSubscribe subscribes with a connection of its own, whose name is the receiver in c.
func queueSubscribe(t *testing.T, nc *nats.Conn, subject, queue string, c *tally) *nats.Subscription {
	t.Helper()
	sub, err := nc.QueueSubscribe(subject, queue, func(m *nats.Msg) { c.add(nc.Opts.Name, string(m.Data)) })
	if err == nil {
		err = nc.Flush()
	}
	if err != nil {
		t.Fatal(err)
	}
	return sub
}

func TestQueueSubscribersShareRecordsOfATopic(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	scenario.Request(t, s.Dial(), "TOPIC CREATE jobs partitions=3", "+OK jobs")
	c, all := newTally(), newTally()
	for i := range 4 {
		queueSubscribe(t, connectNATS(t, s, nats.Name(fmt.Sprint("worker ", i))), "jobs", "workers", c)
	}
	queueSubscribe(t, connectNATS(t, s), "jobs", "audit", all)
	const n = 20_000
	scenario.PublishNumbers(t, connectNATS(t, s), "jobs", 0, n)
	c.checkOnce(t, n)
	all.checkOnce(t, n)
	if len(c.by) != 4 {
		t.Errorf("%d of 4 members received records", len(c.by))
	}
}

func TestQueueGroupReadsALaterTopicFromItsStart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	c := newTally()
	for range 2 {
		queueSubscribe(t, connectNATS(t, s), "work.*", "q", c)
	}
	l := s.Dial()
	scenario.Request(t, l, "SEND work.a 0", "+OK work.a/0@0 disk") // creates the topic
	scenario.Request(t, l, "SEND work.b 100", "+OK work.b/0@0 disk")
	nc := connectNATS(t, s)
	scenario.PublishNumbers(t, nc, "work.a", 1, 100)
	scenario.PublishNumbers(t, nc, "work.b", 101, 200)
	c.checkOnce(t, 200)
}

// A member that does not read holds only the records already sent to it, and the other member receives the rest.
func TestStoppedMemberDoesNotDelayOthers(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	scenario.Request(t, l, "TOPIC CREATE jobs", "+OK jobs")
	stopped := s.Dial()
	scenario.Request(t, stopped, `CONNECT {"verbose":true}`, "+OK")
	scenario.Request(t, stopped, "SUB jobs workers 1", "+OK")
	c := newTally()
	queueSubscribe(t, connectNATS(t, s), "jobs", "workers", c)
	nc := connectNATS(t, s)
	payload := strings.Repeat("x", 10_000)
	const n = 5000
	for i := range n {
		if err := nc.Publish("jobs", []byte(strconv.Itoa(i)+" "+payload)); err != nil {
			t.Fatal(err)
		}
	}
	if err := nc.FlushTimeout(harness.Patience); err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	harness.Eventually(t, "the log is read to its end", func() bool {
		l.Send("GROUP LAG jobs:workers\n")
		l.Read()
		lag := l.Read()
		return strings.Contains(lag, fmt.Sprintf(`"high_watermark":%d`, n)) && c.len() > n/4
	})
	t.Logf("%d of %d records went to the member that reads, in %s", c.len(), n, time.Since(begin))
	_ = stopped.Conn().Close()
}

func TestRecordsOfAKilledMemberGoToOthers(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := scenario.CreateJobs(t, s, "")
	victim := s.Dial()
	scenario.Request(t, victim, "SUB jobs workers 1", "+OK")
	for i := range 20 {
		scenario.Request(t, l, fmt.Sprintf("SEND jobs %d", i), fmt.Sprintf("+OK jobs/0@%d disk", i))
	}
	scenario.Expect(t, victim, "MSG jobs/0@0 …")
	c := newTally()
	nc := connectNATS(t, s)
	if _, err := nc.QueueSubscribe("jobs", "workers", func(m *nats.Msg) {
		c.add("", string(m.Data))
		_ = m.Ack()
	}); err != nil {
		t.Fatal(err)
	}
	_ = victim.Conn().Close()
	c.checkOnce(t, 20)
}

// Members come and go, and the server is killed, while records are published. Each record is processed at least once.
func TestExplicitGroupLosesNothing(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	scenario.CreateJobs(t, s, "ack_wait=2s")
	const n = 6000
	c := newTally()
	to := &movable{}
	to.addr.Store(s.Client)
	connect := func() *nats.Conn {
		return connectNATS(t, s, nats.SetCustomDialer(to), nats.MaxReconnects(-1), nats.ReconnectWait(20*time.Millisecond))
	}
	join := func() *nats.Conn {
		nc := connect()
		if _, err := nc.QueueSubscribe("jobs", "workers", func(m *nats.Msg) {
			c.add("", string(m.Data))
			_ = m.Ack()
		}); err != nil {
			t.Fatal(err)
		}
		return nc
	}
	members := []*nats.Conn{join(), join(), join()}
	nc := connect()
	for round := range 6 {
		scenario.PublishNumbers(t, nc, "jobs", round*n/6, (round+1)*n/6)
		if round == 3 {
			s.Kill()
			s.Restart()
			to.addr.Store(s.Client)
			harness.Eventually(t, "clients are back", func() bool { return nc.IsConnected() })
		}
		members[round%3].Close()
		members[round%3] = join()
	}
	harness.Eventually(t, "all records are processed", func() bool { return c.len() == n })
	l := s.Dial()
	harness.Eventually(t, "the group has no lag", func() bool {
		l.Send("GROUP INFO jobs:workers\n")
		l.Read()
		return strings.Contains(l.Read(), `"lag":0,`)
	})
	twice := 0
	for _, count := range c.count {
		twice += count - 1
	}
	t.Logf("%d of %d records were delivered again", twice, n)
}
