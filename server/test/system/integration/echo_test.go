package integration

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// echo=false works on topics as on live subjects, for every verb that publishes. It also covers a record that creates
// its topic, and partitions that are added later.
func TestNoEchoSkipsOwnRecordsOnATopic(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	me, other := s.Dial(), s.Dial()
	scenario.RequestLines(t, other, "TOPIC CREATE there", "+OK there")
	scenario.RequestLines(t, other, "SEND there/0 old", "+OK there/0@0 disk")
	scenario.RequestLines(t, me, `CONNECT {"echo":false}`, "+OK")
	scenario.RequestLines(t, me, "SEND there/0 mine and before", "+OK there/0@1 disk")
	for i, subject := range []string{"there", "fresh", "shop.>"} {
		scenario.RequestLines(t, me, fmt.Sprintf("SUB %s %d", subject, i+1), "+OK")
	}
	const n = 300
	for i := range n { // in turn, so that each record of the one lies between two of the other
		for _, topic := range []string{"there", "fresh", "shop.a"} {
			me.Send(fmt.Sprintf("PUB %s/0 4\r\nmine\r\n", topic))
			scenario.ExpectLines(t, me, "+OK "+topic+"/0@…")
			scenario.RequestLines(t, other, fmt.Sprintf("SEND %s/0 %d", topic, i), "+OK "+topic+"/0@…")
			scenario.ExpectLines(t, me, "MSG "+topic+"/0@…", strconv.Itoa(i))
		}
	}
	if got := produce(me, "there/0", batchOf("mine", "mine")); !strings.HasPrefix(got, "+OK there/0@") {
		t.Fatal(got)
	}
	if got := produce(me, "there/0 acks=0", batchOf("mine")); got != "+OK there/0@-1 none" {
		t.Fatal(got)
	}
	scenario.RequestLines(t, other, "TOPIC ALTER there partitions=2 accept_reorder=true", "+OK there")
	scenario.RequestLines(t, me, "SEND there/1 mine", "+OK there/1@0 disk")
	scenario.RequestLines(t, other, "SEND there/1 of the new partition", "+OK there/1@1 disk")
	scenario.ExpectLines(t, me, "MSG there/1@1 1 20", "of the new partition")
	// A name that comes back is another topic.
	scenario.RequestLines(t, other, "TOPIC DELETE there", "+OK there")
	scenario.ExpectLines(t, me, "-ERR ASYNC TOPIC_DELETED…")
	scenario.RequestLines(t, me, "SEND there mine makes it anew", "+OK there/0@0 disk")
	scenario.RequestLines(t, other, "SEND there/0 again", "+OK there/0@1 disk")
	scenario.ExpectLines(t, me, "MSG there/0@1 1 5", "again")
	// What was published before a SUB is read as everything else is.
	scenario.RequestLines(t, me, "SUB there/0@earliest 9", "+OK", "MSG there/0@0 9 18", "mine makes it anew", "MSG there/0@1 9 5", "again")
	scenario.RequestLines(t, me, "PING", "PONG")
}

func TestLibraryNoEchoAppliesToTopics(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	scenario.Request(t, s.Dial(), "TOPIC CREATE orders", "+OK orders")
	me, other := connectNATS(t, s, nats.NoEcho()), connectNATS(t, s)
	sub, err := me.SubscribeSync("orders")
	if err != nil {
		t.Fatal(err)
	}
	for i := range 200 {
		for _, nc := range []*nats.Conn{me, other} {
			if err := nc.Publish("orders", []byte(strconv.Itoa(i))); err != nil {
				t.Fatal(err)
			}
			if err := nc.FlushTimeout(harness.Patience); err != nil {
				t.Fatal(err)
			}
		}
		m, err := sub.NextMsg(harness.Patience)
		if err != nil || string(m.Data) != strconv.Itoa(i) {
			t.Fatalf("message %d: %v, %v", i, m, err)
		}
	}
	if n, _, err := sub.Pending(); n != 0 || err != nil {
		t.Errorf("%d messages more, %v", n, err)
	}
}

// A client that connects with protocol 1 receives a second INFO. It must come after the first PONG, because client
// libraries wait for that PONG to complete the handshake.
func TestInfoUpdateFollowsFirstPong(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	scenario.RequestLines(t, l, "PING", "PONG") // no CONNECT yet
	l.Send("CONNECT {\"verbose\":false,\"protocol\":1}\nPING\nPING\n")
	scenario.ExpectLines(t, l, "PONG", "INFO {…")
	scenario.ExpectLines(t, l, "PONG")
	l.Send("CONNECT {\"verbose\":false,\"protocol\":1}\nPING\nPING\n") // once for a connection
	scenario.ExpectLines(t, l, "PONG", "PONG")
	old := s.Dial()
	old.Send("CONNECT {\"verbose\":false}\nPING\nPING\n")
	scenario.ExpectLines(t, old, "PONG", "PONG")
	told := s.Dial()
	told.Send("CONNECT {\"verbose\":false,\"protocol\":1}\nPING\n")
	scenario.ExpectLines(t, told, "PONG")
	if got := told.Read(); !strings.Contains(got, `"connect_info":true`) || !strings.Contains(got, `"max_payload":1048576`) {
		t.Errorf("it is told %q", got)
	}
}

