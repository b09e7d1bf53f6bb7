package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// lazyPartition is a partition that is opened after the start: in the background, or as soon as a request needs it. So
// a start takes no longer with many partitions or with one that needs recovery. All versions of a topic share it.
type lazyPartition struct {
	queue    *openQueue
	topic    *topicState
	name     storage.Partition
	unsynced bool // at the start, records may have been acknowledged before they were synced

	done  chan struct{}        // closed when the first attempt has ended
	part  *commitlog.Partition // immutable once done is closed, like fault; one of them is set
	fault *errcode.Error

	// Used only by the running attempt.
	epoch        record.Epoch // the newest leader epoch that an attempt has requested
	advanced     bool         // it has the new epoch that unsynced records require
	mayBeShorter bool         // the log may have lost records, and that truncation is not stored yet
	reason       string       // of the last failure that was logged
}

func newLazyPartition(q *openQueue, t *Topic, id int) *lazyPartition {
	return &lazyPartition{queue: q, topic: t.state, name: t.name(id), unsynced: t.Set.Sync != setting.SyncBatch, done: make(chan struct{})}
}

// resolve sets the result of the first attempt. The result of a retry is a new version of the topic instead.
func (l *lazyPartition) resolve(part *commitlog.Partition, fault *errcode.Error) {
	l.part = part
	l.fault = fault
	close(l.done)
}

// now returns the partition, or the reason why it could not be opened, or neither if it is not open yet.
func (l *lazyPartition) now() (*commitlog.Partition, *errcode.Error) {
	select {
	case <-l.done:
		return l.part, l.fault
	default:
		return nil, nil
	}
}

// get returns the partition. If it is not open yet, get moves it to the front of the queue and waits for it. All
// waiting requests for a topic share one time limit, the publish timeout. It starts with the first of them. After the
// time limit, get returns an error at once until the partition is open.
func (l *lazyPartition) get(ctx context.Context) (*commitlog.Partition, *errcode.Error) {
	if p, fault := l.now(); p != nil || fault != nil {
		return p, fault
	}
	l.queue.prioritize(l)
	wait := &l.topic.wait
	wait.once.Do(func() {
		wait.until = time.Now().Add(l.topic.timeout)
		l.queue.prioritize(l.topic.newest.Load().lazyPartitions...)
	})
	patience := time.NewTimer(time.Until(wait.until))
	defer patience.Stop()
	select {
	case <-l.done:
		return l.part, l.fault
	case <-l.queue.stopping:
		return nil, errShuttingDown
	case <-patience.C:
	case <-ctx.Done():
	}
	return nil, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("partition %s/%d is still being opened", l.name.Topic, l.name.ID),
		"retry; the recovery of a large partition can take minutes")
}

const (
	// reopenWait is how long an attempt waits for a descriptor.
	reopenWait = 5 * time.Second
	// turnWait limits how long the result of a retry waits for other changes of topics.
	turnWait = 10 * time.Second
)

// lazyOpener makes the attempts that openQueue schedules, and publishes their results.
type lazyOpener struct {
	topics   *Table
	peers    *Peers
	metadata *topicStore
	opener   *opener
	changes  *changes
	pool     pluginSource
	log      *slog.Logger
}

// attempt makes one attempt for openQueue. It does not block changes of topics, because it may take as long as the disk
// needs.
func (lz *lazyOpener) attempt(ctx context.Context, p *lazyPartition) error {
	if p.fault != nil {
		return lz.retry(ctx, p)
	}
	var part *commitlog.Partition
	var set applied
	err := lz.prepareFirst(ctx, p)
	if err == nil {
		part, set, err = lz.open(ctx, p)
	}
	if err != nil {
		p.reason = err.Error()
		if ctx.Err() == nil { // otherwise the topic was deleted, or the broker is closing
			lz.log.Error("partition is offline", "partition", p.name.Address(), "err", err)
		}
		p.resolve(nil, notServed(p.name, err))
		return err
	}
	p.resolve(part, nil)
	// The topic may have been altered meanwhile. Later changes reach the partition like any other.
	for t := p.topic.newest.Load(); t.applied() != set; t = t.Current() {
		set = t.applied()
		if err := settingsError(t.applyTo(part)); err != nil {
			lz.log.Error("new settings could not be applied to a partition", "partition", p.name.Address(), "err", err)
		}
	}
	return nil
}

// prepareFirst waits for the store, and gives the partition its share of the topic's new epochs if it needs one.
func (lz *lazyOpener) prepareFirst(ctx context.Context, p *lazyPartition) error {
	t := p.topic.newest.Load()
	hasCrashed := t.state.replicas != nil && !t.state.replicas.StoppedInOrder() // a single server needs only the new epoch
	p.mayBeShorter = hasCrashed && p.unsynced && !t.Meta.IsInMemory()
	e, err := lz.pool.Engine(ctx, t.Meta.Store())
	if err != nil {
		return err
	}
	if a, _ := t.Assignment(int(p.name.ID)); a.IsInDoubt() {
		return errInDoubt(p.name)
	}
	if p.unsynced || t.mayLoseRecords(e.Description()) {
		p.epoch, err = lz.metadata.firstEpoch(ctx, t, int(p.name.ID))
		p.advanced = err == nil
	}
	return err
}

