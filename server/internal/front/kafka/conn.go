package kafka

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/registry"
	"github.com/trunkline-mq/trunkline/server/internal/front/socket"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// conn is one connection.
type conn struct {
	srv    *Server
	port   Port
	tuned  *Tuning
	id     uint64
	nc     *transport.Conn
	client *service.Client

	ctx      context.Context // ends when nothing can be answered any more
	abort    context.CancelFunc
	stopRead context.CancelFunc

	in         input // only the reader uses it
	out        output
	answers    chan *call   // in order; the reader waits while it is full
	unanswered atomic.Int32 // requests that the writer has not finished
	login      login
	memory     memory
	seen       seen
	fetches    fetchSession               // only the writer uses it
	shares     map[shareKey]*shareSession // only the writer uses it
	runs       map[runKey]*run            // only the reader uses it
}

// seen describes a connection for monitoring.
type seen struct {
	start             time.Time
	active            atomic.Int64 // Unix time of the last request, in milliseconds
	requests          atomic.Int64 // that have begun to arrive
	clientID          atomic.Pointer[string]
	software          atomic.Pointer[[2]string] // name and version
	records, content  atomic.Int64              // that it has produced
	fetched           atomic.Int64              // bytes of batches
	bytesIn, bytesOut atomic.Int64
	changed           runningsum.Trigger // fired by add
}

// add adds to one of the counts of traffic.
func (s *seen) add(count *atomic.Int64, n int64) {
	count.Add(n)
	s.changed.Fire()
}

// answersMax is more than the requests that any client has in flight, except with acks=0.
const answersMax = 256

func newConn(s *Server, nc net.Conn, port Port) *conn {
	c := &conn{
		srv: s, port: port, tuned: s.tuned.Load(), id: s.opt.Registry.NextID(), nc: transport.NewConn(nc),
		client: s.opt.Service.NewClient("", nil), answers: make(chan *call, answersMax), shares: make(map[shareKey]*shareSession),
	}
	c.client.SetAddress(nc.RemoteAddr().String())
	c.ctx, c.abort = context.WithCancel(s.cutOff)
	c.in.ctx, c.stopRead = context.WithCancel(c.ctx)
	c.in.reserved = s.opt.Budget.NewReservation(budget.Request)
	c.seen.start = time.Now()
	c.memory.share.Of, c.memory.freed = s.opt.Budget, make(chan struct{}, 1)
	c.out.to = socket.Sender{Conn: c.nc, Deadline: c.tuned.WriteDeadline, Pacer: c}
	return c
}

// run serves the connection until it ends.
func (c *conn) run() {
	defer c.abort()
	context.AfterFunc(c.ctx, func() { _ = c.nc.Close() })
	context.AfterFunc(c.in.ctx, func() { _ = c.nc.SetReadDeadline(time.Now()) })
	defer context.AfterFunc(c.srv.closing, c.stopRead)()
	if err := c.srv.opt.Registry.Add(c, c.id, false); err != nil {
		c.warn(err)
		return
	}
	defer c.srv.opt.Registry.Remove(c)
	defer c.login.close()
	defer c.memory.close()
	defer c.client.EndFetches()
	var writer sync.WaitGroup
	writer.Go(func() { c.guard(c.write) })
	c.guard(func() {
		if err := c.readAll(); c.in.ctx.Err() == nil && !isHangUp(err) {
			c.warn(err)
		}
	})
	c.stopRead()
	close(c.answers)
	writer.Wait()
	c.guard(c.endShareSessions)
	socket.Linger(c.nc)
}

// guard runs f. A panic ends only this connection.
func (c *conn) guard(f func()) {
	defer func() {
		if r := recover(); r != nil {
			c.srv.opt.Logger.Error("connection failed", "client", c.client.Address(), "panic", fmt.Sprint(r), "stack", string(debug.Stack()))
			c.abort()
		}
	}()
	f()
}

func isHangUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)
}

// warn logs why the server closes the connection. The protocol has no way to send that to the client.
func (c *conn) warn(why error) {
	if c.srv.counts.refused.Add(1); c.srv.warnings.Allow() {
		c.srv.opt.Logger.Warn("connection of a Kafka client closed; about one per second is logged",
			"client", c.client.Address(), "client_id", errcode.Clip(c.clientID()), "err", fmt.Sprintf("%.400s", why))
	}
}

// explain logs why a topic or batch was refused, if a retry cannot help. Many clients show only the code of a response.
func (c *conn) explain(topic string, code int16, text *string) {
	switch code {
	case kerr.InvalidRecord.Code, kerr.InvalidTimestamp.Code, kerr.MessageTooLarge.Code, kerr.InvalidTopicException.Code, kerr.PolicyViolation.Code:
		if c.srv.refusals.Allow() {
			c.srv.opt.Logger.Warn("request of a Kafka client refused; about one per second is logged",
				"client", c.client.Address(), "client_id", errcode.Clip(c.clientID()), "topic", errcode.Clip(topic), "err", fmt.Sprintf("%.400s", *text))
		}
	}
}

// clientID returns the name that the client has given itself.
func (c *conn) clientID() string {
	if id := c.seen.clientID.Load(); id != nil {
		return *id
	}
	return ""
}

// Stats implements registry.Conn.
func (c *conn) Stats() registry.ConnStats {
	s := &c.seen
	one := registry.ConnStats{
		Protocol: "kafka", ID: c.id, Address: c.client.Address(), User: c.client.User(), Identity: c.client.Identity(), Name: c.clientID(),
		Start: s.start, LastActive: time.UnixMilli(s.active.Load()), Pending: c.Counted(),
		Traffic: registry.Traffic{
			MessagesIn: s.records.Load(), ContentIn: s.content.Load(),
			ContentOut: s.fetched.Load(), BytesIn: s.bytesIn.Load(), BytesOut: s.bytesOut.Load(),
		},
	}
	if software := s.software.Load(); software != nil {
		one.Lang, one.ClientVersion = software[0], software[1]
	}
	return one
}

// Arm implements registry.Conn.
func (c *conn) Arm(m runningsum.Marker) {
	c.seen.changed.Arm(m)
	c.memory.changed.Arm(m)
}

// Counted implements registry.Conn.
func (c *conn) Counted() int {
	c.memory.mu.Lock()
	defer c.memory.mu.Unlock()
	return c.memory.share.Counted()
}

// Shed implements registry.Conn.
func (c *conn) Shed(bytes int) {
	c.warn(fmt.Errorf("limits.pending_total is reached, and it has the most bytes: %d", bytes))
	c.abort()
	c.memory.close()
}

// Slice implements socket.Pacer.
func (c *conn) Slice(n int) int { return c.login.session.Load().Slice(gate.Out, n) }

// Pace implements socket.Pacer.
func (c *conn) Pace(n int) { c.login.session.Load().Pace(gate.Out, n, c.slowDown) }

// slowDown waits for a quota, and reports whether the connection may wait further.
func (c *conn) slowDown(d time.Duration) bool {
	return backoff.Sleep(c.ctx, d) == nil && c.srv.closing.Err() == nil
}
