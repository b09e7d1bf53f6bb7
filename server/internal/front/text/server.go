// Package text is the front end for the text protocol. It accepts connections, parses commands, calls the service, and
// encodes answers and records. It keeps the order of answers, with package outbox, and the dialects of NATS libraries.
//
// Each connection has a reader goroutine and a writer goroutine. There is one more for each FETCH, and for each topic
// of a subscription that has something to deliver.
package text

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/natsmonitor"
	"github.com/trunkline-mq/trunkline/server/internal/front/registry"
	"github.com/trunkline-mq/trunkline/server/internal/front/socket"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// Options configure a Server.
type Options struct {
	Service      *service.Service
	JetStream    *jsapi.API
	Monitor      *natsmonitor.Monitor // nil: the requests below $SYS.REQ are ordinary messages
	Budget       *budget.Budget       // memory that all connections together may use for pending data
	Registry     *registry.Registry   // the connections of all protocols
	Tuning       Tuning               // initial values; Tune changes them
	Limits       line.Limits
	Publish      time.Duration // how long a publish may wait for its outcome; 0: for ever
	PingInterval time.Duration // silence after which a client gets a PING; 0: never
	Identity     Identity
	Peers        Peers          // nil: there are no other brokers
	TLS          *transport.TLS // nil: there is none
	Logger       *slog.Logger
}

// Peers serves the connections of other brokers.
type Peers interface {
	// Adopt serves a connection that began with PEER and args, and closes it. Only a relay is returned instead, after its
	// handshake.
	Adopt(nc net.Conn, args []byte) (relay net.Conn)
	// DialRelay returns a connection to another broker for the commands of a client.
	DialRelay(ctx context.Context, broker int32, address string) (net.Conn, error)
	// PassToGroups passes a message for JetStream's API on to the broker that runs its stream. It returns false if that
	// broker cannot be reached.
	PassToGroups(broker int32, m *jetstream.Message) bool
	// HoldForGroups works like PassToGroups, but the message may wait for SendHeld. Later messages do not overtake it.
	HoldForGroups(broker int32, m *jetstream.Message) bool
	// SendHeld starts sending the messages of HoldForGroups.
	SendHeld(broker int32)
	// FlushToGroups returns when a broker has applied the acknowledgements that were passed on, or ctx has ended.
	FlushToGroups(ctx context.Context, broker int32)
}

// Tuning holds the options that can change while the server runs. Limits per connection apply to connections accepted
// after the change.
type Tuning struct {
	Pending       int           // limit for the pending bytes of one connection
	WriteDeadline time.Duration // longest time for which a peer may accept no bytes
	LoginTimeout  time.Duration
	Subscriptions int // limit for one connection; 0: no limit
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

	NoAdvertise bool // INFO has no connect_urls
}

// Server accepts connections until it is shut down.
type Server struct {
	opt   Options
	gate  *gate.Gate
	tuned atomic.Pointer[Tuning] // current values; opt.Tuning has only the initial ones

	failedHandshakes, kafkaClients rate.Sometimes // limit their log lines

	expiring expiring

	mu      sync.Mutex
	conns   map[*conn]struct{}
	closing bool
	serving sync.WaitGroup
}

// NewServer returns a server that is not listening yet.
func NewServer(o Options) *Server {
	s := &Server{opt: o, gate: o.Service.Gate(), conns: make(map[*conn]struct{}),
		failedHandshakes: rate.Sometimes{Interval: time.Second}, kafkaClients: rate.Sometimes{Interval: time.Second}}
	s.expiring.added = make(wake.Signal, 1)
	s.Tune(o.Tuning)
	return s
}

// Tune applies changed options.
func (s *Server) Tune(t Tuning) { s.tuned.Store(&t) }

// Serve accepts connections from l until l is closed; then it returns nil. It also serves and closes the other listeners.
// The clients of a Unix socket are administrators.
func (s *Server) Serve(l net.Listener, others ...net.Listener) error {
	ctx, stop := context.WithCancel(context.Background())
	var watches sync.WaitGroup
	watches.Go(func() { s.endLostPulls(ctx) })
	watches.Go(func() { s.expireAll(ctx) })
	watches.Go(func() { s.pingIdle(ctx) })
	var refusing sync.WaitGroup
	defer func() {
		refusing.Wait()
		s.serving.Wait() // connections may outlive the listener, and expireAll must still time out their publishes
		stop()
		watches.Wait()
	}()
	var loops errgroup.Group
	for _, other := range others {
		loops.Go(func() error { return s.accept(other, &refusing) })
	}
	err := s.accept(l, &refusing)
	for _, other := range others {
		err = errors.Join(err, other.Close())
	}
	return errors.Join(err, loops.Wait())
}

// accept serves the connections of l. Those that arrive during a shutdown join refusing, because Shutdown may already wait
// for s.serving, which must not grow from zero then.
func (s *Server) accept(l net.Listener, refusing *sync.WaitGroup) error {
	return socket.Accept(l, s.opt.Logger, func(nc net.Conn) {
		s.mu.Lock()
		defer s.mu.Unlock()
		tasks := &s.serving
		if s.closing {
			tasks = refusing
		}
		tasks.Go(func() { s.serve(newConn(s, s.offerTLS(nc))) })
	})
}

// serve runs one connection from its first byte to its last. A refused connection is greeted too, because the
// form of the refusal depends on what the client sends in CONNECT.
func (s *Server) serve(c *conn) {
	if err := s.add(c); err != nil {
		c.run(err)
		return
	}
	defer s.remove(c)
	c.run(nil)
}

func (s *Server) add(c *conn) *errcode.Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		return errcode.New(errcode.ShuttingDown, "the server is shutting down", "connect again later")
	}
	if err := s.opt.Registry.Add(c, c.seen.id, c.isLocal()); err != nil {
		return err
	}
	s.conns[c] = struct{}{}
	return nil
}

func (s *Server) remove(c *conn) {
	s.opt.Registry.Remove(c)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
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
