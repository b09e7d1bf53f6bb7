package bench

import (
	"bufio"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
)

var liveLoads = []wideLoad{
	{name: "subscriptions", n: 10_000, unit: "subscriptions", peer: natsProduct, durability: notStored, run: subscriptions},
	{name: "queue-groups", n: 100, unit: "members", peer: natsProduct, durability: notStored, run: queueGroups},
	{name: "payloads", n: 100_000, unit: "bytes", peer: natsProduct, durability: notStored, run: payloads},
	{name: "tcp", n: 1_000, unit: "bytes", peer: natsProduct, durability: notStored, run: transport},
	{name: "websocket", n: 1_000, unit: "bytes", peer: natsProduct, durability: notStored, setup: setup{hasWebSocket: true}, run: transport},
	{name: "tls", n: 1_000, unit: "bytes", peer: natsProduct, durability: notStored, setup: setup{hasTLS: true}, run: transport},
	{name: "password", n: 1_000, unit: "bytes", peer: natsProduct, durability: notStored, setup: setup{hasPassword: true}, run: transport},
	{name: "connections", n: 500, unit: "connections", peer: natsProduct, durability: notStored, run: connections},
}

const libraryGreeting = `CONNECT {"verbose":false,"lang":"go","version":"1","protocol":1,"headers":true,"no_responders":true}`

// library returns a connection that has greeted the server like a NATS library.
func (t *trial) library() *textConn {
	c := t.text()
	c.ask(libraryGreeting + "\r\nPING")
	return c
}

// send sends n commands, and returns the number of messages that arrive before the response to a PING.
func (c *textConn) send(n int, command func(i int) string) (messages int) {
	const burst = 2000
	w := bufio.NewWriterSize(c, 1<<16)
	for i := range n {
		value(w.WriteString(command(i) + "\r\n"))
		if i%burst == burst-1 || i == n-1 {
			require(w.Flush())
			_, count := c.ask("PING")
			messages += count
		}
	}
	return messages
}

func subscriptions(t *trial) {
	c := t.library()
	publish := func(i int) string { return fmt.Sprintf("PUB a.%s.x 2\r\nhi", key(scatter(i, t.n))) }
	for _, kind := range []struct{ name, pattern string }{{"subjects", "a.%s.x"}, {"wildcards", "a.%s.*"}} {
		subscribe := func(i int) string { return fmt.Sprintf("SUB "+kind.pattern+" %d", key(i), i) }
		t.once("subscribe to "+kind.name, t.n, func() { c.send(t.n, subscribe) })
		t.once("publish to each of the "+kind.name, t.n, func() { expect("messages", c.send(t.n, publish), t.n) })
		t.once("subscribe, publish and unsubscribe beside the "+kind.name, 5000, func() {
			expect("messages", c.send(5000, func(i int) string {
				return fmt.Sprintf("SUB b.%d.* x\r\nPUB b.%[1]d.x 2\r\nhi\r\n%s\r\nUNSUB x", i, publish(i%10))
			}), 10_000)
		})
		t.once("request without responders beside the "+kind.name, 5000, func() {
			expect("statuses", c.send(5000, func(i int) string {
				return fmt.Sprintf("SUB _INBOX.%d r\r\nPUB nobody _INBOX.%[1]d 2\r\nhi\r\nUNSUB r", i)
			}), 5000)
		})
		t.once("unsubscribe from "+kind.name, t.n, func() {
			c.send(t.n, func(i int) string { return fmt.Sprint("UNSUB ", i) })
			expect("messages", c.send(1, publish), 0)
		})
	}
	t.once("subscribe to one subject", t.n/5, func() { c.send(t.n/5, func(i int) string { return fmt.Sprint("SUB same ", i) }) })
	t.once("unsubscribe from one subject", t.n/5, func() { c.send(t.n/5, func(i int) string { return fmt.Sprint("UNSUB ", i) }) })
	t.once("publish to subjects without subscribers", t.n, func() { expect("messages", c.send(t.n, publish), 0) })
}

func queueGroups(t *trial) {
	const messages = 50_000
	c := t.library()
	c.send(t.n, func(i int) string { return fmt.Sprintf("SUB one workers %d\r\nSUB many g%[1]d m%[1]d", i) })
	t.once("publish to one group", messages, func() {
		expect("messages", c.send(messages, func(int) string { return "PUB one 2\r\nhi" }), messages)
	})
	t.once("publish to n groups, per delivery", 100*t.n, func() {
		expect("messages", c.send(100, func(int) string { return "PUB many 2\r\nhi" }), 100*t.n)
	})
	t.once("join, publish and leave", 5000, func() {
		expect("messages", c.send(5000, func(int) string { return "SUB one workers x\r\nPUB one 2\r\nhi\r\nUNSUB x" }), 5000)
	})
}

// relay measures messages from one connection to another, with up to 4 MB in flight.
func (t *trial) relay(row string, m *nats.Msg) {
	publisher := t.connect(0)
	subscriber := t.connect(0)
	seen := newCounter()
	sub := value(subscriber.Subscribe(m.Subject, func(got *nats.Msg) {
		if len(got.Data) == len(m.Data) && len(got.Header) == len(m.Header) {
			seen.add()
		}
	}))
	defer func() { _ = sub.Unsubscribe() }()
	t.flush(subscriber)
	t.measure(row, func() (sent int) {
		for end := time.Now().Add(t.length); time.Now().Before(end); sent++ {
			t.await(seen, sent-4e6/(len(m.Data)+400))
			require(publisher.PublishMsg(m))
		}
		t.await(seen, sent)
		return sent
	})
}

func payloads(t *trial) {
	t.relay("message of n bytes", &nats.Msg{Subject: "large", Data: make([]byte, t.n)})
	m := nats.NewMsg("headers")
	for i := range t.n / 20_000 {
		m.Header.Set(fmt.Sprint("Header-", i), "a value of usual length")
	}
	t.relay("message with n / 20,000 headers", m)
	nc := t.connect(0)
	t.repeat("request without responders", unlimited, func(int) {
		_, err := nc.RequestWithContext(t.ctx, "nobody", nil)
		expect("error", err, nats.ErrNoResponders)
	})
}

func transport(t *trial) {
	t.relay("message of n bytes", &nats.Msg{Subject: "a", Data: make([]byte, t.n)})
	t.churn()
}

func (t *trial) churn() {
	if t.hasPassword {
		t = t.paying(hashedPassword)
	}
	t.repeat("connect and close", 1000, func(int) { t.dial(0).Close() })
	t.crowd("connect and close, 16 callers", 16, 2000, func(int) { t.dial(0).Close() })
}

func connections(t *trial) {
	t.memoryGain("memory of an idle connection", t.n, func() {
		for i := range t.n {
			c := t.text()
			c.ask(fmt.Sprintf("%s\r\nSUB own.%d 1\r\nPING", libraryGreeting, i))
		}
	})
	t.idle()
	t.repeat("/connz", unlimited, func(int) { contains("/connz", t.web("/connz", nil), "num_connections") })
	t.repeat("/varz", unlimited, func(int) { t.web("/varz", nil) })
	t.churn()
}
