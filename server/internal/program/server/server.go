//go:build linux || darwin

package server

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/retention"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/cluster"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/monitor"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// Options configure a Server.
type Options struct {
	Config    config.Config
	Listeners Listeners // the server closes them
	Dialer    transport.Dialer
	FS        vfs.FS           // has the data directory
	Clock     retention.Source // for ages and schedules; nil: the machine's
	// Launcher is called once, when the data directory is locked. The server closes the result.
	Launcher func(data *datadir.Dir) (launch.Launcher, error)
	Metadata pluginpool.Metadata
	Objects  []byte // configuration of a shipped objects plugin
	Auth     []byte // configuration of a shipped auth plugin
	Version  string
	Logger   *slog.Logger
}

// Listeners are the ports of a server. Their addresses are of the type *net.TCPAddr.
type Listeners struct {
	Clients   net.Listener   // also for other brokers
	HTTP      net.Listener   // nil: there is no HTTP
	Kafka     []net.Listener // one for each address of kafka.listen
	WebSocket net.Listener   // nil: there is none

	KafkaIPv6 map[int]net.Listener // the second listener for localhost, by the index in Kafka
}

// Close closes the listeners that are open.
func (l Listeners) Close() error {
	return errors.Join(closeListener(l.HTTP), closeListener(l.WebSocket), l.closeForClients())
}

// closeForClients closes the listeners of the text protocol and of Kafka's. That for WebSocket ends with the first.
func (l Listeners) closeForClients() error {
	err := closeListener(l.Clients)
	for i, port := range l.Kafka {
		err = errors.Join(err, closeListener(port), closeListener(l.KafkaIPv6[i]))
	}
	return err
}

// HTTPAddress returns the address of the HTTP port, or "-" if there is none.
func (l Listeners) HTTPAddress() string {
	if l.HTTP == nil {
		return "-"
	}
	return l.HTTP.Addr().String()
}

// Server is one broker with all its front ends. Only one goroutine at a time may call its methods.
type Server struct {
	opt   Options       // immutable, so its Config is that of the start
	cfg   config.Config // the newest configuration
	log   *slog.Logger
	ended chan error // has the first reason for which the server must end

	// These are immutable after Start.
	certs    *certificates
	http     *web.Server // nil: there is no HTTP
	gate     *web.Gate   // of the console and the API
	data     *datadir.Dir
	launcher launch.Launcher
	writes   *monitor.Writes
	node     *cluster.Node // nil: there is no cluster
	quorum   *quorumPlugin // nil without cluster.voters
	broker   *broker.Broker
	bridges  *bridges
	local    net.Listener // the Unix socket
	*layers

	health    health
	profiles  atomic.Bool    // the newest value of http_profiles
	accepting sync.WaitGroup // the loops of the ports for clients
	closers   []func() error // of the parts that were started, in that order
}

// New returns a server that is not started.
func New(o Options) *Server {
	return &Server{opt: o, cfg: o.Config, log: o.Logger, ended: make(chan error, 1), writes: monitor.NewWrites()}
}

// Start returns when the server accepts clients. It may wait for the data directory, the metadata store and other
// brokers, until ctx ends. After an error everything is closed. Otherwise the caller must call Close.
func (s *Server) Start(ctx context.Context) error {
	if err := s.start(ctx); err != nil {
		return errors.Join(err, s.closeParts())
	}
	return nil
}

// DataPath returns the absolute path of the data directory. The server must have started.
func (s *Server) DataPath() string { return s.data.Path }

// Service returns the layer below the front ends. Call it after Start.
func (s *Server) Service() *service.Service { return s.layers.service }

// Ended delivers one value when the server cannot go on, and the caller must close it. The value is the fault, or nil
// if the end is in order, as for a broker that was removed from its cluster.
func (s *Server) Ended() <-chan error { return s.ended }

// end asks the caller to close the server. Only the first reason counts.
func (s *Server) end(why error) {
	select {
	case s.ended <- why:
	default:
	}
}

