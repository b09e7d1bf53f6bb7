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

// Partition is one partition of __groups. It always has a Coordinator, which runs the partition's groups or waits until
// this broker is the leader. A Coordinator whose term has ended is replaced, so no state in memory outlives a term.
// Partition is safe for concurrent use.
type Partition struct {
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

var _ coordinator.Partition = (*Partition)(nil)

func newPartition(r *Roster, id partition.ID) *Partition {
	cp := &Partition{id: id, roster: r, leader: catalog.NoBroker, moved: make(chan struct{}), elected: make(chan struct{})}
	cp.beginTerm()
	if r.ctx.Err() != nil {
		cp.Current().Close()
		return cp
	}
	r.tasks.Go(cp.replaceCoordinators)
	return cp
}

func (cp *Partition) beginTerm() {
	cp.current.Store(&term{coordinator.New(cp.roster.opt, cp, cp), rand.Uint64()})
}

// replaceCoordinators begins a term after each that ends, until the roster is closed.
func (cp *Partition) replaceCoordinators() {
	var closing sync.WaitGroup
	defer closing.Wait()
	for {
		c := cp.Current()
		select {
		case <-c.Stopped():
			cp.beginTerm()
			c.Retire()
			closing.Go(c.Close)
		case <-cp.roster.ctx.Done():
			c.Close()
			return
		}
	}
}

// ID returns the number of the partition.
func (cp *Partition) ID() partition.ID { return cp.id }

// Current returns the coordinator at this broker. Use the result for one request or membership only.
func (cp *Partition) Current() *coordinator.Coordinator { return cp.current.Load().Coordinator }

// Runs reports whether this broker runs the groups.
func (cp *Partition) Runs() bool { return cp.Current().Runs() }

// Leader returns the leader, and a channel that is closed when it changes.
func (cp *Partition) Leader() (int32, <-chan struct{}) {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	if leader := cp.roster.broker.Groups().Leader(cp.id); leader != cp.leader {
		close(cp.moved)
		cp.leader = leader
		cp.moved = make(chan struct{})
		if leader != catalog.NoBroker {
			close(cp.elected)
			cp.elected = make(chan struct{})
			cp.roster.noteElection()
		}
	}
	return cp.leader, cp.moved
}

// Elected returns a channel that is closed when the coordinator partition gets its next leader.
func (cp *Partition) Elected() <-chan struct{} {
	cp.mu.Lock()
	defer cp.mu.Unlock()
	return cp.elected
}

// AwaitLeader waits through a failover, as long as a publish would.
func (cp *Partition) AwaitLeader(ctx context.Context) {
	if t := cp.roster.broker.Groups().Topic(); t != nil && t.Set.Replicas > 1 && !cp.Runs() {
		if p, _ := t.Partition(cp.id); p != nil {
			_ = p.Refresh(ctx) // the request itself reports a failure
		}
	}
}

// Remote is another broker that runs the groups of a coordinator partition.
type Remote struct {
	Broker  int32
	Address string
	Moved   <-chan struct{} // closed when that broker has lost the role
}

// Elsewhere returns the broker that runs the groups, if that is another one.
func (cp *Partition) Elsewhere(ctx context.Context) (_ Remote, elsewhere bool, _ *errcode.Error) {
	b := cp.roster.broker
	if cp.Runs() || !b.InCluster() {
		return Remote{}, false, nil
	}
	if _, err := b.Groups().Ensure(ctx, cp.id, coordinator.TopicSettings()); err != nil {
		return Remote{}, false, errcode.From(err, errcode.MetadataUnavailable)
	}
	leader, moved := cp.Leader()
	switch leader {
	case b.ID():
		return Remote{}, false, nil
	case catalog.NoBroker:
		return Remote{}, false, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("no broker runs the consumer groups of %s, because it has no leader", cp),
			"try again; CLUSTER INFO shows which brokers are down")
	}
	if address := b.Peers().AddressOf(leader); address != "" {
		return Remote{leader, address, moved}, true, nil
	}
	return Remote{}, false, errcode.New(errcode.StorageUnavailable,
		fmt.Sprintf("broker %d, which runs the consumer groups of %s, is not running", leader, cp), "start it, or try again")
}

// String returns the address of the partition.
func (cp *Partition) String() string { return fmt.Sprintf("%s/%d", broker.GroupsTopic, cp.id) }

// Groups implements coordinator.Partition. A slot is stored before its group, so the slots are read second.
func (cp *Partition) Groups(ctx context.Context, store metadata.Store) ([]catalog.Group, error) {
	r := cp.roster
	all, err := catalog.Groups(ctx, store)
	if err != nil || !r.broker.InCluster() {
		return all, err
	}
	if _, err := r.slots.load(ctx, store); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(g catalog.Group) bool { id, _ := r.slots.get(catalog.SlotOf(g.Name)); return id != cp.id }), nil
}

// Claim implements coordinator.Partition.
func (cp *Partition) Claim(ctx context.Context, group string) *errcode.Error {
	if !cp.roster.broker.InCluster() {
		return nil
	}
	return cp.claim(ctx, catalog.SlotOf(group))
}

func (cp *Partition) claim(ctx context.Context, slot catalog.Slot) *errcode.Error {
	r := cp.roster
	id, ok := r.slots.get(slot)
	if !ok {
		var err error
		if id, err = r.claim(ctx, slot, cp.id); err != nil {
			return errcode.Wrap(errcode.MetadataUnavailable, err,
				fmt.Sprintf("the coordinator partition of the consumer groups could not be stored: %v", err), "nothing was created; try again")
		}
	}
	if id != cp.id {
		return coordinator.ErrMoved
	}
	return nil
}
