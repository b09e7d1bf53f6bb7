package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/internal/reopen"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

const (
	// reopenParallel is the number of partitions of one store that are opened concurrently. Each of them may hang.
	reopenParallel = 8
	// reopenWait is how long an attempt waits for a descriptor.
	reopenWait = 5 * time.Second
	// turnWait limits how long the result of an attempt waits for other changes of topics.
	turnWait = 10 * time.Second
)

// reopener opens partitions that could not be opened before. It retries after growing pauses, and at once when the
// store's plugin has started. Partitions that have been open are reopened by their engine instead.
//
// An attempt does not block changes of topics, because it may take as long as the disk needs, and no TOPIC CREATE
// should wait for it. Only its result is published as a change of the topic. A partition whose directory is missing or
// quarantined is tried every 30 s, until an operator has restored it.
//
// Two alternatives were rejected. A pass over all topics after each event would block changes for minutes. Not every
// store has directories that can be watched.
type reopener struct {
	broker *Broker
	kick   chan struct{} // one slot; signals an attempt that is due earlier

	mu   sync.Mutex
	over bool                                    // true after close: no try starts
	down map[storage.Partition]*offlinePartition // the offline partitions
	busy map[string]int                          // number of running tries by store
	work sync.WaitGroup
}

// offlinePartition is an offline partition. Guarded by reopener.mu, except for the fields that only a running try uses.
type offlinePartition struct {
	topic    *topicState
	store    string
	schedule reopen.Schedule
	again    bool // the store started while the try was running, so the next try is due at once
	try      *try // nil if no try is running
	lazy     bool // immutable: at the start, records may have been acknowledged before they were synced

	// Used only by the running try.
	epoch    record.Epoch // the newest leader epoch that a try has requested
	advanced bool         // a lazy partition already has its new epoch, which later tries use
}

// try is a running attempt to open a partition.
type try struct {
	cancel context.CancelFunc
	done   chan struct{}
}

func newReopener(b *Broker) *reopener {
	return &reopener{broker: b, kick: make(chan struct{}, 1), down: make(map[storage.Partition]*offlinePartition), busy: make(map[string]int)}
}

// add adds a partition that could not be opened.
func (r *reopener) add(name storage.Partition, p *offlinePartition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.down[name] = p
	r.wake()
}

func (r *reopener) wake() {
	select {
	case r.kick <- struct{}{}:
	default: // a signal is pending already
	}
}

// storeUp schedules an immediate attempt for each offline partition of a store.
func (r *reopener) storeUp(store string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.down {
		if p.store == store {
			p.schedule.Restart(time.Now())
			p.again = true
		}
	}
	r.wake()
}

// run starts tries when they are due, until ctx ends.
func (r *reopener) run(ctx context.Context) error {
	for {
		timer := time.NewTimer(time.Until(r.begin(ctx, time.Now())))
		select {
		case <-r.kick:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil {
			return nil
		}
	}
}

// idlePause is the pause if no partition is offline. A partition that goes offline ends it.
const idlePause = time.Hour

// begin starts the tries that are due and returns the time of the next one.
func (r *reopener) begin(ctx context.Context, now time.Time) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := now.Add(idlePause)
	for part, p := range r.down {
		switch {
		case r.over || p.try != nil || r.busy[p.store] >= reopenParallel: // the end of a running try calls begin again
		case !p.schedule.IsDue(now):
			if due := p.schedule.Due(); due.Before(next) {
				next = due
			}
		default:
			r.startLocked(ctx, part, p)
		}
	}
	return next
}

func (r *reopener) startLocked(ctx context.Context, part storage.Partition, p *offlinePartition) {
	ctx, cancel := context.WithCancel(ctx)
	t := &try{cancel: cancel, done: make(chan struct{})}
	p.try, p.again = t, false
	r.busy[p.store]++
	r.work.Go(func() {
		defer close(t.done)
		defer cancel()
		err := r.attempt(ctx, part, p)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.busy[p.store]--
		p.try = nil
		r.wake()
		if err == nil {
			if r.down[part] == p {
				delete(r.down, part)
			}
			return
		}
		if p.again {
			p.schedule.SetDue(time.Now())
			return
		}
		p.schedule.Fail(time.Now())
	})
}

// attempt opens a partition and adds it to its topic. Each new reason for a failure is logged once.
func (r *reopener) attempt(ctx context.Context, name storage.Partition, p *offlinePartition) error {
	part, set, err := r.open(ctx, name, p)
	if err == nil {
		if err = r.serve(ctx, part, p, set); err != nil {
			r.discard(part)
			return err // the partition itself could be opened, so this error is not logged
		}
		r.broker.log.Info("partition is online again", "partition", name.Address())
		return nil
	}
	if ctx.Err() == nil && !errors.Is(err, pluginpool.ErrStarting) && !errors.Is(err, logio.ErrNoStore) && r.isNewReason(p, err) {
		r.broker.log.Error("partition is offline; will retry", "partition", name.Address(), "err", err)
		r.publishFault(ctx, name, p, err)
	}
	return err
}

func (r *reopener) isNewReason(p *offlinePartition, err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return p.schedule.IsNewReason(err)
}

