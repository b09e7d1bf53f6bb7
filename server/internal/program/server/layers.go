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
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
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
	recording := &recordingTopics{broker: b}
	l.subjects.Follow(recording.changed)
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

// recordingTopics follows the topics that record subjects.
type recordingTopics struct {
	broker *broker.Broker
	marks  broker.TopicSum // its counts are zero
}

// changed returns the topics whose settings or assignments have changed since the last call, and those for which this broker
// still has to open a partition. The first call returns all topics.
func (r *recordingTopics) changed() []subjectindex.Topic {
	var all []subjectindex.Topic
	topics := r.broker.Topics()
	r.marks.Follow(topics, nil)
	r.marks.Total(func(name string, m runningsum.Marker) (_ runningsum.Counts, isComplete bool) {
		t := topics.Lookup([]byte(name))
		if t == nil || !t.IsRecording() {
			return runningsum.Counts{}, true
		}
		t.ArmAssignments(m)
		found := subjectindex.Topic{ID: t.Meta.ID}
		isComplete = true
		for id := range partition.ID(t.Meta.Partitions) {
			if !t.IsLedBy(id, r.broker.ID()) {
				continue
			}
			if p, _ := t.Open(id); p != nil {
				found.Partitions = append(found.Partitions, p)
			} else {
				isComplete = false
			}
		}
		all = append(all, found)
		return runningsum.Counts{}, isComplete
	})
	return all
}
