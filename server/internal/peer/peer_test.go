package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/peer/peertest"
)

// broker is a mesh that listens, as a server does on its client port.
type broker struct {
	*Mesh
	*peertest.Listener
	id int32
}

const (
	kindEcho  Kind = 101 // is answered with its body
	kindLater Kind = 102 // is answered after the next kindEcho
	kindMute  Kind = 103 // is never answered
)

func start(t *testing.T, id int32, secret string, change func(*Options)) *broker {
	t.Helper()
	b := &broker{id: id}
	var held *Request
	o := Options{
		Self: func() Identity {
			return Identity{Cluster: "c", Broker: id, Incarnation: 1, Level: 1}
		}, Trust: trusting(secret), Logger: slog.New(slog.DiscardHandler),
		Serve: func(r *Request) {
			switch r.Kind {
			case kindEcho:
				r.Answer(r.Body)
				r.Free()
				if held != nil {
					held.Answer(held.Body)
					held.Free()
					held = nil
				}
			case kindLater:
				held = r
			}
		},
		Event: func(int32, Message) {},
	}
	if change != nil {
		change(&o)
	}
	b.Mesh = New(o)
	t.Cleanup(b.Close)
	b.Listener = peertest.Listen(t, b.Adopt)
	return b
}

// connect returns a link from one broker to another.
func connect(t *testing.T, from, to *broker) *Link {
	t.Helper()
	from.Follow(map[int32]string{to.id: to.Address})
	l := from.Link(to.id)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := l.Connected(ctx); err != nil {
		t.Fatal(err)
	}
	return l
}

func ask(t *testing.T, l *Link, kind Kind, text string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	m, err := l.Call(ctx, kind, []byte(text))
	if err != nil {
		return "", err
	}
	defer m.Free()
	return string(m.Body), nil
}

func TestRequestsAreAnsweredInAnyOrder(t *testing.T) {
	a, b := start(t, 1, "secret", nil), start(t, 2, "secret", nil)
	l := connect(t, a, b)
	var order []string
	var done sync.WaitGroup
	done.Add(2)
	for _, r := range []struct {
		kind Kind
		text string
	}{{kindLater, "first"}, {kindEcho, "second"}} {
		l.Start(r.kind, func(m Message, err error) {
			if err != nil {
				t.Error(err)
			}
			order = append(order, string(m.Body)) // answers come one at a time
			m.Free()
			done.Done()
		}, []byte(r.text[:2]), []byte(r.text[2:]))
	}
	done.Wait()
	if strings.Join(order, " ") != "second first" {
		t.Errorf("answers are %q", order)
	}
}

