package integration

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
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
		if got := c.count[itoa(i)]; got != 1 {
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

func publishNumbers(t *testing.T, nc *nats.Conn, subject string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		if err := nc.Publish(subject, []byte(itoa(i))); err != nil {
			t.Fatal(err)
		}
	}
	if err := nc.FlushTimeout(harness.Patience); err != nil {
		t.Fatal(err)
	}
}

func TestQueueSubscribersShareRecordsOfATopic(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	request(t, s.Dial(), "TOPIC CREATE jobs partitions=3", "+OK jobs")
	c, all := newTally(), newTally()
	for i := range 4 {
		queueSubscribe(t, connectNATS(t, s, nats.Name(fmt.Sprint("worker ", i))), "jobs", "workers", c)
	}
	queueSubscribe(t, connectNATS(t, s), "jobs", "audit", all)
	const n = 20_000
	publishNumbers(t, connectNATS(t, s), "jobs", 0, n)
	c.checkOnce(t, n)
	all.checkOnce(t, n)
	if len(c.by) != 4 {
		t.Errorf("%d of 4 members received records", len(c.by))
	}
}

func TestQueueGroupContinuesAfterRestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE jobs", "+OK jobs")
	request(t, l, "SUB jobs workers 1", "+OK")
	for i := range 3 {
		l.Send(fmt.Sprintf("SEND jobs %d\n", i))
		for range 3 { // the answer and the record come in any order
			l.Read()
		}
	}
	request(t, l, "UNSUB 1", "+OK")
	request(t, l, "SEND jobs 3", "+OK jobs/0@3 disk")
	harness.Eventually(t, "the progress is stored", func() bool {
		l.Send("COMMITTED jobs:workers\n")
		l.Read()
		return strings.Contains(l.Read(), `"offset":3`)
	})
	s.Kill()
	s.Restart()
	l = s.Dial()
	request(t, l, "SEND jobs 4", "+OK jobs/0@4 disk")
	request(t, l, "SUB jobs workers 1", "+OK")
	expect(t, l, "MSG jobs/0@3 1 1")
	expect(t, l, "3")
	expect(t, l, "MSG jobs/0@4 1 1")
	expect(t, l, "4")
}

func TestQueueGroupReadsALaterTopicFromItsStart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	c := newTally()
	for range 2 {
		queueSubscribe(t, connectNATS(t, s), "work.*", "q", c)
	}
	l := s.Dial()
	request(t, l, "SEND work.a 0", "+OK work.a/0@0 disk") // creates the topic
	request(t, l, "SEND work.b 100", "+OK work.b/0@0 disk")
	nc := connectNATS(t, s)
	publishNumbers(t, nc, "work.a", 1, 100)
	publishNumbers(t, nc, "work.b", 101, 200)
	c.checkOnce(t, 200)
}

func TestRecordsOfAKilledMemberAreCounted(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE jobs", "+OK jobs")
	victim := s.Dial()
	request(t, victim, `CONNECT {"verbose":true}`, "+OK")
	request(t, victim, "SUB jobs workers 1", "+OK")
	for i := range 5 {
		request(t, l, "SEND jobs x", fmt.Sprintf("+OK jobs/0@%d disk", i))
	}
	for range 5 {
		for !strings.HasPrefix(victim.Read(), "MSG ") {
		}
	}
	_ = victim.Conn().Close()
	harness.Eventually(t, "the lost records are counted", func() bool {
		l.Send("GROUP INFO jobs:workers\n")
		l.Read()
		info := l.Read()
		return strings.Contains(info, `"members":0`) && strings.Contains(info, `"lost":5,`)
	})
}

