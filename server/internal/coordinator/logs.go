package coordinator

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// checkRestoredLocked moves a position of an earlier term back that is behind the end of its log. That happens when a
// machine fails before the last records are synced, and after an unclean election. It returns false if the log must be
// refreshed first.
func (ps *positionSet) checkRestoredLocked(at group.Partition, log *commitlog.Partition) bool {
	ps.followElectionLocked(at)
	end, certain := ps.group.env.logs.endBefore(log)
	if next, _ := ps.group.state.Next(at); next > end && !certain {
		return false
	}
	delete(ps.restored, at)
	ps.moveBackLocked(at, end)
	stored, start := ps.group.state.Stored(at), log.Log().Stats().LogStart
	if unused := ps.unusedOffsets(at, log, stored.Next); unused > 0 {
		ps.group.state.Advance(at, start, stored.Skipped+int64(start-stored.Next)-unused)
		save := group.Save{Positions: []group.Position{{Partition: at, Next: start}}}
		ps.group.effects.runLocked([]group.Effect{save})
	}
	return true
}

// moveBackLocked lowers a position to end, because the records from there on were lost.
func (ps *positionSet) moveBackLocked(at group.Partition, end record.Offset) {
	if next, _ := ps.group.state.Next(at); next > end {
		ps.group.env.log.Warn("consumer group continues at an earlier position, because records at the end of the log were lost", "group", ps.group.meta.Name,
			"partition", fmt.Sprintf("%s/%d", at.Topic, at.ID), "from", int64(next), "to", int64(end))
		ps.group.stepLocked(time.Now(), group.Truncate{Position: group.Position{Partition: at, Next: end}})
	}
}

// takeElectionLocked reports whether a partition has had an unclean election that its position does not account for,
// and where the log ended then. The caller corrects the position. Comparing it with the present end is not enough,
// because new records get the offsets of the lost ones.
func (ps *positionSet) takeElectionLocked(at group.Partition) (end record.Offset, cut bool) {
	if ps.epochs == nil {
		return 0, false
	}
	t := ps.group.env.broker.Topics().Lookup([]byte(at.Topic))
	if t == nil {
		return 0, false
	}
	a, _ := t.Assignment(int(at.ID))
	key := entry.LogID{TopicID: t.Meta.ID, ID: at.ID}
	if seen, known := ps.epochs[key]; !known || seen >= a.Unclean {
		return 0, false
	}
	ps.epochs[key] = a.Epoch
	return a.UncleanEnd, true
}

// epochLocked returns the leader epoch to store with a position. It stays below that of an unclean election until the
// position is corrected.
func (ps *positionSet) epochLocked(t *broker.Topic, at group.Partition, isFollowed bool) record.Epoch {
	a, ok := t.Assignment(int(at.ID))
	if !ok {
		return t.Meta.Epochs[at.ID]
	}
	if ps.epochs == nil {
		ps.epochs = make(map[entry.LogID]record.Epoch)
	}
	key := entry.LogID{TopicID: t.Meta.ID, ID: at.ID}
	if seen, known := ps.epochs[key]; !known || seen >= a.Unclean || isFollowed {
		ps.epochs[key] = max(seen, a.Epoch)
	}
	return ps.epochs[key]
}

// followsLocked reports whether truncateLocked has handled all truncations of a partition.
func (s *sharing) followsLocked(at group.Partition) bool {
	p := s.parts.byName[at]
	return p != nil && p.log != nil && !s.positions.restored[at] && p.truncations == p.log.Truncations()
}

// followElectionLocked moves a position back after an unclean election. Call it before the position is used or changed.
// With share=records, the method of sharing does this.
func (ps *positionSet) followElectionLocked(at group.Partition) {
	if ps.group.sharesRecords() {
		return
	}
	if end, cut := ps.takeElectionLocked(at); cut {
		ps.moveBackLocked(at, end)
	}
}

