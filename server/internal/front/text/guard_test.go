package text

import (
	"bufio"
	"bytes"
	"io"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/registry"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// patience is how long a test waits for a condition.
const patience = 20 * time.Second

// logBuffer is a log that can be read while it is written.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (s *logBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buf.Write(p)
}

func (s *logBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buf.String()
}

// brokerless returns a server without a broker, and its router. Verbs that need a broker panic in the reader's goroutine.
func brokerless(log io.Writer) (*Server, *live.Router) {
	router := live.NewRouter()
	o := Options{
		Service: service.New(service.Options{Router: router}), Budget: budget.New(), Registry: new(registry.Registry),
		Tuning: Tuning{Pending: 1 << 20, WriteDeadline: patience},
		Limits: line.Limits{ControlLine: 4096, Payload: 1 << 20},
		Logger: slog.New(slog.NewTextHandler(log, nil)),
	}
	o.Budget.SetMax(1 << 30)
	o.Registry.SetMax(100)
	return NewServer(o), router
}

// join lets s serve a new connection, and returns the client's end.
func join(t *testing.T, s *Server) (net.Conn, *bufio.Reader) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	peer, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	nc, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = peer.Close(), l.Close() })
	s.serving.Go(func() { s.serve(newConn(s, nc)) })
	_ = peer.SetDeadline(time.Now().Add(patience))
	r := bufio.NewReader(peer)
	expect(t, r, "INFO {")
	return peer, r
}

func write(t *testing.T, peer net.Conn, text string) {
	t.Helper()
	if _, err := io.WriteString(peer, text); err != nil {
		t.Fatal(err)
	}
}

func TestPanicEndsOnlyItsConnection(t *testing.T) {
	var log logBuffer
	s, router := brokerless(&log)
	before := runtime.NumGoroutine()
	victim, heard := join(t, s)
	other, answers := join(t, s)
	// one subscription in the router of live subjects
	write(t, victim, "SUB _INBOX.x 1\r\nPING\r\n")
	expect(t, heard, "+OK")
	expect(t, heard, "PONG")
	if router.Len() != 1 {
		t.Fatalf("%d subscriptions", router.Len())
	}
	write(t, victim, "TOPIC LIST\r\nPING\r\n")
	if rest, err := io.ReadAll(heard); len(rest) > 0 { // the end or a reset, but no text that the client could read as an answer
		t.Errorf("after the panic the client reads %q, %v", rest, err)
	}
	eventually(t, "the connection is removed", func() bool { return s.Connections() == 1 })
	if n := router.Len(); n != 0 {
		t.Errorf("%d of its subscriptions are left", n)
	}
	for _, part := range []string{"connection failed", "nil pointer", "stack=", "handleAdmin"} {
		if !strings.Contains(log.String(), part) {
			t.Errorf("the log does not say %q:\n%s", part, log.String())
		}
	}
	for range 3 {
		write(t, other, "SUB _INBOX.x 1\r\nPING\r\n")
		expect(t, answers, "+OK")
		expect(t, answers, "PONG")
	}
	write(t, other, "QUIT\r\n")
	if _, err := io.ReadAll(answers); err != nil {
		t.Error(err)
	}
	_ = other.Close()
	s.serving.Wait() // both connections have ended
	eventually(t, "every goroutine has ended", func() bool { return runtime.NumGoroutine() <= before })
}

// Other connections deliver messages to the outbox, and would block forever if it stayed locked.
func TestPanicUnlocksTheOutbox(t *testing.T) {
	c, sub := listener(t, 1<<20)
	if c.guard(func() {
		sub.Deliver(&live.Message{Subject: []byte("_INBOX.a"), From: struct{ live.Publisher }{}, Batch: live.Batch{Publisher: 1}})
	}) {
		t.Fatal("it did not panic")
	}
	if c.guard(func() { c.aside(func() { panic("login") }) }) {
		t.Fatal("the reader goes on")
	}
	if c.guard(func() { c.box.Send(func([]byte) []byte { panic("encoder") }) }) {
		t.Fatal("it did not panic")
	}
	if c.box.WaitRoom(nil) { // it would not return if the outbox were still locked
		t.Error("the connection continues")
	}
}

func TestPanicOfATaskEndsItsConnection(t *testing.T) {
	var log logBuffer
	s, _ := brokerless(&log)
	c := newConn(s, quietConn{})
	c.task(func() { panic("a subscription fell over") })
	c.tasks.Wait()
	select {
	case <-c.stop:
	default:
		t.Error("the connection continues")
	}
	if !strings.Contains(log.String(), "a subscription fell over") {
		t.Errorf("the log says %q", log.String())
	}
}

// quietConn is a connection that receives nothing.
type quietConn struct{ net.Conn }

func (quietConn) LocalAddr() net.Addr  { return &net.TCPAddr{} }
func (quietConn) RemoteAddr() net.Addr { return &net.TCPAddr{} }
func (quietConn) Close() error         { return nil }

// sink is a connection that stores what is written to it.
type sink struct {
	quietConn
	bytes.Buffer
}

func (s *sink) Write(p []byte) (int, error) { return s.Buffer.Write(p) }

func (s *sink) Read(p []byte) (int, error) { return s.Buffer.Read(p) }

func (s *sink) SetWriteDeadline(time.Time) error { return nil }

// output ends a connection's outbox and returns what it had queued.
func output(c *conn) string {
	var s sink
	c.box.Finish()
	_ = c.box.Write(&s)
	return s.String()
}

// talk sends c's output and returns the client's end.
func talk(t *testing.T, c *conn) *bufio.Reader {
	t.Helper()
	nc, peer := net.Pipe()
	done := make(chan error, 1)
	go func() { done <- c.box.Write(nc) }()
	t.Cleanup(func() {
		c.box.Kill()
		_, _ = nc.Close(), peer.Close()
		<-done
	})
	_ = peer.SetReadDeadline(time.Now().Add(patience))
	return bufio.NewReader(peer)
}

func expect(t *testing.T, r *bufio.Reader, want string) {
	t.Helper()
	got, err := r.ReadString('\n')
	if err != nil || !strings.HasPrefix(got, want) {
		t.Fatalf("got %q (%v), want %q…", got, err, want)
	}
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(patience); time.Now().Before(end); <-tick.C {
		if ok() {
			return
		}
	}
	t.Fatalf("not within %s: %s", patience, what)
}

func TestConnectionDuringAShutdownIsRefusedOutsideItsWait(t *testing.T) {
	s, _ := brokerless(io.Discard)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s.Shutdown(t.Context())
	var refusing, accepting sync.WaitGroup
	accepting.Go(func() { _ = s.accept(l, &refusing) }) // it ends with the listener
	peer, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	_ = peer.SetDeadline(time.Now().Add(patience))
	r := bufio.NewReader(peer)
	expect(t, r, "INFO {")
	s.serving.Wait()
	write(t, peer, "PING\r\n")
	expect(t, r, "-ERR SHUTTING_DOWN")
	_, _ = peer.Close(), l.Close()
	accepting.Wait()
	refusing.Wait()
}
