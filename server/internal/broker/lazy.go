package broker

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// lazyPartition is a partition that is opened after the start: in the background, or as soon as a request needs it. So
// a start takes no longer with many partitions or with one that needs recovery. All versions of a topic share it.
type lazyPartition struct {
	opener *opener
	queue  *openQueue
	topic  *topicState
	id     int
	lazy   bool // records may have been acknowledged before they were synced

	state lazyState // guarded by opener.mu

	done  chan struct{}        // closed when the first attempt has ended
	part  *commitlog.Partition // immutable once done is closed, like fault; one of them is set
	fault *errcode.Error
}

type lazyState int

const (
	lazyQueued lazyState = iota
	lazyWanted           // queued before all others
	lazyOpening
	lazyEnded
)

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
	l.opener.want(l)
	wait := &l.topic.wait
	wait.once.Do(func() {
		wait.until = time.Now().Add(l.opener.broker.opt.PublishTimeout)
		for _, other := range l.topic.newest.Load().lazyPartitions {
			if other != nil {
				l.opener.want(other)
			}
		}
	})
	patience := time.NewTimer(time.Until(wait.until))
	defer patience.Stop()
	select {
	case <-l.done:
		return l.part, l.fault
	case <-l.opener.broker.changes.over:
		return nil, errShuttingDown
	case <-patience.C:
	case <-ctx.Done():
	}
	name := l.topic.newest.Load().name(l.id)
	return nil, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("partition %s/%d is still being opened", name.Topic, name.ID),
		"retry; the recovery of a large partition can take minutes")
}

// opener opens lazy partitions. Each store has its own queue, so that a store that hangs does not delay the others.
//
// Opening partitions only on request was rejected, because retention must reach quiet partitions too.
type opener struct {
	broker *Broker
	mu     sync.Mutex
	over   bool // no attempt starts any more
	queues map[string]*openQueue
	tries  map[*lazyPartition]*try // running attempts
	work   sync.WaitGroup
}

// openQueue holds the partitions of one store that wait to be opened. Guarded by opener.mu.
type openQueue struct {
	wanted, rest []*lazyPartition
	workers      int
}

func newOpener(b *Broker) *opener {
	return &opener{broker: b, queues: make(map[string]*openQueue), tries: make(map[*lazyPartition]*try)}
}

// admit queues the partitions of t and sets t.lazyPartitions. It must be called before t is served.
func (o *opener) admit(t *Topic) {
	o.mu.Lock()
	defer o.mu.Unlock()
	q := o.queues[t.Meta.Store()]
	if q == nil {
		q = &openQueue{}
		o.queues[t.Meta.Store()] = q
	}
	t.lazyPartitions = make([]*lazyPartition, len(t.partitions))
	for i := range t.lazyPartitions {
		if t.partitions[i] != nil { // another broker leads it
			continue
		}
		t.lazyPartitions[i] = &lazyPartition{opener: o, queue: q, topic: t.state, id: i, lazy: t.Set.Sync != setting.SyncBatch, done: make(chan struct{})}
		q.rest = append(q.rest, t.lazyPartitions[i])
	}
	for ; !o.over && q.workers < min(openParallel, len(q.rest)); q.workers++ {
		o.work.Go(func() { o.run(q) })
	}
}

// want moves a partition to the front of its queue.
func (o *opener) want(l *lazyPartition) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if l.state == lazyQueued {
		l.state = lazyWanted
		l.queue.wanted = append(l.queue.wanted, l)
	}
}

// run opens partitions until the queue is empty.
func (o *opener) run(q *openQueue) {
	for {
		l, ctx := o.begin(q)
		if l == nil {
			return
		}
		o.open(ctx, l)
		o.mu.Lock()
		o.tries[l].cancel()
		delete(o.tries, l)
		o.mu.Unlock()
	}
}

// begin returns the next partition of the queue. If the queue is empty it returns nil, and the worker ends.
func (o *opener) begin(q *openQueue) (*lazyPartition, context.Context) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, from := range []*[]*lazyPartition{&q.wanted, &q.rest} {
		for len(*from) > 0 && !o.over {
			l := (*from)[0]
			(*from)[0], *from = nil, (*from)[1:]
			if l.state == lazyOpening || l.state == lazyEnded {
				continue // the partition was in both lists, or its topic was deleted
			}
			ctx, cancel := context.WithCancel(context.Background())
			l.state, o.tries[l] = lazyOpening, &try{cancel: cancel, done: l.done}
			return l, ctx
		}
	}
	q.workers--
	return nil, nil
}