// open opens the partition. It also returns the settings with which the partition was opened.
func (r *reopener) open(ctx context.Context, name storage.Partition, p *offlinePartition) (*commitlog.Partition, setting.Topic, error) {
	b, t := r.broker, p.topic.newest.Load()
	e, err := b.plugins.RunningEngine(p.store)
	if err != nil {
		return nil, t.Set, err
	}
	a, _ := t.Assignment(int(name.ID))
	if a.IsInDoubt() {
		return nil, t.Set, errInDoubt(name)
	}
	o := opening{epoch: max(p.epoch, t.Meta.Epochs[name.ID], a.Epoch), wait: reopenWait}
	o.replace = b.InCluster() && t.Meta.IsInMemory() // an empty directory may have replaced that of the broker
	if (p.lazy || t.lazy(e.Description())) && !p.advanced {
		if o.epoch, err = b.advanceEpoch(ctx, name); err != nil {
			return nil, t.Set, err
		}
		p.epoch, p.advanced = o.epoch, true
	}
	part, cut, err := b.openAs(ctx, e, t, name, o)
	if err != nil || cut == nil || !cut.Dirty {
		return part, t.Set, err
	}
	// The log may have lost acknowledged records, so it continues under a new leader epoch.
	r.discard(part)
	if o.epoch, err = b.advanceEpoch(ctx, name); err != nil {
		return nil, t.Set, err
	}
	p.epoch = o.epoch
	part, _, err = b.openAs(ctx, e, t, name, o)
	return part, t.Set, err
}

// discard closes a partition that was never served.
func (r *reopener) discard(p *commitlog.Partition) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	p.Close(errShuttingDown)
	if err := p.Log().Close(ctx); err != nil {
		r.broker.log.Warn("partition was not closed", "partition", p.Name.Address(), "err", err)
	}
}

// serve adds an open partition to its topic. The parameter set is the settings with which the partition was opened.
func (r *reopener) serve(ctx context.Context, part *commitlog.Partition, p *offlinePartition, set setting.Topic) error {
	return r.inOrder(ctx, p, func(t *Topic) error {
		if t.Set != set { // the topic was altered in the meantime
			next := Topic{Meta: t.Meta, Set: t.Set, diskBytes: t.diskBytes, partitions: []*commitlog.Partition{part}}
			if err := r.broker.apply(&next); err != nil {
				return err
			}
		}
		r.broker.swapLocked(t, part.Name, part, nil)
		return nil
	})
}

// publishFault stores the reason why a partition is offline in its topic. If other changes take too long, the old
// reason stays.
func (r *reopener) publishFault(ctx context.Context, name storage.Partition, p *offlinePartition, err error) {
	_ = r.inOrder(ctx, p, func(t *Topic) error {
		r.broker.swapLocked(t, name, nil, notServed(name, err))
		return nil
	})
}

// errGone means that the topic was deleted while its partition was opened.
var errGone = errors.New("topic was deleted meanwhile")

// inOrder runs f as a change of topics, with the topic's current version. It fails if the topic is deleted.
func (r *reopener) inOrder(ctx context.Context, p *offlinePartition, f func(t *Topic) error) error {
	ctx, cancel := context.WithTimeout(ctx, turnWait)
	defer cancel()
	var watch sync.WaitGroup
	watch.Go(func() {
		select {
		case <-p.topic.gone:
			cancel()
		case <-ctx.Done():
		}
	})
	defer watch.Wait()
	defer cancel()
	return r.broker.changes.alone(ctx, func(context.Context) error {
		t := p.topic.newest.Load()
		select {
		case <-p.topic.gone:
			return errGone
		default:
		}
		return f(t)
	})
}

// removeTopic removes the partitions of a deleted topic. On return no try for them is running.
func (r *reopener) removeTopic(topicID string) {
	r.mu.Lock()
	var tries []*try
	for part, p := range r.down {
		if part.TopicID == topicID {
			delete(r.down, part)
			if p.try != nil {
				tries = append(tries, p.try)
			}
		}
	}
	r.mu.Unlock()
	end(tries, closeTimeout)
}

// close cancels all tries. No other starts afterwards.
func (r *reopener) close() {
	r.mu.Lock()
	r.over = true
	var tries []*try
	for _, p := range r.down {
		if p.try != nil {
			tries = append(tries, p.try)
		}
	}
	r.mu.Unlock()
	end(tries, 0)
	r.work.Wait()
}

// end waits for running attempts, and cancels them after the given time. Cancelling an attempt may end the store's
// process.
func end(tries []*try, patience time.Duration) {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for i, t := range tries {
		select {
		case <-t.done:
			continue
		case <-timer.C:
		}
		for _, t := range tries[i:] {
			t.cancel()
		}
		for _, t := range tries[i:] {
			<-t.done
		}
		return
	}
}

// swapLocked replaces one partition of a topic, or the reason why it is offline.
func (b *Broker) swapLocked(t *Topic, name storage.Partition, part *commitlog.Partition, fault *errcode.Error) {
	next := *t
	next.altered = make(chan struct{})
	next.partitions, next.faults = slices.Clone(t.partitions), slices.Clone(t.faults)
	next.partitions[name.ID], next.faults[name.ID] = part, fault
	if t.lazyAt(int(name.ID)) != nil {
		next.lazyPartitions = slices.Clone(t.lazyPartitions)
		next.lazyPartitions[name.ID] = nil
	}
	b.mu.Lock()
	b.topics[t.Meta.Name] = &next
	b.changeLog.addLocked("")
	b.mu.Unlock()
	close(t.state.newest.Swap(&next).altered)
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
