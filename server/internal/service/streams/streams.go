package streams

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/roster"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
)

// Options are what the streams work with.
type Options struct {
	Service  *service.Service
	Broker   *broker.Broker
	Groups   *roster.Roster
	Subjects *subjectindex.Set
	Router   *live.Router
	Logger   *slog.Logger
}

// Role has a Service for each term of each coordinator. It is safe for concurrent use.
type Role struct {
	opt         Options
	stop        chan struct{} // closed by Close
	tasks       taskset.Set
	lastCourier atomic.Uint64
	lastList    atomic.Pointer[topicList]
	tallies     tallies
	sums        sums
	advisories  *advisories

	mu       iolock.Mutex
	services map[*roster.Partition]*Service // of the present terms
}

// NewRole starts the background work: limits, push consumers and advisories.
func NewRole(o Options) *Role {
	r := &Role{opt: o, stop: make(chan struct{}), services: make(map[*roster.Partition]*Service)}
	r.advisories = newAdvisories(o)
	ctx, cancel := context.WithCancel(context.Background())
	r.tasks.Go(func() { r.advisories.run(ctx) })
	r.tasks.Go(func() {
		<-r.stop
		cancel()
	})
	o.Broker.OnEvent(r.adviseEvent)
	o.Broker.Peers().Calls().Register(callShare.Handler(r.serveShare))
	r.at(o.Groups.Partitions()[0])
	r.tasks.Go(r.runRepublishers)
	r.tasks.Go(func() {
		for {
			elected := o.Groups.Elected() // a new coordinator partition gets a leader
			for _, h := range o.Groups.Partitions() {
				r.at(h)
			}
			select {
			case <-elected:
			case <-r.stop:
				return
			}
		}
	})
	return r
}

// For returns the service of a stream in the present term. Use the result for one request only.
func (r *Role) For(stream string) *Service {
	return r.at(r.opt.Groups.Known(catalog.StreamGroups(stream)))
}

// at returns the service of a partition's coordinator, and starts it if that is new.
func (r *Role) at(h *roster.Partition) *Service {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.services[h]
	if s != nil && (s.groups == h.Current() || r.isClosed()) {
		return s
	}
	s = newService(r, h)
	s.start()
	r.services[h] = s
	if r.isClosed() {
		s.close()
	}
	r.tasks.Go(func() {
		defer s.close()
		select {
		case <-s.groups.Replaced():
			r.at(h)
		case <-r.stop:
		}
	})
	return s
}

func (r *Role) isClosed() bool {
	select {
	case <-r.stop:
		return true
	default:
		return false
	}
}

// Close ends the background work. The groups must be closed after it.
func (r *Role) Close() {
	r.mu.Lock()
	close(r.stop)
	r.mu.Unlock()
	r.tasks.Close()
}

// Service runs the streams of one coordinator partition, for one term of its coordinator. It is safe for concurrent use.
type Service struct {
	role           *Role
	coordPartition *roster.Partition
	broker         *broker.Broker
	groups         *coordinator.Coordinator
	index          *subjectindex.Set
	router         *live.Router
	log            *slog.Logger

	ctx    context.Context // ends with close
	cancel context.CancelFunc
	tasks  taskset.Set

	joining    iolock.Mutex // held while a courier joins its group
	making     iolock.Mutex // held while a consumer of a work queue is created
	changing   iolock.Mutex // held while a storedConsumer is replaced
	altering   iolock.Mutex // held while a storedStream is replaced
	queues     queues
	readings   changedTopics // the topics whose consumers have changed since the last round of keepLimits
	pushChecks pushChecks

	mu       sync.Mutex
	couriers map[consumerID]*courier     // a consumer has a courier while its clients want messages
	pushes   map[consumerID]pushConsumer // all push consumers
}

func newService(r *Role, h *roster.Partition) *Service {
	o := r.opt
	s := &Service{
		role: r, coordPartition: h, broker: o.Broker, groups: h.Current(), index: o.Subjects, router: o.Router, log: o.Logger,
		couriers: make(map[consumerID]*courier), pushes: make(map[consumerID]pushConsumer), pushChecks: pushChecks{added: make(wake.Signal, 1)},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.queues.swept, s.queues.waiting = make(map[storage.Partition]*sweep), make(map[string][]func())
	s.groups.SetStreams(s)
	return s
}

// start starts the background tasks, which wait until the groups are loaded.
func (s *Service) start() {
	for _, task := range []func(){s.keepLimits, s.runPushes, s.adviseElection, s.followAccess} {
		s.tasks.Go(func() {
			select {
			case <-s.groups.Loaded(): // this broker leads the coordinator partition
				task()
			case <-s.ctx.Done():
			}
		})
	}
}

func (s *Service) close() {
	s.cancel()
	s.tasks.Close() // no more couriers join
	s.mu.Lock()
	for _, c := range s.pushes {
		c.unwatch()
	}
	all := slices.Collect(maps.Values(s.couriers))
	s.mu.Unlock()
	select {
	case <-s.groups.Replaced(): // courier.Moved ends them, with a status for their clients
	default:
		for _, c := range all {
			c.stop()
		}
	}
}

// Go runs f in the background, unless the term has ended. Its ctx ends with the term.
func (s *Service) Go(f func(ctx context.Context)) { s.tasks.Go(func() { f(s.ctx) }) }

// reply sends a message to a reply subject.
func (s *Service) reply(to string, header, payload []byte) {
	s.router.PublishOnce(&live.Cache{}, &live.Message{Subject: []byte(to), Header: header, Payload: payload})
}

// authorize checks an action on a consumer.
func (id consumerID) authorize(c *service.Client, action service.Action) *Fault {
	return faultOf(c.Authorize(action, id.group()))
}

func (id consumerID) group() service.Resource {
	return service.Group(group.QueueName(id.topic, id.name))
}