// A member that does not read holds only what was sent to it, and others get the rest.
func TestStoppedMemberDelaysNobody(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE jobs", "+OK jobs")
	stopped := s.Dial()
	request(t, stopped, `CONNECT {"verbose":true}`, "+OK")
	request(t, stopped, "SUB jobs workers 1", "+OK")
	c := newTally()
	queueSubscribe(t, connectNATS(t, s), "jobs", "workers", c)
	nc := connectNATS(t, s)
	payload := strings.Repeat("x", 10_000)
	const n = 5000
	for i := range n {
		if err := nc.Publish("jobs", []byte(itoa(i)+" "+payload)); err != nil {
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

// explicitGroup creates a topic and a group whose members acknowledge records.
func explicitGroup(t *testing.T, s *harness.Server, settings string) *harness.Line {
	t.Helper()
	l := s.Dial()
	request(t, l, "TOPIC CREATE jobs", "+OK jobs")
	request(t, l, "GROUP CREATE jobs:workers share=records ack=explicit "+settings, "+OK jobs:workers")
	return l
}

func TestAcknowledgedRecordsAreNotDeliveredAgain(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	explicitGroup(t, s, "")
	nc := connectNATS(t, s)
	publishNumbers(t, nc, "jobs", 0, 10)
	sub, err := nc.QueueSubscribeSync("jobs", "workers")
	if err != nil {
		t.Fatal(err)
	}
	for i := range 10 {
		m, err := sub.NextMsg(harness.Patience)
		if err != nil {
			t.Fatal(err)
		}
		meta, err := m.Metadata()
		if err != nil || meta.Stream != "jobs" || meta.Consumer != "jobs:workers" || meta.NumDelivered != 1 || meta.Sequence.Stream != uint64(i+1) {
			t.Errorf("record %d: %+v, %v", i, meta, err)
		}
		if i%3 != 0 {
			if err := m.AckSync(nats.AckWait(harness.Patience)); err != nil {
				t.Fatal(err)
			}
		}
	}
	s.Kill() // what was answered is on disk
	s.Restart()
	l := s.Dial()
	request(t, l, "SUB jobs workers 1", "+OK")
	for _, i := range []int{0, 3, 6, 9} {
		expect(t, l, fmt.Sprintf("MSG jobs/0@%d 1 $JS.ACK.jobs.jobs:workers.1.%d.….%d 1", i, i+1, 9-i))
		expect(t, l, itoa(i))
	}
	request(t, s.Dial(), "SEND jobs last", "+OK jobs/0@10 disk")
	expect(t, l, "MSG jobs/0@10 …")
}

func TestRecordsAreDeliveredAgain(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ name, settings, answer string }{
		{"after ack_wait", "ack_wait=2s", ""},
		{"after backoff", "backoff=200ms,24h", ""},
		{"after refusal", "", "-NAK"},
		{"after refusal with delay", "", `-NAK {"delay":200000000}`},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			s := harness.Start(t)
			l := explicitGroup(t, s, row.settings)
			request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
			request(t, l, "SUB jobs workers 1", "+OK")
			first := strings.Fields(expect(t, l, "MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.1.… 1"))[3]
			expect(t, l, "x")
			if row.answer != "" {
				request(t, l, fmt.Sprintf("PUB %s %d\n%s", first, len(row.answer), row.answer), "+OK")
			}
			second := strings.Fields(expect(t, l, "MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.2.… 1"))[3]
			expect(t, l, "x")
			request(t, l, "PUB "+first+" 4\n-NAK", "+OK") // too late: it has no effect
			request(t, l, "PUB "+second+" 0\n", "+OK")
			harness.Eventually(t, "the record is done", func() bool {
				l.Send("GROUP INFO jobs:workers\n")
				l.Read()
				return strings.Contains(l.Read(), `"lag":0,`)
			})
			l.Send("GROUP INFO jobs:workers\n")
			l.Read()
			expect(t, l, `…"records":{"in_flight":0,"delayed":0,"lost":0,"given_up":0,"stale_acks":1}…`)
		})
	}
}

func TestAcknowledgementsThatArriveTogetherCountInOrder(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := explicitGroup(t, s, "")
	request(t, l, "SUB jobs workers 1", "+OK")
	var acks strings.Builder
	for i := range 5 {
		request(t, s.Dial(), fmt.Sprintf("SEND jobs/0 %d", i), fmt.Sprintf("+OK jobs/0@%d disk", i))
		subject := strings.Fields(expect(t, l, fmt.Sprintf("MSG jobs/0@%d 1 $JS.ACK.jobs.jobs:workers.1.… 1", i)))[3]
		expect(t, l, itoa(i))
		if i != 1 {
			fmt.Fprintf(&acks, "PUB %s 4\n+ACK\n", subject)
		}
	}
	watch := s.Dial()
	for round := range 2 { // the second time they have no effect
		l.Send(acks.String() + "GROUP INFO jobs:workers\n")
		for range 4 {
			expect(t, l, "+OK")
		}
		l.Read()
		info := l.Read()
		if !strings.Contains(info, `"in_flight":1,`) {
			t.Errorf("got %s", info)
		}
		if round == 0 {
			request(t, watch, "SUB $JS.ACK.jobs.*.> 1", "+OK") // receives copies from now on
		}
	}
	for _, sequence := range []int{1, 3, 4, 5} {
		expect(t, watch, fmt.Sprintf("MSG $JS.ACK.jobs.jobs:workers.1.%d.… 1 4", sequence))
		expect(t, watch, "+ACK")
	}
	l.Send("GROUP INFO jobs:workers\n")
	l.Read()
	expect(t, l, `…"records":{"in_flight":1,"delayed":0,"lost":0,"given_up":0,"stale_acks":4}…`)
}

