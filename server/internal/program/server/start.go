//go:build linux || darwin

package server

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/cluster"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/front/kafka"
	"github.com/trunkline-mq/trunkline/server/internal/front/natsmonitor"
	"github.com/trunkline-mq/trunkline/server/internal/front/text"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
)

// start starts the parts, from the lowest to the front ends.
func (s *Server) start(ctx context.Context) (err error) {
	ports := s.opt.Listeners
	s.closeLater(ports.Close)
	s.certs, err = loadCertificates(s.cfg, clusterAddresses(s.cfg, ports.Clients, nil).Peers)
	if err != nil {
		return err
	}
	s.health.isNot("starting")
	s.serveHTTP()
	if err := s.openData(ctx); err != nil {
		return err
	}
	s.health.isNot("starting: waiting for the plugins and the topics; the log has the details")
	begin := time.Now()
	if err := s.startBroker(ctx); err != nil {
		return err
	}
	if ctx.Err() != nil { // the remaining steps would accept clients
		return context.Cause(ctx)
	}
	if err := s.cfg.CheckRisks(!s.broker.Users().Current().IsEmpty()); err != nil {
		return err
	}
	if err := s.data.Migrate(); err != nil {
		return err
	}
	identity := s.newIdentity()
	if err := s.startLayers(identity, begin); err != nil {
		return err
	}
	if err := s.addFirstAdmin(ctx, s.cfg.Auth, s.broker.Users().Current()); err != nil {
		s.streams.Close()
		return err
	}
	for _, w := range s.accessWarnings(s.broker.Users().Current()) {
		s.log.Warn(w.What, "do", w.Fix)
	}
	s.addMonitoring(identity)
	s.serveClients()
	s.bridges.apply(s.cfg.Links)
	s.watchProblems()
	s.addConsoleAndAPI()
	if s.node != nil {
		s.node.AwaitVote(ctx)
	}
	s.health.is(func(probe web.Probe) error { return readiness(s.broker, probe) })
	return nil
}

// openData opens the data directory. It may have to wait for another server.
func (s *Server) openData(ctx context.Context) (err error) {
	waited := false
	s.data, err = datadir.Open(ctx, s.opt.FS, s.cfg.Data, int(s.cfg.BrokerID), func(holder string) {
		waited = true
		s.health.isNot(fmt.Sprintf("waiting for the data directory %s: another server has it (%s)", s.cfg.Data, holder))
		s.log.Warn("another server uses the data directory; this one will take over when that server exits", "data", s.cfg.Data, "holder", holder,
			"http", s.opt.Listeners.HTTPAddress(), "gives_up_after", datadir.LockWait.String(), "do", "stop one of them, or name another directory with --data")
	})
	if err != nil {
		return err
	}
	if waited {
		s.log.Warn("the other server has exited; this one uses the data directory now", "data", s.data.Path)
	}
	s.closeLater(s.data.Close)
	s.health.data.Store(s.data)
	return nil
}

// startBroker starts the plugins, joins the cluster if there is one, and reads the topics.
func (s *Server) startBroker(ctx context.Context) error {
	ports := s.opt.Listeners
	addresses := clusterAddresses(s.cfg, ports.Clients, ports.HTTP)
	addresses.Kafka = s.kafkaAddresses()
	addresses.WebSocket = s.webSocketAddress()
	o := cluster.Options{
		Addresses: addresses, Listener: ports.Clients.Addr(), Dialer: s.opt.Dialer, TLS: s.certs.tls, Software: s.opt.Version, Fail: s.end, Logger: s.log,
	}
	if len(s.cfg.Cluster.Voters) > 0 {
		s.quorum = newQuorumPlugin(ports.Clients)
		s.stopLater(s.quorum.close)
		o.Voting = s.quorum
	}
	node, err := newNode(s.cfg, s.data, o)
	if err != nil {
		return err
	}
	s.launcher, err = s.opt.Launcher(s.data)
	if err != nil {
		return err
	}
	s.closeLater(s.launcher.Close)
	options := s.brokerOptions(node)
	if s.quorum != nil {
		options.Plugins.Metadata, err = s.quorum.options(s.cfg, s.data, addresses.Peers, node.MayRecover())
		if err != nil {
			return err
		}
	}
	s.broker, err = broker.New(options)
	if err != nil {
		return err
	}
	if err := s.broker.Start(ctx); err != nil {
		return err
	}
	s.closeLater(s.broker.Close)
	if node != nil && node.Joined() {
		s.node = node
	}
	return nil
}

