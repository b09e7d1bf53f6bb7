// Package roster finds the broker that runs a consumer group. It keeps this broker's coordinators, one for each
// partition of __groups, and passes requests on to those of other brokers.
//
// # Groups are spread
//
// Each partition of __groups is the coordinator partition of some groups, and its leader runs them. The controller adds
// partitions as brokers join (broker/groups.go). A group's name is hashed to a slot, which all consumers of one stream
// share. The slot's coordinator partition is stored once, by compare-and-set (catalog/slot.go), so every broker caches
// it (slots.go). Requests about other coordinator partitions, such as GROUP LIST, are in ask.go.
//
// Transactional ids have slots too, and reach their coordinators in the same way (transactions.go). A coordinator sends
// its markers through markers.go. Each leader ends the transactions whose markers are lost (unended.go).
//
// # Lock order
//
//   - streams.Role.mu, Roster.adding and Partition.mu → Roster.mu and broker.Table.mu
//   - transactionalTopics.mu → broker.Table.mu
package roster

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
)

// Roster has the coordinator partitions of all groups. It is safe for concurrent use.
type Roster struct {
	opt     coordinator.Options
	broker  *broker.Broker
	log     *slog.Logger
	slots   slots
	stamps  stamps
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	tasks   taskset.Set
	letters atomic.Pointer[LetterCheck] // nil: SetLetterCheck was not called

	transactional transactionalTopics

	adding     iolock.Mutex
	partitions atomic.Pointer[[]*Partition] // by partition; replaced with adding held

	mu      sync.Mutex
	elected chan struct{} // closed and replaced when a coordinator partition gets its next leader
}

// New returns a roster whose coordinators load their groups in the background.
func New(o coordinator.Options) *Roster {
	r := &Roster{opt: o, broker: o.Broker, log: o.Logger, elected: make(chan struct{})}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.opt.DescribeTransaction = r.Transactions().stateOf
	r.partitions.Store(new([]*Partition))
	r.partition(0)
	r.tasks.Go(r.watchUnended)
	if r.broker.InCluster() {
		r.registerCalls()
		r.tasks.Go(r.followLeaders)
		r.tasks.Go(r.followSlots)
		r.tasks.Go(r.completeTransactionSlots)
		r.tasks.Go(r.followLinks)
	}
	return r
}

// LetterCheck works like Partition.CheckLetters.
type LetterCheck func(owner string, sources []string, topic string, alters bool) *errcode.Error

// SetLetterCheck lets the groups store the dead letters that check allows.
func (r *Roster) SetLetterCheck(check LetterCheck) { r.letters.Store(&check) }

// CheckLetters implements coordinator.Partition.
func (cp *Partition) CheckLetters(owner string, sources []string, topic string, alters bool) *errcode.Error {
	if check := cp.roster.letters.Load(); check != nil {
		return (*check)(owner, sources, topic, alters)
	}
	return errcode.New(errcode.StorageUnavailable, "the server is starting", "try again")
}

// Close stops the background work. Members must have left before.
func (r *Roster) Close() {
	r.Suspend()
	r.cancel()
	r.tasks.Close()
}

// partition returns a coordinator partition, and adds it if it is new.
func (r *Roster) partition(id partition.ID) *Partition {
	if all := *r.partitions.Load(); int(id) < len(all) {
		return all[id]
	}
	r.adding.Lock()
	defer r.adding.Unlock()
	all := slices.Clone(*r.partitions.Load())
	for len(all) <= int(id) {
		all = append(all, newPartition(r, partition.ID(len(all))))
	}
	r.partitions.Store(&all)
	return all[id]
}

// Partitions returns all coordinator partitions that this broker knows of. The caller must not change the slice.
func (r *Roster) Partitions() []*Partition {
	count := r.slots.width()
	if t := r.broker.Groups().Topic(); t != nil {
		count = max(count, t.Meta.Partitions)
	}
	r.partition(partition.ID(count - 1))
	return *r.partitions.Load()
}

