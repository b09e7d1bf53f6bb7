package replication

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

const (
	// storeTime limits a call of the metadata store.
	storeTime = 5 * time.Second
	// loadTime limits a read of all assignments, which takes seconds in a large, busy cluster.
	loadTime = 30 * time.Second
	// storePause is the pause after a call has failed.
	storePause = 100 * time.Millisecond
	// calmTime is how long the brokers keep the store busy after a change, with their copies of the metadata.
	calmTime = 200 * time.Millisecond
	// calmWaitMax limits the wait for that, because changes may never pause.
	calmWaitMax = 2 * time.Second
)

// assignments is this broker's copy of the assignments in the metadata store, and writes changes of them.
type assignments struct {
	elected  atomic.Pointer[func(topicID string, id partition.ID)]               // see Manager.OnElection
	assigned atomic.Pointer[func(topicID string)]                                // see Manager.OnAssignment
	handing  atomic.Pointer[func(topicID string, id partition.ID) (undo func())] // see Manager.BeforeHandover

	store   func(ctx context.Context) (metadata.Store, error)
	changed func(id catalog.PartID)
	log     *slog.Logger
	due     wake.Signal
	loads   atomic.Int32 // calls of load in progress
	isStale atomic.Bool  // no watch runs, because the assignments could not be loaded

	mu        sync.Mutex
	all       map[catalog.PartID]noted
	moving    map[catalog.PartID]bool // the keys of all whose assignments have a target
	changes   uint64                  // number of the newest change
	noticed   time.Time               // when that change has arrived
	led       changeCount
	truncated func(topicID string) // see Manager.OnTruncation; may be nil
	queue     []proposal           // a few per partition at most, because each proposer waits for its last one
}

// noted is an assignment, and the number of the change that has brought it to this process.
type noted struct {
	catalog.Assignment
	number uint64
}

func newAssignments(store func(context.Context) (metadata.Store, error), changed func(catalog.PartID), log *slog.Logger) *assignments {
	return &assignments{
		store: store, changed: changed, log: log, due: make(wake.Signal, 1), all: make(map[catalog.PartID]noted), moving: make(map[catalog.PartID]bool),
	}
}

// listMoving returns the partitions whose assignments have a target, in no particular order.
func (s *assignments) listMoving() []catalog.PartID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.moving))
}

func (s *assignments) get(id catalog.PartID) (catalog.Assignment, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a, ok := s.all[id]
	return a.Assignment, ok
}

// changedAfter returns the first assignments with a higher number, at most limit of them.
func (s *assignments) changedAfter(number uint64, limit int) map[catalog.PartID]noted {
	s.mu.Lock()
	defer s.mu.Unlock()
	if number == s.changes {
		return nil
	}
	var later []uint64
	for _, a := range s.all {
		if a.number > number {
			later = append(later, a.number)
		}
	}
	last := s.changes
	if len(later) > limit {
		slices.Sort(later)
		last = later[limit-1]
	}
	changed := make(map[catalog.PartID]noted, min(len(later), limit))
	for id, a := range s.all {
		if number < a.number && a.number <= last {
			changed[id] = a
		}
	}
	return changed
}

// note stores an assignment unless a newer one is known.
func (s *assignments) note(id catalog.PartID, a catalog.Assignment) {
	s.mu.Lock()
	before := s.all[id]
	truncated := s.truncated
	isNew := a.Revision > before.Revision
	if isNew {
		s.led.add(&before.Assignment, &a)
		s.changes = s.changes + 1
		s.noticed = time.Now()
		s.all[id] = noted{a, s.changes}
		delete(s.moving, id)
		if a.Target != nil {
			s.moving[id] = true
		}
	}
	s.mu.Unlock()
	if assigned := s.assigned.Load(); isNew && assigned != nil {
		(*assigned)(id.TopicID)
	}
	if isNew {
		s.changed(id)
	}
	isElection := isNew && before.Revision > 0 && a.Unclean != before.Unclean
	if isElection && truncated != nil {
		truncated(id.TopicID)
	}
}

// awaitCalm waits until a change of a broker is likely to be stored quickly. It returns false if ctx ends before.
func (s *assignments) awaitCalm(ctx context.Context, broker int32) bool {
	calm := calmTime + calmTime/4*time.Duration(broker%4) // so that brokers take turns
	for end := time.Now().Add(calmWaitMax); ; {
		s.mu.Lock()
		left := min(time.Until(s.noticed.Add(calm)), time.Until(end))
		s.mu.Unlock()
		if left <= 0 || !sleep(ctx, left) {
			return ctx.Err() == nil
		}
	}
}

// forget removes an assignment that did not exist at a revision.
func (s *assignments) forget(id catalog.PartID, at metadata.Revision) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all[id].Revision <= at {
		s.removeLocked(id)
	}
}

func (s *assignments) removeLocked(id catalog.PartID) {
	delete(s.all, id)
	delete(s.moving, id)
}

// load reads all assignments.
func (s *assignments) load(ctx context.Context, store metadata.Store) (metadata.Revision, error) {
	s.loads.Add(1)
	defer s.loads.Add(-1)
	ctx, cancel := context.WithTimeout(ctx, loadTime)
	defer cancel()
	all, revision, err := catalog.ListParts(ctx, store)
	if err != nil {
		return 0, err
	}
	for id, a := range all {
		s.note(id, a)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, a := range s.all {
		if _, exists := all[id]; !exists && a.Revision <= revision {
			s.removeLocked(id)
		}
	}
	return revision, nil
}

// loadOne reads the assignment with a key. After a conflict that is enough, because the watch delivers the other changes
// meanwhile. If the topic was deleted, it reads all assignments, unless that is known to fail.
func (s *assignments) loadOne(ctx context.Context, store metadata.Store, key string) error {
	short, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	id, _, err := catalog.DecodePart(metadata.Event{Entry: metadata.Entry{Key: key}, Deleted: true})
	if err != nil {
		return err
	}
	known, _ := s.get(id)
	e, err := store.Get(short, key)
	if errors.Is(err, metadata.ErrNotFound) {
		s.forget(id, known.Revision)
		if s.isStale.Load() {
			return nil
		}
		_, err = s.load(ctx, store)
		return err
	}
	if err != nil {
		return err
	}
	_, a, err := catalog.DecodePart(metadata.Event{Entry: e})
	if err == nil {
		s.note(id, a)
	}
	return err
}
