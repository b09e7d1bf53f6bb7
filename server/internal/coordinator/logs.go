package coordinator

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// logTracker refreshes the logs that groups read, and records how they grow. It is safe for concurrent use.
type logTracker struct {
	logAccess
	topics   topicFinder
	broker   *broker.Broker
	stateLog *statelog.Log
	seen     sync.Map // a *seenLog for the name of each partition that refreshLog has seen

	timestamps cursor.Timestamps // caches the times of the oldest records that groups have not processed
}

const (
	// refreshTime limits how long an answer about groups waits for other brokers.
	refreshTime = 3 * time.Second
	// refreshAtOnce is the number of partitions that are refreshed at the same time.
	refreshAtOnce = 64
)

// refreshLog opens a partition and brings its high watermark up to date. Requests for the partition report failures.
func (lt *logTracker) refreshLog(ctx context.Context, t *broker.Topic, id partition.ID) {
	log, _ := lt.open(t, id)
	if log == nil {
		return
	}
	seen := lt.seenOf(log)
	begin := time.Now()
	if log.NeedsRefresh() {
		fault := log.Refresh(ctx)
		seen.failed.Store(fault != nil)
		if fault != nil {
			return
		}
		seen.refreshed.Store(true)
	}
	seen.note(log.ReadBound(), begin)
}

// needsRefresh reports whether refreshLog has something to do.
func (lt *logTracker) needsRefresh(t *broker.Topic, id partition.ID) bool {
	log, err := lt.peek(t, id)
	return err == nil && (log == nil || log.NeedsRefresh()) && !lt.hasNoLeader(t, id)
}

// hasNoLeader reports whether no in-sync replica of a partition runs. That may last long, so groups do not wait for it.
func (lt *logTracker) hasNoLeader(t *broker.Topic, id partition.ID) bool {
	a, ok := lt.assignment(t, id)
	return ok && a.Leader == catalog.NoBroker
}

// isStale reports whether the end of an open log is unknown, because it has no leader or its last refresh has failed.
func (lt *logTracker) isStale(t *broker.Topic, log *commitlog.Partition) bool {
	return lt.hasNoLeader(t, log.Name.ID) || log.NeedsRefresh() && lt.seenOf(log).failed.Load()
}

// checkOnline returns an error if the end of one of a topic's logs is unknown. Call it after a refresh.
func (lt *logTracker) checkOnline(t *broker.Topic) *errcode.Error {
	for id := range partition.ID(t.Meta.Partitions) {
		log, err := lt.open(t, id)
		if err != nil {
			return err
		}
		if lt.isStale(t, log) {
			return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("partition %s is unavailable", log.Address()),
				"try again; trunkline doctor shows what is offline")
		}
	}
	return nil
}

func (lt *logTracker) seenOf(log *commitlog.Partition) *seenLog {
	seen, ok := lt.seen.Load(log.Name)
	if !ok {
		seen, _ = lt.seen.LoadOrStore(log.Name, new(seenLog))
	}
	return seen.(*seenLog)
}

// refreshGroups opens the partitions that groups read, and makes their extents those of now if other brokers lead them.
// This may take long, so the groups must not be locked.
func (lt *logTracker) refreshGroups(ctx context.Context, all ...*Group) {
	ctx, cancel := context.WithTimeout(ctx, refreshTime)
	defer cancel()
	var tasks errgroup.Group
	tasks.SetLimit(refreshAtOnce)
	seen := make(map[group.Partition]bool)
	for _, g := range all {
		g.mu.Lock()
		positions := append(g.state.Positions(), g.addedLocked()...)
		if g.kinds.statusLocked().assigned != nil {
			positions = g.reportedLocked()
		}
		g.mu.Unlock()
		for _, p := range positions {
			t := lt.topics.lookup(p.Topic)
			if seen[p.Partition] || !hasPartition(t, p.TopicID, p.ID) {
				continue
			}
			seen[p.Partition] = true
			if lt.needsRefresh(t, p.ID) {
				tasks.Go(func() error { lt.refreshLog(ctx, t, p.ID); return nil })
			} else if log, _ := lt.peek(t, p.ID); log != nil && !log.NeedsRefresh() {
				lt.seenOf(log).note(log.ReadBound(), time.Now())
			}
		}
	}
	_ = tasks.Wait()
}

// refreshTopic calls refreshLog for all partitions. It waits through a change of their leaders.
func (lt *logTracker) refreshTopic(t *broker.Topic) {
	var tasks errgroup.Group
	tasks.SetLimit(refreshAtOnce)
	ctx, cancel := context.WithTimeout(lt.stateLog.Context(), lt.stateLog.Timeout())
	defer cancel()
	for id := range partition.ID(t.Meta.Partitions) {
		if lt.needsRefresh(t, id) {
			tasks.Go(func() error { lt.refreshLog(ctx, t, id); return nil })
		}
	}
	_ = tasks.Wait()
}

// endBefore returns the limit for positions of earlier terms. Positions beyond it are of records that were lost. If
// certain is false, the limit may be higher, and refreshLog finds it. It is not the read bound, because Kafka's clients
// may read and commit beyond that.
func (lt *logTracker) endBefore(log *commitlog.Partition) (end record.Offset, certain bool) {
	switch {
	case log.NeedsRefresh() && lt.broker.InCluster():
		certain = lt.seenOf(log).refreshed.Load()
		return log.HighWatermark(), certain
	case lt.stateLog.IsReplicated(): // the groups may have run at another broker since the log was opened
		return log.HighWatermark(), true
	}
	return log.Opened(), true
}

// refreshMatching opens the partitions of the topics that match, so that "from now" can be resolved. Partitions that
// are offline join the group later.
func (lt *logTracker) refreshMatching(pattern string) {
	for _, t := range lt.topics.Matching(pattern) {
		lt.refreshTopic(t) // "from now" is after everything that was acknowledged anywhere
	}
}

func (lt *logTracker) forgetTopic(id string) {
	for name := range lt.seen.Range {
		if name.(storage.Partition).TopicID == id {
			lt.seen.Delete(name)
		}
	}
}
