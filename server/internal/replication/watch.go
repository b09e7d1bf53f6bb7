package replication

import (
	"context"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// assignmentWatch applies the changes in the metadata store to the assignments.
type assignmentWatch struct {
	assignments *assignments
	applied     metadata.Revision // all events up to it are applied
	hasAdvanced bool              // applied has changed since the watch was last resumed
}

// watch follows the metadata store until ctx ends.
func (s *assignments) watch(ctx context.Context) {
	w := &assignmentWatch{assignments: s}
	catalog.Watch(ctx, catalog.WatchOptions{
		Prefixes: []string{catalog.PartsPrefix},
		Store:    s.store,
		Load:     w.begin,
		Apply:    w.apply,
		Failed:   func(err error) { s.log.Debug("the watch of the assignments is restarted", "err", err) },
		Pause:    storePause,
	})
}

// begin returns the revision after which the next watch begins. An interrupted watch is resumed once, because the
// likely cause is a timeout in a busy cluster, which a read of all assignments would make busier.
func (w *assignmentWatch) begin(ctx context.Context, store metadata.Store) (metadata.Revision, error) {
	if w.hasAdvanced {
		w.hasAdvanced = false
		return w.applied, nil
	}
	s := w.assignments
	revision, err := s.load(ctx, store)
	wasStale := s.isStale.Swap(err != nil)
	if err != nil && !wasStale && ctx.Err() == nil {
		s.log.Warn("the assignments of partitions cannot be read from the metadata store; will retry, and ask the other brokers", "err", err)
	}
	w.applied = revision
	w.hasAdvanced = err == nil
	return revision, err
}

func (w *assignmentWatch) apply(_ context.Context, events []metadata.Event) error {
	for _, e := range events {
		switch id, a, err := catalog.DecodePart(e); {
		case err != nil:
			return err
		case e.Deleted:
			w.assignments.forget(id, e.Revision)
		default:
			w.assignments.note(id, a)
		}
	}
	complete := events[len(events)-1].Revision - 1 // more events of the last revision may follow
	if complete > w.applied {
		w.applied = complete
		w.hasAdvanced = true
	}
	return nil
}
