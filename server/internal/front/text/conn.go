package text

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
	"github.com/trunkline-mq/trunkline/server/internal/carry"
	"github.com/trunkline-mq/trunkline/server/internal/front/socket"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// conn is one connection. Only the reader's goroutine uses its fields, except where a comment says otherwise.
type conn struct {
	srv    *Server
	client *service.Client
	nc     net.Conn
	log    *slog.Logger
	parser *line.Parser
	box    *outbox.Outbox
	opt    command.Options
	pub    publisher

	lifetime
	poll chan struct{} // closed to end the long poll of the newest FETCH; may be nil
	quit bool          // QUIT was read
	down atomic.Bool   // the server is shutting down
	origin

	live      livePublishers // publishes to live subjects
	keepalive keepalive

	seen seen

	subs      subscriptions
	groups    memberships
	tasks     sync.WaitGroup // writer and subscriptions
	writerErr error          // set by the writer before it ends
}

// origin says which user or broker has connected.
type origin struct {
	peer       []byte // arguments of PEER, after which the connection leaves this package; nil: none was sent
	fromBroker bool   // immutable; the connection is a relay, and has passed the handshake of brokers
	login      login
}

// lifetime ends everything that waits for something when the connection ends.
type lifetime struct {
	ctx  context.Context    // for calls made by commands
	stop <-chan struct{}    // of ctx
	halt context.CancelFunc // stops the work in progress; queued answers are still sent

	aborted atomic.Bool // the server has cut the connection off
}

func newConn(s *Server, nc net.Conn) *conn {
	tuned := s.tuned.Load()
	c := &conn{
		srv: s, nc: nc,
		parser: line.NewParser(s.opt.Limits),
		opt:    command.DefaultOptions(),
	}
	c.client = s.opt.Service.NewClient("", c)
	c.client.SetLocalAddress(nc.LocalAddr().String())
	c.seen.id = s.opt.Registry.NextID()
	c.seen.start = time.Now()
	c.client.SetAddress(nc.RemoteAddr().String())
	c.login.nonce = newNonce(s.gate)
	c.log = s.opt.Logger.With("client", nc.RemoteAddr().String())
	c.ctx, c.halt = context.WithCancel(context.Background())
	c.stop = c.ctx.Done()
	c.box = outbox.New(outbox.Options{
		Limit: tuned.Pending, WriteDeadline: tuned.WriteDeadline, Budget: s.opt.Budget, Acknowledge: c.publishAcks, Own: c.subs.echo.Hide, Pacer: c,
		Stalled: c.flush, NeedsExpire: func() { s.expiring.add(c) },
	})
	c.subs.echo.Pauser = c.box
	c.groups.elsewhere = relay.Sessions{Box: c.box, Stop: c.stop, Owner: c}
	c.keepalive.active.Store(true)
	for i, s := range []*livePublisher{&c.live.livePublisher, &c.live.replies, &c.live.acks.livePublisher} {
		s.id = c.seen.id<<2 | uint64(i)
	}
	return c
}

// run serves the connection until it ends. A refusal, which may be nil, ends it after its first command. A panic
// ends only this connection.
func (c *conn) run(refusal *errcode.Error) {
	defer func() { c.login.session.Load().Close() }()
	defer c.client.EndFetches()
	if c.guard(func() { c.serve(refusal) }) {
		return
	}
	c.guard(c.subs.endAll) // stop its subscriptions
	c.guard(c.disconnectConsumers)
	c.tasks.Wait()
	c.guard(c.leaveQueues)
}

// guard runs f and reports whether it returned. If f panics, guard closes the connection at once.
func (c *conn) guard(f func()) (returned bool) {
	defer func() {
		if r := recover(); r != nil {
			c.log.Error("connection failed", "panic", fmt.Sprint(r), "stack", string(debug.Stack()))
			c.abort()
		}
	}()
	f()
	return true
}

// task runs f in a goroutine. The connection waits for it before it ends.
func (c *conn) task(f func()) {
	c.tasks.Go(func() { c.guard(f) })
}

// detach runs f without the caller's locks. The server waits for it, and not the connection, which may be ending.
func (c *conn) detach(f func()) {
	c.srv.serving.Go(func() { c.guard(f) })
}

