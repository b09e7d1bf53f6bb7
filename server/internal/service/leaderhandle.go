package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// At names a partition for a client that sends its requests to the leader itself.
type At struct {
	Topic     string
	Partition partition.ID
	Epoch     record.Epoch // of the leader, as the client knows it; or AnyEpoch
}

// AnyEpoch is not compared with the leader's.
const AnyEpoch record.Epoch = -1

// The causes of errors for an At with another epoch than the leader's.
var (
	ErrOldEpoch = errors.New("the client knows an earlier leader epoch")
	ErrNewEpoch = errors.New("the client knows a later leader epoch")
)

// LeaderHandle is the handle for a partition that this broker leads.
type LeaderHandle struct {
	log   *commitlog.Partition
	Epoch record.Epoch
	Since record.Epoch // see commitlog.Fenced

	client *Client
	topic  *broker.Topic
}

// leaderWait is how long a request waits for a new leader on this broker. Its other partitions wait meanwhile.
const leaderWait = 500 * time.Millisecond

// Lead returns a partition for an action. If this broker does not lead it, the error wraps commitlog.ErrNotLeader.
func (c *Client) Lead(ctx context.Context, action Action, at At) (LeaderHandle, *errcode.Error) {
	t, err := c.topic(action, at.Topic)
	if err == nil && action == Produce && t.IsRecording() {
		err = c.Authorize(Produce, written(at.Topic, t)...)
	}
	if err != nil {
		return LeaderHandle{}, err
	}
	return c.lead(ctx, t, at)
}

func (c *Client) lead(ctx context.Context, t *broker.Topic, at At) (l LeaderHandle, err *errcode.Error) {
	if at.Partition >= 0 && int32(at.Partition) < t.Meta.Partitions {
		if a, ok := t.Assignment(int(at.Partition)); ok && int(a.Leader) != c.svc.opt.BrokerID {
			return l, errNotLeader(at)
		}
	}
	l.log, err = t.Partition(at.Partition)
	if err != nil {
		return l, err
	}
	l.client = c
	l.topic = t
	l.Epoch = c.svc.placementOf(t, at.Partition).Epoch
	if l.log.IsReplicated() && !l.log.LeadsIn(l.Epoch) {
		ctx, cancel := context.WithTimeout(ctx, leaderWait)
		defer cancel()
		if l.log.AwaitLeading(ctx, l.Epoch) != nil {
			return l, errNotLeader(at)
		}
	}
	leadership := l.log.Leadership()
	l.Since = leadership.Since
	if !leadership.Leads {
		return l, errNotLeader(at)
	}
	return l, checkEpoch(at.Epoch, l.Epoch)
}

// checkEpoch compares the leader epoch in a request, which may be AnyEpoch, with the current epoch.
func checkEpoch(known, current record.Epoch) *errcode.Error {
	switch {
	case known >= 0 && known < current:
		return errcode.Wrap(errcode.StorageUnavailable, ErrOldEpoch, ErrOldEpoch.Error(), "try again")
	case known > current:
		return errcode.Wrap(errcode.StorageUnavailable, ErrNewEpoch, ErrNewEpoch.Error(), "try again")
	}
	return nil
}

func errNotLeader(at At) *errcode.Error {
	return errcode.Wrap(errcode.StorageUnavailable, commitlog.ErrNotLeader,
		fmt.Sprintf("this broker does not lead %s/%d", at.Topic, at.Partition), "ask its leader")
}

// Partition describes the partition.
func (l LeaderHandle) Partition() *handle.Partition { return handle.OfPartition(l.log) }

// Produce queues the result of Admit. done gets the outcome, unless Produce returns an error.
func (l LeaderHandle) Produce(stop <-chan struct{}, b handle.Batches, done handle.Fenced) *errcode.Error {
	return l.log.Produce(stop, b, done)
}

// Admit checks a batch, and returns it as it is to be written. It also opens a compressed one, because a consumer of
// Kafka cannot continue after a batch that it cannot read. A transactional batch needs Client.Enlist afterwards.
func (l LeaderHandle) Admit(ctx context.Context, b record.Batch) (handle.Batches, *errcode.Error) {
	rules := request.BatchRules{BytesMax: l.topic.Set.KafkaBatchBytes(), LimitsRecords: true, AllowsTransactions: true}
	return l.client.admitBatches(ctx, l.topic, b, rules)
}

// Producers describes the producers that the partition remembers.
func (l LeaderHandle) Producers(ctx context.Context) ([]commitlog.Producer, *errcode.Error) {
	return l.log.DescribeProducers(ctx)
}

// Refresh makes the high watermark include everything that was acknowledged before the call.
func (l LeaderHandle) Refresh(ctx context.Context) *errcode.Error {
	limited := &commitlog.Deadline{Parent: ctx, Limit: refreshTime}
	defer limited.Cancel()
	if l.log.RefreshLeader(limited) != nil { // a leader that its followers do not confirm
		return errNotLeader(At{Topic: l.topic.Meta.Name, Partition: l.log.Name.ID})
	}
	if down := l.log.Log().Stats().Down; down != nil {
		return cursor.ReadFailed(l.log, down)
	}
	return nil
}