func TestRecordIsGivenUpAfterMaxDeliver(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := explicitGroup(t, s, "max_deliver=3")
	request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
	request(t, l, "SUB jobs workers 1", "+OK")
	for attempt := range 3 {
		subject := strings.Fields(expect(t, l, fmt.Sprintf("MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.%d.… 1", attempt+1)))[3]
		expect(t, l, "x")
		request(t, l, "PUB "+subject+" 4\n-NAK", "+OK")
	}
	harness.Eventually(t, "the record is given up", func() bool {
		l.Send("GROUP INFO jobs:workers\n")
		l.Read()
		info := l.Read()
		return strings.Contains(info, `"given_up":1`) && strings.Contains(info, `"lag":0`)
	})
}

func TestRecordsOfAKilledMemberGoToOthers(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := explicitGroup(t, s, "")
	victim := s.Dial()
	request(t, victim, "SUB jobs workers 1", "+OK")
	for i := range 20 {
		request(t, l, fmt.Sprintf("SEND jobs %d", i), fmt.Sprintf("+OK jobs/0@%d disk", i))
	}
	expect(t, victim, "MSG jobs/0@0 …")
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

// Ten members work on one partition, and the records of each key are processed one after another.
func TestOrderByKeyWithTenMembers(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	explicitGroup(t, s, "order=key")
	const keys, each = 40, 50
	var mu sync.Mutex
	next := make(map[string]int) // by key
	working := make(map[string]bool)
	done, busy := 0, 0
	together := 0 // the most members that have worked at a time
	for range 10 {
		nc := connectNATS(t, s)
		if _, err := nc.QueueSubscribe("jobs", "workers", func(m *nats.Msg) {
			key := m.Header.Get("Key")
			mu.Lock()
			if working[key] || string(m.Data) != itoa(next[key]) {
				t.Errorf("key %s: record %s arrives when %d is due; another one is in flight: %v", key, m.Data, next[key], working[key])
			}
			working[key] = true
			busy++
			together = max(together, busy)
			mu.Unlock()
			<-time.After(time.Millisecond) // the work
			mu.Lock()
			working[key] = false
			busy--
			next[key]++
			done++
			mu.Unlock()
			_ = m.Ack()
		}); err != nil {
			t.Fatal(err)
		}
		if err := nc.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	nc := connectNATS(t, s)
	for i := range each {
		for k := range keys {
			m := nats.NewMsg("jobs")
			m.Header.Set("Key", itoa(k))
			m.Data = []byte(itoa(i))
			if err := nc.PublishMsg(m); err != nil {
				t.Fatal(err)
			}
		}
	}
	harness.Eventually(t, "all records are processed", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return done == keys*each
	})
	t.Logf("at most %d members worked at a time", together)
	if together < 3 {
		t.Errorf("at most %d members worked at a time", together)
	}
}

func TestDeadLetterIsStoredBeforeTheRecordLeaves(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := explicitGroup(t, s, "max_deliver=1 dead_letter=dead.jobs")
	request(t, l, "GROUP CREATE dead.jobs:q share=records ack=explicit dead_letter=dead.jobs", "-ERR BAD_SETTING 'group dead.jobs:q reads the topic dead.jobs itself; …'")
	request(t, l, "HPUB jobs#k 20 24\r\nNATS/1.0\r\nA: b c\r\n\r\ntext", "+OK jobs/0@0 disk")
	request(t, l, "SEND jobs other", "+OK jobs/0@1 disk")
	member := s.Dial()
	request(t, member, "SUB jobs workers 1", "+OK")
	for _, answer := range []string{"-NAK", "+TERM no such job"} {
		var subject string
		for got := ""; !strings.Contains(got, "$JS.ACK."); {
			got = member.Read()
			if fields := strings.Fields(got); strings.Contains(got, "$JS.ACK.") {
				subject = fields[3]
			}
		}
		l.Send(fmt.Sprintf("PUB %s %d\n%s\n", subject, len(answer), answer))
		expect(t, l, "+OK")
	}
	harness.Eventually(t, "both records are given up", func() bool {
		l.Send("GROUP INFO jobs:workers\n")
		l.Read()
		info := l.Read()
		return strings.Contains(info, `"given_up":2`) && strings.Contains(info, `"lag":0`)
	})
	l.Send("GET dead.jobs\n")
	for _, want := range []string{
		"HMSG dead.jobs/0@0 …", "NATS/1.0", "Key: k", "A: b c", "Dead-Letter-Cause: the last member refused it (-NAK)", "Dead-Letter-Attempts: 1",
		"Dead-Letter-Source: jobs/0@0", "Dead-Letter-Group: jobs:workers", "", "text",
		"HMSG dead.jobs/0@1 …", "NATS/1.0", "Dead-Letter-Cause: a member ended it (+TERM): no such job", "Dead-Letter-Attempts: 1",
		"Dead-Letter-Source: jobs/0@1", "Dead-Letter-Group: jobs:workers", "", "other", "+OK dead.jobs/0@2",
	} {
		expect(t, l, want)
	}
}

// Members come and go, and the server is killed, while records are published. Each record is processed at least once.
func TestExplicitGroupLosesNothing(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	explicitGroup(t, s, "ack_wait=2s")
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
		publishNumbers(t, nc, "jobs", round*n/6, (round+1)*n/6)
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

func TestSeekMovesAQueueGroup(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l, member := explicitGroup(t, s, ""), s.Dial()
	for i := range 3 {
		request(t, l, fmt.Sprintf("SEND jobs %d", i), fmt.Sprintf("+OK jobs/0@%d disk", i))
	}
	request(t, member, "SUB jobs workers 1", "+OK")
	var subject string
	for i := range 3 {
		subject = strings.Fields(expect(t, member, fmt.Sprintf("MSG jobs/0@%d …", i)))[3]
		expect(t, member, itoa(i))
	}
	request(t, l, "GROUP SEEK jobs:workers jobs@1", "-ERR GROUP_ACTIVE …")
	request(t, l, "GROUP SEEK jobs:workers jobs@1 force=true", "DATA …")
	expect(t, l, `…"from":0,"to":1}]}`)
	request(t, l, "PUB "+subject+" 0\n", "+OK") // it is from before the seek
	for i := 1; i < 3; i++ {
		expect(t, member, fmt.Sprintf("MSG jobs/0@%d …", i))
		expect(t, member, itoa(i))
	}
	request(t, l, "COMMITTED jobs:workers", "DATA …")
	expect(t, l, `…"offset":1}]}`)
}

func TestDeletedGroupEndsItsSubscriptions(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l, member := explicitGroup(t, s, ""), s.Dial()
	request(t, member, "SUB jobs workers 1", "+OK")
	request(t, l, "GROUP DELETE jobs:workers", "-ERR GROUP_ACTIVE …")
	request(t, l, "GROUP DELETE jobs:workers force=true", "+OK jobs:workers")
	expect(t, member, "-ERR ASYNC UNKNOWN_GROUP 'SUB jobs: …the group was deleted; subscribe again'")
	request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
	request(t, member, "SUB jobs workers 1", "+OK") // the sid is free
	request(t, l, "SEND jobs y", "+OK jobs/0@1 disk")
	expect(t, member, "MSG jobs/0@1 1 1")
}

func TestQueueGroupReadsARecreatedTopicFromItsStart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l, member := explicitGroup(t, s, ""), s.Dial()
	request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
	request(t, member, "SUB jobs workers 1", "+OK")
	old := strings.Fields(expect(t, member, "MSG jobs/0@0 …"))[3]
	expect(t, member, "x")
	request(t, l, "TOPIC DELETE jobs", "+OK jobs")
	request(t, l, "SEND jobs y", "+OK jobs/0@0 disk")
	expect(t, member, "MSG jobs/0@0 …")
	expect(t, member, "y")
	request(t, l, "PUB "+old+" 0\n", "+OK") // it is of the deleted topic
	l.Send("GROUP INFO jobs:workers\n")
	l.Read()
	expect(t, l, `…"lag":1,…"stale_acks":1}…`)
}

func TestDeliveriesAreCountedOverARestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := explicitGroup(t, s, "max_deliver=3")
	request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
	request(t, l, "SUB jobs workers 1", "+OK")
	for attempt := 1; attempt <= 2; attempt++ {
		subject := strings.Fields(expect(t, l, fmt.Sprintf("MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.%d.… 1", attempt)))[3]
		expect(t, l, "x")
		if attempt == 2 {
			break
		}
		request(t, l, "PUB "+subject+" 4\n-NAK", "+OK")
	}
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	s.Restart()
	l = s.Dial()
	request(t, l, "SUB jobs workers 1", "+OK")
	expect(t, l, "MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.3.… 1")
}

