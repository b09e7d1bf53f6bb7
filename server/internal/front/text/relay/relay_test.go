package relay

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
)

// patience limits each wait of a test.
const patience = 30 * time.Second

// listen starts a broker that runs groups. It answers each command with the result of answer, and closes the connection
// if that is empty.
func listen(t *testing.T, answer func(command string) string) (address string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var tasks sync.WaitGroup
	tasks.Go(func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			tasks.Go(func() {
				defer func() { _ = nc.Close() }()
				_, _ = io.WriteString(nc, "INFO {}\r\n")
				for in := bufio.NewScanner(nc); in.Scan(); {
					text := answer(in.Text())
					if _, err := io.WriteString(nc, text); err != nil || text == "" {
						return
					}
				}
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		tasks.Wait()
	})
	return l.Addr().String()
}

// accepting answers CONNECT with +OK and all other commands with text.
func accepting(text string) func(string) string {
	return func(command string) string {
		if strings.HasPrefix(command, "CONNECT ") {
			return "+OK\r\n"
		}
		return text
	}
}

// owner is a client that is a program.
type owner struct{}

func (owner) Dial(ctx context.Context, to Target) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", to.Address)
}

func (owner) Connect() []byte                  { return []byte("{}") }
func (owner) FlushAcks(context.Context, int32) {}
func (owner) Ping(func(int64)) (ok bool)       { return false }

// client is a session whose output arrives at out.
type client struct {
	*Session
	out *bufio.Scanner
}

func newClient(t *testing.T) *client {
	t.Helper()
	near, far := net.Pipe()
	stop := make(chan struct{})
	c := &client{&Session{Box: outbox.New(outbox.Options{Limit: 1 << 20, WriteDeadline: patience}), Stop: stop, Owner: owner{}}, bufio.NewScanner(far)}
	var writer sync.WaitGroup
	writer.Go(func() { _ = c.Box.Write(near) })
	t.Cleanup(func() {
		close(stop)
		c.Close(true)
		c.Box.Kill()
		_ = near.Close()
		_ = far.Close()
		writer.Wait()
	})
	return c
}

// do sends a command to the broker at address, and returns the answer or the error.
func (c *client) do(address string, v line.Verb, args ...string) string {
	cmd := &line.Command{Verb: v}
	for _, arg := range args {
		cmd.Args = append(cmd.Args, []byte(arg))
	}
	if _, err := c.Do(context.Background(), Target{Address: address}, cmd); err != nil {
		return string(err.Code) + " " + err.Text()
	}
	c.out.Scan()
	return c.out.Text()
}

func TestCommandIsRelayed(t *testing.T) {
	t.Parallel()
	at := listen(t, func(command string) string { return "+OK " + command + "\r\n" })
	if got := newClient(t).do(at, line.Join, "billing", "orders"); got != "+OK JOIN billing orders" {
		t.Error(got)
	}
}

func TestFailedCommandNamesTheReason(t *testing.T) {
	t.Parallel()
	const away = "STORAGE_UNAVAILABLE the broker that runs the consumer groups cannot be reached: "
	for _, test := range []struct {
		name, address, want string
	}{
		{"nothing listens", testenv.ReserveAddress(t), "connection refused"},
		{"connection is refused", listen(t, func(string) string { return "-ERR LIMIT_EXCEEDED 'too many connections'\r\n" }),
			"it refuses the connection: -ERR LIMIT_EXCEEDED ’too many connections’"},
		{"no answer to CONNECT", listen(t, func(string) string { return "PING\r\n" }), "it does not answer"},
		{"connection ends", listen(t, accepting("")), "the connection was closed"},
		{"malformed answer", listen(t, accepting("HMSG x 1 9 5\r\n")), `malformed frame: bad size in a message for "x"`},
		{"unknown answer", listen(t, accepting("WHAT\r\n")), `malformed frame: unknown verb "WHAT"`},
		{"endless line", listen(t, accepting("+OK "+strings.Repeat("x", 2*lineMax))), "malformed frame: line exceeds 65536 bytes"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			if got := newClient(t).do(test.address, line.Join, "billing", "orders"); got != away+test.want+"; try again" {
				t.Error(got)
			}
		})
	}
}

