// Package trunkline is the Go client. It publishes records and reports the outcome of each, reads records, and manages
// topics. It uses only the line protocol.
//
// There are two ways to write and several ways to read.
//
//   - A Producer collects records into batches, compresses them if configured, and retries failures. Every record is
//     stored at least once, in the order of the calls. Most programs should use it. It is several times as fast as
//     Publish.
//   - Client.Publish sends each record on its own and never retries. If the connection ends before the answer, the
//     outcome is unknown, and the error matches ErrOutcomeUnknown. Publish also works for live subjects.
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
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// Version is the version of this client, which it sends to the server.
const Version = "0.1.0"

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
	Host       string `json:"host"`      // address that the server advertises, or else the one to which this client has connected
	ClientIP   string `json:"client_ip"` // address of this client as the server sees it
	// MaxPayload is the largest size of a record's value and header block, in bytes.
	MaxPayload int  `json:"max_payload"`
	Headers    bool `json:"headers"`
	Trunkline  struct {
		Version  string          `json:"version"`
		Protocol int             `json:"protocol"`
		Broker   json.RawMessage `json:"broker"`
		Cluster  string          `json:"cluster"`
		HTTP     string          `json:"http"` // HOST:PORT of the health endpoints; empty if there are none or the server does not report it
	} `json:"trunkline"`
}

// serverGreeting is the JSON of INFO.
type serverGreeting struct {
	ServerInfo
	URLs []string `json:"connect_urls"` // addresses of all brokers in the cluster
}

// Client publishes records, and opens producers, consumers and subscriptions. It has a connection of its own.
type Client struct {
	opt        *options
	main       *link.Session // for publishes and administration
	maxPayload atomic.Int64
	clustered  atomic.Bool // a server has reported several brokers
	lost       lostRecords // failures of publishes without a callback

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
func Dial(ctx context.Context, url string, opts ...Option) (*Client, error) {
	servers, err := serverList(url)
	if err != nil {
		return nil, err
	}
	c := &Client{opt: newOptions(opts), open: make(map[closer]struct{})}
	c.opt.Servers = servers
	c.opt.Connect = c.connect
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

// connectJSON is the argument of CONNECT. With Verbose, each publish has its own final answer.
type connectJSON struct {
	Verbose    bool   `json:"verbose"`
	Pedantic   bool   `json:"pedantic"`
	Lang       string `json:"lang"`
	Version    string `json:"version"`
	Name       string `json:"name,omitempty"`
	Protocol   int    `json:"protocol"`
	Echo       bool   `json:"echo"`
	Headers    bool   `json:"headers"`
	Timestamps bool   `json:"timestamps"`
	Addresses  bool   `json:"addresses"`
}

// connect opens one connection and exchanges INFO and CONNECT. If to has no cluster, it may be any server.
func (c *Client) connect(ctx context.Context, to link.Broker) (net.Conn, *line.FrameParser, error) {
	address := to.Address
	conn, err := c.opt.dial(ctx, "tcp", address)
	if err != nil {
		return nil, nil, fmt.Errorf("%w to %s: %w", ErrConnect, address, err)
	}
	stop := context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })
	parser := line.NewFrameParser(line.Limits{ControlLine: frameLineBytesMax, Payload: frameBodyBytesMax})
	err = c.greet(conn, parser, to)
	if !stop() && ctx.Err() != nil {
		err = fmt.Errorf("%w to %s: %w", ErrConnect, address, context.Cause(ctx))
	}
	if err != nil {
		conn.Close()
		return nil, nil, err
	}
	return conn, parser, nil
}

