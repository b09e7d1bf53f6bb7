// Package conn implements the line protocol. It accepts connections, reads commands, sends records to partitions, and
// delivers records to subscriptions. Package outbox sends its answers.
//
// Each connection has a reader goroutine and a writer goroutine. There is one more for each FETCH, and for each topic
// of a subscription that has something to deliver. A published record passes through the files accept, read and
// publish, and its answer through the outbox.
package conn

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/admin"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/front/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/service/waitlist"
)

// Options configure a Server.
type Options struct {
	Broker       *broker.Broker
	Groups       *groups.Role
	Subjects     *subjectindex.Set
	Tuning       Tuning // initial values; Tune changes them
	Limits       line.Limits
	Publish      time.Duration // how long a publish may wait for its outcome; 0: for ever
	Live         []string      // patterns of subjects that are never topics
	PingInterval time.Duration // silence after which a client gets a PING; 0: never
	Identity     Identity
	Bridges      func(context.Context) []bridge.Status // nil: there are none
	Peers        Peers                                 // nil: there are no other brokers
	Logger       *slog.Logger
}

// Peers serves the connections of other brokers.
type Peers interface {
	// Adopt serves a connection that began with PEER and args, and closes it.
	Adopt(nc net.Conn, args []byte)
	// PassToGroups passes a message for JetStream's API on to the broker that runs the consumer groups. It returns
	// false if that broker cannot be reached.
	PassToGroups(m *jetstream.Message) bool
	// FlushToGroups returns when that broker has applied the acknowledgements that were passed on, or ctx has ended.
	FlushToGroups(ctx context.Context)
}

// Tuning holds the options that can change while the server runs. Limits per connection apply to connections accepted
// after the change.
type Tuning struct {
	Connections   int           // limit for open connections
	Pending       int           // limit for the pending bytes of one connection
	PendingTotal  int           // limit for the pending bytes of all connections together
	WriteDeadline time.Duration // longest time for which a peer may accept no bytes
	AutoCreate    bool          // a publish without reply-to creates a missing topic
	AutoCreateOwn bool          // exception: publishes by NATS libraries create no topics
	Subscriptions int           // limit for one connection; 0: no limit
}

// Identity is what INFO reports about the server.
type Identity struct {
	ServerID  string
	Name      string
	Version   string
	Cluster   string
	Broker    int
	Advertise string // HOST:PORT for clients; empty: the address to which the client has connected
	HTTP      string // HOST:PORT of the health endpoints, or empty
}

// Server accepts connections until it is shut down.
type Server struct {
	opt    Options
	tuned  atomic.Pointer[Tuning] // current values; opt.Tuning has only the initial ones
	lastID atomic.Uint64

	slowConsumers atomic.Int64
	libraryTopic  sync.Once // logs the first topic that a NATS library's publish creates

	admin     admin.Service
	jetstream atomic.Pointer[jsapi.Service] // set by Serve
	budget    *budget.Budget                // memory that all connections together may use for pending data
	waitlist  waitlist.List                 // wakes subscriptions that wait for new records
	live      *live.Router                  // delivers messages on live subjects
	topicSubs *live.Router                  // subscriptions waiting for topics that do not exist yet

	mu      sync.Mutex
	conns   map[*conn]struct{}
	closing bool
	closed  Traffic // traffic of the connections that have ended
	serving sync.WaitGroup
}

// NewServer returns a server that is not listening yet.
func NewServer(o Options) *Server {
	s := &Server{opt: o, conns: make(map[*conn]struct{}), live: live.NewRouter(), topicSubs: live.NewRouter(), budget: budget.New()}
	s.admin = admin.Service{Broker: o.Broker, Subjects: o.Subjects, BrokerID: o.Identity.Broker, Cluster: o.Identity.Cluster, Live: o.Live, PayloadMax: o.Limits.Payload, ListBridges: o.Bridges}
	s.Tune(o.Tuning)
	return s
}

// LiveSubjects returns the router of messages on live subjects.
func (s *Server) LiveSubjects() *live.Router { return s.live }

// JetStream returns the service for JetStream's API, or nil before Serve.
func (s *Server) JetStream() *jsapi.Service { return s.jetstream.Load() }

// Tune applies changed options.
func (s *Server) Tune(t Tuning) {
	s.tuned.Store(&t)
	s.budget.SetMax(int64(max(t.PendingTotal, 2*t.Pending))) // so that one connection alone cannot exceed the total
}

