// Package cluster makes a broker one of several that share a metadata store. Node registers the broker, follows the
// others, and connects them: partitions, commands and live messages of other brokers reach this one through it, and the
// other way round.
//
// The metadata decide which broker leads a partition; brokers never push decisions to each other. What is asked of
// another broker only saves the wait until it has seen a change there.
//
// # A cluster
//
// cluster.Node.Admit joins the cluster that owns the metadata store, before the broker serves anything.
// broker/placer.go asks the planner for the brokers of new partitions, and broker/follow.go applies what other brokers
// change. A partition with another leader is a commitlog.Partition like others, but its log is a remote.Log. It sends
// groups of records to the leader and reads from there. remote.Server is the leader's side. interest does the same for
// live messages. Commands about a consumer group go through a relay to the broker that runs it.
//
// # Brokers start in any order
//
// The founder stores cluster.size, and topics wait until that many brokers have joined (form.go). After each start, a
// broker reports when another one may be stopped (catchup.go).
package cluster

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/metacopy"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/balance"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/interest"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/remote"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/slowdisk"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// Options configure a Node.
type Options struct {
	Data          *datadir.Dir
	Disk          *slowdisk.Monitor
	Local         Local
	Secrets       Secrets
	TLS           *transport.TLS // nil: there is none
	Software      string         // version of the server
	Addresses     Addresses
	Listener      net.Addr // at which this process accepts clients
	Dialer        transport.Dialer
	Timing        replication.Timing
	Rack          string
	FollowerFetch bool // see catalog.LiveBroker
	Size          int  // brokers that a new cluster expects; 0: not configured
	Store         Store
	Voting        metadata.Voting // nil unless the brokers themselves store the metadata
	// Recover and LostBrokers are the flags of a recovery of the metadata.
	Recover     bool
	LostBrokers []int32
	Fail        func(why error) // ends the server, without an error if why is nil; it must not block
	Logger      *slog.Logger
}

// Store names the metadata store in messages.
type Store struct {
	Name  string // "ZooKeeper"
	Long  string // with its address
	Place string // its word for the part of it that a cluster has, such as "chroot"
}

