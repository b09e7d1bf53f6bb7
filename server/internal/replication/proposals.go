package replication

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

const (
	// gatherTime is how long proposals wait for others, once gatherAfter writes have followed each other more quickly.
	// A returning broker causes a steady trickle of proposals, and each write costs every broker and voter a sync.
	gatherTime  = 100 * time.Millisecond
	gatherAfter = 20
	// batchMax limits the proposals that are written concurrently, in several transactions.
	batchMax = 4 * catalog.PartChangesMax
	// slowBatch is half the time after which a call of a metadata plugin fails.
	slowBatch = time.Second
)

// proposal is a change of an assignment by compare-and-set.
type proposal struct {
	catalog.PartChange
	// done is called when the change was made or can never be made. By then, get returns the result. It must not
	// block. Calls for different partitions may be concurrent.
	done    func()
	unknown bool // an earlier attempt may still succeed
}

// propose queues a change. See proposal for done.
func (s *assignments) propose(c catalog.PartChange, done func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = append(s.queue, proposal{PartChange: c, done: done})
	s.due.Raise()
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
	pace := rate.NewLimiter(rate.Every(gatherTime), gatherAfter)
	limit := catalog.PartChangesMax
	for s.due.Wait(ctx, time.After(time.Hour)) {
		for batch := s.dequeue(limit); len(batch) > 0 && ctx.Err() == nil; batch = s.dequeue(limit) {
			begin := time.Now()
			isComplete := s.writeBatch(ctx, batch)
			limit = nextBatchLimit(limit, isComplete, time.Since(begin))
			if isComplete && !pace.Allow() {
				s.gather(ctx)
			}
		}
	}
}

// nextBatchLimit lets batches grow while the store keeps up, and falls back to one transaction after a conflict or a delay.
func nextBatchLimit(limit int, wasComplete bool, took time.Duration) int {
	if !wasComplete || took > slowBatch {
		return catalog.PartChangesMax
	}
	return min(limit+catalog.PartChangesMax, batchMax)
}

// writeBatch reports whether all proposals are done. It queues the others again.
func (s *assignments) writeBatch(ctx context.Context, batch []proposal) (isComplete bool) {
	isComplete = true
	var writers sync.WaitGroup
	for _, some := range s.split(ctx, batch) { // their order does not matter, and the store can sync them together
		writers.Go(func() {
			again := s.write(ctx, some)
			s.mu.Lock()
			defer s.mu.Unlock()
			s.queue = append(s.queue, again...)
			isComplete = isComplete && len(again) == 0
		})
	}
	writers.Wait()
	return isComplete
}

// awaitCapacity waits while the assignments are being loaded or many proposals are queued, at most for storeTime. A replica
// calls it before it opens its log. That work leads to proposals, and competes with the voters for the CPU and the disk.
func (s *assignments) awaitCapacity(ctx context.Context) {
	for end := time.Now().Add(storeTime); s.isBusy() && time.Now().Before(end); {
		if !sleep(ctx, storePause) {
			return
		}
	}
}

func (s *assignments) isBusy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	isLoading := s.loads.Load() > 0 && !s.isStale.Load() // failing loads follow each other without end
	return len(s.queue) > batchMax || isLoading && len(s.all) > batchMax
}

// gather waits until the queue fills a transaction, at most for gatherTime.
func (s *assignments) gather(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, gatherTime)
	defer cancel()
	for s.queued() < catalog.PartChangesMax && ctx.Err() == nil {
		s.due.Wait(ctx, time.After(gatherTime))
	}
}

func (s *assignments) queued() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.queue)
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
func (s *assignments) dequeue(limit int) (batch []proposal) {
	var outdated, repeated []proposal
	taken := make(map[catalog.PartID]bool)
	s.mu.Lock()
	for len(s.queue) > 0 && len(batch) < limit {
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
	case isConflict && strings.HasPrefix(conflict.Key, catalog.PartsPrefix):
		err = s.loadOne(ctx, store, conflict.Key)
		isDone = func(*proposal) bool { return false }
	case isConflict:
		var brokers []catalog.Broker
		brokers, err = catalog.Brokers(short, store)
		mayBeStored := func(p proposal) bool { return p.unknown && p.IsFencedBy(brokers) }
		if err == nil && slices.ContainsFunc(batch, mayBeStored) { // after the brokers, so that the assignments are at least as new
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