// acceptRetry is the pause after an accept that failed because the process has too many open files.
const acceptRetry = 50 * time.Millisecond

// Serve accepts connections from l until l is closed; then it returns nil.
func (s *Server) Serve(l net.Listener) error {
	ctx, stop := context.WithCancel(context.Background())
	var watches sync.WaitGroup
	if s.opt.Groups != nil { // tests serve without
		s.startJetStream()
		watches.Go(func() { s.followGroups(ctx) })
	}
	watches.Go(func() { s.expireAll(ctx) })
	watches.Go(func() { s.pingIdle(ctx) })
	watches.Go(func() { s.watchTopics(ctx) })
	watches.Go(func() { s.shed(ctx) })
	defer func() {
		s.serving.Wait() // connections may outlive the listener, and expireAll must still time out their publishes
		stop()
		watches.Wait()
		s.waitlist.Wait()
	}()
	for {
		nc, err := l.Accept()
		switch {
		case err == nil:
			s.serving.Go(func() { s.serve(nc) })
		case errors.Is(err, net.ErrClosed):
			return nil
		case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE), errors.Is(err, syscall.ECONNABORTED):
			s.opt.Logger.Warn("connection not accepted", "err", err)
			time.Sleep(acceptRetry)
		default:
			return fmt.Errorf("accept: %w", err)
		}
	}
}

// serve runs one connection from its first byte to its last. A refused connection is greeted too, because the form of
// the refusal depends on what the client sends in CONNECT.
func (s *Server) serve(nc net.Conn) {
	c := newConn(s, nc)
	if err := s.add(c); err != nil {
		c.run(func() error { return c.awaitConnect(err) })
		return
	}
	defer s.remove(c)
	c.run(c.read)
}

func (s *Server) add(c *conn) *errcode.Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		return errcode.New(errcode.ShuttingDown, "the server is going down", "connect again later")
	}
	if len(s.conns) >= s.tuned.Load().Connections {
		return errcode.New(errcode.LimitExceeded, fmt.Sprintf("the server has %d connections", len(s.conns)),
			"close one, or raise limits.connections")
	}
	s.conns[c] = struct{}{}
	return nil
}

func (s *Server) remove(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
	s.closed.add(c.stats().Traffic)
}

// lingerTime is how long a client may take to read the reason for which the server closes its connection.
const lingerTime = 2 * time.Second

// linger closes the sending side and reads until the peer closes its own. Closing a socket with unread input sends a
// reset, and a reset can discard the last bytes written.
func linger(nc net.Conn, patience time.Duration) {
	if half, ok := nc.(interface{ CloseWrite() error }); ok {
		if half.CloseWrite() != nil {
			return
		}
	}
	_ = nc.SetReadDeadline(time.Now().Add(patience))
	_, _ = io.Copy(io.Discard, nc) // returns when the peer closes its side, or at the deadline
}

// Shutdown lets every connection send its queued answers and close. It cuts off the connections that remain when ctx
// ends and returns when none is left. The caller closes the listener first.
func (s *Server) Shutdown(ctx context.Context) {
	s.mu.Lock()
	s.closing = true
	s.mu.Unlock()
	all := s.openConns()
	for _, c := range all {
		c.shutdown()
	}
	gone := make(chan struct{})
	var wait sync.WaitGroup
	wait.Go(func() { s.serving.Wait(); close(gone) })
	select {
	case <-gone:
	case <-ctx.Done():
		for _, c := range all {
			c.abort()
		}
	}
	wait.Wait()
}

// Retire puts the server into lame duck mode. It asks every client to connect elsewhere and waits for the time grace.
// Then it closes the remaining connections one by one. This takes the time spread, so that the clients do not all reach
// the next server at once. It returns when no connection is left or when ctx ends. The caller closes the listener
// first.
func (s *Server) Retire(ctx context.Context, grace, spread time.Duration) {
	s.mu.Lock()
	s.closing = true
	s.mu.Unlock()
	for _, c := range s.openConns() {
		if c.keepalive.kind.Load() != kindUnknown { // a client that has not sent CONNECT does not expect a second INFO
			c.box.Send(func(dst []byte) []byte { return c.appendInfoOf(dst, leaving) })
		}
	}
	if !s.waitConns(ctx, grace) {
		return
	}
	left := s.openConns()
	for i, c := range left {
		c.shutdown()
		if !s.waitConns(ctx, spread/time.Duration(len(left))) || i == len(left)-1 {
			return
		}
	}
}

