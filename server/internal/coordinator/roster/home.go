package roster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

// Home is one partition of __groups. It always has a Coordinator, which runs the partition's groups or waits until this
// broker is the leader. A Coordinator whose term has ended is replaced, so no state in memory outlives a term. Home is
// safe for concurrent use.
type Home struct {
	id        partition.ID
	roster    *Roster
	current   atomic.Pointer[term]
	announced atomic.Bool // see Announce

	mu      sync.Mutex
	leader  int32         // at the last check
	moved   chan struct{} // closed and replaced when leader changes
	elected chan struct{} // the same, but not for a change to no leader
}

// term is a coordinator with a random id, by which other brokers notice that it was replaced.
type term struct {
	*coordinator.Coordinator
	id uint64
}

var _ coordinator.Home = (*Home)(nil)

func newHome(r *Roster, id partition.ID) *Home {
	h := &Home{id: id, roster: r, leader: catalog.NoBroker, moved: make(chan struct{}), elected: make(chan struct{})}
	h.beginTerm()
	if r.ctx.Err() != nil {
		h.Current().Close()
		return h
	}
	r.tasks.Go(h.replaceCoordinators)
	return h
}

func (h *Home) beginTerm() { h.current.Store(&term{coordinator.New(h.roster.opt, h), rand.Uint64()}) }

// replaceCoordinators begins a term after each that ends, until the roster is closed.
func (h *Home) replaceCoordinators() {
	var closing sync.WaitGroup
	defer closing.Wait()
	for {
		c := h.Current()
		select {
		case <-c.Stopped():
			h.beginTerm()
			c.Retire()
			closing.Go(c.Close)
		case <-h.roster.ctx.Done():
			c.Close()
			return
		}
	}
}

// ID returns the number of the partition.
func (h *Home) ID() partition.ID { return h.id }

// Current returns the coordinator at this broker. Use the result for one request or membership only.
func (h *Home) Current() *coordinator.Coordinator { return h.current.Load().Coordinator }

// Runs reports whether this broker runs the groups.
func (h *Home) Runs() bool { return h.Current().Runs() }

// Leader returns the leader, and a channel that is closed when it changes.
func (h *Home) Leader() (int32, <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if leader := h.roster.broker.GroupsLeader(h.id); leader != h.leader {
		close(h.moved)
		h.leader, h.moved = leader, make(chan struct{})
		if leader != catalog.NoBroker {
			close(h.elected)
			h.elected = make(chan struct{})
			h.roster.noteElection()
		}
	}
	return h.leader, h.moved
}

// Elected returns a channel that is closed when the home gets its next leader.
func (h *Home) Elected() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.elected
}

// AwaitLeader waits through a failover, as long as a publish would.
func (h *Home) AwaitLeader(ctx context.Context) {
	if t := h.roster.broker.LookupGroups(); t != nil && t.Set.Replicas > 1 && !h.Runs() {
		if p, _ := t.Partition(h.id); p != nil {
			_ = p.Refresh(ctx) // the request itself reports a failure
		}
	}
}

// Remote is another broker that runs the groups of a home.
type Remote struct {
	Broker  int32
	Address string
	Moved   <-chan struct{} // closed when that broker has lost the role
}

// Elsewhere returns the broker that runs the groups, if that is another one.
func (h *Home) Elsewhere(ctx context.Context) (_ Remote, elsewhere bool, _ *errcode.Error) {
	b := h.roster.broker
	if h.Runs() || !b.InCluster() {
		return Remote{}, false, nil
	}
	if _, err := b.EnsureGroups(ctx, h.id, coordinator.TopicSettings()); err != nil {
		return Remote{}, false, errcode.From(err, errcode.MetadataUnavailable)
	}
	leader, moved := h.Leader()
	switch leader {
	case b.ID():
		return Remote{}, false, nil
	case catalog.NoBroker:
		return Remote{}, false, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("no broker runs the consumer groups of %s, because it has no leader", h),
			"try again; CLUSTER INFO shows which brokers are down")
	}
	if address := b.AddressOf(leader); address != "" {
		return Remote{leader, address, moved}, true, nil
	}
	return Remote{}, false, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("broker %d, which runs the consumer groups of %s, is not running", leader, h), "start it, or try again")
}

// String returns the address of the partition.
func (h *Home) String() string { return fmt.Sprintf("%s/%d", broker.GroupsTopic, h.id) }

// Groups implements coordinator.Home. A home is stored before its group, so the homes are read second.
func (h *Home) Groups(ctx context.Context, store metadata.Store) ([]catalog.Group, error) {
	r := h.roster
	all, err := catalog.Groups(ctx, store)
	if err != nil || !r.broker.InCluster() {
		return all, err
	}
	if _, err := r.slots.load(ctx, store); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(g catalog.Group) bool { id, _ := r.slots.get(catalog.SlotOf(g.Name)); return id != h.id }), nil
}

// Claim implements coordinator.Home.
func (h *Home) Claim(ctx context.Context, group string) *errcode.Error {
	r, slot := h.roster, catalog.SlotOf(group)
	if !r.broker.InCluster() {
		return nil
	}
	id, ok := r.slots.get(slot)
	if !ok {
		var err error
		if id, err = r.claim(ctx, slot, h.id); err != nil {
			return errcode.Wrap(errcode.MetadataUnavailable, err, fmt.Sprintf("the home of the consumer groups could not be stored: %v", err), "nothing was created; try again")
		}
	}
	if id != h.id {
		return coordinator.ErrMoved
	}
	return nil
}
