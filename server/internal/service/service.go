package service

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/balance"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/roster"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
	"github.com/trunkline-mq/trunkline/server/internal/service/history"
	"github.com/trunkline-mq/trunkline/server/internal/service/sourcing"
	"github.com/trunkline-mq/trunkline/server/internal/service/staging"
	"github.com/trunkline-mq/trunkline/server/internal/service/waitlist"
)

// Options are what a Service works with.
type Options struct {
	Broker          *broker.Broker
	Balancer        *balance.Balancer // nil: there is no cluster
	Groups          *roster.Roster    // nil: clients only publish and subscribe
	Subjects        *subjectindex.Set // finds the records of recorded subjects
	Router          *live.Router      // delivers messages on live subjects
	BrokerID        int
	Cluster         string
	Advertise       string    // HOST:PORT for clients; empty: the address to which each has connected
	Forwarder       Forwarder // not used without a cluster
	RequestBytesMax int       // of the words of an administrative request; 0: no limit
	Kafka           []string  // the advertised HOST:PORT of each port for Kafka's clients
	FollowerFetch   bool      // these clients may read from followers
	WebSocket       string    // advertised address of that port; empty: there is none
	LiveSubjects    []string  // patterns of subjects that are never topics
	Links
	Connections  func() []answer.Connection  // of this broker; never nil
	CheckSchemas func(context.Context) error // contacts the schema registry; nil: there is none
	Auth         auth.Authenticator          // nil: there is no auth plugin
	Logger       *slog.Logger
}

// Links describes the bridges and mirrors of a broker.
type Links struct {
	Bridges       func(context.Context) []bridge.Status // nil: there are none
	Mirrors       func(context.Context) []bridge.Status // the processes of mirrors; nil: there are none
	MirrorOptions func() []bridge.Mirror                // the configured mirrors; nil: there are none
}

// Tuning holds the options that can change while the server runs.
type Tuning struct {
	AutoCreate    bool   // a publish without reply-to creates a missing topic
	AutoCreateOwn bool   // exception: publishes by NATS libraries create no topics
	Anonymous     string // the user of clients without a login; may be empty

	// FirstUserRefusal is set if the configuration is valid only without users, because the HTTP port would expose their logins.
	FirstUserRefusal *errcode.Error

	SessionMax            time.Duration // of a login through the auth plugin; 0: only its expiry limits it
	TransactionTimeoutMax time.Duration // 0: txn.TimeoutMax
}

// Service is what the clients of one broker share. It is safe for concurrent use.
type Service struct {
	opt        Options
	tuned      atomic.Pointer[Tuning]
	users      atomic.Pointer[access.Set]
	changes    accessChanges
	applying   iolock.Mutex // held while changed users are applied
	gate       *gate.Gate
	waitlist   waitlist.List // wakes subscriptions that wait for new records
	watchers   watchers
	budget     *budget.Budget // the broker's; nil without one
	subscribed atomic.Int64   // bytes of all subscriptions; see checkRoom
	creations  *creations
	batches    *staging.Area // atomic batches before their commit
	mirrors    mirrorReports
	sources    *sourcing.Runner
	monitoring atomic.Pointer[MonitoringHandler]
	history    history.Store
	partitions broker.TopicSums                         // see Monitor.countPartitions
	rates      atomic.Pointer[map[string]history.Value] // of its last step
}

// New returns a service. Its subscriptions notice new topics while Run runs.
func New(o Options) *Service {
	s := &Service{
		opt: o, gate: gate.New(o.Logger, o.Auth),
		watchers: watchers{byName: live.NewRouter(), positioned: make(map[*Subscription]struct{}), started: make(access.Index[*Subscription])},
	}
	if o.Groups != nil {
		o.Groups.SetLetterCheck(s.letterRefusal)
	}
	s.changes.next = make(map[string]chan struct{})
	s.creations = newCreations()
	s.tuned.Store(&Tuning{})
	if o.Broker != nil { // tests of live subjects have none
		s.budget = o.Broker.Budget()
		s.registerCalls()
		s.sources = sourcing.NewRunner(o.Broker, o.Logger)
		s.batches = staging.New(o.Broker.Budget(), o.Logger)
	}
	return s
}

// Run reports new topics to subscriptions, applies changes of users, runs the sources of streams, and records the history.
// ctx must not end before all subscriptions are closed.
func (s *Service) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { s.opt.Broker.Users().Follow(ctx, s.applyUsers) })
	tasks.Go(func() { s.recordHistory(ctx) })
	tasks.Go(func() { s.creations.run(ctx) })
	tasks.Go(func() { s.sources.Run(ctx) })
	s.watchTopics(ctx)
	s.waitlist.Wait()
}