// BrokersChanged sends a new INFO to the clients that expect one.
func (s *Server) BrokersChanged() {
	for _, c := range s.openConns() {
		if c.keepalive.informed.Load() {
			c.box.Send(func(dst []byte) []byte { return c.appendInfoOf(dst, changed) })
		}
	}
}

// waitConnsEvery is how often a retiring server checks whether clients are still connected.
const waitConnsEvery = 20 * time.Millisecond

// waitConns waits for d. It returns false earlier if no connection is left or ctx has ended.
func (s *Server) waitConns(ctx context.Context, d time.Duration) bool {
	over := time.NewTimer(d)
	defer over.Stop()
	look := time.NewTicker(waitConnsEvery)
	defer look.Stop()
	for {
		if s.Connections() == 0 {
			return false
		}
		select {
		case <-over.C:
			return true
		case <-ctx.Done():
			return false
		case <-look.C:
		}
	}
}

// openConns returns the current connections.
func (s *Server) openConns() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]*conn, 0, len(s.conns))
	for c := range s.conns {
		all = append(all, c)
	}
	return all
}

// Connections returns the number of open connections.
func (s *Server) Connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

// Traffic counts the input and output of one connection, or of several together.
type Traffic struct {
	MessagesIn, MessagesOut int64 // published, and delivered, records and messages
	ContentIn, ContentOut   int64 // bytes of their headers and payloads
	BytesIn, BytesOut       int64 // all bytes
}

func (t *Traffic) add(o Traffic) {
	t.MessagesIn += o.MessagesIn
	t.BytesIn += o.BytesIn
	t.MessagesOut += o.MessagesOut
	t.BytesOut += o.BytesOut
	t.ContentIn += o.ContentIn
	t.ContentOut += o.ContentOut
}

// seen holds data of a connection that only monitoring needs.
type seen struct {
	start  time.Time
	client atomic.Pointer[connect] // the newest CONNECT; nil before the first
	// Counts of the input, see Traffic. The reader updates them once per read from the socket.
	messages, content, bytes atomic.Int64
}

// ConnStats describes a connection.
type ConnStats struct {
	ID                uint64
	Address           string
	Name, Lang        string // from CONNECT
	ClientVersion     string
	Start, LastActive time.Time
	Subscriptions     int
	Pending           int // bytes that wait to be sent
	Traffic
}

// Stats describes all connections.
type Stats struct {
	Open  []ConnStats
	Total int64   // connections since the start
	Sum   Traffic // traffic of all connections since the start
	// SlowConsumers is the number of clients that were disconnected because they did not read live messages.
	SlowConsumers int64
}

// ClusterInfo describes the cluster as this broker sees it, without the address that a client would reach it at.
func (s *Server) ClusterInfo(ctx context.Context) admin.Cluster {
	return s.admin.ClusterInfo(ctx, "", 0)
}

// Stats describes the current connections, and counts the traffic since the start.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	all := Stats{Sum: s.closed, Total: int64(s.lastID.Load()), SlowConsumers: s.slowConsumers.Load()}
	s.mu.Unlock()
	for _, c := range s.openConns() {
		one := c.stats()
		all.Open = append(all.Open, one)
		all.Sum.add(one.Traffic)
	}
	return all
}

func (c *conn) stats() ConnStats {
	sent := c.box.Sent()
	one := ConnStats{
		ID: c.id, Address: c.nc.RemoteAddr().String(), Start: c.seen.start, LastActive: time.UnixMilli(c.keepalive.lastInput.Load()), Pending: sent.Pending,
		Traffic: Traffic{
			MessagesIn: c.seen.messages.Load(), ContentIn: c.seen.content.Load(), BytesIn: c.seen.bytes.Load(),
			MessagesOut: sent.Messages, ContentOut: sent.Content, BytesOut: sent.Bytes,
		},
	}
	if by := c.seen.client.Load(); by != nil {
		one.Name, one.Lang, one.ClientVersion = by.Name, by.Lang, by.Version
	}
	_, one.Subscriptions = c.subs.find(nil)
	return one
}