// aside runs f in another goroutine and waits for it. The reader's stack stays small, which matters for idle connections.
func (c *conn) aside(f func()) { checkAside(<-c.startAside(f)) }

// startAside is the first half of aside. The caller passes the result to checkAside.
func (c *conn) startAside(f func()) <-chan bool {
	returned := make(chan bool, 1)
	c.tasks.Go(func() { returned <- c.guard(f) })
	return returned
}

func checkAside(returned bool) {
	if !returned {
		panic("a step of the reader has failed") // it must not go on as if the step had succeeded
	}
}

// serve calls read directly. With a few frames more, the runtime no longer shrinks the stack of an idle reader.
func (c *conn) serve(refusal *errcode.Error) {
	c.task(func() {
		c.writerErr = c.box.Write(c.nc)
		if c.writerErr != nil {
			c.halt()
			_ = c.nc.SetReadDeadline(time.Now()) // wake the reader
		}
	})
	var reason error
	var work carry.Work
	c.aside(func() { reason = c.open() })
	switch {
	case reason != nil || c.peer != nil:
	case refusal != nil:
		reason = c.awaitConnect(refusal)
	default:
		if reason = c.admit(); c.login.session.Load() != nil {
			work, reason = c.read()
		}
	}
	if work != nil {
		reason = c.readAndCarry(work)
	}
	if ended := c.login.ended.Load(); ended != nil {
		reason = ended
	}
	c.awaitAllCreations() // a client may close its connection without waiting for their answers
	c.awaitSurveys()
	c.halt()
	c.endTransaction()
	c.subs.endAll()
	c.leaveGroups()
	c.sendReason(reason)
	c.box.Finish()
	c.tasks.Wait()
	c.leaveQueues()
	if c.peer != nil && c.writerErr == nil {
		c.handOver()
		return
	}
	if c.writerErr == nil {
		socket.Linger(c.nc)
	}
	_ = c.nc.Close()
	c.log.Debug("connection closed", "reason", errText(reason), "writer", c.writerErr)
}

// sendReason sends the reason for which the connection ends, if the client needs it.
func (c *conn) sendReason(reason error) {
	if errors.Is(reason, line.ErrKafka) { // such a client cannot read the error
		c.srv.kafkaClients.Do(func() {
			c.log.Warn("refused a Kafka client on the text port; it needs the address of kafka.listen; at most one per second is logged")
		})
	}
	var e *errcode.Error
	switch {
	case errors.Is(reason, line.ErrHTTP) && errors.As(reason, &e):
		c.log.Warn("refused an HTTP request on the client port; a web page may have sent it", "err", e)
		c.box.Answer(func(dst []byte) []byte { return line.AppendHTTPErr(dst, e) })
	case errors.As(reason, &e) && c.opt.Library:
		isAudited := c.login.session.Load() == nil && c.srv.gate.HasUsers() // as a failed login, at a limited rate
		if !isAudited && !errors.Is(e, errcode.ErrExpired) {
			c.log.Warn("connection of a NATS client ended by an error", "err", e)
		}
		if text := natslib.ConnectionEnded(e); text != "" {
			c.box.Answer(func(dst []byte) []byte { return line.AppendNATSErr(dst, text) })
		}
	case errors.As(reason, &e):
		c.box.Answer(func(dst []byte) []byte { return line.AppendErr(dst, e) })
	case c.down.Load() && !c.opt.Library:
		c.box.Answer(func(dst []byte) []byte {
			return line.AppendAsyncErr(dst, errcode.New(errcode.ShuttingDown, "the server is shutting down", "connect again later"), "")
		})
	}
}

// shutdown stops the reader. Commands that were already read are still answered.
func (c *conn) shutdown() {
	c.down.Store(true)
	_ = c.nc.SetReadDeadline(time.Now())
}

// abort ends the connection at once.
func (c *conn) abort() {
	c.aborted.Store(true)
	c.box.Kill()
	c.halt()
	_ = c.nc.Close()
}

func errText(err error) string {
	if err == nil {
		return "closed"
	}
	return err.Error()
}

// stopReading stops the reader. The outbox still sends its last message.
func (c *conn) stopReading() {
	c.halt()
	_ = c.nc.SetReadDeadline(time.Now())
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