// Node is this broker among the others. It is safe for concurrent use.
type Node struct {
	opt      Options
	log      *slog.Logger
	self     atomic.Pointer[catalog.Broker] // nil before Admit
	mesh     *peer.Mesh                     // nil before Start
	fetches  *peer.Mesh                     // the connections of followers; their large answers must not delay other requests
	replicas *replication.Manager           // nil before Admit
	logs     *remote.Logs
	own      *remote.Server     // serves the partitions of this broker
	subjects *interest.Exchange // nil before Start

	balancer *balance.Balancer
	admission
	broker  *broker.Broker
	clients Clients
	copies  *metacopy.Saver

	announcements chan chan struct{} // requests to update the broker's entry; each is closed afterwards

	mu sync.Mutex
	members

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

// members are the brokers of the cluster. Guarded by Node.mu.
type members struct {
	live       map[int32]catalog.LiveBroker // as the metadata store has reported them last
	roster     []catalog.Broker             // all, with their states
	voters     []metadata.Voter             // see broker.ClusterState
	removed    []int32                      // may include this broker, unlike the states in roster
	absent     map[int32]time.Time          // since when those that are not live have been so, or since the start
	known      map[int32]string             // addresses of all brokers that were live since the start
	listed     chan struct{}                // closed when the running brokers are known for the first time
	once       sync.Once                    // for listed
	granted    time.Duration                // the timeout of sessions, if the store has named it
	controller int32                        // NoBroker: none is known
	session    metadata.SessionID           // in which this broker is registered; NoSession: it is not yet
	checked    time.Time                    // when controller was read; zero: it may have changed
	level      int                          // of the cluster
	away       error                        // why the metadata store cannot be changed, or nil
	callers    int                          // open connections from other brokers
	uncalled   time.Time                    // since when there are none, although others run; zero: that is not so
	unresolved time.Time                    // when this broker last failed to resolve its own name
	forming    error                        // see broker.ClusterState
	catchingUp error                        // see broker.ClusterState
}

// Addresses are where others reach this broker, as HOST:PORT.
type Addresses struct {
	Clients, Peers, HTTP string
	Kafka                []string // one for each port
	WebSocket            string   // empty: there is no such port
}

var _ broker.Cluster = (*Node)(nil)

// New returns a node that has not joined a cluster.
func New(o Options) (n *Node, err error) {
	n = &Node{opt: o, log: o.Logger, announcements: make(chan chan struct{})}
	n.copies, err = metacopy.Open(metacopy.Options{Data: o.Data, Store: o.Store.Long, Place: o.Store.Place, Logger: o.Logger,
		Replaced: func() { o.Fail(metacopy.ErrReplaced) }, GivenUp: n.giveUp})
	if err == nil {
		err = n.permitRecovery()
	}
	if err == nil {
		err = n.checkNotGivenUp()
	}
	n.members = members{live: make(map[int32]catalog.LiveBroker), known: make(map[int32]string), absent: make(map[int32]time.Time),
		listed: make(chan struct{}), controller: catalog.NoBroker, catchingUp: errUnregistered}
	n.balancer = balance.New(n, o.Disk, o.Logger)
	n.logs = remote.NewLogs(n.link)
	n.own = remote.NewServer(
		func(ctx context.Context, topicID string, id partition.ID) (*commitlog.Partition, *errcode.Error) {
			return n.broker.OwnPartition(ctx, topicID, id)
		},
		func(topicID string, id partition.ID) *commitlog.Partition {
			return n.broker.Topics().OpenPartition(topicID, id)
		},
	)
	return n, err
}

// Joined reports whether Admit has made this broker a member of a cluster. Otherwise the metadata store is its own.
func (n *Node) Joined() bool { return n.self.Load() != nil }

// Self implements broker.Cluster.
func (n *Node) Self() catalog.BrokerIncarnation {
	b := n.self.Load()
	return catalog.BrokerIncarnation{Broker: b.ID, Incarnation: b.Incarnation}
}

// Start connects to the other brokers. b must run, and listen at its addresses. subjects has the live subscriptions
// of its clients, which are still to come.
func (n *Node) Start(b *broker.Broker, clients Clients, subjects *live.Router) {
	n.broker = b
	n.opt.Disk.Attach(n, b.Peers())
	n.replicas.OnTruncation(b.Topics().NoteTruncation)
	n.replicas.OnAssignment(b.Topics().NoteAssignment)
	n.replicas.OnElection(b.NoteLeadership)
	n.clients = clients
	n.subjects = interest.New(subjects, n.mesh.Links, n.Self().Incarnation, n.log)
	ctx, cancel := context.WithCancel(context.Background())
	n.ctx = ctx
	n.cancel = cancel
	n.tasks.Go(func() { n.follow(ctx) })
	n.tasks.Go(func() { n.copies.Run(ctx) })
	n.replicas.Start()
	n.awaitOthers(ctx)
}

// Replicas implements broker.Cluster.
func (n *Node) Replicas() *replication.Manager { return n.replicas }

// Disk returns the monitor of this broker's disk.
func (n *Node) Disk() *slowdisk.Monitor { return n.opt.Disk }

// recallTime is how long a broker that stops waits for the brokers with slow disks.
const recallTime = 45 * time.Second

// HandOver prepares the other brokers for the stop of this one, and makes them the leaders.
func (n *Node) HandOver(ctx context.Context) {
	if !n.opt.Disk.Recall(ctx, n.Self().Broker, recallTime) {
		n.log.Warn("a broker with a slow disk is not in sync yet; after this stop, publishes may pause until it has caught up")
	}
	n.replicas.Leave(ctx)
}

// Register lets the other brokers know this one, which accepts connections by now.
func (n *Node) Register() {
	n.tasks.Go(func() { n.stayRegistered(n.ctx) })
	n.tasks.Go(func() { n.control(n.ctx) })
	n.tasks.Go(func() { n.maintain(n.ctx) })
	n.tasks.Go(func() { n.form(n.ctx) })
	n.tasks.Go(func() { n.catchUp(n.ctx) })
	n.tasks.Go(func() { n.followVoters(n.ctx) })
	n.tasks.Go(func() { n.watchName(n.ctx) })
	n.tasks.Go(func() { n.watchAbsent(n.ctx) })
	n.tasks.Go(func() { n.balancer.Run(n.ctx) })
	n.tasks.Go(func() { n.opt.Disk.Run(n.ctx) })
}

// Balancer returns the part that chooses the brokers of existing partitions. Call it once, before Start.
func (n *Node) Balancer(b *broker.Broker) *balance.Balancer {
	n.balancer.Attach(b)
	return n.balancer
}

// othersTime is how long a start waits for connections to other brokers.
const othersTime = 3 * time.Second

// awaitOthers returns when this broker has tried to connect to all that run. So the first clients can use all
// partitions.
func (n *Node) awaitOthers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, othersTime)
	defer cancel()
	select {
	case <-n.listed:
	case <-ctx.Done():
	}
	for _, l := range n.mesh.Links() {
		select {
		case <-l.Tried():
		case <-ctx.Done():
		}
	}
}

