package roster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// slots caches the coordinator partition of each slot. It may lack the newest ones, but has no wrong ones.
type slots struct {
	partitions [catalog.Slots]atomic.Int32 // the partition plus 1; 0: not known
	last       atomic.Int32                // the highest partition that may have groups; written with mu held

	mu   sync.Mutex
	used map[partition.ID]int // slots of groups in each partition, including those that this broker is storing
}

func (s *slots) get(slot catalog.Slot) (_ partition.ID, known bool) {
	n := s.partitions[slot].Load()
	return partition.ID(max(n-1, 0)), n > 0
}

func (s *slots) has(slot catalog.Slot) bool { return s.partitions[slot].Load() > 0 }

func (s *slots) put(slot catalog.Slot, id partition.ID) {
	s.widen(id)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.partitions[slot].CompareAndSwap(0, int32(id)+1) && !slices.Contains(catalog.TransactionSlots(), slot) {
		s.countLocked(id, 1)
	}
}

func (s *slots) countLocked(id partition.ID, n int) {
	if s.used == nil {
		s.used = make(map[partition.ID]int)
	}
	s.used[id] += n
}

// widen notes that a partition may have groups.
func (s *slots) widen(id partition.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last.Store(max(s.last.Load(), int32(id)))
}

// width returns the number of partitions up to the last one that may have groups.
func (s *slots) width() int32 { return s.last.Load() + 1 }

// reserve returns the first candidate with the fewest slots, or partition 0 if there is none. It counts one more slot for
// it until release, so that concurrent calls choose different partitions.
func (s *slots) reserve(candidates []partition.ID) (best partition.ID, release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, id := range candidates {
		if i == 0 || s.used[id] < s.used[best] {
			best = id
		}
	}
	s.countLocked(best, 1)
	return best, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.countLocked(best, -1)
	}
}

func (s *slots) load(ctx context.Context, store metadata.Store) (metadata.Revision, error) {
	all, revision, err := catalog.ReadSlots(ctx, store)
	for slot, id := range all {
		s.put(slot, id)
	}
	return revision, err
}

func (s *slots) apply(_ context.Context, events []metadata.Event) error {
	for _, e := range events {
		slot, id, err := catalog.DecodeSlot(e.Entry)
		if err != nil {
			return err
		}
		s.put(slot, id)
	}
	return nil
}

const (
	// findTime limits how long a request waits for the metadata store to find its coordinator.
	findTime = 2 * time.Second
	// followRetry is the pause after the partitions could not be read.
	followRetry = time.Second
)

// findPartition asks the metadata store for the partition of a slot, and caches it if there is one.
func (r *Roster) findPartition(ctx context.Context, slot catalog.Slot, create bool) error {
	if state, _ := r.broker.Peers().State(); state.Away != nil {
		return errPartitionUnknown
	}
	ctx, cancel := context.WithTimeout(ctx, findTime)
	defer cancel()
	if create {
		best, release := r.slots.reserve(r.runningPartitions())
		defer release()
		_, err := r.claim(ctx, slot, best)
		return err
	}
	store, err := r.broker.Metadata(ctx)
	if err != nil {
		return err
	}
	id, err := catalog.ReadSlot(ctx, store, slot)
	if err == nil {
		r.slots.put(slot, id)
	} else if errors.Is(err, metadata.ErrNotFound) {
		return nil
	}
	return err
}

// runningPartitions returns the partitions whose leaders can be reached. Those of this broker come first, because they
// need no relay for its clients.
func (r *Roster) runningPartitions() (running []partition.ID) {
	for _, cp := range r.Partitions() {
		if leader, _ := cp.Leader(); leader == r.broker.ID() {
			running = slices.Insert(running, 0, cp.id)
		} else if r.broker.Peers().Reaches(leader) {
			running = append(running, cp.id)
		}
	}
	return running
}

// claimTransactionSlots gives all transactional ids their partitions, so that a new id needs no metadata store. After a
// failure, single ids claim their slots until the next attempt.
func (r *Roster) claimTransactionSlots(ctx context.Context) {
	isMissing := func(slot catalog.Slot) bool { return !r.slots.has(slot) }
	if !slices.ContainsFunc(catalog.TransactionSlots(), isMissing) || r.broker.Peers().IsMetadataAway() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, findTime)
	defer cancel()
	store, err := r.broker.Metadata(ctx)
	if running := r.runningPartitions(); err == nil && len(running) > 0 {
		err = catalog.ClaimTransactionSlots(ctx, store, running)
	}
	if err == nil {
		_, err = r.slots.load(ctx, store)
	}
	if err != nil {
		r.log.Debug("some transactional ids have no coordinator partition; will retry", "err", err)
	}
}

// completeTransactionSlots claims the slots that a failure or an earlier version has left out, until Close.
func (r *Roster) completeTransactionSlots() {
	for backoff.AwaitTick(r.ctx, unendedCheck) {
		if slices.ContainsFunc(catalog.TransactionSlots(), r.slots.has) {
			r.claimTransactionSlots(r.ctx)
		}
	}
}

// claim stores the partition of a slot unless it has one, and returns the one that it has then.
func (r *Roster) claim(ctx context.Context, slot catalog.Slot, id partition.ID) (partition.ID, error) {
	store, err := r.broker.Metadata(ctx)
	if err == nil {
		id, err = catalog.ClaimSlot(ctx, store, slot, id)
	}
	if err == nil {
		r.slots.put(slot, id)
	}
	return id, err
}

// followSlots keeps the cache complete until Close, so that all groups are found while the metadata store is away.
func (r *Roster) followSlots() {
	catalog.Watch(r.ctx, catalog.WatchOptions{
		Prefixes: []string{catalog.SlotsPrefix},
		Store:    r.broker.Metadata,
		Load:     r.slots.load,
		Apply:    r.slots.apply,
		Failed: func(err error) {
			r.log.Debug("the coordinator partitions of consumer groups are read again", "err", err)
		},
		Pause: followRetry,
	})
}
