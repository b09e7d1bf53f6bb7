package roster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// slots caches the homes in the metadata store. It may lack the newest ones, but has no wrong ones.
type slots struct {
	homes [catalog.Slots]atomic.Int32 // the home plus 1; 0: not known
	last  atomic.Int32                // the highest home that may have groups; written with mu held

	mu   sync.Mutex
	used map[partition.ID]int // slots of each home, including those that this broker is storing
}

func (s *slots) get(slot catalog.Slot) (_ partition.ID, known bool) {
	n := s.homes[slot].Load()
	return partition.ID(max(n-1, 0)), n > 0
}

func (s *slots) put(slot catalog.Slot, home partition.ID) {
	s.widen(home)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.homes[slot].CompareAndSwap(0, int32(home)+1) {
		s.countLocked(home, 1)
	}
}

func (s *slots) countLocked(home partition.ID, n int) {
	if s.used == nil {
		s.used = make(map[partition.ID]int)
	}
	s.used[home] += n
}

// widen notes that a home may have groups.
func (s *slots) widen(home partition.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last.Store(max(s.last.Load(), int32(home)))
}

// width returns the number of homes up to the last one that may have groups.
func (s *slots) width() int32 { return s.last.Load() + 1 }

// reserve returns the first candidate with the fewest slots, or partition 0 if there is none. It counts one more slot for
// it until release, so that concurrent calls choose different homes.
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
	all, revision, err := catalog.Homes(ctx, store)
	for slot, home := range all {
		s.put(slot, home)
	}
	return revision, err
}

func (s *slots) apply(_ context.Context, events []metadata.Event) error {
	for _, e := range events {
		slot, home, err := catalog.DecodeHome(e.Entry)
		if err != nil {
			return err
		}
		s.put(slot, home)
	}
	return nil
}

const (
	// findTime limits how long a request waits for the metadata store to find its coordinator.
	findTime = 2 * time.Second
	// followRetry is the pause after the homes could not be read.
	followRetry = time.Second
)

// findHome asks the metadata store for the home of a slot, and caches it if there is one.
func (r *Roster) findHome(ctx context.Context, slot catalog.Slot, create bool) error {
	if view, _ := r.broker.View(); view.Away != nil {
		return errHomeUnknown
	}
	ctx, cancel := context.WithTimeout(ctx, findTime)
	defer cancel()
	if create {
		var running []partition.ID
		for _, h := range r.Homes() {
			if leader, _ := h.Leader(); leader == r.broker.ID() { // among equal homes, these need no relay for this client
				running = slices.Insert(running, 0, h.id)
			} else if r.broker.Reaches(leader) {
				running = append(running, h.id)
			}
		}
		best, release := r.slots.reserve(running)
		defer release()
		_, err := r.claim(ctx, slot, best)
		return err
	}
	store, err := r.broker.Metadata(ctx)
	if err != nil {
		return err
	}
	id, err := catalog.Home(ctx, store, slot)
	if err == nil {
		r.slots.put(slot, id)
	} else if errors.Is(err, metadata.ErrNotFound) {
		return nil
	}
	return err
}

// claim stores the home of a slot unless it has one, and returns the one that it has then.
func (r *Roster) claim(ctx context.Context, slot catalog.Slot, home partition.ID) (partition.ID, error) {
	store, err := r.broker.Metadata(ctx)
	if err == nil {
		home, err = catalog.ClaimHome(ctx, store, slot, home)
	}
	if err == nil {
		r.slots.put(slot, home)
	}
	return home, err
}

// followSlots keeps the cache complete until Close, so that all groups are found while the metadata store is away.
func (r *Roster) followSlots() {
	catalog.Watch(r.ctx, catalog.WatchOptions{
		Prefixes: []string{catalog.HomesPrefix},
		Store:    r.broker.Metadata,
		Load:     r.slots.load,
		Apply:    r.slots.apply,
		Failed:   func(err error) { r.log.Debug("the homes of consumer groups are read again", "err", err) },
		Pause:    followRetry,
	})
}
