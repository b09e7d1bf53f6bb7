// Package kafka is the front end for Kafka's protocol. It has one file for each family of requests.
//
// Each connection has a reader and a writer. The reader passes the batches of a Produce to their partitions and
// continues, so that requests share a sync. The writer answers in order, and carries out all other requests.
//
// # Kafka's protocol
//
// Its clients choose the partition and go to the leader, so nothing is forwarded (service/leaderhandle.go). kafka/wire walks
// each request by its layout before kmsg decodes it, because that library trusts counts. The reader of a connection
// queues batches and continues. The writer answers in order, and runs all other requests. Compressed batches are opened
// before they are written. A producer that a partition does not know may begin with any sequence number, unless an
// earlier batch on its connection is not written (sequence.go). Fetch uses sendfile, except where a log may have
// empty batches. These stall several libraries, so commitlog/dense.go copies the others. The service keeps the
// partitions of a connection's last fetch for all clients, so a fetch session only shortens requests and responses.
//
// A share session also belongs to its connection (sharefetch.go). Its requests are the only ones that are relayed, because
// the group's coordinator has the state of the records.
package kafka

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/time/rate"

	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/registry"
	"github.com/trunkline-mq/trunkline/server/internal/front/socket"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// Options configure a Server.
type Options struct {
	Service  *service.Service
	Registry *registry.Registry
	Budget   *budget.Budget
	TLS      *transport.TLS // nil: there is none
	Publish  time.Duration  // how long a Produce without a timeout may wait for its outcome
	Logger   *slog.Logger
}

// Tuning holds the options that can change while the server runs. They apply to later connections.
type Tuning struct {
	Pending       int           // limit for the bytes of a connection's unanswered requests, and for any request but Produce
	PendingTotal  int           // of the budget
	WriteDeadline time.Duration // longest time for which a client may accept no bytes, or pause within a request
	LoginTimeout  time.Duration
}

// Server serves connections until it is shut down.
type Server struct {
	opt      Options
	gate     *gate.Gate
	tuned    atomic.Pointer[Tuning]
	warnings *rate.Limiter // of closed connections
	refusals *rate.Limiter // of refused topics and batches
	counts   counts

	closing context.Context // ends with the call of Shutdown
	close   context.CancelFunc
	cutOff  context.Context // ends when its time is over
	cut     context.CancelFunc
}

// NewServer returns a server that is not listening yet. Call Tune before Serve.
func NewServer(o Options) *Server {
	s := &Server{opt: o, gate: o.Service.Gate(), warnings: rate.NewLimiter(1, 10), refusals: rate.NewLimiter(1, 10)}
	s.closing, s.close = context.WithCancel(context.Background())
	s.cutOff, s.cut = context.WithCancel(context.Background())
	return s
}

// Tune applies changed options.
func (s *Server) Tune(t Tuning) { s.tuned.Store(&t) }

// Port describes one listener. Its clients are sent to the port with the same index at every broker.
type Port struct {
	Index     int    // in kafka.listen
	Advertise string // HOST:PORT; empty: the address to which the client has connected
}

// Serve accepts connections until l is closed. It returns when they have ended.
func (s *Server) Serve(l net.Listener, port Port) error {
	var serving sync.WaitGroup
	err := socket.Accept(l, s.opt.Logger, func(nc net.Conn) { serving.Go(newConn(s, nc, port).run) })
	if err == nil {
		serving.Wait()
	}
	return err
}

// Shutdown lets every connection send its pending answers and close. It cuts off those that remain when ctx ends. The
// caller closes the listeners first, and waits for Serve.
func (s *Server) Shutdown(ctx context.Context) {
	s.close()
	context.AfterFunc(ctx, s.cut)
}

// counts are totals since the start.
type counts struct {
	requests [kmsg.MaxKey + 1]atomic.Int64
	refused  atomic.Int64
}

// Counts returns the number of requests by their name, and of connections that were closed because of their input.
func (s *Server) Counts() (requests map[string]int64, refused int64) {
	requests = make(map[string]int64)
	for _, api := range offered {
		requests[kmsg.NameForKey(api.ApiKey)] = s.counts.requests[api.ApiKey].Load()
	}
	return requests, s.counts.refused.Load()
}
