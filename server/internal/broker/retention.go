package broker

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

const (
	// retentionTick is how often the broker checks for segments that must end and for records that retention deletes.
	retentionTick = time.Second
	expireTimeout = 10 * time.Second
	// A store is asked again after 1/expirePart of the retention time, but at least every expirePauseMax. If the log
	// has changed, it is asked earlier.
	expirePart     = 64
	expirePauseMax = time.Minute
)

// runRetention ends aged segments and applies retention until ctx ends. Each store is handled separately, so that a
// slow store delays only its own topics.
func (b *Broker) runRetention(ctx context.Context) error {
	var rounds sync.WaitGroup
	defer rounds.Wait()
	workers := make(map[string]*retentionWorker)
	tick := time.NewTicker(retentionTick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		topics := make(map[string][]*Topic)
		for _, t := range b.allTopics() {
			for p := range t.open() {
				if p.NeedsTick() {
					p.Tick()
				}
			}
			if len(t.relocated()) > 0 {
				b.requestReconcile()
			}
			topics[t.Meta.Store()] = append(topics[t.Meta.Store()], t)
		}
		for store, all := range topics {
			w := workers[store]
			if w == nil {
				w = &retentionWorker{broker: b, store: store}
				workers[store] = w
			}
			if w.busy.CompareAndSwap(false, true) {
				rounds.Go(func() {
					defer w.busy.Store(false)
					w.expireAll(ctx, all)
				})
			}
		}
	}
}

// retentionWorker applies retention to the topics of one store.
type retentionWorker struct {
	broker *Broker
	store  string
	busy   atomic.Bool
	checks map[*commitlog.Partition]retentionCheck // results of the previous round; used by the running round only
}

// retentionCheck is the state of a partition at the last call of Expire.
type retentionCheck struct {
	rule     logdir.Retention
	bytes    int64
	segments int
	next     time.Time
}

// expireAll asks the store about all partitions for which its answer may have changed.
func (w *retentionWorker) expireAll(ctx context.Context, topics []*Topic) {
	checks := make(map[*commitlog.Partition]retentionCheck, len(w.checks))
	for _, t := range topics {
		rule := logdir.Retention{Time: t.Set.StoreAge(), Bytes: retentionBytes(t)}
		for p := range t.open() {
			if rule.Time == 0 && rule.Bytes < 0 || p.IsRemote() {
				continue
			}
			if ctx.Err() != nil || !w.broker.storeRuns(w.store) {
				return // the next round starts over
			}
			s := p.Log().Stats()
			now, last := retentionCheck{rule, s.Bytes, s.Segments, time.Time{}}, w.checks[p]
			// The store learns with a delay of a second how much was written. So it is asked until the partition is
			// small enough.
			tooLarge := rule.Bytes >= 0 && s.Bytes > rule.Bytes && (s.Bytes != last.bytes || s.Bytes > rule.BytesMax())
			switch {
			case s.Down != nil || s.Bytes == 0:
				continue
			case last.rule == rule && last.segments == s.Segments && !tooLarge && time.Now().Before(last.next):
				checks[p] = last
				continue
			}
			if w.broker.expire(ctx, t, p) {
				now.next = time.Now().Add(min(max(rule.Time/expirePart, retentionTick), expirePauseMax))
			}
			checks[p] = now
		}
	}
	w.checks = checks
}

// retentionBytes returns the size to which a store limits the partitions of a topic. A store would also count the
// removed records of a stream and the acknowledged ones of a queue, so it does not apply their limits.
func retentionBytes(t *Topic) int64 {
	if t.Set.RetentionBytes >= 0 && (t.Set.IsExact() || t.Meta.IsQueue()) {
		return -1
	}
	return t.Set.RetentionBytes
}

// expire applies retention to p and reports whether the store has answered.
func (b *Broker) expire(ctx context.Context, t *Topic, p *commitlog.Partition) bool {
	ctx, cancel := context.WithTimeout(ctx, expireTimeout)
	defer cancel()
	before := p.Log().Stats().LogStart
	start, err := p.Expire(ctx, logdir.Retention{Time: t.Set.StoreAge(), Bytes: retentionBytes(t)})
	switch {
	case err != nil && ctx.Err() == nil:
		b.log.Warn("retention failed; will retry", "partition", p.Name.Address(), "err", err)
	case err == nil && start > before:
		b.log.Info("retention moved the log start", "partition", p.Name.Address(), "from", int64(before), "to", int64(start))
	}
	return err == nil
}
