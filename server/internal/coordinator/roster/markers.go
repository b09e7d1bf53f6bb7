package roster

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/seeded"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// SendMarker implements txnrun.Host. Each participant has a goroutine, so that one that is offline delays no other.
func (cp *Partition) SendMarker(ctx context.Context, m txn.Marker, to txn.Participants) (rest txn.Participants, fault *errcode.Error) {
	r := cp.roster
	storedTopics := r.readTopicsOnce(ctx)
	var mu sync.Mutex // guards the results
	var sends sync.WaitGroup
	for topicID, ids := range to.Partitions {
		t := r.broker.Topics().ByID(topicID)
		for _, id := range ids {
			sends.Go(func() {
				var err *errcode.Error
				if t != nil {
					err = writeMarker(ctx, t, id, m)
				} else {
					err = checkDeleted(topicID, storedTopics)
				}
				mu.Lock()
				defer mu.Unlock()
				if err != nil {
					rest.AddPartition(topicID, id)
					fault = err
				}
			})
		}
	}
	for _, name := range to.Groups {
		sends.Go(func() {
			err := r.endInGroup(ctx, name, m)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				rest.Groups = append(rest.Groups, name)
				fault = err
			}
		})
	}
	sends.Wait()
	return rest, fault
}

func writeMarker(ctx context.Context, t *broker.Topic, id partition.ID, m txn.Marker) *errcode.Error {
	select {
	case <-t.Gone():
		return nil
	default:
	}
	p, err := t.Partition(id)
	if err != nil {
		return err
	}
	set := &t.Current().Set
	isCopy := set.Mirror != "" && !set.IsFenced // a former primary repeats its last markers after a restart
	refusesMarkers := isCopy || p.Tiering().IsAttached()
	if refusesMarkers && p.Refresh(ctx) == nil { // it needs no marker without an open transaction
		if _, delayed := p.Transactions().Delayed(); delayed == 0 {
			return nil
		}
	}
	if seeded.Has("lost-marker") && m.Serial%3 == 0 {
		return nil
	}
	done := make(commitlog.Outcomes, 1)
	if err := p.Transactions().WriteMarker(ctx.Done(), m, done); err != nil {
		return err
	}
	select {
	case outcome := <-done:
		return outcome.Err
	case <-ctx.Done():
		return errcode.New(errcode.Timeout, "the replicas of "+p.Address()+" have not confirmed the marker", "")
	}
}

// readTopicsOnce returns a function that reads all topics from the metadata store at its first call.
func (r *Roster) readTopicsOnce(ctx context.Context) func() ([]catalog.Topic, error) {
	var once iolock.Once
	var topics []catalog.Topic
	var err error
	return func() ([]catalog.Topic, error) {
		once.Do(func() { topics, err = r.readTopics(ctx) })
		return topics, err
	}
}

func (r *Roster) readTopics(ctx context.Context) ([]catalog.Topic, error) {
	store, err := r.broker.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	all, err := catalog.Load(ctx, store)
	if err != nil {
		return nil, err
	}
	return all.Topics, nil
}

// checkDeleted returns nil if a topic that this broker does not serve is deleted. It may also be a new one.
func checkDeleted(topicID string, storedTopics func() ([]catalog.Topic, error)) *errcode.Error {
	all, err := storedTopics()
	if err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	i := slices.IndexFunc(all, func(t catalog.Topic) bool { return t.ID == topicID })
	if i < 0 {
		return nil
	}
	return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("the coordinator does not serve topic %s yet", all[i].Name), "")
}
