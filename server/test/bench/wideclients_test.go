package bench

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// body returns the 100 bytes of message i, which are JSON.
func body(i int) []byte {
	return fmt.Appendf(nil, `{"id":"%09d","note":"%s","shop":"%03d"}`, i, strings.Repeat("x", 59), i%1000)
}

// bodyNumber is the inverse of body.
func bodyNumber(data []byte) int {
	expect("size of a message", len(data), 100)
	return value(strconv.Atoi(string(data[7:16])))
}

// dial connects nats.go to a server. The caller closes the connection.
func (d *deployment) dial(server int) *nats.Conn {
	url := "nats://" + d.endpoints[server].client
	options := []nats.Option{nats.NoReconnect(), nats.Timeout(*rowLimit), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})}
	if d.hasWebSocket {
		url = "ws://" + d.endpoints[server].websocket
	}
	if d.hasTLS {
		options = append(options, nats.Secure(d.ca.Config()))
	}
	if d.hasPassword {
		options = append(options, nats.UserInfo(login, login))
	}
	return value(nats.Connect(url, options...))
}

// connect returns a connection that lasts until the end of the trial.
func (t *trial) connect(server int) *nats.Conn {
	nc := t.dial(server)
	context.AfterFunc(t.ctx, nc.Close)
	return nc
}

func (t *trial) jetStream() jetstream.JetStream { return value(jetstream.New(t.connect(0))) }

func (t *trial) flush(nc *nats.Conn) { require(nc.FlushWithContext(t.ctx)) }

// equalize gives a stream the durability of the load.
func (t *trial) equalize(stream string) {
	if t.isOurs() && t.load.durability == noSync {
		t.text().ask("TOPIC ALTER " + stream + " sync=never")
	}
}

// stream creates a stream, which by default has the subjects below its name.
func (t *trial) stream(js jetstream.JetStream, c jetstream.StreamConfig) jetstream.Stream {
	if c.Subjects == nil && c.Sources == nil {
		c.Subjects = []string{c.Name + ".>"}
	}
	s := value(js.CreateStream(t.ctx, c))
	t.equalize(c.Name)
	return s
}

func (t *trial) bucket(js jetstream.JetStream, c jetstream.KeyValueConfig) jetstream.KeyValue {
	kv := value(js.CreateKeyValue(t.ctx, c))
	t.equalize("KV_" + c.Bucket)
	return kv
}

func (t *trial) messages(s jetstream.Stream) int { return int(value(s.Info(t.ctx)).State.Msgs) }

// fill stores the messages 0 to n-1, with up to 1,000 in flight.
func (t *trial) fill(js jetstream.JetStream, n int, subject func(i int) string) {
	t.fillWith(js, n, func(i int) *nats.Msg { return &nats.Msg{Subject: subject(i), Data: body(i)} })
}

func (t *trial) fillWith(js jetstream.JetStream, n int, message func(i int) *nats.Msg) {
	nc := js.Conn()
	window := make(chan struct{}, 1000)
	var refusal atomic.Pointer[[]byte]
	sub := value(nc.Subscribe(nc.NewInbox(), func(m *nats.Msg) {
		if !bytes.Contains(m.Data, []byte(`"seq"`)) || bytes.Contains(m.Data, []byte(`"error"`)) {
			refusal.Store(&m.Data)
		}
		<-window
	}))
	defer func() { _ = sub.Unsubscribe() }()
	for i := range n + cap(window) { // the last turns wait for the outstanding acknowledgements
		select {
		case window <- struct{}{}:
		case <-t.ctx.Done():
			require(t.ctx.Err())
		}
		if i < n {
			m := message(i)
			m.Reply = sub.Subject
			require(nc.PublishMsg(m))
		}
	}
	if r := refusal.Load(); r != nil {
		panic(fmt.Errorf("a publish was answered with %q", *r))
	}
}

// counter lets one goroutine wait for events in others.
type counter struct {
	count atomic.Int64
	wake  chan struct{}
}