func TestLargeBodyArrivesWhole(t *testing.T) {
	a, b := start(t, 1, "secret", nil), start(t, 2, "secret", nil)
	text := strings.Repeat("0123456789abcdef", 3<<20/16)
	if got, err := ask(t, connect(t, a, b), kindEcho, text); err != nil || got != text {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

func TestBrokenConnectionFailsRequestsAndIsReplaced(t *testing.T) {
	a, b := start(t, 1, "secret", nil), start(t, 2, "secret", nil)
	l := connect(t, a, b)
	failed := make(chan error, 1)
	l.Start(kindMute, func(_ Message, err error) { failed <- err }, nil)
	if _, err := ask(t, l, kindEcho, "x"); err != nil { // the first request has arrived
		t.Fatal(err)
	}
	b.Cut()
	if err := <-failed; !errors.Is(err, ErrBroken) {
		t.Errorf("a request without an answer: %v", err)
	}
	if got, err := ask(t, connect(t, a, b), kindEcho, "again"); err != nil || got != "again" {
		t.Errorf("after the connection was replaced: %q, %v", got, err)
	}
}

func TestLeaveAnswersInFlightRequests(t *testing.T) {
	arrived := make(chan *Request, 1)
	a, b := start(t, 1, "secret", nil), start(t, 2, "secret", func(o *Options) { o.Serve = func(r *Request) { arrived <- r } })
	l := connect(t, a, b)
	answered := make(chan error, 1)
	l.Start(kindEcho, func(m Message, err error) { m.Free(); answered <- err }, nil)
	r := <-arrived
	var left sync.WaitGroup
	left.Go(func() { b.Leave(10 * time.Second) })
	tick := time.Tick(time.Millisecond)
	for l.Down() == nil {
		<-tick
	}
	if _, err := ask(t, l, kindEcho, "x"); !errors.Is(err, ErrAway) {
		t.Errorf("a request to a broker that leaves: %v", err)
	}
	r.Answer()
	r.Free()
	if err := <-answered; err != nil {
		t.Errorf("a request that was sent before: %v", err)
	}
	left.Wait()
}

func TestRequestWithoutConnectionIsNotSent(t *testing.T) {
	a := start(t, 1, "secret", nil)
	a.Follow(map[int32]string{2: "127.0.0.1:1"})
	if _, err := ask(t, a.Link(2), kindEcho, "x"); !errors.Is(err, ErrAway) {
		t.Errorf("got %v", err)
	}
}

// TestCloseEndsConnectionBeingEstablished closes a mesh while one of its links is in the handshake.
func TestCloseEndsConnectionBeingEstablished(t *testing.T) {
	begun, closing := make(chan struct{}, 1), make(chan struct{})
	b := start(t, 2, "secret", func(o *Options) {
		self := o.Self
		o.Self = func() Identity {
			begun <- struct{}{}
			<-closing
			return self()
		}
	})
	a := start(t, 1, "secret", nil)
	a.Follow(map[int32]string{2: b.Address})
	l := a.Link(2)
	<-begun
	closed := make(chan struct{})
	var task sync.WaitGroup
	task.Go(func() { a.Close(); close(closed) })
	<-l.ctx.Done()
	close(closing)
	select {
	case <-closed:
	case <-time.After(3 * SilenceMax):
		t.Error("Close does not return")
		b.Cut()
	}
	task.Wait()
}

// The first connection completes its handshake only after a newer connection is in use. Its requests must not be
// executed after the requests of the newer connection.
func TestEarlierConnectionIsRefused(t *testing.T) {
	served := make(chan string, 10)
	a, b := start(t, 1, "secret", nil), start(t, 2, "secret", func(o *Options) {
		o.Serve = func(r *Request) { served <- string(r.Body); r.Answer(); r.Free() }
	})
	nc, err := net.Dial("tcp", b.Address)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	h := newHandshake(nc, Identity{Cluster: "c", Broker: 1}, trusting("secret"))
	if err := writeHello(nc, &h.me); err != nil {
		t.Fatal(err)
	}
	other, err := readHello(h.in)
	if err != nil {
		t.Fatal(err)
	}
	l := connect(t, a, b)
	if _, err := ask(t, l, kindEcho, "later"); err != nil {
		t.Fatal(err)
	}
	if err := writeHello(nc, &hello{Proofs: h.prove("dialer", &h.me, &other)}); err != nil {
		t.Fatal(err)
	}
	if _, err := readHello(h.in); err != nil {
		t.Fatal(err)
	}
	newWire(nc, h.in).send(kindEcho, 1, []byte("earlier"))
	if _, err := h.in.ReadByte(); err == nil {
		t.Error("the earlier connection is served")
	}
	if _, err := ask(t, l, kindEcho, "last"); err != nil {
		t.Error(err)
	}
	if first, second := <-served, <-served; first != "later" || second != "last" || len(served) > 0 {
		t.Errorf("the first requests are %q, %q", first, second)
	}
}

func TestErrorsNameBrokerAndReason(t *testing.T) {
	for _, test := range []struct {
		err  error
		want string
	}{
		{&RequestError{2, ErrAway, reasonOf(&net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)})},
			"broker 2 cannot be reached: connection refused"},
		{&RequestError{2, ErrAway, reasonOf(&net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded})},
			"broker 2 cannot be reached: it does not respond"},
		{&RequestError{2, ErrBroken, reasonOf(io.ErrUnexpectedEOF)}, "broker 2 has not answered: the connection was closed"},
		{&RequestError{2, ErrAway, reasonOf(fmt.Errorf("%w: it has another secret", ErrRefused))},
			"broker 2 cannot be reached: it refuses the connection: it has another secret"},
	} {
		if got := test.err.Error(); got != test.want {
			t.Errorf("%q, want %q", got, test.want)
		}
	}
}

