package conn

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/front/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
)

// conn is one connection. Only the reader's goroutine uses its fields, except where a comment says otherwise.
type conn struct {
	srv    *Server
	nc     net.Conn
	id     uint64
	log    *slog.Logger
	parser *line.Parser
	box    *outbox.Outbox
	opt    options
	pub    publisher

	lifetime
	fetches
	quit bool        // QUIT was read
	peer []byte      // arguments of PEER: another broker has connected; nil: it is a client
	down atomic.Bool // the server is shutting down

	live      livePublishers // publishes to live subjects
	keepalive keepalive

	seen seen

	subs      subscriptions
	groups    memberships
	tasks     sync.WaitGroup // writer and subscriptions
	writerErr error          // set by the writer before it ends
}

// lifetime ends everything that waits for something when the connection ends.
type lifetime struct {
	stop     chan struct{} // closed at the end
	stopOnce sync.Once
	ctx      context.Context // canceled when stop is closed; for calls made by commands
	cancel   context.CancelFunc
}

// options holds the settings that CONNECT can change.
type options struct {
	verbose    bool
	headers    bool // the client reads HMSG
	timestamps bool // every record has a Timestamp header
	literal    bool // subjects are plain topic names
	nats       bool // the client is a NATS library, so errors use the texts of NATS
	relay      bool // the client is another broker, on behalf of a client there: its subscriptions only join groups
	pedantic   bool // NATS libraries: a publish to an invalid subject is an error

	echo         bool // the connection's own subscriptions receive what it publishes
	infoDue      bool // send INFO after the next PONG, as NATS does for clients with protocol 1
	noResponders bool // a request on a live subject without subscribers is answered at once
}

func newConn(s *Server, nc net.Conn) *conn {
	tuned := s.tuned.Load()
	c := &conn{
		srv: s, nc: nc, id: s.lastID.Add(1),
		parser: line.NewParser(s.opt.Limits),
		opt:    options{verbose: true, headers: true, pedantic: true, echo: true},
	}
	c.stop, c.seen.start = make(chan struct{}), time.Now()
	c.log = s.opt.Logger.With("client", nc.RemoteAddr().String())
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.box = outbox.New(outbox.Options{
		Limit: tuned.Pending, WriteDeadline: tuned.WriteDeadline, Budget: s.budget, Acknowledge: c.publishAcks, Own: c.subs.echo.Hide,
	})
	c.subs.echo.Pauser = c.box
	c.groups.elsewhere = relay.Session{Box: c.box, Stop: c.stop, Owner: c}
	c.keepalive.active.Store(true)
	for i, s := range []*livePublisher{&c.live.livePublisher, &c.live.refusals, &c.live.acks.livePublisher} {
		s.id = c.id<<2 | uint64(i)
	}
	return c
}