func newCounter() *counter { return &counter{wake: make(chan struct{}, 1)} }

func (c *counter) add() {
	c.count.Add(1)
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (t *trial) await(c *counter, count int) {
	for int(c.count.Load()) < count {
		select {
		case <-c.wake:
		case <-t.ctx.Done():
			panic(fmt.Errorf("%d of %d events", c.count.Load(), count))
		}
	}
}

// textConn speaks the text protocol.
type textConn struct {
	net.Conn
	r *bufio.Reader
}

func (t *trial) text() *textConn {
	conn := value(net.Dial("tcp", t.endpoints[0].client))
	context.AfterFunc(t.ctx, func() { _ = conn.Close() })
	c := &textConn{conn, bufio.NewReaderSize(conn, 1<<16)}
	expect("greeting", c.line()[:4], "INFO")
	return c
}

func (c *textConn) line() string { return strings.TrimSpace(value(c.r.ReadString('\n'))) }

// ask returns the text or data of the final response, and the number of messages before it.
func (c *textConn) ask(request string) (response string, messages int) {
	value(io.WriteString(c, request+"\r\n"))
	return c.response()
}

func (c *textConn) response() (response string, messages int) {
	for {
		line := c.line()
		verb, _, _ := strings.Cut(line, " ")
		switch verb {
		case "+OK", "PONG":
			return line, messages
		case "PING":
			value(io.WriteString(c, "PONG\r\n"))
		case "INFO":
		case "MSG", "HMSG", "DATA":
			size := value(strconv.Atoi(line[strings.LastIndexByte(line, ' ')+1:])) + len("\r\n")
			if verb == "DATA" {
				data := make([]byte, size)
				value(io.ReadFull(c.r, data))
				return string(data), messages
			}
			value(c.r.Discard(size))
			messages++
		default:
			panic(errors.New(line))
		}
	}
}

// pipeline sends n requests without waiting, and reads their responses.
func (c *textConn) pipeline(n int, request func(i int) string) {
	together(2, func(role int) {
		w := bufio.NewWriterSize(c, 1<<16)
		for i := range n {
			if role == 0 {
				c.response()
			} else {
				value(w.WriteString(request(i) + "\r\n"))
			}
		}
		require(w.Flush())
	})
}

var webClient = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true}}

// open sends an HTTP request, which is a POST if it has content.
func (t *trial) open(path string, content []byte) io.ReadCloser {
	method := http.MethodGet
	if content != nil {
		method = http.MethodPost
	}
	request := value(http.NewRequestWithContext(t.ctx, method, "http://"+t.endpoints[0].http+path, bytes.NewReader(content)))
	response := value(webClient.Do(request))
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		panic(fmt.Errorf("%s: %s: %.300s", path, response.Status, value(io.ReadAll(response.Body))))
	}
	return response.Body
}

func (t *trial) web(path string, content []byte) []byte {
	r := t.open(path, content)
	defer r.Close()
	return value(io.ReadAll(r))
}

// cli runs the command line client, and returns its output.
func (t *trial) cli(args ...string) []byte {
	var out bytes.Buffer
	t.cliTo(&out, args...)
	return out.Bytes()
}

func (t *trial) cliTo(out io.Writer, args ...string) {
	const doctorFoundProblem = 10
	var complaints bytes.Buffer
	cmd := exec.CommandContext(t.ctx, harness.Binary("trunkline"), append([]string{"-s", t.endpoints[0].client}, args...)...)
	cmd.Stdout = out
	cmd.Stderr = &complaints
	cmd.WaitDelay = time.Second
	if err := cmd.Run(); err != nil && cmd.ProcessState.ExitCode() != doctorFoundProblem {
		panic(fmt.Errorf("%s: %w: %.300s", args[0], err, &complaints))
	}
	t.cliSeconds += (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
}

func contains(what string, text []byte, part string) {
	expect(what+" contains "+part, bytes.Contains(text, []byte(part)), true)
}