// Start returns the first offset for readers.
func (l LeaderHandle) Start(ctx context.Context) (record.Offset, *errcode.Error) {
	return cursor.SeekBelow(ctx, l.log, address.Position{Kind: address.Earliest}, l.log.ReadBound(), 0)
}

// LocalStart returns the first offset that needs no bucket.
func (l LeaderHandle) LocalStart(ctx context.Context) (record.Offset, *errcode.Error) {
	if l.log.IsTiered() {
		return l.log.Tiering().EvictedBelow(), nil
	}
	return l.Start(ctx)
}

// Uploaded returns the end of the records in the bucket, or -1 if it has none.
func (l LeaderHandle) Uploaded() (record.Offset, *errcode.Error) {
	cold := l.log.Tiering().Uploaded()
	if cold == nil {
		return -1, nil
	}
	switch m := cold.Manifest(); {
	case m == nil:
		return -1, cursor.ReadFailed(l.log, cold.Problem())
	case len(m.Objects) > 0:
		return m.End, nil
	}
	return -1, nil
}

// End returns the read bound, or the high watermark for a reader of undecided transactions.
func (l LeaderHandle) End(uncommitted bool) record.Offset {
	if uncommitted {
		return l.log.HighWatermark()
	}
	return l.log.ReadBound()
}

// WithSharedWait returns the context for all searches by time in one request. See tier.WithSharedWait.
func WithSharedWait(ctx context.Context) context.Context { return tier.WithSharedWait(ctx) }

// FirstSince returns the offset and the time of the first record below end that is not older than ms, or twice -1.
func (l LeaderHandle) FirstSince(ctx context.Context, ms int64, end record.Offset) (record.Offset, int64, *errcode.Error) {
	if l.log.UsesTransactions() && !l.log.HasRemovals() {
		return cursor.FirstStoredSince(ctx, l.log, ms, end)
	}
	return cursor.FirstSince(ctx, l.log, ms, end)
}

// Youngest works like FirstSince for the largest time in the log. It tries the index's bound first, and bisects the
// earlier times only if no record has that time.
func (l LeaderHandle) Youngest(ctx context.Context, end record.Offset) (off record.Offset, ms int64, err *errcode.Error) {
	off, ms = -1, -1
	most := cursor.TimeBound(ctx, l.log, end)
	for middle := most; err == nil && ms < most; middle = most - (most-ms)/2 {
		at, found, fault := l.FirstSince(ctx, middle, end)
		err = fault
		if at >= 0 {
			off = at
			ms = found
		} else {
			most = middle - 1
		}
	}
	return off, ms, err
}

// epochs returns where the leader epochs with records begin. A store need not keep that list.
func (l LeaderHandle) epochs(ctx context.Context) ([]storage.EpochStart, error) {
	if log, ok := l.log.Log().(commitlog.ReplicaLog); ok {
		if all, err := log.Epochs(ctx); !errors.Is(err, logio.ErrNotReplicated) {
			return all, err
		}
	}
	return nil, nil
}

// EpochOf returns the leader epoch in which an offset was written, or AnyEpoch if that is unknown.
func (l LeaderHandle) EpochOf(ctx context.Context, off record.Offset) record.Epoch {
	epoch := AnyEpoch
	all, _ := l.epochs(ctx)
	for _, e := range all {
		if e.Start <= off && e.Epoch <= l.Epoch {
			epoch = e.Epoch
		}
	}
	return epoch
}

// EndOf returns the end of the records that were written up to a leader epoch, and the epoch of the last of them. With
// it, a client finds out whether records that it has read were replaced. It returns twice -1 for an impossible epoch.
func (l LeaderHandle) EndOf(ctx context.Context, asked record.Epoch) (record.Epoch, record.Offset, *errcode.Error) {
	end := l.log.Log().End() // before the list, which then has the epochs of all these records
	all, err := l.epochs(ctx)
	switch {
	case err != nil:
		return -1, -1, cursor.ReadFailed(l.log, err)
	case l.log.IsRemote() || l.log.Leadership().Since != l.Since:
		return -1, -1, errNotLeader(At{Topic: l.topic.Meta.Name, Partition: l.log.Name.ID})
	}
	epoch, end := endOfEpoch(all, asked, l.Epoch, end)
	return epoch, end, nil
}

// endOfEpoch returns the result of EndOf for a log with these epoch starts.
func endOfEpoch(starts []storage.EpochStart, asked, current record.Epoch, logEnd record.Offset) (record.Epoch, record.Offset) {
	switch {
	case asked < 0 || asked > current:
		return -1, -1
	case asked == current:
		return asked, logEnd
	}
	epoch := asked
	for _, e := range starts {
		if e.Epoch > asked {
			return epoch, e.Start
		}
		epoch = e.Epoch
	}
	return epoch, logEnd
}