// Reload applies a configuration in which only keys have changed that need no restart.
func (s *Server) Reload(next config.Reading) {
	cfg := next.Config
	s.cfg = cfg
	s.profiles.Store(cfg.HTTPProfiles)
	s.broker.Tune(creation(cfg))
	s.broker.Cleaning().Cleaner().Tune(cleanerLimits(cfg))
	s.tune(cfg, s.log)
	for _, c := range next.Changes {
		s.log.Info("configuration changed", "key", c.Key, "old", c.Old, "new", c.New)
	}
	s.log.Info("configuration reloaded", "file", cfg.File, "changes", len(next.Changes))
	s.logPluginChanges()
	s.ReloadCertificates()
	s.bridges.apply(cfg.Links)
}

// Retire hands the partitions over, closes the client port, and asks the clients to go to other servers in their own
// time. It returns when they have left or ctx has ended. The caller then calls Close.
func (s *Server) Retire(ctx context.Context) error {
	s.health.isNot("shutting down: clients are asked to reconnect elsewhere")
	s.handOver(ctx)
	s.service.Sources().Resume() // some streams have no other replica
	err := closeListener(s.opt.Listeners.Clients)
	times := s.cfg.Limits.LameDuck
	s.log.Info("draining: clients are asked to reconnect to other servers", "grace", times.Grace.String(), "spread", times.Spread.String())
	s.clients.Retire(ctx, times.Grace, times.Spread)
	return err
}

// Close hands the partitions over, sends the pending answers, and stops all parts. The end of ctx ends the waits for
// other brokers and for clients.
func (s *Server) Close(ctx context.Context) error {
	s.health.isNot("shutting down")
	s.handOver(ctx)
	s.bridges.close() // they are clients
	err := s.drain(ctx)
	s.groups.Suspend() // while the other brokers can be reached
	if s.node != nil {
		s.node.EndRequests() // a broker that does not know the new coordinators yet would go on sending acknowledgements
		s.jetStream.FlushAcks(ctx)
	}
	s.endHTTP()
	return errors.Join(err, s.closeParts())
}

// handOver makes other brokers the leaders, while clients are still served. A broker that was given up does not hand
// over, because the records that it would acknowledge meanwhile are lost.
func (s *Server) handOver(ctx context.Context) {
	s.service.Sources().Pause(ctx)
	if s.node != nil && !s.node.IsGivenUp() {
		s.groups.SaveDeliveries() // the other brokers may be stopping, too
		s.node.HandOver(ctx)
	}
}

// drainTime is how long clients may take to read their answers when the server closes.
const drainTime = 5 * time.Second

// ephemeralDrainTime replaces the waits for clients in a server for tests, whose clients have often stopped reading.
const ephemeralDrainTime = 10 * time.Millisecond

// timeForClients returns how long a server that closes waits for its clients.
func (s *Server) timeForClients(usual time.Duration) time.Duration {
	if s.opt.Config.Ephemeral {
		return ephemeralDrainTime
	}
	return usual
}

// drain closes the ports for clients, and ends each connection after its pending answers.
func (s *Server) drain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeForClients(drainTime))
	defer cancel()
	var tasks sync.WaitGroup
	tasks.Go(s.broker.EndChanges) // clients may wait for them
	err := s.opt.Listeners.closeForClients()
	s.kafka.Shutdown(ctx)
	tasks.Go(func() { s.gate.Shutdown(ctx) })
	s.clients.Shutdown(ctx)
	tasks.Wait()
	s.accepting.Wait()
	return err
}

// closeLater notes how a part that was started is closed.
func (s *Server) closeLater(closer func() error) { s.closers = append(s.closers, closer) }

// stopLater is closeLater for a part that cannot fail.
func (s *Server) stopLater(stop func()) {
	s.closeLater(func() error {
		stop()
		return nil
	})
}

// closeParts closes the parts that were started, the last one first.
func (s *Server) closeParts() (err error) {
	for _, closer := range slices.Backward(s.closers) {
		err = errors.Join(err, closer())
	}
	return err
}

func closeListener(l net.Listener) error {
	if l == nil {
		return nil
	}
	if err := l.Close(); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}