// run serves the connection until it ends. read handles its commands and returns the reason for the end. A panic ends
// only this connection.
func (c *conn) run(read func() error) {
	if c.guard(func() { c.serve(read) }) {
		return
	}
	c.guard(c.subs.endAll) // stop its subscriptions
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

func (c *conn) serve(read func() error) {
	c.task(func() {
		c.writerErr = c.box.Write(c.nc)
		if c.writerErr != nil {
			c.halt()
			_ = c.nc.SetReadDeadline(time.Now()) // wake the reader
		}
	})
	reason := c.greet()
	if reason == nil {
		reason = read()
	}
	c.halt()
	c.subs.endAll()
	c.leaveGroups()
	c.sendReason(reason)
	c.box.Finish()
	c.tasks.Wait()
	c.leaveQueues()
	if c.peer != nil && c.writerErr == nil {
		c.srv.opt.Peers.Adopt(c.nc, c.peer)
		return
	}
	if c.writerErr == nil {
		linger(c.nc, lingerTime)
	}
	_ = c.nc.Close()
	c.log.Debug("connection closed", "reason", errText(reason), "writer", c.writerErr)
}

// halt stops the connection's work in progress. Queued answers are still sent.
func (c *conn) halt() {
	c.stopOnce.Do(func() {
		close(c.stop)
		c.cancel()
	})
}

// sendReason sends the reason for which the connection ends, if the client needs it.
func (c *conn) sendReason(reason error) {
	var e *errcode.Error
	switch {
	case errors.Is(reason, line.ErrHTTP) && errors.As(reason, &e):
		c.log.Warn("refused an HTTP request on the client port; a web page may have sent it", "err", e)
		c.box.Answer(func(dst []byte) []byte { return line.AppendHTTPErr(dst, e) })
	case errors.As(reason, &e) && c.opt.nats:
		c.log.Warn("connection of a NATS client ended by an error", "err", e)
		if text := natslib.ConnectionEnded(e); text != "" {
			c.box.Answer(func(dst []byte) []byte { return line.AppendNATSErr(dst, text) })
		}
	case errors.As(reason, &e):
		c.box.Answer(func(dst []byte) []byte { return line.AppendErr(dst, e) })
	case c.down.Load() && !c.opt.nats:
		c.box.Answer(func(dst []byte) []byte {
			return line.AppendAsyncErr(dst, errcode.New(errcode.ShuttingDown, "the server is going down", "connect again later"), "")
		})
	}
}

// read reads and handles commands until the connection ends. It returns nil if the client or a shutdown has ended it.
// After the first publish that needs a call to a partitioner plugin, another goroutine reads ahead.
func (c *conn) read() error {
	var cmd line.Command
	n, err := c.parser.Buffered(), error(nil) // commands may have arrived before the greeting was sent
	c.seen.bytes.Add(int64(n))
	input := 0 // buffered bytes that were reported to the budget
	for {
		if n > 0 {
			c.keepalive.active.Store(true)
			if fatal := c.handleAll(&cmd); fatal != nil || c.quit {
				return fatal
			}
		}
		if err != nil {
			return nil // the connection was closed or reset, so no error can be sent
		}
		if c.pub.prefetch {
			return c.readAhead(&cmd)
		}
		if rest := c.parser.Buffered(); rest >= budget.Step || input > 0 {
			input = rest
			c.box.SetInput(input)
		}
		n, err = c.nc.Read(c.parser.Buffer())
		c.seen.bytes.Add(int64(n))
		c.parser.Advance(n)
	}
}

// awaitConnect reads the first command of a connection that will be refused. If it is CONNECT, it decides how the
// refusal is written. awaitConnect returns refusal, or an earlier error.
func (c *conn) awaitConnect(refusal *errcode.Error) error {
	var cmd line.Command
	_ = c.nc.SetReadDeadline(time.Now().Add(lingerTime))
	for {
		ok, fatal := c.parser.Next(&cmd)
		switch {
		case fatal != nil:
			return fatal
		case ok && c.isPeer(&cmd): // the limit is for clients
			return nil
		case ok && cmd.Verb == line.Connect:
			if ask, err := parseConnect(cmd.Args); err == nil {
				c.opt = ask.options()
			}
		}
		if ok {
			return refusal
		}
		n, err := c.nc.Read(c.parser.Buffer())
		if c.parser.Advance(n); err != nil {
			return refusal
		}
	}
}

// handleAll handles all complete commands.
func (c *conn) handleAll(cmd *line.Command) error {
	c.pub.chunk++
	c.pub.now = time.Now().UnixMilli()
	c.keepalive.lastInput.Store(c.pub.now)
	c.live.paceLeft = paceMax
	defer c.live.flush()
	published, content := int64(0), 0
	defer func() {
		c.seen.messages.Add(published)
		c.seen.content.Add(int64(content))
	}()
	for {
		c.live.flush()
		c.live.pace(c.stop)
		if !c.box.WaitRoom(c.stop) {
			return nil
		}
		for range commandsPerLook {
			ok, err := c.parser.Next(cmd)
			if err == nil && c.isInterrupted(cmd, ok) {
				c.box.Answer(func(dst []byte) []byte { return append(dst, telnetNoMark...) })
				return errTelnet
			}
			if err != nil || !ok {
				if c.keepalive.pongDue {
					c.handlePing()
				}
				return err
			}
			c.handle(cmd)
			if c.quit {
				return nil
			}
			if !publishes(cmd.Verb) { // the answer may be long
				break
			}
			published++
			content += len(cmd.Header) + len(cmd.Payload)
		}
	}
}

// commandsPerLook is the number of publishes between two checks of the pending output.
const commandsPerLook = 64

// publishes reports whether v publishes records one by one.
func publishes(v line.Verb) bool { return v == line.Pub || v == line.HPub || v == line.Send }

// handle executes one command. Its answer may follow later.
func (c *conn) handle(cmd *line.Command) {
	if c.keepalive.pongDue && cmd.Verb != line.Unsub {
		c.handlePing()
	}
	if c.poll != nil && cmd.Verb != line.Pong {
		c.endPoll()
	}
	if publishes(cmd.Verb) {
		c.handlePublish(cmd)
		return
	}
	c.live.flush()
	c.pub.run = nil // this command ends the series of publishes that share one answer
	if c.isPeer(cmd) {
		c.quit = true
		return
	}
	if cmd.Err != nil {
		c.fail(cmd, cmd.Err)
		return
	}
	switch cmd.Verb {
	case line.Join, line.Accept, line.Leave, line.Commit, line.Committed, line.Group:
		if c.relayed(cmd) {
			return
		}
	}
	switch cmd.Verb {
	case line.Ping:
		if c.keepalive.pongDue = c.opt.nats && c.parser.Buffered() > 0; !c.keepalive.pongDue {
			c.handlePing()
		}
	case line.Pong:
		c.keepalive.handlePong()
		c.groups.elsewhere.Ponged(c.keepalive.pongs.Load())
	case line.OK, line.Err, line.Info:
		// ignored, as by NATS servers
	case line.Connect:
		c.handleConnect(cmd)
	case line.Sub:
		c.handleSub(cmd)
	case line.Unsub:
		c.handleUnsub(cmd)
	case line.Get:
		c.handleGet(cmd)
	case line.Plugin:
		c.handlePlugin(cmd)
	case line.Bridge:
		c.handleBridge(cmd)
	case line.Topic:
		c.handleTopic(cmd)
	case line.Produce:
		c.handleProduce(cmd)
	case line.ProducerID:
		c.handleProducerID(cmd)
	case line.Fetch:
		c.handleFetch(cmd)
	case line.Offsets:
		c.handleOffsets(cmd)
	case line.Metadata:
		c.handleMetadata(cmd)
	case line.Join:
		c.handleJoin(cmd)
	case line.Accept:
		c.handleAccept(cmd)
	case line.Leave:
		c.handleLeave(cmd)
	case line.Commit:
		c.handleCommit(cmd)
	case line.Committed:
		c.handleCommitted(cmd)
	case line.Group:
		c.handleGroup(cmd)
	case line.Cluster:
		c.handleCluster(cmd)
	case line.Help:
		c.handleHelp(cmd)
	case line.Quit:
		c.quit = true
	}
}

// isPeer reports whether a command begins the connection of another broker, which then leaves this package.
func (c *conn) isPeer(cmd *line.Command) bool {
	if cmd.Verb != line.Peer || c.srv.opt.Peers == nil || len(cmd.Args) != 1 {
		return false
	}
	c.peer = bytes.Clone(cmd.Args[0])
	return true
}

// handlePing answers a PING. For NATS libraries the answer comes after the UNSUBs that arrived directly behind it:
// nats.py drains with a PING in front of its UNSUB, and expects no messages after the PONG.
func (c *conn) handlePing() {
	c.keepalive.pongDue = false
	if !c.box.WaitUnanswered(c.stop) {
		return
	}
	infoDue := c.opt.infoDue
	c.opt.infoDue = false
	c.box.Answer(func(dst []byte) []byte {
		dst = append(dst, "PONG\r\n"...)
		if infoDue {
			dst = c.appendInfoOf(dst, connected)
			c.keepalive.informed.Store(true)
		}
		return dst
	})
}

// fail answers a command that was refused. Without verbose, the verbs of NATS have no answers, so the error is sent as
// -ERR ASYNC. NATS libraries get the error texts of NATS.
func (c *conn) fail(cmd *line.Command, e *errcode.Error) {
	switch {
	case c.opt.nats && isNATS(cmd.Verb) && !c.opt.relay:
		c.box.Answer(func(dst []byte) []byte { return line.AppendNATSErr(dst, natslib.Refused(cmd, e)) })
	case isNATS(cmd.Verb) && !c.opt.verbose:
		about := cmd.Verb.String()
		if len(cmd.Args) > 0 {
			about += " " + string(cmd.Args[0])
		}
		c.box.Answer(func(dst []byte) []byte { return line.AppendAsyncErr(dst, e, about) })
	default:
		c.box.Answer(func(dst []byte) []byte { return line.AppendErr(dst, e) })
	}
}

// ok answers a verb of NATS that succeeded. Without verbose there is no answer.
func (c *conn) ok() {
	if c.opt.verbose {
		c.box.Answer(func(dst []byte) []byte { return line.AppendOK(dst, "") })
	}
}

// shutdown stops the reader. Commands that were already read are still answered.
func (c *conn) shutdown() {
	c.down.Store(true)
	_ = c.nc.SetReadDeadline(time.Now())
}

// abort ends the connection at once.
func (c *conn) abort() {
	c.box.Kill()
	c.halt()
	_ = c.nc.Close()
}

func (c *conn) broker() *broker.Broker { return c.srv.opt.Broker }

func errText(err error) string {
	if err == nil {
		return "closed"
	}
	return err.Error()
}
