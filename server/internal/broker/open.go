package broker

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// openParallel is the number of partitions of a topic that are opened concurrently.
const openParallel = 32

// openPartitions opens the partitions of t whose index is at least first. It returns the indexes of those whose
// recovery may have lost acknowledged records.
func (b *Broker) openPartitions(ctx context.Context, t *Topic, first int) (dirty []int) {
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
			cut, err := b.openPartition(ctx, t, i)
			if err != nil {
				b.markOffline(t, i, err)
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
func (b *Broker) markOffline(t *Topic, i int, err error) {
	b.log.Error("partition is offline", "partition", t.name(i).Address(), "err", err)
	t.faults[i] = notServed(t.name(i), err)
}

func (b *Broker) openPartition(ctx context.Context, t *Topic, i int) (*storage.Cut, error) {
	keep, err := b.plugins.Engine(ctx, t.Meta.Store())
	if err != nil {
		return nil, err
	}
	part, cut, err := b.openAs(ctx, keep, t, t.name(i), opening{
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
func (b *Broker) openAs(ctx context.Context, keep pluginpool.Engine, t *Topic, name storage.Partition, o opening) (*commitlog.Partition, *storage.Cut, error) {
	var reopened reopened
	l, cut, err := keep.OpenLog(ctx, name, logdir.OpenOptions{
		Create: o.create || o.replace, Replace: o.replace, Adopt: o.adopt, Epoch: o.epoch, Settings: logSettings(t),
		Advance:  func(ctx context.Context) (record.Epoch, error) { return b.advanceEpoch(ctx, name) },
		Reopened: reopened.tell, CheckTrim: reopened.checkTrim, BeforeTrim: reopened.beforeTrim, KeepAll: b.RetentionPaused, Wait: o.wait,
	})
	if err != nil {
		return nil, nil, err
	}
	b.logCut(name, cut)
	p := o.served
	if p != nil {
		p.TakeOver(l)
	} else {
		p = commitlog.Open(name, l, commitlog.Options{
			PublishTimeout: b.opt.PublishTimeout, Durable: keep.Description().Durability, Set: partitionSettings(t), Logger: b.log,
			Observe: b.opt.ObserveWrite, Snapshots: b.opt.Snapshots, Progress: b.opt.Progress,
			Removals: b.opt.Removals, KeepLimits: b.RetentionPaused, Budget: b.opt.Budget,
		})
	}
	if missing := p.MissingFiles(); missing != nil {
		b.log.Error("records are missing", "partition", name.Address(), "err", missing)
	}
	reopened.log = l
	reopened.part.Store(p)
	reopened.tell() // the log may have been reopened before part was stored
	return p, cut, nil
}

// logCut logs what recovery has removed, if anything.
func (b *Broker) logCut(name storage.Partition, cut *storage.Cut) {
	if cut == nil {
		return
	}
	level := b.log.Warn
	if cut.Dirty {
		level = b.log.Error
	}
	level("recovery cut the end of a partition", "partition", name.Address(), "offset", int64(cut.Offset), "bytes", cut.Bytes,
		"reason", cut.Reason, "saved", cut.SavedAs, "acknowledged records may be missing", cut.Dirty)
}

// reopened passes the events of a log to its partition, which is made after it.
type reopened struct {
	log  commitlog.Log // set before part
	part atomic.Pointer[commitlog.Partition]
}

func (r *reopened) tell() {
	if p := r.part.Load(); p != nil {
		p.Reopened()
	}
}

func (r *reopened) checkTrim(ctx context.Context, to record.Offset) error {
	if p := r.part.Load(); p != nil {
		return p.KeepPositions(ctx, r.log, to)
	}
	return nil
}

func (r *reopened) beforeTrim(ctx context.Context, to record.Offset) {
	if p := r.part.Load(); p != nil {
		p.KeepIDs(ctx, r.log, to)
	}
}

// discard closes partitions that were never served, and ignores nil. Their directories remain for the next attempt.
func (b *Broker) discard(partitions ...*commitlog.Partition) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	for _, p := range partitions {
		if p == nil {
			continue
		}
		p.Close(errShuttingDown)
		if err := p.Log().Close(ctx); err != nil {
			b.log.Warn("partition was not closed", "partition", p.Name.Address(), "err", err)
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
		fix = "put its files back; for the ways without them, see docs/troubleshoot.md"
	}
	return errcode.Wrap(code, err, fmt.Sprintf("partition %s/%d is offline: %v", name.Topic, name.ID, err), fix)
}
