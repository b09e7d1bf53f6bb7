package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// ErrNotFollowing refuses a late step of a mirror whose cluster has been promoted.
func ErrNotFollowing(mirror string) *errcode.Error {
	return errcode.New(errcode.StorageUnavailable, "this cluster is not the standby of the source of mirror "+mirror, "try again")
}

var errCopyChanged = errors.New("the copy has changed since the last check of the source")

// handover has the bounds and the epochs of a copy, by partition.
type handover struct {
	starts, ends []record.Offset
	epochs       []int32
}

func readHandover(ctx context.Context, t *Topic) (handover, error) {
	n := t.Meta.Partitions
	at := handover{starts: make([]record.Offset, n), ends: make([]record.Offset, n), epochs: make([]int32, n)}
	var reads errgroup.Group
	reads.SetLimit(refreshAtOnce)
	for id := range partition.ID(t.Meta.Partitions) {
		reads.Go(func() error {
			p, fault := t.present(ctx, id)
			if fault != nil {
				return fault
			}
			if t.Current().Meta.Mirror.Forced {
				awaitMirrorWrites(ctx, p)
			}
			at.epochs[id] = int32(t.lossEpoch(p))
			at.ends[id] = p.HighWatermark()
			at.starts[id] = min(p.Log().LogStart(), at.ends[id])
			return nil
		})
	}
	return at, reads.Wait()
}

// awaitMirrorWrites waits until the batches that a mirror has sent before a forced promotion are committed or refused. The
// promotion continues after a failure, because it must also work while replicas are missing.
func awaitMirrorWrites(ctx context.Context, p *commitlog.Partition) {
	ctx, cancel := context.WithTimeout(ctx, 2*askTime)
	defer cancel()
	if _, fault := p.Ask(ctx, commitlog.Question{Action: commitlog.AskFenced}); fault == nil {
		_ = p.Refresh(ctx) // the leader may be another broker
	}
}

// storeHandover makes a copy writable.
func (ms Mirrors) storeHandover(ctx context.Context, t *Topic, at handover, isForced bool) error {
	return ms.alter(ctx, t, Alteration{isIndependent: true, state: func(m *catalog.Topic) {
		m.Mirror.Ends = at.ends
		m.Mirror.Forced = isForced
		if m.Mirror.Cluster != "" {
			m.Mirror.OwnEpochs = at.epochs
			m.Mirror.OwnStarts = at.starts
			m.Mirror.SyncedMilli = time.Now().UnixMilli()
		}
	}})
}

// handoversAtOnce is the number of topics whose changes can share the syncs of the metadata store.
const handoversAtOnce = 32

// eachCopy calls do for the read-only copies of a mirror that have not stopped, and returns the first error.
func (ms Mirrors) eachCopy(mirror string, do func(t *Topic) error) error {
	var tasks errgroup.Group
	tasks.SetLimit(handoversAtOnce)
	for _, t := range ms.restores.topics.All() {
		if state := &t.Meta.Mirror; state.Mirror != mirror || !state.IsReadOnly() || state.Stopped != "" || state.IsKept() {
			continue
		}
		tasks.Go(func() error {
			if err := do(t); err != nil {
				return fmt.Errorf("topic %s: %w", t.Meta.Name, err)
			}
			return nil
		})
	}
	return tasks.Wait()
}

// PrepareHandover checks that the copies of a mirror end where their sources do. It stops the copies in kept for good, so
// that PromoteAll leaves them out.
func (ms Mirrors) PrepareHandover(ctx context.Context, mirror string, sourceEnds map[string][]record.Offset, kept []string) error {
	return ms.eachCopy(mirror, func(t *Topic) error {
		if slices.Contains(kept, t.Meta.Name) {
			return ms.alter(ctx, t, Alteration{isIndependent: true, state: func(m *catalog.Topic) { m.Mirror.Stopped = mirroring.KeptAtSwitchover }})
		}
		at, err := readHandover(ctx, t)
		if err == nil && !slices.Equal(at.ends, sourceEnds[t.Meta.Name]) {
			return errCopyChanged
		}
		return err
	})
}

// PromoteAll promotes the copies of a mirror after its role has become Promoting. Several brokers may call it at once.
func (ms Mirrors) PromoteAll(ctx context.Context, mirror string) error {
	if err := ms.catchUp(ctx); err != nil {
		return err
	}
	return ms.eachCopy(mirror, func(t *Topic) error {
		at, err := readHandover(ctx, t)
		if err == nil {
			err = ms.storeHandover(ctx, t, at, false)
		}
		if !t.Current().Meta.Mirror.IsReadOnly() { // another request may have been faster
			return nil
		}
		return err
	})
}

// catchUp returns an error if this broker lacks a stored topic, which a promotion would leave out.
func (ms Mirrors) catchUp(ctx context.Context) error {
	unserved, err := unservedTopics(ctx, ms.restores.topics, ms.restores.metadata)
	for _, t := range unserved {
		if t.Mirror.IsReadOnly() {
			return errUnserved(t.Name)
		}
	}
	return err
}

// adopt makes a fenced topic a copy.
func (ms Mirrors) adopt(ctx context.Context, r *mirroring.Topic, _ setting.Topic) (*Topic, error) {
	t := ms.restores.topics.LookupID(r.ID)
	if t == nil {
		return nil, errNotMirrored(r.Name)
	}
	return t, ms.alter(ctx, t, Alteration{needsFence: true, isIndependent: true, state: func(m *catalog.Topic) {
		m.Mirror = r.State
		m.Mirror.Partitioner = m.Plan.By()
	}})
}

// errUnserved describes a result of unservedTopics.
func errUnserved(name string) *errcode.Error {
	return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("topic %s is not served by this broker", name),
		"try again; the server's log says if it is offline")
}

// unservedTopics returns the stored topics that the table lacks, or of which it has an earlier state.
func unservedTopics(ctx context.Context, table *Table, stored *topicStore) (all []catalog.Topic, _ error) {
	store, err := stored.connect(ctx)
	if err != nil {
		return nil, err
	}
	contents, err := catalog.Load(ctx, store)
	for _, meta := range contents.Topics {
		t := table.lookup([]byte(meta.Name))
		// A single server changes the version with each leader epoch, and does not replace the served topic.
		isServed := t != nil && t.Meta.ID == meta.ID && (t.Meta.Version >= meta.Version || !stored.peers.inCluster())
		if meta.State == catalog.Live && !isInternal(meta.Name) && !isServed {
			all = append(all, meta)
		}
	}
	return all, err
}
