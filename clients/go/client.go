// Package trunkline is the Go client. It publishes records and reports the outcome of each, reads records, and manages
// topics. It uses only the line protocol.
//
// There are several ways to write and to read.
//
//   - A Producer collects records into batches, compresses them if configured, and retries failures. Every record is
//     stored at least once, in the order of the calls. Most programs should use it. It is several times as fast as
//     Publish.
//   - Client.Publish sends each record on its own and never retries. If the connection ends before the answer, the
//     outcome is unknown, and the error matches ErrOutcomeUnknown. Publish also works for live subjects.
//   - Client.Transact stores records together with the progress of a consumer, all or nothing.
//   - A Consumer fetches batches ahead of the caller, checks and decompresses them, and can seek and pause. Most
//     programs should use it. Its method Positions returns the positions, which the caller saves.
//   - A GroupConsumer is a Consumer that shares partitions with the other members of its group. The server saves the
//     positions.
//   - A QueueConsumer shares single records with the other members of its group, and acknowledges each one.
//   - In a Subscription the server pushes records. It also works for live subjects and wildcards. Client.Get reads the
//     records that exist now.
//
// The client, each producer, each consumer and each subscription have separate connections, so that a slow reader
// delays only itself. If a connection ends, the client connects again: to one of the servers given to Dial, or to
// another broker of the same cluster, whose addresses the servers report. In a cluster, producers and consumers have a
// connection to each broker that leads their partitions. If the client cannot reach a leader, another broker forwards
// the requests.
//
// Retriable failures are retried until the context ends. Other failures are returned, and errors.Is finds their kind.
// Hooks and a logger report reconnects and retries. WithoutRetry turns retries off.
//
// All methods may be called concurrently unless their comment says otherwise. Package tlfake provides an in-memory
// broker for tests.
package trunkline

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// Version is the version of this client, which it sends to the server. It is the number of the Trunkline release.
const Version = "0.8.0"

// ProtocolVersion is the version of the line protocol that this client uses.
const ProtocolVersion = 1

// Limits for one frame from the server. A line holds INFO's JSON or, after a GET, the addresses of all partitions. A
// body holds one record with its headers or the list of all topics.
const (
	frameLineBytesMax = 1 << 20
	frameBodyBytesMax = 128 << 20
)

// ServerInfo is what the server reports about itself on a new connection.
type ServerInfo struct {
	ServerID   string `json:"server_id"`
	ServerName string `json:"server_name"`
	Version    string `json:"version"`
	Host       string `json:"host"`           // address that the server advertises, or else the one to which this client has connected
	Port       int    `json:"port,omitempty"` // port that belongs to Host
	ClientIP   string `json:"client_ip"`      // address of this client as the server sees it
	// MaxPayload is the largest size of a record's value and header block, in bytes.
	MaxPayload int  `json:"max_payload"`
	Headers    bool `json:"headers"`
	// AuthRequired is true if the server has users and requires a login.
	AuthRequired bool `json:"auth_required,omitempty"`
	// TLSRequired is true if the server accepts only TLS. TLSAvailable is true if it accepts both.
	TLSRequired  bool `json:"tls_required,omitempty"`
	TLSAvailable bool `json:"tls_available,omitempty"`
	Trunkline    struct {
		Version  string          `json:"version"`
		Protocol int             `json:"protocol"`
		Broker   json.RawMessage `json:"broker"`
		Cluster  string          `json:"cluster"`
		HTTP     string          `json:"http"` // HOST:PORT of the health endpoints; empty if there are none or the server does not report it
	} `json:"trunkline"`
	// MaxPending is the server's limits.pending in bytes, which also limits a transaction.
	MaxPending int `json:"max_pending,omitempty"`
}

