//go:build linux || darwin

package server

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/balance"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/roster"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/kafka"
	"github.com/trunkline-mq/trunkline/server/internal/front/natsmonitor"
	"github.com/trunkline-mq/trunkline/server/internal/front/registry"
	"github.com/trunkline-mq/trunkline/server/internal/front/text"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// layers are the parts above the broker, from the lowest to the front ends.
type layers struct {
	balancer  *balance.Balancer // nil: there is no cluster
	subjects  *subjectindex.Set
	groups    *roster.Roster
	router    *live.Router
	service   *service.Service
	streams   *streams.Role
	budget    *budget.Budget
	jetStream *jsapi.API
	monitor   *natsmonitor.Monitor
	clients   *text.Server
	kafka     *kafka.Server
	registry  *registry.Registry

	stop  context.CancelFunc // ends service.Run
	tasks sync.WaitGroup
}

// newLayers connects the parts and starts their background work. It completes the options with the parts.
func newLayers(cfg config.Config, o service.Options, front text.Options, self natsmonitor.Server) *layers {
	b, log := o.Broker, o.Logger
	data := b.Data()
	l := &layers{subjects: subjectindex.NewSet(data.FS, filepath.Join(data.Path, "index"), log), router: live.NewRouter(), budget: b.Budget(),
		registry: new(registry.Registry), balancer: o.Balancer}
	l.subjects.Follow(func() []subjectindex.Topic { return recordingTopics(b) })
	l.groups = roster.New(coordinator.Options{Broker: b, Subjects: l.subjects, WriteTimeout: cfg.Limits.PublishTimeout, Logger: log})
	o.Groups, o.Subjects, o.Router = l.groups, l.subjects, l.router
	o.Connections = func() []answer.Connection { return l.registry.Clients(int32(o.BrokerID)) }
	l.service = service.New(o)
	l.streams = streams.NewRole(streams.Options{Service: l.service, Broker: b, Groups: l.groups, Subjects: l.subjects, Router: l.router, Logger: log})
	l.jetStream = jsapi.New(l.service, l.streams, front.Peers, log)
	front.Service, front.JetStream, front.Budget, front.Registry = l.service, l.jetStream, l.budget, l.registry
	l.monitor = natsmonitor.New(natsmonitor.Options{Service: l.service, JetStream: l.jetStream, Clients: l.registry, TLS: front.TLS, Server: self})
	front.Monitor = l.monitor
	l.clients = text.NewServer(front)
	l.kafka = kafka.NewServer(kafka.Options{Service: l.service, Registry: l.registry, Budget: l.budget, TLS: front.TLS, Publish: front.Publish, Logger: log})
	l.tune(cfg, log)
	var ctx context.Context
	ctx, l.stop = context.WithCancel(context.Background())
	l.tasks.Go(func() { l.service.Run(ctx) })
	l.tasks.Go(func() { l.jetStream.RetryAcks(ctx) })
	l.tasks.Go(func() { l.registry.Shed(ctx, l.budget) })
	return l
}

// tune applies the settings that a reload may change.
func (l *layers) tune(cfg config.Config, log *slog.Logger) {
	if c := cfg.Cluster; l.balancer != nil {
		l.balancer.Tune(balance.Settings{Automatic: c.Balance, ReplaceAfter: c.ReplaceAfter, AvoidSlowDisk: c.AvoidSlowDisk, Rate: c.MoveRate})
	}
	limits := cfg.Limits
	l.service.Tune(service.Tuning{
		AutoCreate: cfg.Topics.AutoCreate, AutoCreateOwn: cfg.Topics.AutoCreateOwn, Anonymous: cfg.Auth.AnonymousUser,
		TransactionTimeoutMax: cfg.Limits.Transaction, SessionMax: cfg.Auth.SessionMax, FirstUserRefusal: firstUserRefusal(cfg),
	})
	total := limits.Budget()
	l.budget.SetMax(int64(total))
	l.kafka.Tune(kafka.Tuning{Pending: limits.Pending, PendingTotal: total, WriteDeadline: limits.WriteDeadline, LoginTimeout: cfg.Auth.Timeout})
	l.jetStream.Tune(limits.Pending)
	connectionsMax := connections(cfg, log)
	l.registry.SetMax(connectionsMax)
	l.monitor.Tune(natsmonitor.Limits{
		Connections: connectionsMax, Subscriptions: limits.Subscriptions, ControlLine: limits.ControlLine, Payload: limits.Payload,
		Pending: limits.Pending, PingInterval: limits.PingInterval, WriteDeadline: limits.WriteDeadline,
	})
	l.clients.Tune(text.Tuning{Pending: limits.Pending, WriteDeadline: limits.WriteDeadline, Subscriptions: limits.Subscriptions,
		LoginTimeout: cfg.Auth.Timeout})
}

// close ends the background work. The clients must have left, and the streams must be closed.
func (l *layers) close() {
	l.stop()
	l.tasks.Wait()
	l.groups.Close()
	l.subjects.Close()
}

// clusterClients is what other brokers reach of the front ends.
type clusterClients struct {
	*text.Server
	*jsapi.API
}

// recordingTopics returns the topics that record subjects, with their open partitions that this broker leads.
func recordingTopics(b *broker.Broker) []subjectindex.Topic {
	var all []subjectindex.Topic
	for _, t := range b.Topics().All() {
		if !t.IsRecording() {
			continue
		}
		found := subjectindex.Topic{ID: t.Meta.ID}
		for id := range t.Meta.Partitions {
			if p, _ := t.Open(partition.ID(id)); p != nil && !p.IsRemote() {
				found.Partitions = append(found.Partitions, p)
			}
		}
		all = append(all, found)
	}
	return all
}