func (c *Client) greet(conn net.Conn, parser *line.FrameParser, to link.Broker) error {
	address := to.Address
	var f line.Frame
	if err := readFrame(conn, parser, &f, address); err != nil {
		return err
	}
	if f.Kind != line.FrameInfo {
		return violation("%s does not begin with INFO", address)
	}
	var info serverGreeting
	if err := json.Unmarshal(f.Detail, &info); err != nil {
		return violation("INFO of %s cannot be read: %v", address, err)
	}
	// An address in METADATA may mean another server in the client's network, also one of another cluster.
	at := &info.Trunkline
	switch {
	case to.Cluster == "":
	case at.Cluster != to.Cluster:
		return fmt.Errorf("%w to %s: it belongs to cluster %s, not to %s", ErrConnect, address, at.Cluster, to.Cluster)
	case to.ID != link.AnyBroker && string(at.Broker) != strconv.Itoa(int(to.ID)):
		return fmt.Errorf("%w to %s: it is broker %s, not broker %d", ErrConnect, address, at.Broker, to.ID)
	}
	if info.Trunkline.Protocol < ProtocolVersion {
		return violation("%s is not a Trunkline server but a NATS server (version %q); use the address of the Trunkline server", address, info.Version)
	}
	hello, err := json.Marshal(connectJSON{
		Verbose: true, Lang: "trunkline-go", Version: Version, Name: c.opt.name, Protocol: 1,
		Echo: true, Headers: true, Timestamps: true, Addresses: true,
	})
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintf(conn, "CONNECT %s\r\n", hello); err != nil {
		return fmt.Errorf("%w to %s: %w", ErrConnect, address, err)
	}
	for {
		if err := readFrame(conn, parser, &f, address); err != nil {
			return err
		}
		switch f.Kind {
		case line.FrameOK:
			c.mu.Lock()
			c.info = info.ServerInfo
			c.mu.Unlock()
			if len(info.URLs) > 1 {
				c.clustered.Store(true)
				c.opt.Known.Set(info.Trunkline.Cluster, info.URLs)
			}
			c.maxPayload.Store(int64(info.MaxPayload))
			return nil
		case line.FramePing:
			if _, err := conn.Write([]byte("PONG\r\n")); err != nil {
				return fmt.Errorf("%w to %s: %w", ErrConnect, address, err)
			}
		case line.FrameInfo:
		case line.FrameErr, line.FrameAsyncErr:
			return fmt.Errorf("connect to %s: %w", address, link.ServerError(&f, c.opt.Errors))
		default:
			return violation("%s answers CONNECT with something else", address)
		}
	}
}