// open makes the first attempt to open a partition. If it fails, the reopener takes over.
func (o *opener) open(ctx context.Context, l *lazyPartition) {
	b, t := o.broker, l.topic.newest.Load()
	name := t.name(l.id)
	p := &offlinePartition{topic: l.topic, store: t.Meta.Store(), lazy: l.lazy}
	p.schedule.Fail(time.Now())
	part, set, err := o.attempt(ctx, t, name, p)
	if err != nil {
		l.fault = notServed(name, err)
		p.schedule.IsNewReason(l.fault.Err) // this reason is logged below
		if ctx.Err() == nil {               // otherwise the topic was deleted, or the broker is closing
			b.log.Error("partition is offline", "partition", name.Address(), "err", err)
			b.reopener.add(name, p)
		}
		close(l.done)
		return
	}
	l.part = part
	close(l.done)
	o.catchUp(l, part, set)
}

// attempt opens the partition. It also returns the settings with which the partition was opened.
func (o *opener) attempt(ctx context.Context, t *Topic, name storage.Partition, p *offlinePartition) (*commitlog.Partition, setting.Topic, error) {
	e, err := o.broker.plugins.Engine(ctx, p.store)
	if err != nil {
		return nil, t.Set, err
	}
	if a, _ := t.Assignment(int(name.ID)); a.IsInDoubt() {
		return nil, t.Set, errInDoubt(name)
	}
	if p.lazy || t.lazy(e.Description()) {
		if p.epoch, err = t.state.first.get(ctx, o.broker, t, int(name.ID)); err != nil {
			return nil, t.Set, err
		}
		p.advanced = true
	}
	return o.broker.reopener.open(ctx, name, p)
}

// catchUp applies settings that were changed while the partition was being opened. Later changes reach it like any
// other partition.
func (o *opener) catchUp(l *lazyPartition, part *commitlog.Partition, set setting.Topic) {
	for {
		t := l.topic.newest.Load()
		if t.Set == set {
			return
		}
		set = t.Set
		if err := o.broker.apply(&Topic{Meta: t.Meta, Set: set, diskBytes: t.diskBytes, partitions: []*commitlog.Partition{part}}); err != nil {
			o.broker.log.Error("new settings could not be applied to a partition", "partition", part.Name.Address(), "err", err)
		}
	}
}

// close ends all attempts. No other attempt starts afterwards.
func (o *opener) close() {
	o.mu.Lock()
	o.over = true
	var all []*lazyPartition
	for _, q := range o.queues {
		all = append(append(all, q.wanted...), q.rest...)
	}
	for l := range o.tries {
		all = append(all, l)
	}
	o.mu.Unlock()
	o.stop(all, errShuttingDown)
	o.work.Wait()
}

// stop prevents partitions from being opened. It waits briefly for running attempts and then cancels them. On return
// all have ended.
func (o *opener) stop(some []*lazyPartition, reason *errcode.Error) {
	o.mu.Lock()
	var running []*try
	for _, l := range some {
		if l == nil {
			continue
		}
		if t := o.tries[l]; t != nil {
			running = append(running, t)
		} else if l.state != lazyOpening && l.state != lazyEnded {
			l.state, l.fault = lazyEnded, reason
			close(l.done)
		}
	}
	o.mu.Unlock()
	end(running, closeTimeout) // cancelling an attempt kills the store's process
}

// firstEpochs are new leader epochs for a topic that acknowledges records before they are on disk. After a start, some
// of these records may be lost. The new epoch distinguishes new records from lost ones with the same offsets. One
// transaction sets the epochs of all partitions.
type firstEpochs struct {
	turn  chan struct{} // one slot, for the caller that reads or changes epochs
	epoch []record.Epoch
}

func (f *firstEpochs) get(ctx context.Context, b *Broker, t *Topic, id int) (record.Epoch, error) {
	select {
	case f.turn <- struct{}{}:
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
	defer func() { <-f.turn }()
	if f.epoch == nil && b.opt.Cluster != nil {
		var own []int
		for i := range t.partitions {
			if b.isSole(&t.Meta, i) {
				own = append(own, i)
			}
		}
		epochs, err := b.advanceParts(ctx, t.Meta.ID, own)
		if err != nil {
			return 0, err
		}
		f.epoch = epochs
	}
	if f.epoch == nil {
		meta, err := b.advance(ctx, t.name(id), nextEpochs)
		if err != nil {
			return 0, err
		}
		f.epoch = meta.Epochs
	}
	return f.epoch[id], nil
}
