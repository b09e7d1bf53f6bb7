package member

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Offset is a record's position in its partition.
type Offset = record.Offset

// PartitionID is the number of a partition.
type PartitionID = partition.ID

// Commit marks the records before the given positions as processed, and returns when the server has stored these
// positions. It retries until ctx ends. It returns ErrNotOwner if a partition is not assigned any more; the other
// positions are stored nevertheless.
func (m *Member) Commit(ctx context.Context, positions []Position) error {
	marks, stale := m.tracker.process(positions)
	if err := m.store(ctx, marks); err != nil {
		return err
	}
	if stale != nil {
		return errNotOwner(stale.Topic, stale.Partition)
	}
	return nil
}

// CommitAll works like Commit, for all records that were handed over to the application.
func (m *Member) CommitAll(ctx context.Context) error { return m.store(ctx, m.tracker.processAll()) }

// Recommit makes the next commit include an assignment. So the member notices if the server has ended it.
func (m *Member) Recommit(a *Assignment) {
	m.tracker.mu.Lock()
	defer m.tracker.mu.Unlock()
	a.committed = min(a.committed, a.processed-1)
}

func errNotOwner(topic string, id any) error {
	return fmt.Errorf("%w: %s/%v", fault.ErrNotOwner, topic, id)
}

// store commits the positions of all processed records. It returns when the server has stored marks, and retries until
// then. If marks is empty, it tries only once. Concurrent callers take turns, and one COMMIT stores the positions of
// all of them.
func (m *Member) store(ctx context.Context, marks []mark) error {
	for failures := 1; ; failures++ {
		select {
		case m.turn <- struct{}{}:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		stored, err := m.storeOnce(ctx, marks)
		<-m.turn
		switch {
		case stored || err != nil && (!fault.IsRetriable(err) || m.link.Once || len(marks) == 0):
			return err
		case err != nil:
			m.link.Log.Debug("cannot commit", "component", purpose, "group", m.opt.Group, "err", err)
			if ended := m.link.Backoff.Wait(ctx, failures); ended != nil {
				return fmt.Errorf("%w: %w", ended, err)
			}
		}
	}
}

func (m *Member) storeOnce(ctx context.Context, marks []mark) (stored bool, _ error) {
	for sent := false; ; sent = true {
		stored, lost := m.tracker.progress(marks)
		if lost != nil {
			return false, errNotOwner(lost.Topic, lost.Partition)
		}
		if stored && (sent || len(marks) > 0) {
			return true, nil
		}
		all, generation := m.tracker.uncommitted()
		if err := m.current.Load().store(ctx, all, generation); err != nil {
			return false, err
		}
	}
}

// commitRegularly commits the positions of processed records at each interval, until the session ends.
func (m *Member) commitRegularly(s *session) {
	tick := time.NewTicker(m.opt.CommitInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-s.ended:
			return
		}
		ctx, cancel := s.within(m.opt.Session)
		if err := m.store(ctx, nil); err != nil && !s.link.HasEnded() {
			m.link.Log.Warn("offsets were not committed; will retry", "component", purpose, "group", m.opt.Group, "err", err)
		}
		cancel()
	}
}
