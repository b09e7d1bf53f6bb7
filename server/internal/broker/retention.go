package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

const (
	// retentionTick is how often the broker checks for segments that must end and for records that retention deletes.
	retentionTick = time.Second
	// retentionPartitions is about how many partitions without a tight limit it checks per tick. With more, their checks
	// become rarer.
	retentionPartitions = 1000
	expireTimeout       = 10 * time.Second
	// A store is asked again after 1/expirePart of the retention time, but at least every expirePauseMax. If the log
	// has changed, it is asked earlier.
	expirePart     = 64
	expirePauseMax = time.Minute
)

// retention deletes the starts of logs by age and size.
type retention struct {
	topics    *Table
	changes   *changes
	storeRuns func(name string) bool
	log       *slog.Logger
}

// run ends aged segments and applies retention until ctx ends. Each store is handled separately, so that a
// slow store delays only its own topics.
func (rt *retention) run(ctx context.Context) error {
	var rounds sync.WaitGroup
	defer rounds.Wait()
	workers := make(map[string]*retentionWorker)
	var schedule retentionSchedule
	for backoff.AwaitTick(ctx, retentionTick) {
		due, isAll := schedule.next(rt.topics)
		topics := make(map[string][]*Topic)
		for _, t := range due {
			for p := range t.open() {
				if p.NeedsTick() {
					p.Tick()
				}
			}
			if len(t.relocated()) > 0 {
				rt.changes.requestReconcile()
			}
			topics[t.Meta.Store()] = append(topics[t.Meta.Store()], t)
		}
		for store, all := range topics {
			w := workers[store]
			if w == nil {
				w = &retentionWorker{retention: rt, store: store}
				workers[store] = w
			}
			if w.busy.CompareAndSwap(false, true) {
				rounds.Go(func() {
					defer w.busy.Store(false)
					w.expireAll(ctx, all, isAll)
				})
			} else if isAll {
				schedule.ticksLeft = 0 // the store has missed its turn
			}
		}
	}
	return nil
}

// retentionSchedule chooses the topics of each tick.
type retentionSchedule struct {
	ticksLeft int      // before the next one with all topics
	tight     []*Topic // those with a tight limit, which get every tick
}

func (s *retentionSchedule) next(table *Table) (due []*Topic, isAll bool) {
	if s.ticksLeft > 0 {
		s.ticksLeft--
		for _, t := range s.tight {
			if newest := table.lookup([]byte(t.Meta.Name)); newest != nil {
				due = append(due, newest)
			}
		}
		return due, false
	}
	due = table.withInternal()
	s.tight = nil
	others := 0
	for _, t := range due {
		if hasTightLimit(t) {
			s.tight = append(s.tight, t)
		} else {
			others += len(t.partitions)
		}
	}
	s.ticksLeft = others / retentionPartitions
	return due, true
}

// hasTightLimit reports whether some seconds matter for the retention of a topic.
func hasTightLimit(t *Topic) bool {
	isShort := func(limit time.Duration) bool { return 0 < limit && limit < time.Hour }
	return t.Set.RetentionBytes >= 0 || isShort(t.Set.StoreAge()) || isShort(t.Set.SegmentTime) || isShort(t.Set.Tier.LocalTime)
}

// retentionWorker applies retention to the topics of one store.
type retentionWorker struct {
	retention *retention
	store     string
	busy      atomic.Bool
	checks    map[*commitlog.Partition]retentionCheck // results of the previous round; used by the running round only
}

// retentionCheck is the state of a partition at the last call of Expire.
type retentionCheck struct {
	rule     logdir.Retention
	bytes    int64
	segments int
	next     time.Time
}

