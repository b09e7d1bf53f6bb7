package groups

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
)

// Options are what the groups work with.
type Options struct {
	Broker       *broker.Broker
	Subjects     *subjectindex.Set
	WriteTimeout time.Duration // how long an entry of __groups may wait for replicas
	Logger       *slog.Logger
}

// Role follows which broker runs the groups: the leader of __groups. It always has a Coordinator, which runs the groups
// or waits until this broker is the leader. A Coordinator whose term has ended is replaced, so no state in memory
// outlives a term. Role is safe for concurrent use.
type Role struct {
	opt     Options
	current atomic.Pointer[Coordinator]
	stop    chan struct{} // closed by Close
	tasks   sync.WaitGroup

	mu      sync.Mutex
	leader  int32         // of __groups, at the last check
	moved   chan struct{} // closed and replaced when leader changes
	elected chan struct{} // the same, but not for a change to no leader
}

// NewRole returns a role whose first coordinator loads the groups in the background.
func NewRole(o Options) *Role {
	r := &Role{opt: o, stop: make(chan struct{}), leader: catalog.NoBroker, moved: make(chan struct{}), elected: make(chan struct{})}
	r.current.Store(newCoordinator(o))
	if o.Broker.InCluster() {
		r.tasks.Go(r.follow)
	}
	return r
}

// Close stops the background work. Members must have left before.
func (r *Role) Close() {
	r.Current().SaveDeliveries()
	close(r.stop)
	r.tasks.Wait()
	r.Current().close()
}

// Current returns the coordinator of this broker. Use the result for one request or membership only.
func (r *Role) Current() *Coordinator { return r.current.Load() }

// leaderCheck is how often the leader of __groups is looked up. It is a lookup in memory. A notification would need the
// partition, which may not exist or be offline.
const leaderCheck = 100 * time.Millisecond

// follow notices changes of the leader and replaces coordinators, until Close.
func (r *Role) follow() {
	tick := time.NewTicker(leaderCheck)
	defer tick.Stop()
	for {
		c := r.Current()
		select {
		case <-tick.C:
			r.checkLeader()
		case <-c.journal.stopped: // so all its entries precede those of the next term
			r.current.Store(newCoordinator(r.opt))
			close(c.replaced)
			c.releaseMembers()
			r.tasks.Go(c.close)
		case <-r.stop:
			return
		}
	}
}

// checkLeader returns the leader of __groups, and a channel that is closed when it changes.
func (r *Role) checkLeader() (int32, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if leader, _ := r.opt.Broker.GroupsLeader(); leader != r.leader {
		close(r.moved)
		r.leader, r.moved = leader, make(chan struct{})
		if leader != catalog.NoBroker {
			close(r.elected)
			r.elected = make(chan struct{})
		}
	}
	return r.leader, r.moved
}

// Elected returns a channel that is closed when __groups gets its next leader.
func (r *Role) Elected() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.elected
}

// AwaitLeader waits through a failover of __groups, as long as a publish would.
func (r *Role) AwaitLeader(ctx context.Context) {
	if t := r.opt.Broker.LookupGroups(); t != nil && t.Set.Replicas > 1 && !r.Current().Runs() {
		if p, _ := t.Partition(0); p != nil {
			_ = p.Refresh(ctx) // the request itself reports a failure
		}
	}
}

// Remote is another broker that runs the groups.
type Remote struct {
	Address string
	Moved   <-chan struct{} // closed when that broker has lost the role
}

// Elsewhere returns the broker that runs the groups, if that is another one. The first broker that is asked for a group
// in a cluster creates __groups, and is its first leader.
func (r *Role) Elsewhere(ctx context.Context) (_ Remote, elsewhere bool, _ *errcode.Error) {
	b := r.opt.Broker
	if r.Current().Runs() || !b.InCluster() {
		return Remote{}, false, nil
	}
	if _, err := b.InternalTopic(ctx, topicName, settings()); err != nil {
		return Remote{}, false, errcode.From(err, errcode.MetadataUnavailable)
	}
	leader, moved := r.checkLeader()
	switch leader {
	case b.ID():
		return Remote{}, false, nil
	case catalog.NoBroker:
		return Remote{}, false, errcode.New(errcode.StorageUnavailable, "no broker runs the consumer groups, because "+topicName+"/0 has no leader",
			"try again; CLUSTER INFO shows which brokers are down")
	}
	if address := b.AddressOf(leader); address != "" {
		return Remote{address, moved}, true, nil
	}
	return Remote{}, false, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("broker %d, which runs the consumer groups, is not running", leader), "start it, or try again")
}