func TestGroupSettingsThatContradictAreRefused(t *testing.T) {
	t.Parallel()
	l := harness.Start(t).Dial()
	for _, row := range [][2]string{
		{"CREATE workers share=records", "…cannot have share=records: …"},
		{"CREATE workers ack=explicit", "…cannot have ack=explicit: …"},
		{"CREATE a:b ack=explicit ack_wait=1s", "ack_wait needs share=records; …"},
		{"CREATE a:b share=records ack_wait=1s", "ack_wait needs ack=explicit; …"},
		{"CREATE a:b share=records ack=explicit ack_wait=1ms", "…ack_wait…"},
		{"CREATE a:b share=records ack=explicit backoff=1s,x", "…backoff…"},
		{"CREATE a:b share=records ack=explicit max_deliver=0", "…max_deliver…"},
		{"CREATE a:b share=records ack=explicit dead_letter=a", "group a:b reads the topic a itself; …"},
	} {
		request(t, l, "GROUP "+row[0], "-ERR BAD_SETTING '"+row[1]+"'")
	}
	request(t, l, "GROUP CREATE a:b share=records", "+OK a:b")
	request(t, l, "GROUP ALTER a:b share=partitions", "-ERR BAD_SETTING 'share cannot be altered; …'")
	request(t, l, "GROUP ALTER a:b ack=explicit order=key backoff=1s,10s max_deliver=5", "+OK a:b")
	request(t, l, "JOIN a:b a", "-ERR BAD_SETTING 'group a:b has share=records; …'")
}