// Client publishes records, and opens producers, consumers and subscriptions. It has a connection of its own.
type Client struct {
	opt        *options
	main       *link.Session             // for publishes and administration
	lastVerb   atomic.Pointer[knownVerb] // see checkVerb
	maxPayload atomic.Int64
	clustered  atomic.Bool     // a server has reported several brokers
	lost       lostRecords     // failures of publishes without a callback
	idle       chan *txSession // for the next transactions
	held       heldIDs

	mu     sync.Mutex
	info   ServerInfo          // guarded by mu; received on the newest connection
	closed bool                // guarded by mu
	open   map[closer]struct{} // guarded by mu; everything that Close has to close
}

// closer is what Client.Close must close: a Subscription, Reading, Producer or consumer. Its method close waits for its
// goroutines.
type closer interface{ close() }

// Dial connects to the server at url, which is "HOST", "HOST:PORT" or "trunkline://HOST:PORT". An empty url stands for
// 127.0.0.1:8765. url may list several servers with commas between them. Dial tries each server once, until ctx ends.
// A silent server gets its share of that time, at most 5 seconds, and the rest if all others fail.
// When a connection ends later, the client tries these servers and the other brokers of their cluster in turn. Errors
// match ErrConnect, ErrProtocol if the other side is not a Trunkline server, or ErrInvalid if url is not valid.
//
// The scheme "tls://" demands TLS. "USER:PASSWORD@" or "TOKEN@" before the first host is a login, percent-encoded; options
// replace it. Both apply to all servers. A refused login matches ErrNotAuthenticated, and a failure of TLS is a *TLSError.
//
// "unix:PATH" names the local socket of a broker, which has neither TLS nor logins. The client then connects to nothing
// else, and that broker forwards requests to the others.
func Dial(ctx context.Context, url string, opts ...Option) (*Client, error) {
	c := &Client{opt: newOptions(opts), open: make(map[closer]struct{}), idle: make(chan *txSession, idleSessionsMax)}
	if err := errors.Join(c.opt.err, c.opt.readURL(url)); err != nil {
		return nil, err
	}
	c.opt.Connect = c.connect
	if l := &c.opt.login; l.token != nil && l.credentials == nil {
		c.opt.Token = l.freshToken
	}
	c.main = link.NewSession(link.NewDialer(&c.opt.Options, "client", false), &publisherLink{c, false})
	if _, err := c.main.Get(ctx); err != nil {
		if cut, ok := errors.AsType[*LinkError](err); ok {
			err = cut.Err
		}
		return nil, err
	}
	return c, nil
}

// Info returns the server's information from the newest connection.
func (c *Client) Info() ServerInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.info
}

// Address returns the HOST:PORT of the server to which the client's own link is or was connected.
func (c *Client) Address() string { return c.main.Address() }

// Close ends the client's connections and everything opened with it, and waits for their goroutines. Records without an
// answer fail, so call Flush first. Close returns a *LostError if records without a callback have failed since the
// last Flush, also those of producers that were not closed. It may be called more than once, but not from a callback.
func (c *Client) Close() error {
	c.mu.Lock()
	c.closed = true
	open := c.open
	c.open = nil
	c.mu.Unlock()
	for s := range open {
		s.close()
		if p, ok := s.(*Producer); ok {
			p.lost.moveTo(&c.lost)
		}
	}
	c.main.Close()
	return c.lost.err()
}

// add registers s, so that Close closes it. It fails after Close.
func (c *Client) add(s closer) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return ErrClosed
	}
	c.open[s] = struct{}{}
	return nil
}

// drop undoes add. It has no effect if s is not registered.
func (c *Client) drop(s closer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.open, s)
}

// publisherLink is the handler of links that only publish. They have no subscriptions.
type publisherLink struct {
	client   *Client
	producer bool // the link belongs to a Producer, whose records then fail with the reason
}

func (h *publisherLink) Message(f *line.Frame) error {
	return violation("a record for %.80q that nobody asked for", f.Subject)
}

func (h *publisherLink) Async(_ errcode.Code, err error) { h.client.opt.onAsync(err) }

func (h *publisherLink) Drained() error { return nil }

func (h *publisherLink) Ended(err error) {
	if !h.producer && !errors.Is(err, ErrClosed) {
		h.client.opt.onAsync(fmt.Errorf("link to %s: %w", h.client.Address(), err))
	}
}

