package replication

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

const (
	// storeTime limits a call of the metadata store.
	storeTime = 5 * time.Second
	// storePause is the pause after such a call has failed.
	storePause = 100 * time.Millisecond
	// calmTime is how long the brokers keep the store busy after a change, with their copies of the metadata.
	calmTime = 200 * time.Millisecond
	// calmWaitMax limits the wait for that, because changes may never pause.
	calmWaitMax = 2 * time.Second
)

// assignments is this broker's copy of the assignments in the metadata store, and writes changes of them.
type assignments struct {
	store   func(ctx context.Context) (metadata.Store, error)
	changed func(id catalog.PartID)
	log     *slog.Logger
	due     signal

	mu        sync.Mutex
	all       map[catalog.PartID]noted
	changes   uint64    // number of the newest change
	noticed   time.Time // when that change has arrived
	led       changeCount
	truncated func(topicID string) // see Manager.OnTruncation; may be nil
	queue     []proposal           // a few per partition at most, because each proposer waits for its last one
}

// noted is an assignment, and the number of the change that has brought it to this process.
type noted struct {
	catalog.Assignment
	number uint64
}

// proposal is a change of an assignment by compare-and-set.
type proposal struct {
	catalog.PartChange
	// done is called when the change was made or can never be made. By then, get returns the result. It must not
	// block. Calls for different partitions may be concurrent.
	done    func()
	unknown bool // an earlier attempt may still succeed
}

func newAssignments(store func(context.Context) (metadata.Store, error), changed func(catalog.PartID), log *slog.Logger) *assignments {
	return &assignments{store: store, changed: changed, log: log, due: make(signal, 1), all: make(map[catalog.PartID]noted)}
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
	}
	s.mu.Unlock()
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
		delete(s.all, id)
	}
}

// load reads all assignments.
func (s *assignments) load(ctx context.Context, store metadata.Store) (metadata.Revision, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTime)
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
	maps.DeleteFunc(s.all, func(id catalog.PartID, a noted) bool {
		_, exists := all[id]
		return !exists && a.Revision <= revision
	})
	return revision, nil
}

// loadOne reads the assignment with a key, and reports whether there is one. After a conflict that is enough, because
// the watch delivers the other changes meanwhile.
func (s *assignments) loadOne(ctx context.Context, store metadata.Store, key string) bool {
	if !strings.HasPrefix(key, catalog.PartsPrefix) {
		return false
	}
	e, err := store.Get(ctx, key)
	if err != nil {
		return false
	}
	id, a, err := catalog.DecodePart(metadata.Event{Entry: e})
	if err == nil {
		s.note(id, a)
	}
	return err == nil
}

// watch follows the metadata store until ctx ends.
func (s *assignments) watch(ctx context.Context) {
	catalog.Watch(ctx, catalog.WatchOptions{
		Prefixes: []string{catalog.PartsPrefix},
		Store:    s.store,
		Load:     s.load,
		Apply:    s.applyEvents,
		Failed:   func(err error) { s.log.Debug("the assignments of partitions are read again", "err", err) },
		Pause:    storePause,
	})
}

func (s *assignments) applyEvents(_ context.Context, events []metadata.Event) error {
	for _, e := range events {
		switch id, a, err := catalog.DecodePart(e); {
		case err != nil:
			return err
		case e.Deleted:
			s.forget(id, e.Revision)
		default:
			s.note(id, a)
		}
	}
	return nil
}

// propose queues a change. See proposal for done.
func (s *assignments) propose(c catalog.PartChange, done func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = append(s.queue, proposal{PartChange: c, done: done})
	s.due.raise()
}

// commit proposes changes and waits until all are done, or ctx ends.
func (s *assignments) commit(ctx context.Context, changes ...catalog.PartChange) {
	done := make(chan struct{}, len(changes))
	for _, c := range changes {
		s.propose(c, func() { done <- struct{}{} })
	}
	for range changes {
		select {
		case <-done:
		case <-ctx.Done():
			return
		}
	}
}