func TestRejectEndsTheConnectionWithItsReason(t *testing.T) {
	bad := errors.New("it makes no sense")
	a, b := start(t, 1, "secret", nil), start(t, 2, "secret", nil)
	l := connect(t, a, b)
	open := make(chan error, 1)
	l.Start(kindMute, func(_ Message, err error) { open <- err })
	l.Start(kindEcho, func(m Message, _ error) { m.Reject(bad); m.Free() })
	if err := <-open; !errors.Is(err, ErrBroken) || !errors.Is(err, bad) {
		t.Errorf("another request: %v", err)
	}
	if got, err := ask(t, connect(t, a, b), kindEcho, "again"); err != nil || got != "again" {
		t.Errorf("after that: %q, %v", got, err)
	}
}

func TestCallEndsWithItsContext(t *testing.T) {
	a, b := start(t, 1, "secret", nil), start(t, 2, "secret", nil)
	l := connect(t, a, b)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.Call(ctx, kindMute); !errors.Is(err, ErrBroken) {
		t.Errorf("got %v", err)
	}
}

func TestSilentBrokerIsDisconnected(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	a := start(t, 1, "secret", nil)
	a.Follow(map[int32]string{2: l.Addr().String()})
	nc, err := l.Accept() // its listener accepts, and then it does nothing more than the handshake
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	h := newHandshake(nc, Identity{Cluster: "c", Broker: 2}, trusting("secret"))
	first, err := readHello(h.in)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := h.accept(first.text); err != nil {
		t.Fatal(err)
	}
	link := a.Link(2)
	if err := link.Connected(t.Context()); err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	if _, err := link.Call(t.Context(), kindMute); !errors.Is(err, ErrBroken) {
		t.Errorf("got %v", err)
	}
	if took := time.Since(begin); took > time.Minute {
		t.Errorf("it took %s", took)
	}
}

func TestSlowConnectionCarriesLargeMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		from, to := newWire(near, near), newWire(far, &slowReader{far})
		var writer sync.WaitGroup
		writer.Go(func() { _ = from.writeAll() })
		defer writer.Wait()
		defer from.close(errClosing)
		from.send(1, 0, []byte("message"))
		m, err := to.read()
		if err != nil || string(m.Body) != "message" {
			t.Errorf("got %q, %v", m.Body, err)
		}
	})
}

// slowReader reads one byte in less than SilenceMax, and so 23 in more.
type slowReader struct{ io.Reader }

func (r *slowReader) Read(b []byte) (int, error) {
	<-time.After(SilenceMax / 2)
	return r.Reader.Read(b[:1])
}

func TestVacantFollowsOnlyABrokenConnectionToAClosedPort(t *testing.T) {
	vacant, up := make(chan int32, 10), make(chan int32, 10)
	a := start(t, 1, "secret", func(o *Options) {
		o.Vacant, o.Up = func(l *Link) { vacant <- l.Broker() }, func(l *Link) { up <- l.Broker() }
	})
	b, never := start(t, 2, "secret", nil), start(t, 3, "secret", nil)
	never.Shut()
	a.Follow(map[int32]string{b.id: b.Address, never.id: never.Address})
	<-a.Link(never.id).Tried()
	<-up
	b.Cut()
	<-up
	if len(vacant) > 0 {
		t.Fatalf("broker %d is reported", <-vacant)
	}
	b.Shut()
	if id := <-vacant; id != b.id {
		t.Errorf("broker %d is reported", id)
	}
}