// readFrame reads one frame.
func readFrame(conn net.Conn, parser *line.FrameParser, f *line.Frame, address string) error {
	for {
		ok, err := parser.Next(f)
		if err != nil {
			return fmt.Errorf("%w: %s: %w", ErrProtocol, address, err)
		}
		if ok {
			return nil
		}
		n, err := conn.Read(parser.Buffer())
		parser.Advance(n)
		if n == 0 && err != nil {
			return fmt.Errorf("%w to %s: no greeting: %w", ErrConnect, address, err)
		}
	}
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

// Option changes how Dial connects.
type Option func(*options)

// options are immutable once Dial has read them.
type options struct {
	link.Options
	name        string
	dial        func(ctx context.Context, network, address string) (net.Conn, error)
	onAsync     func(error)
	hooks       Hooks
	metadataAge time.Duration
}

const (
	inFlightBytesDefault = 4 << 20
	pingIntervalDefault  = 30 * time.Second
	writeTimeoutDefault  = 60 * time.Second
	// requestOverhead is added to the bytes of each publish in flight, for the memory that the client needs per
	// request. So the limit in bytes also limits the number of empty records.
	requestOverhead    = 64
	controlLineDefault = 4096
	// The first pause is too short for people to notice. The longest is short enough to find a returning server soon.
	backoffLeast       = 50 * time.Millisecond
	backoffMost        = 2 * time.Second
	metadataAgeDefault = 10 * time.Second
)

func newOptions(opts []Option) *options {
	dialer := net.Dialer{}
	o := &options{
		Options: link.Options{
			Errors:        maker{},
			InFlightBytes: inFlightBytesDefault,
			ControlLine:   controlLineDefault,
			PingInterval:  pingIntervalDefault,
			WriteTimeout:  writeTimeoutDefault,
			Backoff:       backoff.Backoff{Min: backoffLeast, Max: backoffMost, Jitter: 0.5},
			Log:           slog.New(slog.DiscardHandler),
		},
		dial:        dialer.DialContext,
		onAsync:     func(error) {},
		metadataAge: metadataAgeDefault,
	}
	o.Connected = func(purpose, address string, tries int) {
		if hook := o.hooks.Connected; hook != nil {
			hook(Connected{Purpose: purpose, Address: address, Tries: tries})
		}
	}
	o.Disconnected = func(purpose, address string, err error) {
		if hook := o.hooks.Disconnected; hook != nil {
			hook(Disconnected{Purpose: purpose, Address: address, Err: err})
		}
	}
	for _, opt := range opts {
		opt(o)
	}
	return o
}

// WithName sets the connection's name, which the server can show.
func WithName(name string) Option { return func(o *options) { o.name = name } }

// WithDialer opens connections with dial instead of net.Dialer.
func WithDialer(dial func(ctx context.Context, network, address string) (net.Conn, error)) Option {
	return func(o *options) { o.dial = dial }
}

// WithInFlightBytes limits the bytes that Publish has sent without an answer, 4 MiB by default. At the limit, Publish
// waits. A record larger than n is sent when no other is in flight.
func WithInFlightBytes(n int) Option { return func(o *options) { o.InFlightBytes = max(n, 1) } }

// WithPingInterval sets how long the server may be silent before it gets a PING, 30 s by default. After two unanswered
// PINGs the client closes the connection. A Producer closes its connection to a leader of partitions after two
// intervals without a request.
func WithPingInterval(d time.Duration) Option {
	return func(o *options) { o.PingInterval = max(d, time.Millisecond) }
}

// WithBackoff sets the pauses between attempts to connect or to repeat a failed request. The first pause has the length
// least. Each further pause is twice as long, up to the length most. Each is shortened at random by up to half, so that
// the clients of one server do not return at the same time. The default is 50 ms to 2 s.
func WithBackoff(least, most time.Duration) Option {
	return func(o *options) {
		o.Backoff.Min = max(least, time.Millisecond)
		o.Backoff.Max = max(most, o.Backoff.Min)
	}
}

// WithoutRetry turns all retries off. A connection that ends is not replaced, and failed requests are returned to the
// caller.
func WithoutRetry() Option { return func(o *options) { o.Once = true } }

// WithMetadataAge sets how old the client's metadata of a topic may become before it is requested again, 10 s by
// default. Consumers and resumed subscriptions use it to notice new partitions. The server notifies producers of new
// partitions. In a cluster, producers and consumers also use it to notice new leaders. While requests for a
// replicated partition fail or are overdue, they ask several brokers for its leader without waiting for this time.
func WithMetadataAge(d time.Duration) Option {
	return func(o *options) { o.metadataAge = max(d, time.Millisecond) }
}

// WithErrorHandler sets a function for errors that belong to no request. These are *ServerErrors with Async set, and
// the error that ended the client's own link, unless the client closed it. f runs on the link's reader and must not
// block. Subscriptions report their errors through their iterator.
func WithErrorHandler(f func(error)) Option { return func(o *options) { o.onAsync = f } }

// WithLogger logs connections that end and return, at levels Info and Warn, and retries at level Debug. By default, the
// client does not log.
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.Log = l } }

// WithHooks sets functions that the client calls at certain events, for metrics and traces.
func WithHooks(h Hooks) Option { return func(o *options) { o.hooks = h } }

// Hooks are functions that the client calls at certain events, unless they are nil. They run on the client's
// goroutines, so they must not block or call the client. Several may run at the same time.
type Hooks struct {
	// Connected is called after each new connection.
	Connected func(Connected)
	// Disconnected is called after a connection has ended, unless this client closed it.
	Disconnected func(Disconnected)
	// Produced is called when a batch of a Producer has its outcome.
	Produced func(Produced)
	// Retried is called before a Producer sends a batch again.
	Retried func(Retried)
	// Fetched is called when a Consumer has received records.
	Fetched func(Fetched)
}

