package console

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// markup is in records and names. If a page takes it for HTML, tab.await finds the element.
const markup = `"'><img/class=injected/src=x><b class=injected>`

// rarePings keeps the connections of a test, which do not answer while the browser works.
var rarePings = []string{"TRUNKLINE_LIMITS_PING_INTERVAL=30m"}

// conn is a client of the text protocol.
type conn struct {
	*harness.Line
	t *testing.T
}

func dial(t *testing.T, s *harness.Server, requests ...string) conn {
	t.Helper()
	c := conn{s.Dial(), t}
	c.must(requests...)
	return c
}

// must sends requests that have to succeed, and returns the last answer.
func (c conn) must(requests ...string) (answer string) {
	c.t.Helper()
	for _, request := range requests {
		if answer = c.Ask(request); strings.HasPrefix(answer, "DATA") {
			answer = c.Read()
		} else if !strings.HasPrefix(answer, "+OK") {
			c.t.Fatalf("%s: %s", request, answer)
		}
	}
	return answer
}

// order sends the orders [first, first+n) to a topic or partition.
func (c conn) order(to string, first, n int) {
	c.t.Helper()
	var all strings.Builder
	for i := first; i < first+n; i++ {
		address := to
		if !strings.Contains(to, "/") {
			address += fmt.Sprintf("#customer-%d", i%17)
		}
		fmt.Fprintf(&all, `SEND %s {"order":%d,"item":%q,"cents":%d}`+"\r\n", address, i, []string{"espresso", "green tea", "carrot cake"}[i%3], 250+i%7*40)
	}
	c.Send(all.String())
	for range n {
		if got := c.Read(); !strings.HasPrefix(got, "+OK") {
			c.t.Fatal(got)
		}
	}
}

// message reads the next MSG or HMSG, and returns its reply subject and payload.
func (c conn) message() (reply, payload string) {
	c.t.Helper()
	for {
		switch words := strings.Fields(c.Read()); words[0] {
		case "PING": // a silent member gets no records
			c.Send("PONG\r\n")
		case "MSG", "HMSG":
			size, _ := strconv.Atoi(words[len(words)-1])
			return words[3], c.ReadN(size + 2)
		}
	}
}

func connectAs(name string) string { return fmt.Sprintf(`CONNECT {"name":%q,"verbose":true}`, name) }

// shop is a server with some topics and groups.
type shop struct {
	*harness.Server
	admin  conn
	stuck  conn // the member of the group billing, which never commits
	worker conn // of the group mail:senders, which has one dead letter
}

func startShop(t *testing.T) shop {
	t.Helper()
	s := shop{Server: harness.StartIn(t, rarePings)}
	s.admin = dial(t, s.Server, connectAs(markup), "TOPIC CREATE orders partitions=3", "TOPIC CREATE payments partitions=2 retention.time=30d",
		"TOPIC CREATE mail partitions=1", "TOPIC CREATE odd partitions=1", "SEND mail#anna welcome "+markup,
		"GROUP CREATE mail:senders share=records ack=explicit max_deliver=1 dead_letter=mail.failed",
		"GROUP CREATE audit", "GROUP SEEK audit payments@earliest")
	s.admin.order("orders", 0, 120)
	s.admin.order("payments", 0, 30)
	head := "NATS/1.0\r\nKey: " + markup + "\r\nNote: " + markup + "\r\n\r\n"
	s.admin.must(fmt.Sprintf("HPUB odd %d %d\r\n%s%s", len(head), len(head)+len(markup), head, markup), "PUB odd 4\r\n\x00\x01\xfeA")
	s.stuck = dial(t, s.Server, connectAs("billing-7f9c"), "JOIN billing orders session=5m")
	s.worker = dial(t, s.Server, connectAs("mailer "+markup), "SUB mail senders 1")
	reply, _ := s.worker.message()
	s.worker.Send(fmt.Sprintf("PUB %s 4\r\n-NAK\r\n", reply))
	harness.Eventually(t, "the record is a dead letter", func() bool {
		return strings.Contains(s.admin.must("GROUP REDRIVE mail:senders dry_run=true"), `"records":1`)
	})
	return s
}