// expireAll asks the store about all partitions for which its answer may have changed.
func (w *retentionWorker) expireAll(ctx context.Context, topics []*Topic, isAll bool) {
	checks := w.checks
	if isAll || checks == nil { // this drops the deleted partitions
		checks = make(map[*commitlog.Partition]retentionCheck, len(w.checks))
	}
	for _, t := range topics {
		rule := logdir.Retention{Time: t.Set.StoreAge(), Bytes: retentionBytes(t)}
		for p := range t.open() {
			if rule.Time == 0 && rule.Bytes < 0 || p.IsRemote() || p.IsTiered() || t.Set.Mirror != "" {
				continue
			}
			if ctx.Err() != nil || !w.retention.storeRuns(w.store) {
				return // the next round starts over
			}
			s := p.Log().Stats()
			now := retentionCheck{rule, s.Bytes, s.Segments, time.Time{}}
			last := w.checks[p]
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
			if w.retention.expire(ctx, t, p) {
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
func (rt *retention) expire(ctx context.Context, t *Topic, p *commitlog.Partition) bool {
	ctx, cancel := context.WithTimeout(ctx, expireTimeout)
	defer cancel()
	before := p.Log().Stats().LogStart
	start, err := p.Expire(ctx, logdir.Retention{Time: t.Set.StoreAge(), Bytes: retentionBytes(t)})
	switch {
	case err != nil && ctx.Err() == nil:
		rt.log.Warn("retention failed; will retry", "partition", p.Name.Address(), "err", err)
	case err == nil && start > before:
		rt.log.Info("retention moved the log start", "partition", p.Name.Address(), "from", int64(before), "to", int64(start))
	}
	return err == nil
}

// choosesRetention reports whether a change of settings replaces the limit that a takeover has paused.
func choosesRetention(before, next *setting.Topic) bool {
	return next.RetentionTime != before.RetentionTime || next.RetentionTime == 0 && next.RetentionBytes != before.RetentionBytes
}

// Confirm accepts the settings after a recovery or a takeover, so that retention continues. It reports whether it was paused.
func (b *Broker) Confirm(ctx context.Context) (wasPaused bool, _ error) {
	for _, t := range b.topics.All() {
		if !t.Meta.RetentionPaused {
			continue
		}
		wasPaused = true
		resume := Alteration{state: func(m *catalog.Topic) { m.RetentionPaused = false }}
		if err := b.alter(ctx, b.topics.lookupSame(t), t.Meta.Name, resume); err != nil {
			return true, err
		}
	}
	if !b.peers.RetentionPaused() {
		return wasPaused, nil
	}
	store, err := b.Metadata(ctx)
	if err != nil {
		return true, err
	}
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	if err := catalog.Confirm(ctx, store); err != nil {
		return true, errcode.Wrap(errcode.MetadataUnavailable, err, "the confirmation could not be written to metadata"+because(err), "try again")
	}
	_ = b.peers.cluster.Copies().Save(ctx) // it is retried
	return true, nil
}

// TrimStopped returns the error for a deletion that has stopped at an open transaction.
func TrimStopped(p *commitlog.Partition, stable record.Offset) *errcode.Error {
	return errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s is trimmed only up to offset %d, where an open transaction begins", p.Address(), stable),
		"try again when it has ended; trunkline transaction ls shows it, and trunkline transaction abort ends it")
}

// Trim deletes a partition's records below off, which must not be above the read bound. See
// commitlog.Partition.Trim.
func Trim(ctx context.Context, p *commitlog.Partition, off record.Offset) (record.Offset, error) {
	if end := p.HighWatermark(); off > end {
		return 0, errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s ends at %d, before %d", p.Address(), end, off), "trim to @latest at most")
	}
	if err := p.Transactions().CheckDecided(off); err != nil {
		return 0, err
	}
	// If the client disconnects, the call must complete anyway, because an unanswered call ends the plugin.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), changeTimeout)
	defer cancel()
	start, err := p.Trim(ctx, off)
	isAttached := errors.Is(err, errcode.Of(errcode.NotSupported))
	isFenced := errors.Is(err, errcode.Of(errcode.TopicMirrored))
	if isAttached || isFenced || errors.Is(err, tier.ErrNotTrimmed) {
		return 0, err
	}
	if err != nil && (p.IsReplicated() || p.IsTiered()) {
		what := fmt.Sprintf("the trim of %s is not confirmed: %s", p.Address(), errcode.From(err, errcode.StorageUnknown).What)
		return 0, errcode.Wrap(errcode.StorageUnknown, err, what, "the records may be deleted or not; try again, or see trunkline doctor")
	}
	if err != nil {
		return 0, errcode.Wrap(errcode.StorageUnavailable, err, fmt.Sprintf("%s could not be trimmed", p.Address()), "see the server's log, then try again")
	}
	return start, nil
}