// Connected describes a new connection.
type Connected struct {
	Purpose string // "client", "producer", "consumer", "group", or "subscription to …"
	Address string
	Tries   int // number of attempts; 1 if the first was successful
}

// Disconnected describes a connection that has ended.
type Disconnected struct {
	Purpose string
	Address string
	Err     error
}

// Produced describes a batch whose outcome is known.
type Produced struct {
	Topic     string
	Partition PartitionID // -1: the server chose the partition of each record
	Records   int
	Bytes     int // size as sent, possibly compressed
	Plain     int // size before compression
	Tries     int
	Took      time.Duration // from the first attempt to the outcome
	Err       error         // nil: all records were written; otherwise the first error
}

// Retried describes a batch that will be sent again.
type Retried struct {
	Topic     string
	Partition PartitionID
	Records   int
	Unknown   bool // its records may be in the log already; without idempotence they may be stored twice
	Err       error
	// Idempotent is true if the server will recognize the batch, and store it only once.
	Idempotent bool
}

// Fetched describes records that a Consumer has received.
type Fetched struct {
	Topic         string
	Partition     PartitionID
	Records       int
	Bytes         int // size as received, possibly compressed
	HighWatermark Offset
}

// DefaultPort is the server's default port.
const DefaultPort = 8765

// serverList converts a comma-separated list of URLs into addresses for net.Dial.
func serverList(urls string) ([]string, error) {
	var list []string
	for url := range strings.SplitSeq(urls, ",") {
		address, err := hostPort(strings.TrimSpace(url))
		if err != nil {
			return nil, err
		}
		list = append(list, address)
	}
	return list, nil
}

// hostPort converts a URL with an optional scheme and port into an address for net.Dial.
func hostPort(url string) (string, error) {
	rest := url
	if scheme, after, ok := strings.Cut(url, "://"); ok {
		switch strings.ToLower(scheme) {
		case "trunkline", "nats", "tcp":
		default:
			return "", invalid("URL %q has the scheme %q; use trunkline://HOST:PORT", url, scheme)
		}
		rest = after
	}
	rest = strings.TrimSuffix(rest, "/")
	if strings.ContainsAny(rest, "/@?#= \t\r\n,\"'") {
		return "", invalid("URL %q is more than HOST:PORT", url)
	}
	if rest == "" {
		rest = "127.0.0.1"
	}
	host, port, err := net.SplitHostPort(rest)
	if err != nil {
		if host, port, err = hostAlone(rest); err != nil {
			return "", invalid("URL %q %v", url, err)
		}
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
		return "", invalid("URL %q has the port %q; a port is 1 to 65535", url, port)
	}
	if host == "" {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port), nil
}

// hostAlone parses a host without a port. An IPv6 address may be in brackets.
func hostAlone(text string) (host, port string, _ error) {
	port = strconv.Itoa(DefaultPort)
	inner, opened := strings.CutPrefix(text, "[")
	host, closed := strings.CutSuffix(inner, "]")
	_, err := netip.ParseAddr(host)
	switch {
	case opened != closed || strings.ContainsAny(host, "[]"):
		return "", "", errors.New("has a bracket without its counterpart; write an IPv6 address as [::1]:8765")
	case strings.Contains(host, ":") && err != nil:
		return "", "", errors.New("is not HOST:PORT")
	}
	before, ported := strings.CutSuffix(host, ":"+port)
	if _, err := netip.ParseAddr(before); ported && !opened && err == nil { // the text has two possible meanings
		return "", "", fmt.Errorf("may mean port %s of %s or a host of that address; write [%s]:%s or [%s]", port, before, before, port, host)
	}
	return host, port, nil
}