// startLayers adds the layers above the broker, which have no clients yet.
func (s *Server) startLayers(identity text.Identity, start time.Time) error {
	ports := s.opt.Listeners
	socket, err := s.launcher.Listen()
	if err != nil {
		return err
	}
	s.local = localListener{socket, reachable(ports.Clients)}
	s.closeLater(s.local.Close)
	s.bridges = &bridges{log: s.log, launcher: s.launcher, server: "unix:" + s.local.Addr().String()}
	s.bridges.links.Store(new(s.cfg.Links))
	front := s.textOptions(identity)
	services := serviceOptions(s.cfg, s.broker, s.bridges, s.data)
	services.Kafka = s.kafkaAddresses()
	services.WebSocket = s.webSocketAddress()
	registry, err := s.cfg.Schemas.Open()
	if err != nil {
		return err
	}
	if registry != nil {
		services.CheckSchemas = registry.Check
		s.stopLater(registry.Close)
	}
	self := natsmonitor.Server{ID: identity.ServerID, Name: identity.Name, Address: ports.Clients.Addr().String(), Start: start}
	if s.node != nil {
		self.Cluster = identity.Cluster
		front.Peers = s.node
		services.Forwarder = text.Forwarder{Peers: s.node}
		services.Balancer = s.node.Balancer(s.broker)
	}
	if s.quorum != nil {
		front.Peers = votingPeers{s.node, s.quorum}
	}
	s.layers = newLayers(s.cfg, services, front, self)
	s.stopLater(s.layers.close)
	audience := map[string]web.Audience{"true": web.Everybody, "localhost": web.LoopbackHost}[s.cfg.Auth.OpenHTTP]
	s.gate = web.NewGate(web.GateOptions{
		Service: s.service, Listener: ports.Clients.Addr(), Audience: audience,
		Records: &records.Log{PayloadMax: s.cfg.Limits.Payload, PublishTimeout: s.cfg.Limits.PublishTimeout, Schemas: registry},
	})
	return nil
}

// serveClients accepts clients and other brokers, and then announces this one to its cluster.
func (s *Server) serveClients() {
	if s.node != nil {
		s.node.Replicas().BeforeHandover(s.groups.PrepareHandover)
		s.node.Start(s.broker, clusterClients{s.clients, s.jetStream}, s.router)
		s.stopLater(s.node.Close)
	}
	s.stopLater(s.streams.Close) // while the other brokers can be reached
	ports := s.opt.Listeners
	for i, l := range ports.Kafka {
		port := kafka.Port{Index: i}
		if address, isGuess := s.kafkaAddress(i); !isGuess {
			port.Advertise = address
		}
		s.accepting.Go(func() { s.end(s.kafka.Serve(l, port)) })
		if second := ports.KafkaIPv6[i]; second != nil {
			s.accepting.Go(func() { s.end(s.kafka.Serve(second, port)) })
		}
		s.log.Info("the Kafka port is ready", "address", l.Addr().String())
	}
	others := []net.Listener{s.local}
	if ports.WebSocket != nil {
		others = append(others, s.serveWebSocket())
	}
	if s.quorum != nil {
		ports.Clients = s.quorum.port
	}
	s.accepting.Go(func() { s.end(s.clients.Serve(ports.Clients, others...)) })
	if s.node != nil {
		s.node.Register()
	}
}

func (s *Server) watchProblems() {
	ctx, stop := context.WithCancel(context.Background())
	var task sync.WaitGroup
	task.Go(func() { s.reportProblems(ctx) })
	s.stopLater(func() {
		stop()
		task.Wait()
	})
}
