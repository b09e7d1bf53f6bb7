package tlfake

import (
	"errors"
	"io"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// lingerTime limits how long a connection is read after its last answer. Closing it with unread input would send a
// reset, and a reset can discard that answer.
const lingerTime = 2 * time.Second

// conn is a connection. Fields without a comment about a guard are used by its reader only.
type conn struct {
	server *Server
	broker *broker
	nc     net.Conn
	id     uint64
	parser *line.Parser
	stop   chan struct{} // closed when the reader ends
	tasks  sync.WaitGroup
	now    int64 // time of the last read, in milliseconds
	chunk  int   // number of reads so far
	spread spread
	quit   bool
	poll   *poll             // the newest FETCH, if it may still wait
	chains map[string]*chain // newest chain of PRODUCE requests, by address
	heard  atomic.Int64      // time of the last input, in milliseconds

	// Guarded by the server's lock.
	opt       command.Options
	connected bool // a CONNECT was received
	subs      map[string]*sub
	groups    map[string]string // member ids in the groups that the connection has joined
	pinged    time.Time         // time of the last PING to a silent member

	output
}

// spread is the partition for the records without a key that arrive in one read.
type spread struct {
	topic *topic
	chunk int
	id    partition.ID
}

// newConn returns a connection to a broker. The server's lock must be held.
func newConn(b *broker, s *Server, nc net.Conn) *conn {
	return &conn{
		server: s, broker: b, nc: nc, id: s.nextID, parser: line.NewParser(line.Limits{ControlLine: controlLine, Payload: s.opt.maxPayload}),
		stop: make(chan struct{}), opt: command.DefaultOptions(), subs: make(map[string]*sub), chains: make(map[string]*chain),
		output: output{wake: make(chan struct{}, 1)},
	}
}

func isClosed(err error) bool { return errors.Is(err, net.ErrClosed) }

// cut ends the connection at once.
func (c *conn) cut() { _ = c.nc.Close() }

func (c *conn) run() {
	var writer sync.WaitGroup
	writer.Go(func() { c.write(c.nc) })
	c.greet()
	if err := c.read(); err != nil {
		c.sayFatal(err)
	}
	c.endPoll()
	c.leaveGroups()
	close(c.stop)
	c.tasks.Wait()
	c.end()
	writer.Wait()
	if tcp, ok := c.nc.(*net.TCPConn); ok && tcp.CloseWrite() == nil {
		_ = c.nc.SetReadDeadline(time.Now().Add(lingerTime))
		_, _ = io.Copy(io.Discard, c.nc)
	}
	_ = c.nc.Close()
	c.server.mu.Lock()
	delete(c.server.conns, c)
	c.server.mu.Unlock()
}

func (c *conn) greet() {
	host, port, _ := net.SplitHostPort(c.nc.LocalAddr().String())
	number, _ := strconv.Atoi(port)
	peer, _, _ := net.SplitHostPort(c.nc.RemoteAddr().String())
	c.server.mu.Lock()
	urls := c.urlsLocked()
	c.server.mu.Unlock()
	info := answer.Info{
		ServerID: "tlfake", ServerName: "tlfake", Host: host, Port: number, MaxPayload: c.server.opt.maxPayload, ClientID: c.id, ClientIP: peer, URLs: urls,
		Trunkline: answer.Extension{Version: "tlfake", Broker: c.broker.id, Cluster: "tlfake"},
	}
	c.say(func(dst []byte) []byte { return command.AppendInfo(dst, info) })
}

// read handles commands until the connection ends. It returns the error that has ended it, or nil.
func (c *conn) read() *errcode.Error {
	var cmd line.Command
	for {
		n, err := c.nc.Read(c.parser.Buffer())
		c.parser.Advance(n)
		c.chunk++
		c.now = time.Now().UnixMilli()
		c.heard.Store(c.now)
		for !c.quit {
			ok, err := c.parser.Next(&cmd)
			if err != nil {
				return errcode.From(err, errcode.BadArgs)
			}
			if !ok {
				break
			}
			c.handle(&cmd)
		}
		if err != nil || c.quit {
			return nil
		}
	}
}

func (c *conn) sayFatal(e *errcode.Error) {
	if errors.Is(e, line.ErrHTTP) {
		c.say(func(dst []byte) []byte { return line.AppendHTTPErr(dst, e) })
		return
	}
	if !c.opt.Library {
		c.say(func(dst []byte) []byte { return line.AppendErr(dst, e) })
		return
	}
	c.say(func(dst []byte) []byte { return line.AppendNATSErr(dst, natslib.ConnectionEnded(e)) })
}

func (c *conn) handle(cmd *line.Command) {
	if cmd.Verb != line.Pong {
		c.endPoll()
	}
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	defer c.server.tickGroupsLocked()
	err := cmd.Err
	if of := c.chainOf(cmd); err == nil && of != nil && of.broken {
		err = errcode.New(errcode.ChainBroken, "a PRODUCE to "+string(cmd.Args[0])+" before this one was not written",
			"send that one again first, then this one, in a new chain")
	}
	var late *fault
	if err == nil {
		if f := c.server.faultLocked(cmd.Verb); f != nil && !f.after {
			err = f.err()
		} else {
			late = f
		}
	}
	if err != nil {
		c.fail(cmd, err)
		return
	}
	if late != nil { // carry out the request, but answer with the error
		c.setMute(true)
		c.do(cmd)
		c.setMute(false)
		c.fail(cmd, late.err())
		return
	}
	c.do(cmd)
}

// do carries out a command. The server's lock must be held.
func (c *conn) do(cmd *line.Command) {
	switch cmd.Verb {
	case line.Pub, line.HPub, line.Send:
		c.publish(cmd)
	case line.Ping:
		c.say(func(dst []byte) []byte { return append(dst, "PONG\r\n"...) })
	case line.Connect:
		c.connect(cmd)
	case line.Sub:
		c.subscribe(cmd)
	case line.Unsub:
		c.unsubscribe(cmd)
	case line.Get:
		c.answer(cmd, c.get)
	case line.Topic, line.Offsets, line.Metadata, line.Committed, line.Group, line.Bridge, line.Cluster:
		c.admin(cmd)
	case line.Produce:
		c.produce(cmd)
	case line.ProducerID:
		c.answer(cmd, producerID)
	case line.Fetch:
		c.fetch(cmd)
	case line.Join:
		c.answer(cmd, c.join)
	case line.Accept:
		c.answer(cmd, c.accept)
	case line.Commit:
		c.answer(cmd, c.commit)
	case line.Leave:
		c.answer(cmd, c.leave)
	case line.Help:
		c.help(cmd)
	case line.Quit:
		c.quit = true
	case line.Pong, line.OK, line.Err, line.Info:
	default:
		c.fail(cmd, notOffered(cmd.Verb.String()))
	}
}

// answer sends +OK with the result of f, or its error.
func (c *conn) answer(cmd *line.Command, f func(*line.Command) (string, *errcode.Error)) {
	detail, err := f(cmd)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	c.say(func(dst []byte) []byte { return line.AppendOK(dst, detail) })
}

// fail answers a command that was refused.
func (c *conn) fail(cmd *line.Command, e *errcode.Error) {
	if of := c.chainOf(cmd); of != nil {
		of.broken = true
	}
	c.say(func(dst []byte) []byte { return command.AppendRefusal(dst, &c.opt, cmd, e) })
}

// ok answers a NATS verb that has worked, if the connection is verbose.
func (c *conn) ok() {
	if c.opt.Verbose {
		c.say(func(dst []byte) []byte { return line.AppendOK(dst, "") })
	}
}

func (c *conn) connect(cmd *line.Command) {
	ask, err := command.ParseConnect(cmd.Args)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	for sid := range c.subs {
		c.endSub(sid)
	}
	c.opt, c.connected = ask.Options(), true
	c.ok()
}

func (c *conn) help(cmd *line.Command) {
	text, err := command.Help(cmd)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	c.say(func(dst []byte) []byte { return line.AppendData(dst, []byte(text)) })
}
