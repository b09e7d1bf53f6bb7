package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/broker/tiercatalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
)

// openParallel is the number of partitions of a topic that are opened concurrently.
const openParallel = 32

// opener makes open partitions from the logs of stores and of other brokers.
type opener struct {
	peers    *Peers
	metadata *topicStore
	pool     pluginSource
	common   commitlog.Options // for all partitions
	tiering  *tiercatalog.Tiering
	log      *slog.Logger

	ephemeral bool // nothing in the data directory is synced
}

// acknowledgement returns the word for the synced records of a store. An ephemeral server never says "disk", because even
// the records of a store that syncs depend on metadata that is not synced.
func (op *opener) acknowledgement(e pluginpool.Engine) string {
	word := e.Description().Durability
	if word == "disk" && op.ephemeral {
		return "page"
	}
	return word
}

// openPartitions opens the partitions of t whose index is at least first. It returns the indexes of those whose
// recovery may have lost acknowledged records.
func (op *opener) openPartitions(ctx context.Context, t *Topic, first int) (dirty []int) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	slots := make(chan struct{}, openParallel)
	for i := first; i < len(t.partitions); i++ {
		if t.partitions[i] != nil { // another broker leads it
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			cut, err := op.openPartition(ctx, t, i)
			if err != nil {
				op.markOffline(t, i, err)
			}
			if cut != nil && cut.Dirty {
				mu.Lock()
				defer mu.Unlock()
				dirty = append(dirty, i)
			}
		})
	}
	wg.Wait()
	return dirty
}

// markOffline logs and stores the reason why partition i of t is not open.
func (op *opener) markOffline(t *Topic, i int, err error) {
	op.log.Error("partition is offline", "partition", t.name(i).Address(), "err", err)
	t.faults[i] = notServed(t.name(i), err)
}

func (op *opener) openPartition(ctx context.Context, t *Topic, i int) (*storage.Cut, error) {
	engine, err := op.pool.Engine(ctx, t.Meta.Store())
	if err != nil {
		return nil, err
	}
	part, cut, err := op.openAs(ctx, engine, t, t.name(i), opening{
		create: t.Meta.State == catalog.Creating || i >= int(t.Meta.Partitions), adopt: t.Meta.Adopt, epoch: t.Meta.Epochs[i],
	})
	if err != nil {
		return nil, err
	}
	t.partitions[i] = part
	return cut, nil
}

// opening has the options for opening a partition that are not settings of its topic.
type opening struct {
	served        *commitlog.Partition // gets the log; nil: a new one does
	create, adopt bool
	replace       bool // a missing log begins empty
	epoch         record.Epoch
	wait          time.Duration // wait for a plugin and a descriptor; 0: until the context ends
}

// openAs opens a partition of t. If recovery has cut the log, it also returns a description of the removed records.
func (op *opener) openAs(ctx context.Context, engine pluginpool.Engine, t *Topic,
	name storage.Partition, o opening) (*commitlog.Partition, *storage.Cut, error) {
	var reopened reopened
	l, cut, err := engine.OpenLog(ctx, name, logdir.OpenOptions{
		Create: o.create || o.replace, Replace: o.replace, Adopt: o.adopt, Epoch: o.epoch, Settings: logSettings(t),
		Advance:  func(ctx context.Context) (record.Epoch, error) { return op.metadata.advanceEpoch(ctx, name) },
		Reopened: reopened.notify, Changed: reopened.changed, CheckTrim: reopened.checkTrim, KeepAll: op.peers.RetentionPaused, Wait: o.wait,
	})
	if err != nil {
		return nil, nil, err
	}
	op.logCut(name, cut)
	if err := op.tiering.ContinueLost(ctx, t.served(), int(name.ID), l); err != nil {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout) // the lease must be returned
		defer cancel()
		return nil, nil, errors.Join(err, l.Close(closing))
	}
	p := o.served
	if p != nil {
		p.SetDurability(op.acknowledgement(engine))
		p.TakeOver(l)
	} else {
		p = commitlog.Open(name, l, op.optionsFor(t, engine.Description().Durability))
		p.SetDurability(op.acknowledgement(engine))
	}
	if missing := p.MissingFiles(); missing != nil {
		op.log.Error("records are missing", "partition", name.Address(), "err", missing)
	}
	reopened.log = l
	reopened.part.Store(p)
	reopened.notify() // the log may have been reopened before part was stored
	return p, cut, nil
}