// A topic that is created while neither a member nor the server runs is read from its first record, too.
func TestQueueGroupReadsTopicsThatCameWithoutIt(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE w.a", "+OK w.a")
	request(t, l, "SUB w.* q 1", "+OK")
	request(t, l, "UNSUB 1", "+OK")
	request(t, l, "SEND w.b x", "+OK w.b/0@0 disk")
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	s.Restart()
	l = s.Dial()
	request(t, l, "SUB w.* q 1", "+OK")
	expect(t, l, "MSG w.b/0@0 1 1")
}

func TestLateAcknowledgements(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := explicitGroup(t, s, "")
	request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
	request(t, l, "SEND jobs y", "+OK jobs/0@1 disk")
	receive := func() (subjects [2]string) {
		request(t, l, "SUB jobs workers 1", "+OK")
		for i := range subjects {
			subjects[i] = strings.Fields(expect(t, l, fmt.Sprintf("MSG jobs/0@%d 1 $JS.ACK.jobs.jobs:workers.1.… 1", i)))[3]
			l.Read()
		}
		return subjects
	}
	old := receive()
	s.Kill()
	s.Restart()
	l = s.Dial()
	receive()
	request(t, l, "PUB "+old[0]+" 4\n-NAK", "+OK") // the new delivery must not end with it
	request(t, l, "PUB "+old[1]+" 4\n+ACK", "+OK") // the record is processed, whenever it was delivered
	groupHas(t, s, `"lag":1,`, `"in_flight":1,`, `"stale_acks":1}`)
	cut := old[0][:strings.LastIndex(old[0], ".")]
	request(t, l, "PUB "+cut+" 4\n+ACK", "-ERR BAD_ADDRESS '…is not the whole reply subject of a record; …'")
}

// The only record that may be in flight is delivered again as soon as its time is over.
func TestFullGroupDeliversAgainInTime(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := explicitGroup(t, s, "ack_wait=20ms max_ack_pending=1")
	request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
	request(t, l, "SUB jobs workers 1", "+OK")
	attempt := 0
	harness.Eventually(t, "it is delivered 100 times", func() bool {
		attempt++
		expect(t, l, fmt.Sprintf("MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.%d.… 1", attempt))
		l.Read()
		return attempt == 100
	})
}