// followLeaders notices changes of the leaders, until Close.
func (r *Roster) followLeaders() {
	for {
		for _, cp := range r.Partitions() {
			cp.Leader()
		}
		select {
		case <-backoff.NextTick(coordinator.LeaderCheck):
		case <-r.ctx.Done():
			return
		}
	}
}

// Elected returns a channel that is closed when any coordinator partition gets its next leader.
func (r *Roster) Elected() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.elected
}

func (r *Roster) noteElection() {
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.elected)
	r.elected = make(chan struct{})
}

// Known returns the coordinator partition of a group without asking the metadata store. That is right for all groups
// that this broker runs. For others it may be partition 0, whose coordinator does not have them.
func (r *Roster) Known(group string) *Partition {
	id, _ := r.slots.get(catalog.SlotOf(group))
	return r.partition(id)
}

// Locate returns the coordinator partition of a group. With create, a group without a coordinator partition gets one;
// otherwise partition 0 answers for it. The first call in a cluster creates __groups.
//
// The name is empty for a request about all groups. The coordinator partition is then nil if there are several, and any
// broker answers.
func (r *Roster) Locate(ctx context.Context, group string, create bool) (*Partition, *errcode.Error) {
	cp, fault := r.Find(ctx, group, create)
	if fault == errPartitionUnknown {
		// Requests that need no group still work. That broker looks the coordinator partition up again, and refuses a request
		// for another one.
		return r.partition(0), nil
	}
	return cp, fault
}

var errPartitionUnknown = errcode.New(errcode.MetadataUnavailable,
	"the broker that runs the group is not known, because the metadata store does not answer", "try again")

// Find works like Locate, but fails if the coordinator partition is not certain.
func (r *Roster) Find(ctx context.Context, group string, create bool) (*Partition, *errcode.Error) {
	slot := catalog.SlotOf(group)
	if id, ok := r.slots.get(slot); ok && group != "" || !r.broker.InCluster() {
		return r.partition(id), nil
	}
	t, err := r.broker.Groups().Ensure(ctx, 0, coordinator.TopicSettings())
	switch {
	case err != nil:
		return nil, errcode.From(err, errcode.MetadataUnavailable)
	case len(r.Partitions()) == 1 && t.Meta.Grow == nil:
		return r.partition(0), nil
	case group == "":
		return nil, nil
	}
	err = r.findPartition(ctx, slot, create)
	id, known := r.slots.get(slot)
	if err != nil && !known {
		return nil, errPartitionUnknown
	}
	return r.partition(id), nil
}

// SaveDeliveries calls the method of all coordinators of this broker.
func (r *Roster) SaveDeliveries() { r.forEach((*coordinator.Coordinator).SaveDeliveries) }

// Suspend suspends all coordinators of this broker, because it stops.
func (r *Roster) Suspend() { r.forEach(func(c *coordinator.Coordinator) { c.Suspend() }) }

// forEach calls a function for all coordinators at once.
func (r *Roster) forEach(call func(*coordinator.Coordinator)) {
	var calls sync.WaitGroup
	for _, cp := range r.Partitions() {
		calls.Go(func() { call(cp.Current()) })
	}
	calls.Wait()
}

// PrepareHandover suspends the coordinator of a partition, if that is one of __groups. Call undo if the handover fails.
func (r *Roster) PrepareHandover(topicID string, id partition.ID) (undo func()) {
	if t := r.broker.Groups().Topic(); t == nil || t.Meta.ID != topicID {
		return func() {}
	}
	c := r.partition(id).Current()
	if !c.Runs() { // its term has not begun, so the handover would not end it
		return func() {}
	}
	return c.Suspend()
}

// GivenUp returns how many records each group of this broker has given up, if any.
func (r *Roster) GivenUp() map[string]int64 {
	all := make(map[string]int64)
	for _, cp := range r.Partitions() {
		maps.Copy(all, cp.Current().GivenUp())
	}
	return all
}