// followElectionLocked handles an unclean election that truncateLocked cannot see, because this broker did not know the
// lost records.
func (s *sharing) followElectionLocked(p *sharedPartition) {
	if end, cut := s.positions.takeElectionLocked(p.at); cut {
		s.cutLocked(p, end)
	}
}

// checkRestoredLocked works like the method of Group, for the records of a partition whose log is open.
func (s *sharing) checkRestoredLocked(p *sharedPartition) bool {
	s.followElectionLocked(p)
	end, certain := s.group.env.logs.endBefore(p.log)
	if !certain && p.exceeds(end) {
		return false
	}
	delete(s.positions.restored, p.at)
	s.cutLocked(p, end)
	if unused := s.positions.unusedOffsets(p.at, p.log, p.records.Position()); unused > 0 {
		p.records.Trim(p.log.Log().Stats().LogStart)
		p.skipped -= unused
		s.changedLocked(p, time.Now())
	}
	return true
}

// retryRestoredLocked checks the partitions whose end was not certain when their logs were opened.
func (s *sharing) retryRestoredLocked() {
	for at := range s.positions.restored {
		if p := s.parts.byName[at]; p != nil && p.log != nil && !s.checkRestoredLocked(p) {
			if t := s.group.env.broker.Topics().Lookup([]byte(at.Topic)); t != nil {
				s.topics.openTopicLocked(t)
			}
		}
	}
}

// exceeds reports whether records from end on were read or are done.
func (p *sharedPartition) exceeds(end record.Offset) bool {
	above := p.records.DoneAbove()
	return end < p.records.Next() || len(above) > 0 && end < above[len(above)-1].To
}

// offsetJump is fewer offsets than a topic in memory usually leaves out after its server was killed. After a regular
// stop it leaves out none.
const offsetJump = 1 << 20

// unusedOffsets returns how many offsets between a position and the start of its log were never used, because the log
// is in memory and the server was killed.
func (ps *positionSet) unusedOffsets(at group.Partition, log *commitlog.Partition, next record.Offset) int64 {
	if unused := int64(log.Log().Stats().LogStart - max(next, ps.ends[at])); log.InMemory() && unused >= offsetJump {
		return unused
	}
	return 0
}

// resumeLocked corrects a position whose records were lost, when its log is open.
func (g *Group) resumeLocked(at group.Partition, log *commitlog.Partition) {
	if g.positions.followElectionLocked(at); !g.positions.restored[at] {
		return
	}
	if !g.sharesRecords() {
		g.positions.checkRestoredLocked(at, log)
	} else if p := g.share.parts.byName[at]; p != nil && p.log == nil {
		g.share.openLocked(p, log)
	}
}

// aboveLogStartLocked moves positions up whose records were deleted before the group read them.
func (g *Group) aboveLogStartLocked(positions []group.Position) []group.Position {
	for i, p := range positions {
		t := g.env.broker.Topics().Lookup([]byte(p.Topic))
		if t == nil || int32(p.ID) >= t.Meta.Partitions {
			continue
		}
		part, _ := t.Open(p.ID)
		if part == nil {
			continue
		}
		g.resumeLocked(p.Partition, part)
		if next, ok := g.state.Next(p.Partition); ok {
			positions[i].Next = next
		}
		if start := part.Log().Stats().LogStart; positions[i].Next < start {
			positions[i].Next = start
			g.stepLocked(time.Now(), group.Trim{Position: positions[i]})
		}
	}
	return positions
}

// logTracker refreshes the logs that groups read, and records how they grow. It is safe for concurrent use.
type logTracker struct {
	broker   *broker.Broker
	stateLog *statelog.Log
	seen     sync.Map // a *seenLog for the name of each partition that refreshLog has seen
}

const (
	// refreshTime limits how long an answer about groups waits for other brokers.
	refreshTime = 3 * time.Second
	// refreshAtOnce is the number of partitions that are refreshed at the same time.
	refreshAtOnce = 64
)