func TestHPUBFailsIfHeadersAreDisabled(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	scenario.RequestLines(t, s.Dial(), "TOPIC CREATE t", "+OK t")
	const hpub = " 18 20\r\nNATS/1.0\r\nA: 1\r\n\r\nhi"
	for connect, want := range map[string]string{
		`CONNECT {"headers":false}`:                              "-ERR BAD_HEADERS 'this connection has disabled headers…",
		`CONNECT {"verbose":false,"headers":false}`:              "-ERR ASYNC BAD_HEADERS 'HPUB …",
		`CONNECT {"verbose":false,"lang":"go","version":"1.0"}`:  "-ERR 'Permissions Violation for Publish to …",
		`CONNECT {"verbose":false,"lang":"go","headers":false} `: "-ERR 'Permissions Violation for Publish to …",
	} {
		l := s.Dial()
		l.Send(connect + "\nPING\n")
		for l.Read() != "PONG" {
		}
		for _, subject := range []string{"t", "_INBOX.x"} {
			scenario.RequestLines(t, l, "HPUB "+subject+hpub, want)
		}
		scenario.RequestLines(t, l, "PING", "PONG")
		l.Send("SUB re 1\nHPUB t re" + hpub + "\r\nPING\n")
		seen := ""
		for !strings.HasSuffix(seen, "PONG\n") {
			seen += l.Read() + "\n"
		}
		if !strings.Contains(seen, "MSG re 1 ") || !strings.Contains(seen, `"description":"BAD_HEADERS: `) {
			t.Errorf("on the reply subject: %q", seen)
		}
	}
	scenario.RequestLines(t, s.Dial(), "GET t", "+OK t/0@0")
}

// A publish waits for a stopped plugin while the same connection sends many fetches. The server must stop reading from
// the connection, and answer every request after the plugin resumes.
func TestQueueAfterBlockedRequestIsBounded(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, []string{"TRUNKLINE_LIMITS_PENDING=1MiB", "TRUNKLINE_LIMITS_WRITE_DEADLINE=1h"})
	l := s.Dial()
	scenario.RequestLines(t, l, "TOPIC CREATE t segment.bytes=64KiB", "+OK t")
	scenario.RequestLines(t, l, "SEND t first", "+OK t/0@0 disk")
	resume := stopPlugins(t, s)
	defer resume()
	before := resident(t, s.PID())
	body := strings.Repeat("x", 60<<10)
	for range 4 { // more than a segment takes: the plugin has to lend another
		l.Send(fmt.Sprintf("PUB t/0 %d\r\n%s\r\n", len(body), body))
	}
	const fetches = 20_000
	chunk := strings.Repeat("FETCH t/0@0 max=1\n", 1000)
	sent, sending := 0, make(chan error, 1)
	go func() {
		for ; sent < fetches/1000; sent++ {
			if _, err := l.Conn().Write([]byte(chunk)); err != nil {
				sending <- err
				return
			}
		}
		_, err := l.Conn().Write([]byte("QUIT\n"))
		sending <- err
	}()
	most := 0
	look := time.NewTicker(20 * time.Millisecond)
	defer look.Stop()
	for range 100 {
		<-look.C
		most = max(most, resident(t, s.PID())-before)
	}
	limit := 24 << 20 // of limits.pending, the sockets' buffers, and what the collector has not looked at
	if harness.Race() {
		limit *= 4
	}
	if most > limit {
		t.Errorf("the server took %d MiB for what waits on one connection", most>>20)
	}
	t.Logf("the server took %d MiB at most", most>>20)
	resume()
	for range 4 {
		scenario.ExpectLines(t, l, "+OK t/0@…")
	}
	for i := range fetches {
		if got := l.Read(); !strings.HasPrefix(got, "BATCH t/0@0 ") {
			t.Fatalf("fetch %d is answered %q", i, got)
		} else {
			var n int
			if _, err := fmt.Sscan(got[strings.LastIndexByte(got, ' '):], &n); err != nil {
				t.Fatal(err)
			}
			l.ReadN(n + 2)
		}
		scenario.ExpectLines(t, l, "+OK")
	}
	if err := <-sending; err != nil {
		t.Error(err)
	}
}