// retry opens an offline partition and adds it to its topic. It reports each new reason for a failure once.
func (lz *lazyOpener) retry(ctx context.Context, p *lazyPartition) error {
	part, set, err := lz.open(ctx, p)
	if err != nil {
		isTransient := ctx.Err() != nil || errors.Is(err, pluginpool.ErrStarting) || errors.Is(err, logio.ErrNoStore)
		if isTransient || err.Error() == p.reason {
			return err
		}
		p.reason = err.Error()
		lz.log.Error("partition is offline; will retry", "partition", p.name.Address(), "err", err)
		_ = lz.changeTopicOf(ctx, p, func(t *Topic) error { // if other changes take too long, the old reason stays
			lz.topics.replacePartition(t, p.name, nil, notServed(p.name, err))
			return nil
		})
		return err
	}
	err = lz.changeTopicOf(ctx, p, func(t *Topic) error {
		if t.applied() != set { // the topic was altered meanwhile
			if err := t.applyTo(part); err != nil {
				return err
			}
		}
		lz.topics.replacePartition(t, p.name, part, nil)
		return nil
	})
	if err != nil { // the partition itself could be opened, so this error is not logged
		lz.opener.discard(part)
		return err
	}
	lz.log.Info("partition is online again", "partition", p.name.Address())
	return nil
}

// applied has the parts of a topic whose changes an open partition must get.
type applied struct {
	set     setting.Topic
	history catalog.History
}

func (t *Topic) applied() applied { return applied{t.Set, t.Meta.History} }

// open returns the open partition, and the settings with which it was opened.
func (lz *lazyOpener) open(ctx context.Context, p *lazyPartition) (*commitlog.Partition, applied, error) {
	t := p.topic.newest.Load()
	e, err := lz.pool.RunningEngine(t.Meta.Store())
	if err != nil {
		return nil, t.applied(), err
	}
	a, _ := t.Assignment(int(p.name.ID))
	if a.IsInDoubt() {
		return nil, t.applied(), errInDoubt(p.name)
	}
	o := opening{epoch: max(p.epoch, t.Meta.Epochs[p.name.ID], a.Epoch), wait: reopenWait}
	o.replace = lz.peers.inCluster() && t.Meta.IsInMemory() // an empty directory may have replaced that of the broker
	if (p.unsynced || t.mayLoseRecords(e.Description())) && !p.advanced {
		o.epoch, err = lz.metadata.advanceEpoch(ctx, p.name)
		if err != nil {
			return nil, t.applied(), err
		}
		p.epoch = o.epoch
		p.advanced = true
	}
	part, cut, err := lz.opener.openAs(ctx, e, t, p.name, o)
	if errors.Is(err, storage.ErrDataMissing) && t.IsAttached() {
		o.epoch, err = lz.storeLoss(ctx, t, p.name) // first, because the new log hides the loss
		if err != nil {
			return nil, t.applied(), err
		}
		p.epoch = o.epoch
		o.replace = true
		part, cut, err = lz.opener.openAs(ctx, e, t, p.name, o)
	}
	if errors.Is(err, storage.ErrQuarantined) || cut != nil && cut.Dirty { // a repair can drop the last records
		p.mayBeShorter = true
	}
	if err != nil || !p.mayBeShorter {
		return part, t.applied(), err
	}
	// The log may have lost acknowledged records, so it continues under a new leader epoch.
	end := part.LocalLog().End()
	lz.opener.discard(part)
	o.epoch, err = lz.metadata.storeTruncation(ctx, t, p.name, end)
	if err != nil {
		return nil, t.applied(), err
	}
	p.mayBeShorter = false
	p.epoch = o.epoch
	part, _, err = lz.opener.openAs(ctx, e, t, p.name, o)
	return part, t.applied(), err
}

var errGone = errors.New("topic was deleted meanwhile")

// changeTopicOf runs f as a change of topics, with the newest version of p's topic. It fails if the topic is deleted.
func (lz *lazyOpener) changeTopicOf(ctx context.Context, p *lazyPartition, f func(t *Topic) error) error {
	var watch sync.WaitGroup
	defer watch.Wait()
	ctx, cancel := context.WithTimeout(ctx, turnWait)
	defer cancel()
	watch.Go(func() {
		select {
		case <-p.topic.gone: // the deletion is a change that waits for this attempt
			cancel()
		case <-ctx.Done():
		}
	})
	return lz.changes.alone(ctx, func(context.Context) error {
		select {
		case <-p.topic.gone:
			return errGone
		default:
			return f(p.topic.newest.Load())
		}
	})
}

// storeLoss returns a new leader epoch for an only replica that has lost its log.
func (lz *lazyOpener) storeLoss(ctx context.Context, t *Topic, name storage.Partition) (record.Epoch, error) {
	end, err := lz.opener.tiering.EndOfLost(ctx, t.served(), int(name.ID))
	if err != nil {
		return 0, err
	}
	return lz.metadata.storeTruncation(ctx, t, name, end)
}