// logCut logs what recovery has removed, if anything.
func (op *opener) logCut(name storage.Partition, cut *storage.Cut) {
	if cut == nil {
		return
	}
	level := op.log.Warn
	if cut.Dirty {
		level = op.log.Error
	}
	level("recovery truncated the end of a partition", "partition", name.Address(), "offset", int64(cut.Offset), "bytes", cut.Bytes,
		"reason", cut.Reason, "saved", cut.SavedAs, "acknowledged records may be missing", cut.Dirty)
}

// reopened passes the events of a log to its partition, which is made after it.
type reopened struct {
	log  commitlog.Log // set before part
	part atomic.Pointer[commitlog.Partition]
}

func (r *reopened) notify() {
	if p := r.part.Load(); p != nil {
		p.Reopened()
	}
}

func (r *reopened) changed() {
	if p := r.part.Load(); p != nil {
		p.LogChanged()
	}
}

func (r *reopened) checkTrim(ctx context.Context, to record.Offset) error {
	p := r.part.Load()
	if p == nil {
		return nil
	}
	if err := p.Transactions().CheckDecided(to); err != nil && !p.IsReplicated() { // a single log applies retention.bytes by itself
		return err
	}
	return p.Deduplicator().BeforeTrim(ctx, r.log, to)
}

// discard closes partitions that were never served, and ignores nil. Their directories remain for the next attempt.
func (op *opener) discard(partitions ...*commitlog.Partition) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	for _, p := range partitions {
		if p == nil {
			continue
		}
		p.Close(errShuttingDown)
		if err := p.Log().Close(ctx); err != nil {
			op.log.Warn("partition was not closed", "partition", p.Name.Address(), "err", err)
		}
	}
}

// notServed is the error for requests to a partition that could not be opened.
func notServed(name storage.Partition, err error) *errcode.Error {
	code := errcode.StorageUnavailable
	if errors.Is(err, storage.ErrFull) {
		code = errcode.StorageFull
	}
	fix := "see the server's log"
	if errors.Is(err, storage.ErrQuarantined) {
		fix = "on the server's machine, do what the message says"
	} else if errors.Is(err, storage.ErrDataMissing) {
		fix = "put its files back; if they are lost, see docs/guides/troubleshoot.md"
	}
	return errcode.Wrap(code, err, fmt.Sprintf("partition %s/%d is offline: %v", name.Topic, name.ID, err), fix)
}

// relocated returns the partitions of t whose requests still go to their former broker. A partition in memory gets
// another broker when its own is removed. Otherwise an only replica stays where it is.
func (t *Topic) relocated() (all []*commitlog.Partition) {
	if !t.Meta.IsInMemory() {
		return nil
	}
	for p := range t.open() {
		remote, isRemote := p.Log().(interface{ Leader() int32 })
		if leader, _ := t.Leader(int(p.Name.ID)); isRemote && remote.Leader() != leader {
			all = append(all, p)
		}
	}
	return all
}

// relocateLocked sends the requests for these partitions to their new broker, or opens them here.
func (op *opener) relocateLocked(ctx context.Context, t *Topic) {
	for _, p := range t.relocated() {
		a, _ := t.Assignment(int(p.Name.ID))
		if a.Leader != op.peers.id() {
			p.SetLeader(commitlog.Leader{Broker: a.Leader, Epoch: a.Epoch})
			continue
		}
		engine, err := op.pool.Engine(ctx, t.Meta.Store())
		if err == nil {
			_, _, err = op.openAs(ctx, engine, t, p.Name, opening{replace: true, epoch: a.Epoch, wait: reopenWait, served: p})
		}
		if err != nil {
			op.log.Error("partition of a removed broker is offline; will retry", "partition", p.Address(), "err", err)
		}
	}
}

func (op *opener) optionsFor(t *Topic, durable string) commitlog.Options {
	o := op.common
	o.Set = partitionSettings(t)
	o.Durable = durable
	return o
}

// openRemote opens the partitions of t from first on that other brokers can lead. The replication opens the logs
// that this broker has of them.
func (op *opener) openRemote(t *Topic, first int) {
	durable := "disk" // until this broker opens a log, whose store has the word
	if t.Meta.IsInMemory() {
		durable = "memory"
	}
	for i := first; i < len(t.partitions); i++ {
		if !op.peers.isSole(&t.Meta, i) {
			name := t.name(i)
			t.partitions[i] = commitlog.OpenRemote(name, op.peers.cluster.Log(name, t.Meta.Parts[i].Leader), op.optionsFor(t, durable))
		}
	}
}

