package streams

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/roster"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// limitsEvery is how often streams with limits of their own are checked.
const limitsEvery = 250 * time.Millisecond

// limitsRetry is the pause after the limits of a stream could not be applied.
const limitsRetry = 2 * time.Second

// limitsShare makes the checks of one stream take at most a fifth of the time. A check of a full queue visits every job.
const limitsShare = 5

// keepLimits deletes what JetStream's limits say, and topics do not do by themselves: the messages beyond max_msgs. Of a
// workqueue or interest stream, it also deletes the acknowledged messages and those beyond max_bytes. In the copy of a mirror,
// it only looks for consumers that are used locally.
func (s *Service) keepLimits() {
	limited := limitedStreams{byName: make(map[string]*limitedStream), unread: make(chan struct{}, 1)}
	defer limited.clear()
	for {
		changed := s.broker.Topics().NextChange()
		if limited.update(s.broker.Topics()) {
			s.queues.forget(s.broker)
		}
		limited.countReadings(s.readings.take())
		for _, stream := range limited.byName {
			s.checkLimited(stream)
		}
		if len(limited.byName) == 0 {
			select {
			case <-changed:
			case <-s.ctx.Done():
			}
		}
		if !backoff.AwaitTick(s.ctx, limitsEvery) {
			return
		}
	}
}

// checkLimited applies the limits of a stream if that is due.
func (s *Service) checkLimited(stream *limitedStream) {
	t := stream.topic
	if !s.runs(t) {
		return
	}
	if t.Set.Mirror != "" {
		_ = s.groups.AdoptUsedConsumers(s.ctx, t.Meta.Name) // the next tick retries
		return
	}
	if s.broker.InCluster() {
		stream.followed.add(s.ctx, t)
	}
	switch state, begin := s.limitState(stream), time.Now(); {
	case stream.checked == state || begin.Before(stream.retryAt):
	case s.applyLimits(s.ctx, t):
		stream.checked = state
		stream.retryAt = begin.Add(s.limitsPause(t, time.Since(begin)))
	default:
		stream.retryAt = time.Now().Add(limitsRetry)
	}
}

// limitedStream is what keepLimits remembers about one version of a topic.
type limitedStream struct {
	topic    *broker.Topic
	readings uint64    // counts the changes of the readings of its consumers
	checked  string    // the result of limitState at the last successful check
	retryAt  time.Time // the end of the pause after a failure or a long check
	followed followedLogs
}

// limitedStreams has the streams that keepLimits checks.
type limitedStreams struct {
	byName  map[string]*limitedStream
	changes broker.ChangeReader
	unread  chan struct{} // see followedLogs
}

// update replaces the streams whose topics have changed, so that only these are checked again. It reports whether any topic
// may have changed.
func (all *limitedStreams) update(topics *broker.Table) bool {
	names, isComplete := all.changes.Next(topics)
	if !isComplete {
		all.clear()
		for _, t := range topics.All() {
			all.add(t)
		}
	}
	for _, name := range names {
		all.remove(name)
		if t := topics.Lookup([]byte(name)); t != nil {
			all.add(t)
		}
	}
	return !isComplete || len(names) > 0
}

// countReadings notes that the readings of these topics have changed.
func (all *limitedStreams) countReadings(topics map[string]bool) {
	for name := range topics {
		if stream := all.byName[name]; stream != nil {
			stream.readings++
		}
	}
}

// add adds a topic if keepLimits has work with it.
func (all *limitedStreams) add(t *broker.Topic) {
	if len(t.Meta.Stream) > 0 && (hasLimits(t) || t.Set.Mirror != "") {
		all.byName[t.Meta.Name] = &limitedStream{topic: t, followed: followedLogs{logs: make(map[*commitlog.Partition]bool), unread: all.unread}}
	}
}

func (all *limitedStreams) remove(name string) {
	if stream := all.byName[name]; stream != nil {
		stream.followed.clear()
		delete(all.byName, name)
	}
}

func (all *limitedStreams) clear() {
	for name := range all.byName {
		all.remove(name)
	}
}

// ReadingChanged implements coordinator.Streams.
func (s *Service) ReadingChanged(topic string) { s.readings.add(topic) }

// changedTopics is a set of topic names. Its zero value is empty, and is safe for concurrent use.
type changedTopics struct {
	mu    sync.Mutex
	names map[string]bool
}