// The client receives STALE_GENERATION, and its next JOIN opens a new connection.
func TestEndOfTheConnectionEndsMemberships(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ name, last string }{
		{"closed", ""},
		{"answer without a command", "+OK one\r\n+OK two\r\n"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			at := listen(t, func(command string) string {
				if strings.HasPrefix(command, "COMMIT") {
					return test.last
				}
				return "+OK\r\n"
			})
			c := newClient(t)
			if got := c.do(at, line.Join, "billing", "orders"); got != "+OK" {
				t.Fatal(got)
			}
			_, _ = c.Do(t.Context(), Target{Address: at}, &line.Command{Verb: line.Commit, Args: [][]byte{[]byte("billing")}})
			for c.out.Scan() && !strings.HasPrefix(c.out.Text(), "-ERR ASYNC ") {
			}
			if got := c.out.Text(); !strings.HasPrefix(got, "-ERR ASYNC STALE_GENERATION 'JOIN billing") {
				t.Error(got)
			}
			if got := c.do(at, line.Join, "billing", "orders"); got != "+OK" {
				t.Error(got)
			}
		})
	}
}

func TestRefusedSubscriptionReturnsTheError(t *testing.T) {
	t.Parallel()
	at := listen(t, accepting("-ERR BAD_ARGS 'no such queue; use another'\r\n"))
	c := newClient(t)
	lost := make(chan bool, 1)
	stream := c.Box.NewStream(nil)
	r := SubscribeRequest{Pattern: "orders", Queue: "workers", SID: "1", Out: &stream, Lost: func(last bool) { lost <- last }}
	if _, err := c.Subscribe(t.Context(), Target{Address: at}, r); err == nil || err.Code != errcode.BadArgs || err.Text() != "no such queue; use another" {
		t.Errorf("got %v", err)
	}
	c.Close(true)
	if len(lost) > 0 {
		t.Error("a subscription that was refused is reported as lost")
	}
}

func TestLostSubscriptionIsReported(t *testing.T) {
	t.Parallel()
	at := listen(t, func(command string) string {
		if strings.HasPrefix(command, "UNSUB") {
			return ""
		}
		return "+OK\r\n"
	})
	c := newClient(t)
	lost := make(chan bool, 2)
	stream := c.Box.NewStream(nil)
	for i := range 2 {
		r := SubscribeRequest{Pattern: "orders", Queue: "workers", SID: fmt.Sprint(i), Out: &stream, Lost: func(last bool) { lost <- last }}
		sub, err := c.Subscribe(t.Context(), Target{Address: at}, r)
		if err != nil {
			t.Fatal(err)
		}
		if i == 1 {
			sub.Leave()
		}
	}
	select {
	case last := <-lost:
		if last {
			t.Error("it is reported as complete")
		}
	case <-time.After(patience):
		t.Error("nothing is reported")
	}
}

func TestSubscriptionSendsManyTopicsInShortLines(t *testing.T) {
	t.Parallel()
	lines := make(chan string, 100)
	at := listen(t, func(command string) string {
		lines <- command
		return "+OK\r\n"
	})
	c := newClient(t)
	stream := c.Box.NewStream(nil)
	r := SubscribeRequest{Pattern: "orders.*", Queue: "workers", SID: "1", Out: &stream, Lost: func(bool) {}}
	for i := range 100 {
		r.Existing = append(r.Existing, fmt.Sprintf("%032x", i))
	}
	if _, err := c.Subscribe(t.Context(), Target{Address: at}, r); err != nil {
		t.Fatal(err)
	}
	<-lines // CONNECT
	var topics []string
	for text := <-lines; text != "SUB orders.* workers 1"; text = <-lines {
		ids, ok := strings.CutPrefix(text, "SUB existing=")
		if !ok || len(text)+len("\r\n") > 1<<10 {
			t.Fatalf("a line of %d bytes: %s", len(text), text)
		}
		topics = append(topics, strings.Split(ids, ",")...)
	}
	if !slices.Equal(topics, r.Existing) {
		t.Errorf("the topics are %q", topics)
	}
}

func TestCommitHasAnUnknownOutcomeWhenTheRoleMoves(t *testing.T) {
	t.Parallel()
	moved := make(chan struct{})
	at := listen(t, func(command string) string {
		if strings.HasPrefix(command, "COMMIT ") {
			close(moved)
		}
		return accepting("PONG\r\n")(command) // no answer, as from a paused broker
	})
	_, err := newClient(t).Do(t.Context(), Target{Address: at, Moved: moved}, &line.Command{Verb: line.Commit})
	if err == nil || err.Code != errcode.StorageUnknown || !strings.HasSuffix(err.What, "it has lost this role") {
		t.Errorf("got %v", err)
	}
}

// The caller retries after the error. If Lost were also called, the caller would retry twice and create two members.
func TestFailedSubscribeIsNotAlsoLost(t *testing.T) {
	t.Parallel()
	at := Target{Address: listen(t, accepting(""))}
	c := newClient(t)
	r := SubscribeRequest{Pattern: "orders", Queue: "q", SID: "1", Lost: func(bool) { t.Error("Lost was called") }}
	for range 20 {
		if _, err := c.Subscribe(t.Context(), at, r); err == nil {
			t.Fatal("no error")
		}
	}
}
