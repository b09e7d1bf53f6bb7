package tlfake

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// natsLevel is the NATS server version that INFO reports.
const natsLevel = "2.12.0"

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
	opt    connOptions
	subs   map[string]*sub
	groups map[string]string // member ids in the groups that the connection has joined
	pinged time.Time         // time of the last PING to a silent member

	output
}

// connOptions holds the options from CONNECT.
type connOptions struct {
	verbose, headers, timestamps, nats, literal, echo bool

	connected bool // a CONNECT was received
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
		stop: make(chan struct{}), opt: connOptions{verbose: true, headers: true, echo: true}, subs: make(map[string]*sub), chains: make(map[string]*chain),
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
	text, _ := json.Marshal(struct { // cannot fail for fields of these types
		ServerID   string `json:"server_id"`
		ServerName string `json:"server_name"`
		Version    string `json:"version"`
		Proto      int    `json:"proto"`
		Go         string `json:"go"`
		Host       string `json:"host"`
		Port       int    `json:"port"`
		Headers    bool   `json:"headers"`
		MaxPayload int    `json:"max_payload"`
		ClientID   uint64 `json:"client_id"`
		ClientIP   string `json:"client_ip"`

		URLs      []string `json:"connect_urls,omitempty"`
		Trunkline any      `json:"trunkline"`
	}{
		"tlfake", "tlfake", natsLevel, 1, runtime.Version(), host, number, true, c.server.opt.maxPayload, c.id, peer, urls,
		struct {
			Version  string `json:"version"`
			Protocol int    `json:"protocol"`
			Broker   int    `json:"broker"`
			Cluster  string `json:"cluster"`
		}{"tlfake", 1, c.broker.id, "tlfake"},
	})
	c.say(func(dst []byte) []byte { return append(append(append(dst, "INFO "...), text...), '\r', '\n') })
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
	if !c.opt.nats {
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
	case line.Topic:
		c.topic(cmd)
	case line.Produce:
		c.produce(cmd)
	case line.ProducerID:
		c.answer(cmd, producerID)
	case line.Fetch:
		c.fetch(cmd)
	case line.Offsets:
		c.data(cmd, c.offsets)
	case line.Metadata:
		c.data(cmd, c.metadata)
	case line.Join:
		c.answer(cmd, c.join)
	case line.Accept:
		c.answer(cmd, c.accept)
	case line.Commit:
		c.answer(cmd, c.commit)
	case line.Leave:
		c.answer(cmd, c.leave)
	case line.Committed:
		c.data(cmd, c.committed)
	case line.Group:
		c.group(cmd)
	case line.Bridge:
		c.data(cmd, c.bridge)
	case line.Cluster:
		c.data(cmd, c.cluster)
	case line.Help:
		c.help(cmd)
	case line.Quit:
		c.quit = true
	case line.Pong, line.OK, line.Err, line.Info:
	default:
		c.fail(cmd, errcode.New(errcode.NotSupported, "this server does not offer "+cmd.Verb.String(), "it is a fake one, for tests"))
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

// data sends DATA with the result of f as JSON, or its error.
func (c *conn) data(cmd *line.Command, f func(*line.Command) (any, *errcode.Error)) {
	v, err := f(cmd)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	text, _ := json.Marshal(v) // cannot fail: strings, numbers and maps of them
	c.say(func(dst []byte) []byte { return line.AppendData(dst, text) })
}

func isNATS(v line.Verb) bool {
	switch v {
	case line.Pub, line.HPub, line.Sub, line.Unsub, line.Connect, line.Ping, line.Pong:
		return true
	}
	return false
}

// fail answers a command that was refused.
func (c *conn) fail(cmd *line.Command, e *errcode.Error) {
	subject := ""
	if len(cmd.Args) > 0 {
		subject = string(cmd.Args[0])
	}
	if of := c.chainOf(cmd); of != nil {
		of.broken = true
	}
	switch {
	case c.opt.nats && isNATS(cmd.Verb):
		c.say(func(dst []byte) []byte { return line.AppendNATSErr(dst, natslib.Refused(cmd, e)) })
	case isNATS(cmd.Verb) && !c.opt.verbose:
		about := strings.TrimRight(cmd.Verb.String()+" "+subject, " ")
		c.say(func(dst []byte) []byte { return line.AppendAsyncErr(dst, e, about) })
	default:
		c.say(func(dst []byte) []byte { return line.AppendErr(dst, e) })
	}
}

// ok answers a NATS verb that has worked, if the connection is verbose.
func (c *conn) ok() {
	if c.opt.verbose {
		c.say(func(dst []byte) []byte { return line.AppendOK(dst, "") })
	}
}

func (c *conn) connect(cmd *line.Command) {
	var ask struct {
		Verbose    *bool  `json:"verbose"`
		Headers    *bool  `json:"headers"`
		Echo       *bool  `json:"echo"`
		Protocol   int    `json:"protocol"`
		Lang       string `json:"lang"`
		Addresses  bool   `json:"addresses"`
		Timestamps bool   `json:"timestamps"`
	}
	if len(cmd.Args) > 0 {
		if err := json.Unmarshal(cmd.Args[0], &ask); err != nil {
			c.fail(cmd, errcode.New(errcode.BadJSON, "CONNECT's JSON cannot be read: "+jsonFault(err), `send CONNECT {} or CONNECT {"verbose":false}`))
			return
		}
	}
	if ask.Protocol < 0 || ask.Protocol > 1 {
		c.fail(cmd, errcode.New(errcode.BadArgs, "protocol "+strconv.Itoa(ask.Protocol)+" is not spoken here", "send 0 or 1"))
		return
	}
	for sid := range c.subs {
		c.endSub(sid)
	}
	library := natslib.Is(ask.Lang)
	c.opt = connOptions{
		verbose: ask.Verbose == nil || *ask.Verbose, headers: !library, timestamps: ask.Timestamps, nats: library,
		literal: library && !ask.Addresses, echo: ask.Echo == nil || *ask.Echo, connected: true,
	}
	if ask.Headers != nil {
		c.opt.headers = *ask.Headers
	}
	c.ok()
}

func (c *conn) help(cmd *line.Command) {
	text := ""
	switch {
	case len(cmd.Args) > 1:
		c.fail(cmd, errcode.New(errcode.BadArgs, "HELP takes one verb", "use "+line.Help.Usage()))
		return
	case len(cmd.Args) == 1:
		v := line.Lookup(cmd.Args[0])
		if !v.Offered() {
			hint := "HELP lists the verbs"
			if near := line.Nearest(cmd.Args[0]); near != line.Unknown {
				hint = "did you mean " + near.String() + "? " + hint
			}
			c.fail(cmd, errcode.New(errcode.BadVerb, "there is no verb "+string(clip(cmd.Args[0])), hint))
			return
		}
		text = v.Usage() + "\n"
	default:
		for v := line.Connect; v.String() != "?"; v++ {
			if v.Offered() {
				text += v.Usage() + "\n"
			}
		}
	}
	c.say(func(dst []byte) []byte { return line.AppendData(dst, []byte(text)) })
}

// readAddress parses an address to read from.
func (c *conn) readAddress(field []byte) (address.Address, *errcode.Error) {
	if c.opt.literal {
		return address.ParseLiteral(field), nil
	}
	a, err := address.Parse(field)
	if err == nil {
		err = a.ForRead()
	}
	if err != nil {
		return a, errcode.From(err, errcode.BadAddress)
	}
	return a, nil
}

func errUnknownTopic(name []byte) *errcode.Error {
	return errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", clip(name)),
		"create it with TOPIC CREATE, or look with TOPIC LIST")
}

// clip limits how much of a peer's input is repeated in an error.
func clip(b []byte) []byte { return b[:min(len(b), 64)] }

// jsonFault describes an error in JSON.
func jsonFault(err error) string {
	if kind, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		if kind.Field != "" {
			return fmt.Sprintf("the value of %q is of the wrong kind: %s", clip([]byte(kind.Field)), clip([]byte(kind.Value)))
		}
		return "an object is wanted, not this: " + kind.Value
	}
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Sprintf("%v, at byte %d", syntax, syntax.Offset)
	}
	return err.Error()
}