// connect makes connections to other brokers possible. Partitions need them before the broker serves its topics.
func (n *Node) connect(me catalog.Broker) (err error) {
	n.replicas, err = replication.New(replication.Options{
		Broker: me.ID, Incarnation: me.Incarnation, Data: n.opt.Data, Timing: n.opt.Timing, Store: n.store, Logger: n.log,
		HasProcess:    n.hasProcess,
		SaveCopy:      n.saveCopy,
		FollowerFetch: n.opt.FollowerFetch,
		Survey:        n.opt.Disk.Survey,
		Lost:          func() bool { return n.copies.Away() != nil },
		Link:          func(id int32) *peer.Link { return n.fetches.Link(id) },
		Remote:        func(p storage.Partition) commitlog.Remote { return n.Log(p, commitlog.NoLeader) },
		IsConnected:   func() bool { return n.checkConnections() == nil },
		Meshes:        func() []*peer.Mesh { return []*peer.Mesh{n.mesh, n.fetches} },
	})
	if err != nil {
		return err
	}
	n.fetches = peer.New(peer.Options{
		Self:  func() peer.Identity { return n.identity(true) },
		Trust: n.trust(), Dialer: n.opt.Dialer, Logger: n.log.With("for", "replication"),
		Serve: n.replicas.Serve, Event: func(_ int32, m peer.Message) { m.Free() },
		Gone:   func(*peer.Peer) { n.replicas.Disconnected() },
		Vacant: func(l *peer.Link) { n.replicas.PresumeDead(l.Broker()) },
	})
	n.mesh = peer.New(peer.Options{
		Self:  func() peer.Identity { return n.identity(false) },
		Trust: n.trust(), Dialer: n.opt.Dialer, Logger: n.log, Serve: n.serve, Event: n.event, Reply: n.copies.Dismissal,
		Up: func(l *peer.Link) {
			n.logs.Connected(l.Broker())
			n.clients.BrokerConnected(l.Broker())
		},
		Down:   func(l *peer.Link) { n.subjects.Lost(l); n.replicas.Disconnected() },
		Joined: func(p *peer.Peer) { n.subjects.Joined(p); n.countCallers(1) },
		Gone:   func(p *peer.Peer) { n.subjects.Gone(p); n.own.Gone(p); n.countCallers(-1) },
	})
	n.self.Store(&me)
	return nil
}

func (n *Node) identity(replication bool) peer.Identity {
	b := n.self.Load()
	return peer.Identity{Cluster: n.opt.Data.ClusterID, Broker: b.ID, Incarnation: b.Incarnation, Level: broker.Level, Replication: replication}
}

// leaveTime is how long a stop waits until the requests of other brokers are answered.
const leaveTime = 2 * time.Second