// advanceEpochs handles partitions that may have lost records. It opens them again under a new leader epoch, so that
// new records can be distinguished from lost ones with the same offsets. If that fails, the partition is offline.
func (op *opener) advanceEpochs(ctx context.Context, store metadata.Store, t *Topic, dirty []int) error {
	t.Meta.Epochs = append([]record.Epoch(nil), t.Meta.Epochs...)
	for _, i := range dirty {
		t.Meta.Epochs[i]++
		p := t.partitions[i]
		t.partitions[i] = nil
		p.Close(errShuttingDown)
		if err := p.Log().Close(ctx); err != nil {
			op.markOffline(t, i, fmt.Errorf("close %s to open it under a new epoch: %w", p.Name, err))
		}
	}
	var err error
	if op.peers.inCluster() {
		t.Meta.Epochs, err = op.metadata.advanceParts(ctx, t.Meta.ID, dirty)
	} else {
		err = catalog.Update(ctx, store, &t.Meta)
	}
	if err != nil {
		return fmt.Errorf("write new epochs of %s: %w", t.Meta.Name, err)
	}
	for _, i := range dirty {
		if t.faults[i] != nil {
			continue
		}
		if _, err := op.openPartition(ctx, t, i); err != nil {
			op.markOffline(t, i, err)
		}
	}
	return nil
}

// replicate passes a version of a topic to the replication, before it is served.
func (op *opener) replicate(t *Topic) error {
	if t.state.replicas == nil {
		return nil
	}
	served := func(id int) *commitlog.Partition {
		if newest := t.Current(); id < len(newest.partitions) {
			return newest.at(id)
		}
		return t.at(id)
	}
	return t.state.replicas.SetTopic(&replication.Topic{
		ID: t.Meta.ID, MinInSync: t.Set.InSyncMin(), Log: logSettings(t),
		Sticky: isInternal(t.Meta.Name) && t.Meta.Partitions == 1, Assignments: t.Meta.Parts[:len(t.partitions)],
		IsUnfit: func() bool {
			lacksTier := t.Current().Set.Tier.IsOn && !op.tiering.IsConfigured()
			return lacksTier || t.Meta.Name == GroupsTopic && !op.peers.ReachesAll()
		},
		Partition: served,
		OpenLog: func(ctx context.Context, name storage.Partition, o logdir.OpenOptions) (commitlog.Log, *storage.Cut, error) {
			e, err := op.pool.Engine(ctx, t.Meta.Store())
			if err != nil {
				return nil, nil, err
			}
			if p := served(int(name.ID)); p != nil {
				p.SetDurability(op.acknowledgement(e))
			}
			o.KeepAll = op.peers.RetentionPaused
			l, cut, err := e.OpenLog(ctx, name, o)
			op.logCut(name, cut)
			return l, cut, err
		},
		DeleteLog: func(ctx context.Context, name storage.Partition) error {
			e, err := op.pool.Engine(ctx, t.Meta.Store())
			if err != nil {
				return err
			}
			return errors.Join(e.Delete(ctx, name), op.common.Snapshots.RemovePartition(name))
		},
	})
}

// endOfClosedLog returns the end of a log that is not served. A missing log ends at 0, and is created if create is true.
// A tiered one ends at least where its uploaded records do.
func (op *opener) endOfClosedLog(ctx context.Context, t *Topic, id int, epoch record.Epoch, create bool) (record.Offset, error) {
	engine, err := op.pool.Engine(ctx, t.Meta.Store())
	if err != nil {
		return 0, err
	}
	l, cut, err := engine.OpenLog(ctx, t.name(id), logdir.OpenOptions{Create: create, Epoch: epoch, Settings: logSettings(t)})
	if errors.Is(err, storage.ErrDataMissing) && !create {
		return op.tiering.UploadedEnd(ctx, t.served(), id)
	} else if err != nil {
		return 0, err
	}
	op.logCut(t.name(id), cut)
	var uploaded record.Offset
	if create {
		err = op.tiering.MatchBucket(ctx, t.served(), id, l)
	} else {
		uploaded, err = op.tiering.UploadedEnd(ctx, t.served(), id)
	}
	return max(l.End(), uploaded), errors.Join(err, l.Close(ctx))
}