// Tune applies changed options, and the broker's users. Call it before the first client is served.
func (s *Service) Tune(t Tuning) {
	s.tuned.Store(&t)
	s.gate.SetSessionMax(t.SessionMax)
	s.applyUsers()
}

// Sources returns the part that runs the sources of streams.
func (s *Service) Sources() *sourcing.Runner { return s.sources }

// Budget returns the broker's budget for memory.
func (s *Service) Budget() *budget.Budget { return s.budget }

// ErrNotReady replaces a result of Ready that a stranger must not see.
var ErrNotReady = errors.New("not ready; the server's log has the reason")

// Ready returns why the broker does not serve, or nil.
func (s *Service) Ready() error { return s.opt.Broker.Ready() }

// Addresses returns where clients reach the running brokers of the cluster.
func (s *Service) Addresses(withOwn bool) []string {
	return s.addresses(withOwn, func(m broker.Member) string { return m.Address })
}

// WebSocketAddresses works like Addresses, for the brokers that have such a port.
func (s *Service) WebSocketAddresses(withOwn bool) []string {
	return s.addresses(withOwn, func(m broker.Member) string { return m.WebSocket })
}

func (s *Service) addresses(withOwn bool, addressOf func(broker.Member) string) (all []string) {
	state, _ := s.opt.Broker.Peers().State()
	for _, m := range state.Members {
		if m.Registered && addressOf(m) != "" && (withOwn || int(m.ID) != s.opt.BrokerID) {
			all = append(all, addressOf(m))
		}
	}
	return all
}

// Reply sends the server's answer to the subscribers of a reply subject. It does not cache the lookup, because a reply
// subject is used only once.
func (s *Service) Reply(scratch *live.Cache, m *live.Message) { s.opt.Router.PublishOnce(scratch, m) }

// Listen subscribes the server to the reply subject of its own request, until stop is called.
func (s *Service) Listen(inbox string, to live.Subscriber) (stop func()) {
	sub := live.NewSub(live.Options{Pattern: inbox, Subscriber: to})
	s.opt.Router.Add(sub)
	return func() { s.opt.Router.Remove(sub) }
}

// VisitSubscribers calls f for each subscriber at this broker that receives the messages of a subject.
func (s *Service) VisitSubscribers(subject []byte, f func(live.Subscriber)) {
	s.opt.Router.Visit(subject, f)
}

// HasQueue reports whether a queue subscription receives the messages of a subject.
func (s *Service) HasQueue(subject []byte) bool { return s.opt.Router.HasQueue(subject) }

// HasService works like HasQueue, but also counts other subscriptions whose pattern begins with prefix.
func (s *Service) HasService(subject []byte, prefix string) bool {
	return s.opt.Router.HasService(subject, prefix)
}

// MayAdvise reports whether an advisory has a subscriber at any broker.
func (s *Service) MayAdvise(subject []byte) bool {
	return s.opt.Router.HasReceiver(subject)
}

// CoordinatorPartition says which broker runs some of the consumer groups. A front end passes requests about them on to
// that broker. Its service authorises them as those of the same user.
type CoordinatorPartition = roster.Partition

// Remote is the broker of a CoordinatorPartition, if that is another one.
type Remote = roster.Remote

// Groups finds the coordinator partitions of consumer groups; see roster.Roster.
type Groups interface {
	// Partitions returns all coordinator partitions that this broker knows of.
	Partitions() []*CoordinatorPartition
	Known(group string) *CoordinatorPartition
	Elected() <-chan struct{}
}

// Groups returns where the consumer groups run.
func (s *Service) Groups() Groups { return s.opt.Groups }

// Locate returns the coordinator partition of a group, or of StreamGroups; see roster.Roster. A new one gets a
// coordinator partition only from a client that may create or use it. For any other, the request is refused where it
// arrives.
func (c *Caller) Locate(ctx context.Context, group string, create bool) (*CoordinatorPartition, *errcode.Error) {
	return c.svc.opt.Groups.Locate(ctx, group, create && c.mayPlace(group))
}

func (c *Caller) mayPlace(group string) bool {
	on := Group(group)
	if stream, ok := strings.CutSuffix(group, StreamGroups("")); ok {
		on = Topic(c.svc.topicName(stream))
	}
	return c.May(Consume, on) || c.May(Create, on) || c.May(Alter, on)
}

// StreamGroups returns the name by which Groups finds a stream and its consumers.
func StreamGroups(stream string) string { return catalog.StreamGroups(stream) }

// AckGroups returns the name by which Groups finds the group of a delivery. Only a group with a wildcard has another
// coordinator partition than the stream, and the name of a consumer has none.
func AckGroups(d *jetstream.Delivery) string {
	if pattern, _, scoped := strings.Cut(d.Group, ":"); scoped && address.HasWildcard(pattern) {
		return d.Group
	}
	return StreamGroups(d.Stream)
}