// ask sends a request that may be repeated, and repeats it after temporary failures until ctx ends. repeated means that
// an earlier attempt may have been carried out.
func (c *Client) ask(ctx context.Context, text string) (a link.Answer, repeated bool, err error) {
	return c.askWhile(ctx, text, isRepeatable)
}

// isRepeatable reports whether a request is repeated after err. If a group has members, the request is not repeated,
// because they may stay for long.
func isRepeatable(err error) bool {
	return fault.IsRetriable(err) && !fault.HasCode(err, errcode.GroupActive)
}

// askWhile works like ask, but repeats the request only after failures for which repeatable returns true.
func (c *Client) askWhile(ctx context.Context, text string, repeatable func(error) bool) (a link.Answer, repeated bool, err error) {
	return c.repeat(ctx, text, repeatable, func(l *link.Link) (link.Answer, error) { return l.Call(ctx, text, false) })
}

// repeat implements askWhile for any call. text describes the request in the log.
func (c *Client) repeat(ctx context.Context, text string, repeatable func(error) bool,
	call func(*link.Link) (link.Answer, error)) (a link.Answer, repeated bool, err error) {
	var previous error
	for try := 1; ; try++ {
		var l *link.Link
		if l, err = c.main.Get(ctx); err == nil {
			if a, err = call(l); err == nil {
				return a, repeated, nil
			}
		}
		if previous != nil && errors.Is(err, context.Cause(ctx)) { // only as text, because the last attempt may have succeeded
			return a, repeated, fmt.Errorf("%w: %s", err, previous.Error())
		}
		if c.opt.Once || ctx.Err() != nil || !repeatable(err) {
			return a, repeated, err
		}
		previous = err
		repeated = repeated || errors.Is(err, ErrOutcomeUnknown)
		c.opt.Log.Debug("asking again", "component", "client", "request", withoutPassword(text), "err", err)
		if ended := c.opt.Backoff.Wait(ctx, try); ended != nil {
			return a, repeated, fmt.Errorf("%w: %w", ended, err)
		}
	}
}

// Command sends a request of the protocol that has no method here, once, and returns the body of its DATA, if any. The
// size of a payload that is not nil is appended to the text. A server that does not know the verb gets no payload,
// because it would read that as commands.
func (c *Client) Command(ctx context.Context, text string, payload []byte) ([]byte, error) {
	if strings.ContainsAny(text, "\r\n") {
		return nil, invalid("a command has one line")
	}
	l, err := c.main.Get(ctx)
	if verb, _, _ := strings.Cut(text, " "); err == nil && payload != nil {
		err = c.checkVerb(ctx, l, verb)
		text = fmt.Sprintf("%s %d", text, len(payload))
	}
	if err != nil {
		return nil, err
	}
	a, err := l.CallBody(ctx, text, payload)
	return a.Data, err
}

// knownVerb is a verb that the server of a link knows.
type knownVerb struct {
	link *link.Link
	verb string
}

// checkVerb returns an error unless the server knows a verb. It does not ask twice in a row, because the answer would
// wait for those of the commands in flight.
func (c *Client) checkVerb(ctx context.Context, l *link.Link, verb string) error {
	if last := c.lastVerb.Load(); last != nil && *last == (knownVerb{l, verb}) {
		return nil
	}
	_, err := l.Call(ctx, "HELP "+verb, false)
	if err == nil {
		c.lastVerb.Store(&knownVerb{l, verb})
	}
	return err
}

func (c *Client) callJSON(ctx context.Context, text string, into any) error {
	a, _, err := c.ask(ctx, text)
	if err != nil {
		return err
	}
	return decode(text, a.Data, into)
}

// decode parses the JSON in the answer to a request.
func decode(text string, data []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	if err := d.Decode(into); err != nil {
		return violation("%s is answered with JSON that cannot be read: %v", withoutPassword(text), err)
	}
	return nil
}