func (c *changedTopics) add(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.names == nil {
		c.names = make(map[string]bool)
	}
	c.names[name] = true
}

// take empties the set, and returns its names.
func (c *changedTopics) take() map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	names := c.names
	c.names = nil
	return names
}

// followedLogs keeps the ends of partitions up to date without requests. Other leaders report new records only to watchers.
type followedLogs struct {
	logs   map[*commitlog.Partition]bool
	unread chan struct{} // of the watches
}

// add follows the partitions of a topic, and opens them if necessary.
func (f *followedLogs) add(ctx context.Context, t *broker.Topic) {
	isOpen := true
	for id := range partition.ID(t.Meta.Partitions) {
		p, _ := t.Open(id)
		if p == nil {
			isOpen = false
		} else if !f.logs[p] {
			f.logs[p] = true
			p.Watch(f.unread)
		}
	}
	if !isOpen {
		ctx, cancel := context.WithTimeout(ctx, limitsEvery)
		defer cancel()
		_ = t.RefreshAll(ctx) // the next check tries again
	}
}

func (f *followedLogs) clear() {
	for p := range f.logs {
		p.Unwatch(f.unread)
	}
	clear(f.logs)
}

// consumerPause is the pause between two checks of a queue for each of its consumers. A check visits all of them, so
// their number does not change its share of the time. Requests about messages do not wait for it, see openSwept.
const consumerPause = 500 * time.Microsecond

// limitsPause returns the least time between the beginnings of two checks of a stream.
func (s *Service) limitsPause(t *broker.Topic, took time.Duration) time.Duration {
	consumers := 0
	if isQueue(t) {
		consumers, _ = s.groups.CountConsumers(s.ctx, t.Meta.Name) // the next check finds the failure, too
	}
	return max(limitsShare*took, time.Duration(consumers)*consumerPause)
}

// runs reports whether a stream has this coordinator partition.
func (s *Service) runs(t *broker.Topic) bool {
	return s.role.opt.Groups.Known(catalog.StreamGroups(t.Meta.Name)) == s.coordPartition
}

// hasLimits reports whether a stream has limits that the leaders of its partitions do not apply.
func hasLimits(t *broker.Topic) bool {
	return t.Set.Stream.Config.MaxMsgs > 0 && !t.Set.IsExact() && t.Set.Mirror == "" || isQueue(t)
}

// isQueue reports whether acknowledgements delete the messages of a stream. In the copy of a mirror, only the source does.
func isQueue(t *broker.Topic) bool {
	retention := t.Set.Stream.Config.Retention
	return retention != "" && retention != retentionLimits && t.Set.Mirror == ""
}

// limitState returns a text that differs after a change of what the limits of a stream depend on.
func (s *Service) limitState(stream *limitedStream) string {
	t := stream.topic
	var state []byte
	empty := true
	for id := range partition.ID(t.Meta.Partitions) {
		if p, _ := t.Open(id); p != nil {
			state = strconv.AppendInt(append(state, ' '), int64(p.ReadBound()), 36)
			empty = empty && p.ReadBound() == p.Log().Stats().LogStart
		}
	}
	if !empty && isQueue(t) {
		state = strconv.AppendUint(append(state, ' '), stream.readings, 36)
		state = strconv.AppendUint(append(state, ' '), s.role.opt.Groups.UnboundChanges(s.ctx), 36)
	}
	return string(state)
}

// applyLimits deletes the messages of one stream that its limits do not allow. It returns false if it must be
// retried, for example because the leader of a partition or of the groups is changing.
func (s *Service) applyLimits(ctx context.Context, t *broker.Topic) (done bool) {
	t = t.Current()
	if !hasLimits(t) {
		return true
	}
	if s.broker.Peers().RetentionPaused() {
		return false
	}
	all, fault := extents(ctx, t)
	done = fault == nil
	for _, p := range all {
		begin := time.Now()
		err := s.limit(ctx, t, p)
		switch done = done && err == nil; {
		case errors.Is(err, errNotReady) && time.Since(begin) > limitsEvery: // a broker is silent, and would delay each partition
			return false
		case err != nil && ctx.Err() == nil && !errors.Is(err, errNotReady):
			s.log.Warn("messages beyond the limits of a stream were not deleted; will retry", "stream", t.Meta.Name, "err", err)
		}
	}
	return done
}