// EndRequests returns when this broker has all requests that the others have sent, and they send no more. It can still
// reach them.
func (n *Node) EndRequests() { n.mesh.Leave(leaveTime) }

// Close ends the registration and all connections.
func (n *Node) Close() {
	reachable := n.cancel != nil && n.ClusterState().Away == nil // before the stop cancels calls of the store
	if n.cancel != nil {
		n.cancel()
	}
	if n.mesh != nil {
		n.EndRequests()
		n.mesh.Close()
		n.fetches.Close()
		n.own.Wait()
	}
	n.tasks.Wait()
	if reachable {
		n.seal()
	}
}

// sealRetry is the pause after a failed seal.
const sealRetry = 50 * time.Millisecond

// seal makes the last copy of the metadata. It retries, because a transaction that the stop has cancelled may still
// arrive at the store.
func (n *Node) seal() {
	ctx, cancel := context.WithTimeout(context.Background(), n.broker.Stretch(leaveTime))
	defer cancel()
	err := n.copies.Seal(ctx)
	for err != nil && ctx.Err() == nil {
		time.Sleep(sealRetry)
		err = n.copies.Seal(ctx)
	}
	if err != nil {
		n.log.Warn("the last copy of the metadata was not made, so a backup from this run may not be recognised as one", "err", err)
	}
}

// saveCopy saves the copy of the metadata. A full disk is no error, because deleting a replica is how it gets room.
func (n *Node) saveCopy(ctx context.Context) error {
	if err := n.copies.Save(ctx); !errors.Is(err, n.copies.Unsaved()) {
		return err
	}
	return nil
}

// Guard returns the metadata store as one that is away while it is not the cluster's, or is older than it was.
func (n *Node) Guard(s metadata.Store) metadata.Store { return n.copies.Guard(s) }

// Copies implements broker.Cluster.
func (n *Node) Copies() *metacopy.Saver { return n.copies }

func (n *Node) link(id int32) *peer.Link { return n.mesh.Link(id) }

// Running implements broker.Cluster.
func (n *Node) Running() (others []int32, listed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	select {
	case <-n.listed:
		listed = true
	default:
	}
	self := n.Self().Broker
	return slices.DeleteFunc(slices.Sorted(maps.Keys(n.live)), func(id int32) bool { return id == self }), listed
}

// AddressOf implements broker.Cluster.
func (n *Node) AddressOf(id int32) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.live[id].Address
}

// Log implements broker.Cluster.
func (n *Node) Log(p storage.Partition, leader int32) commitlog.Remote { return n.logs.Open(p, leader) }

// serve handles a message of another broker.
func (n *Node) serve(r *peer.Request) {
	switch r.Kind {
	case peer.KindCall:
		n.tasks.Go(func() {
			defer r.Free()
			r.Answer(n.answerCommand(r.Body)...)
		})
	case peer.KindAppend, peer.KindRead, peer.KindState, peer.KindSince, peer.KindFollow, peer.KindTrim, peer.KindAsk:
		n.own.Serve(r)
	case peer.KindLive, peer.KindInterest:
		n.subjects.Serve(r)
	case peer.KindJetStream, peer.KindJetStreamUser:
		n.serveJetStream(r)
	default: // of a later version
		if r.ID != 0 {
			r.Answer()
		}
		r.Free()
	}
}

// event handles a message that another broker sends beside its answers.
func (n *Node) event(from int32, m peer.Message) {
	if m.Kind == peer.KindInterest {
		n.subjects.Event(from, m)
		return
	}
	if m.Kind == peer.KindMoved {
		n.logs.Moved(from, &m)
	}
	m.Free()
}

// store returns the metadata store, as soon as its plugin runs.
func (n *Node) store(ctx context.Context) (metadata.Store, error) {
	for {
		s, err := n.broker.Metadata(ctx)
		if err == nil || ctx.Err() != nil {
			return s, errors.Join(err, ctx.Err())
		}
		_ = backoff.Sleep(ctx, retryPause) // the loop checks ctx
	}
}

// retryPause is the pause between attempts to reach the metadata store.
const retryPause = 200 * time.Millisecond
