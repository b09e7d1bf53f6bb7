package broker

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// This file shows readers where the offsets of a partition may have been reused. A cluster stores each such event as an
// unclean election. A single server begins a leader epoch for no other reason, so its logs have the list already.

// TruncationEpoch returns the epoch of the newest truncation, or 0. It returns false until a single server has opened the log.
func (t *Topic) TruncationEpoch(id partition.ID) (record.Epoch, bool) {
	if a, inCluster := t.Assignment(int(id)); inCluster {
		return a.Unclean, true
	}
	p := t.at(int(id))
	if p == nil {
		return 0, false
	}
	return p.LocalLog().Epoch(), true
}

// Truncations returns the truncations of a partition. It does no I/O, and returns false while a single server cannot use the log.
func (t *Topic) Truncations(id partition.ID) (all answer.Truncations, ok bool) {
	if a, inCluster := t.Assignment(int(id)); inCluster {
		return a.Truncations(), true
	}
	p := t.at(int(id))
	if p == nil {
		return nil, false
	}
	log, hasEpochs := p.Log().(commitlog.ReplicaLog)
	if !hasEpochs {
		return nil, true
	}
	newest := answer.Truncation{Epoch: log.Epoch(), End: log.End()} // before the list, which then has the epochs of all these records
	starts, err := log.Epochs(context.Background())
	if err != nil {
		return nil, errors.Is(err, logio.ErrNotReplicated)
	}
	for _, e := range starts {
		if e.Epoch > 0 {
			all = append(all, answer.Truncation{Epoch: e.Epoch, End: e.Start})
		}
	}
	if newest.Epoch > all.LastEpoch() {
		all = append(all, newest)
	}
	return all, true
}

// NoteTruncation reports a topic as altered, so that its groups correct their committed offsets at once.
func (tt *Table) NoteTruncation(topicID string) {
	t := tt.ByID(topicID)
	if t == nil {
		return
	}
	tt.mu.Lock()
	defer tt.mu.Unlock()
	tt.changeLog.altered.add(t.Meta.Name)
	tt.changeLog.reportLocked()
}

// storeTruncation returns a new leader epoch for an only replica that may have lost the records from end on.
func (ts *topicStore) storeTruncation(ctx context.Context, t *Topic, name storage.Partition, end record.Offset) (record.Epoch, error) {
	ctx, cancel := ts.withTimeout(ctx)
	defer cancel()
	if !ts.peers.inCluster() {
		return ts.advanceEpoch(ctx, name)
	}
	store, err := ts.connect(ctx)
	if err != nil {
		return 0, err
	}
	a, err := catalog.Part(ctx, store, catalog.PartID{TopicID: t.Meta.ID, Partition: int(name.ID)}) // this broker's copy may lack the newest epoch
	if err != nil {
		return 0, err
	}
	a.Epoch++
	if err := t.storeUnclean(ctx, store, int(name.ID), a, end); err != nil {
		return 0, fmt.Errorf("store the truncation of its log: %w", err)
	}
	return a.Epoch, nil
}