// errNotReady means that nothing may be deleted now, because groups are missing or a leader changes.
var errNotReady = errors.New("the consumers or the partition are not available")

// limit trims one partition.
func (s *Service) limit(ctx context.Context, t *broker.Topic, p extent) error {
	if p.start == p.end || t.Set.Stream.Config.Sealed {
		return nil
	}
	stream := stored(t)
	most := size{messages: -1, bytes: t.Set.RetentionBytes}
	if n := stream.Config.MaxMsgs; n > 0 {
		most.messages = max(n/int64(t.Meta.Partitions), 1)
	}
	if t.Set.IsExact() && stream.Config.Discard == "new" { // the leader refuses new messages instead
		most = size{-1, -1}
	}
	finished, to := p.start, p.end-record.Offset(most.messages)
	var failed error
	var groups *roster.Readers // nil: acknowledgements delete nothing
	if stream.Config.Retention != retentionLimits {
		jobs, err := s.openJobs(ctx, t, p)
		if err != nil {
			return err
		}
		defer jobs.release()
		groups = jobs.groups
		if finished, err = jobs.first(ctx); err != nil {
			return err
		}
		if t.Set.IsExact() {
			failed = s.removeFinished(ctx, jobs, finished) // a trim may still make room on a full disk
		}
		if jobs.exact = t.Set.IsExact(); jobs.exact && most.bytes >= 0 {
			jobs.bytes, jobs.inMemory = s.usage(ctx, t, new(p)).Bytes, stream.Config.Storage == "memory"
		}
		// ReadersChange stores its offset before the readers change, so it is read after them.
		if to, err = jobs.evict(ctx, max(finished, stored(t.Current()).Uncounted[p.log.Name.ID]), most); err != nil {
			return err
		}
	}
	switch to = max(to, finished); {
	case to <= p.start:
		return failed
	case p.log.IsReplicated() && p.log.Down() != nil:
		return errNotReady
	case groups != nil && groups.PrepareTrim(ctx, finished) != nil:
		return errNotReady
	}
	_, err := broker.Trim(ctx, p.log, to)
	return cmp.Or(err, failed)
}

// ReadersChange implements coordinator.Streams. It removes the finished jobs, which could look open after the change.
// They would then be delivered again, and evict open ones. If they cannot be removed, the records that exist now no longer
// count for the limits.
func (s *Service) ReadersChange(ctx context.Context, topic string, patterns []string) *errcode.Error {
	t := s.broker.Topics().Lookup([]byte(topic))
	if t == nil || !isQueue(t) {
		return nil
	}
	if patterns != nil && s.areOpen(ctx, t, patterns) {
		return nil
	}
	swept := s.sweepPatiently(ctx, t)
	if !swept && s.mayRepeatJobs(t) {
		return errcode.New(errcode.StorageUnavailable, "the finished jobs of stream "+topic+" cannot be removed now, and would be delivered again",
			"try again; trunkline doctor shows what is offline")
	}
	if t.Set.IsExact() && swept || stored(t).Config.MaxMsgs <= 0 && t.Set.RetentionBytes < 0 {
		return nil
	}
	s.altering.Lock()
	defer s.altering.Unlock()
	stream, changed := stored(t.Current()), false
	if stream.Uncounted == nil {
		stream.Uncounted = make(map[partition.ID]record.Offset)
	}
	all, fault := extents(ctx, t)
	if fault != nil {
		return errcode.New(errcode.StorageUnavailable, "a partition of stream "+topic+" is offline", "try again")
	}
	for _, p := range all {
		if id := p.log.Name.ID; p.end > stream.Uncounted[id] && s.hasGaps(ctx, t, p) {
			stream.Uncounted[id], changed = p.end, true
		}
	}
	if !changed {
		return nil
	}
	if err := s.broker.AlterTopic(ctx, topic, broker.Alteration{Stream: stream.encode()}); err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	return nil
}

// hasGaps reports whether a finished job may follow an open one.
func (s *Service) hasGaps(ctx context.Context, t *broker.Topic, p extent) bool {
	jobs, err := s.openJobs(ctx, t, p)
	if err != nil {
		return true
	}
	defer jobs.release()
	first, err := jobs.first(ctx)
	if err != nil {
		return true
	}
	next := first
	err = jobs.each(ctx, first, false, func(off record.Offset, _ int64) bool {
		if off != next {
			return false
		}
		next++
		return true
	})
	return err != nil || next < p.end
}