// writeAll writes the proposals until ctx ends. Many share a transaction, so that a failover of thousands of partitions
// takes a few.
func (s *assignments) writeAll(ctx context.Context) {
	for s.due.wait(ctx, time.Hour) {
		for batch := s.dequeue(); len(batch) > 0 && ctx.Err() == nil; batch = s.dequeue() {
			var writers sync.WaitGroup
			for _, some := range s.split(ctx, batch) { // their order does not matter, and the store can sync them together
				writers.Go(func() {
					again := s.write(ctx, some)
					s.mu.Lock()
					defer s.mu.Unlock()
					s.queue = append(s.queue, again...)
				})
			}
			writers.Wait()
		}
	}
}

// split divides proposals into transactions that the store takes.
func (s *assignments) split(ctx context.Context, batch []proposal) (all [][]proposal) {
	limit := catalog.Limit(metadata.OperationsMin / 2) // suits every store
	if len(batch) > 1 {
		short, cancel := context.WithTimeout(ctx, storeTime)
		defer cancel()
		if store, err := s.store(short); err == nil { // write handles a store that is away
			if known, err := catalog.ReadLimit(short, store); err == nil {
				limit = known
			}
		}
	}
	for changes := changesOf(batch); len(batch) > 0; {
		n := limit.Changes(changes)
		all = append(all, batch[:n])
		batch = batch[n:]
		changes = changes[n:]
	}
	return all
}

func changesOf(batch []proposal) []catalog.PartChange {
	changes := make([]catalog.PartChange, len(batch))
	for i := range batch {
		changes[i] = batch[i].PartChange
	}
	return changes
}

// dequeue returns the next proposals, one per partition at most. On the way, it completes those that are based on an old
// version. It leaves the rest of the queue alone, because a failover queues a proposal for every partition.
func (s *assignments) dequeue() (batch []proposal) {
	var outdated, repeated []proposal
	taken := make(map[catalog.PartID]bool)
	s.mu.Lock()
	for len(s.queue) > 0 && len(batch) < catalog.PartChangesMax {
		p := s.queue[0]
		s.queue = s.queue[1:]
		switch {
		case s.all[p.ID].Version != p.Next.Version:
			outdated = append(outdated, p)
		case taken[p.ID]:
			repeated = append(repeated, p)
		default:
			batch = append(batch, p)
			taken[p.ID] = true
		}
	}
	if len(s.queue) == 0 {
		s.queue = nil // frees the memory
	}
	s.queue = append(s.queue, repeated...)
	s.mu.Unlock()
	for _, p := range outdated {
		s.changed(p.ID) // another goroutine may be between storing the new version and reporting it
		p.done()
	}
	return batch
}

// write tries one transaction, and returns the proposals that are not done.
//
// A change with an unknown outcome is repeated until it succeeds or one of its conditions fails. A read would not be
// enough, because the first attempt can arrive later. A condition that has failed never holds again.
func (s *assignments) write(ctx context.Context, batch []proposal) (again []proposal) {
	short, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	changes := changesOf(batch)
	store, err := s.store(short)
	if err == nil {
		err = catalog.ChangeParts(short, store, changes)
	}
	if err == nil {
		for i, c := range changes {
			s.note(c.ID, c.Next)
			s.changed(c.ID) // as in dequeue
			batch[i].done()
		}
		return nil
	}
	isDone := func(p *proposal) bool { return !p.unknown }
	unknown := errors.Is(err, metadata.ErrUnknown) || short.Err() != nil
	conflict, isConflict := errors.AsType[*metadata.ConflictError](err)
	switch {
	case isConflict && s.loadOne(short, store, conflict.Key):
		err = nil
		isDone = func(*proposal) bool { return false }
	case isConflict:
		var brokers []catalog.Broker
		brokers, err = catalog.Brokers(short, store)
		if err == nil { // first, so that the assignments are at least as new
			_, err = s.load(ctx, store)
		}
		isDone = func(p *proposal) bool { return err == nil && p.IsFencedBy(brokers) }
	}
	if err != nil {
		s.log.Debug("assignments of partitions were not changed", "partitions", len(batch), "err", err)
		sleep(ctx, storePause)
	}
	for _, p := range batch {
		p.unknown = p.unknown || unknown
		if isDone(&p) {
			s.changed(p.ID) // as in dequeue
			p.done()
		} else {
			again = append(again, p)
		}
	}
	return again
}