// refreshLog opens a partition and brings its high watermark up to date. Requests for the partition report failures.
func (lt *logTracker) refreshLog(ctx context.Context, t *broker.Topic, id partition.ID) {
	log, _ := t.Partition(id)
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
func needsRefresh(t *broker.Topic, id partition.ID) bool {
	log, err := t.Open(id)
	return err == nil && (log == nil || log.NeedsRefresh()) && !hasNoLeader(t, id)
}

// hasNoLeader reports whether no in-sync replica of a partition runs. That may last long, so groups do not wait for it.
func hasNoLeader(t *broker.Topic, id partition.ID) bool {
	leader, ok := t.Leader(int(id))
	return ok && leader == catalog.NoBroker
}

func (lt *logTracker) seenOf(log *commitlog.Partition) *seenLog {
	seen, ok := lt.seen.Load(log.Name)
	if !ok {
		seen, _ = lt.seen.LoadOrStore(log.Name, new(seenLog))
	}
	return seen.(*seenLog)
}

// secondsWaited returns how long the record at an offset has been in the log, or answer.Unknown. Its timestamp may be the
// time of an event, so it counts only as far as it can be the time of the write.
func (lt *logTracker) secondsWaited(ctx context.Context, p *commitlog.Partition, at record.Offset, now time.Time) float64 {
	ctx, cancel := context.WithTimeout(ctx, refreshTime)
	defer cancel()
	from := cursor.New(p, at)
	from.Meter()
	var r record.Record
	off, ok, err := from.Record(ctx, p.ReadBound(), &r)
	from.Release()
	if !ok || err != nil {
		return answer.Unknown
	}
	seen := lt.seenOf(p)
	age, isBounded := seen.bound(off, max(now.Sub(time.UnixMilli(r.Timestamp)), 0), now)
	if isBounded {
		return age.Seconds()
	}
	reply, _ := p.Ask(ctx, commitlog.Question{Action: commitlog.AskAge, Offsets: []record.Offset{off}}) // earlier versions refuse it
	if reply.Age != nil {
		age, _ = seen.bound(off, min(age, *reply.Age), now)
	}
	return age.Seconds()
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
		positions := g.state.Positions()
		if len(g.kinds.statusLocked().assigned) > 0 {
			positions = g.reportedLocked()
		}
		g.mu.Unlock()
		for _, p := range positions {
			t := lt.broker.Topics().Lookup([]byte(p.Topic))
			if seen[p.Partition] || !hasPartition(t, p.TopicID, p.ID) {
				continue
			}
			seen[p.Partition] = true
			if needsRefresh(t, p.ID) {
				tasks.Go(func() error { lt.refreshLog(ctx, t, p.ID); return nil })
			} else if log, _ := t.Open(p.ID); log != nil && !log.NeedsRefresh() {
				lt.seenOf(log).note(log.HighWatermark(), time.Now())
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
		if needsRefresh(t, id) {
			tasks.Go(func() error { lt.refreshLog(ctx, t, id); return nil })
		}
	}
	_ = tasks.Wait()
}

// endBefore returns the limit for positions of earlier terms. Positions beyond it are of records that were lost. If
// certain is false, the limit may be higher, and refreshLog finds it.
func (lt *logTracker) endBefore(log *commitlog.Partition) (end record.Offset, certain bool) {
	switch {
	case log.NeedsRefresh():
		certain = lt.seenOf(log).refreshed.Load()
		return log.ReadBound(), certain
	case lt.stateLog.IsReplicated(): // the groups may have run at another broker since the log was opened
		return log.ReadBound(), true
	}
	return log.Opened(), true
}

// refreshMatching opens the partitions of the topics that match, so that "from now" can be resolved. Partitions that are offline
// join the group later.
func (lt *logTracker) refreshMatching(pattern string) {
	for _, t := range lt.broker.Topics().All() {
		if !address.Match(pattern, t.Meta.Name) {
			continue
		}
		lt.refreshTopic(t) // "from now" is behind everything that was acknowledged anywhere
	}
}

func (lt *logTracker) forgetTopic(id string) {
	for name := range lt.seen.Range {
		if name.(storage.Partition).TopicID == id {
			lt.seen.Delete(name)
		}
	}
}
