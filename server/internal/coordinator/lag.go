package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// Lag returns how far a group is behind in each partition.
func (c *Coordinator) Lag(ctx context.Context, name string) (answer.Lag, *errcode.Error) {
	g, err := c.groups.find(ctx, name)
	if err != nil {
		return answer.Lag{}, err
	}
	return g.lag(ctx)
}

func (g *Group) lag(ctx context.Context) (answer.Lag, *errcode.Error) {
	g.env.logs.refreshGroups(ctx, g)
	g.mu.Lock()
	positions := g.reportedLocked()
	all := answer.Lag{Name: g.meta.Name, Partitions: make([]answer.PartitionLag, 0, len(positions))}
	parts := make([]*commitlog.Partition, 0, len(positions))
	for _, p := range positions {
		lag, part := g.partitionLag(p)
		all.Partitions = append(all.Partitions, lag)
		parts = append(parts, part)
	}
	all.MemberList = g.progress.lagMembersLocked(&g.native)
	g.mu.Unlock()
	now := time.Now()
	for i := range all.Partitions { // reads from disk
		lag := &all.Partitions[i]
		if lag.Lag == answer.Unknown {
			lag.LagSeconds = answer.Unknown
			all.UnknownPartitions++
			continue
		}
		oldest, err := g.countFiltered(ctx, lag, parts[i])
		if err != nil {
			return all, cursor.ReadFailed(parts[i], err)
		}
		if lag.Lag > 0 && parts[i] != nil {
			lag.LagSeconds = g.env.logs.secondsWaited(ctx, parts[i], oldest, now)
		}
		all.Lag += lag.Lag
		all.IsEstimate = all.IsEstimate || lag.IsEstimate
		all.LagSeconds = max(all.LagSeconds, lag.LagSeconds)
	}
	lacksAge := func(p answer.PartitionLag) bool { return p.LagSeconds == answer.Unknown }
	if all.LagSeconds == 0 && slices.ContainsFunc(all.Partitions, lacksAge) {
		all.LagSeconds = answer.Unknown
	}
	return all, nil
}

// countFiltered corrects the lag of a group that gets only some subjects. For all groups, it returns the offset of the
// oldest record that is not done.
func (g *Group) countFiltered(ctx context.Context, lag *answer.PartitionLag, log *commitlog.Partition) (oldest record.Offset, err error) {
	oldest = max(lag.Offset, lag.LogStart)
	g.mu.Lock()
	if !g.delivered.statusLocked().isFiltered || log == nil || lag.Lag == 0 {
		g.mu.Unlock()
		return oldest, nil
	}
	open := 0
	next := oldest
	done := group.Ranges(nil)
	if p := g.sender.parts.byName[group.Partition{Topic: lag.Topic, ID: lag.Partition}]; p != nil {
		if !p.stored.isRefused.Load() {
			open = p.records.Open()
			next = max(p.records.Next(), oldest)
		} else {
			open = int(p.revivedLocked())
		}
		_, done = p.reportedLocked()
		done = slices.Clone(done.EndingAfter(next)).From(next) // after a restart
	}
	f := g.sender.filter
	g.mu.Unlock()
	evicted := log.Tiering().EvictedBelow() // all these records count, because metrics must not download indexes
	own := f.Reader(log, oldest)
	if evicted > lag.LogStart {
		own = g.env.subjects.Of(log).NewReader(f.Patterns)
	}
	count := func(from record.Offset) (n int64) {
		if err == nil {
			n, err = own.Count(ctx, max(from, evicted))
		}
		if from < evicted {
			n += log.Removed().Live(from, evicted)
		}
		return n
	}
	lag.Lag = int64(open) + count(next)
	for _, r := range done {
		lag.Lag -= count(r.From) - count(r.To)
	}
	if err == nil && oldest >= evicted {
		oldest, _, err = own.Next(ctx, oldest)
	}
	return oldest, err
}

// partitionLag compares a position with the extent of the partition, which it returns if it is open.
func (g *Group) partitionLag(p group.StoredPosition) (answer.PartitionLag, *commitlog.Partition) {
	t := g.env.topics.lookup(p.Topic)
	lag := answer.PartitionLag{
		Topic: p.Topic, Partition: p.ID, Member: g.kinds.currentLocked().ownerLocked(p.Partition),
		Offset: p.Next, LogStart: -1, HighWatermark: -1, Skipped: p.Skipped,
	}
	delivered := g.delivered.partitionLocked(p.Partition)
	if delivered != nil {
		g.sender.passUnselectedLocked(delivered)
		delivered.lagLocked(&lag)
	}
	if !hasPartition(t, p.TopicID, p.ID) {
		lag.Error = errcode.UnknownTopic
		return lag, nil
	}
	part, err := g.env.logs.peek(t, p.ID)
	if part == nil || g.env.logs.isStale(t, part) {
		lag.Lag = answer.Unknown
		lag.Error = errcode.StorageUnavailable
		if err != nil {
			lag.Error = err.Code
		}
		return lag, nil
	}
	lag.LogStart = part.Log().Stats().LogStart
	lag.HighWatermark, lag.Delayed = part.Transactions().Delayed()
	if lag.Offset == answer.Unknown {
		if lag.LogStart < lag.HighWatermark { // the client decides where it begins
			lag.Lag = answer.Unknown
		}
		return lag, part
	}
	lag.Skipped += int64(max(lag.LogStart-lag.Offset, 0)) - g.positions.notSkippedLocked(p.Partition, lag.Offset, lag.LogStart)
	removed := part.Removed()
	from := max(lag.Offset, lag.LogStart)
	left := removed.Live(from, lag.HighWatermark)
	if delivered != nil {
		_, done := delivered.reportedLocked()
		for _, r := range done {
			left -= removed.Live(max(r.From, from), r.To)
		}
	}
	lag.Lag += max(left, 0)
	lag.IsEstimate = left > 0 && t.Set.UsesCompaction
	return lag, part
}

// lagLocked sets the progress in the partition as it is now, which may not be stored yet.
func (p *sharedPartition) lagLocked(lag *answer.PartitionLag) {
	next, done := p.reportedLocked()
	lag.Offset = next
	lag.Done = done.Count()
	lag.Skipped = p.skipped + p.records.Skipped()
	lag.Lag = p.revivedLocked()
}

// addedLocked returns the starts in the partitions that were added to the topics of a group without members. They become
// positions when a member joins. Kafka's consumer groups have none, because their clients choose partitions and starts.
func (g *Group) addedLocked() (added []group.StoredPosition) {
	if g.room.awaited > 0 {
		return g.awaitedLocked()
	}
	if g.kinds.statusLocked().active > 0 {
		return nil
	}
	last := make(map[string]partition.ID) // by topic
	for at := range g.state.Partitions() {
		last[at.Topic] = max(last[at.Topic], at.ID)
	}
	for name, id := range last {
		t := g.env.topics.lookup(name)
		at := group.Partition{Topic: name, ID: id}
		if t == nil || !g.state.HasPosition(at, t.Meta.ID) || !g.sharesRecords() && !g.topics.readsLocked(name) {
			continue
		}
		for at.ID++; int32(at.ID) < t.Meta.Partitions; at.ID++ {
			if !g.topics.undecided[at] {
				added = append(added, group.StoredPosition{Position: group.Position{Partition: at}, TopicID: t.Meta.ID})
			}
		}
	}
	return added
}

// reportedLocked returns the positions, the result of addedLocked, and a position with an unknown offset for each
// partition that is assigned and has none.
func (g *Group) reportedLocked() []group.StoredPosition {
	all := g.correctedLocked()
	if added := g.addedLocked(); len(added) > 0 {
		all = append(all, added...)
		group.SortPositions(all)
	}
	if g.meta.Consumer == nil && g.meta.Mirror != "" {
		all = slices.DeleteFunc(all, func(p group.StoredPosition) bool { return g.topics.skipsKeptLocked(p.Topic) })
	}
	members := g.kinds.currentLocked()
	var missing map[group.Partition]bool
	if assigned := members.statusLocked().assigned; assigned != nil {
		for at := range assigned {
			put(&missing, at, true)
		}
	}
	if len(missing) == 0 {
		return all
	}
	for _, p := range all {
		delete(missing, p.Partition)
	}
	for at := range missing {
		t := g.env.topics.lookup(at.Topic)
		exists := t != nil && at.ID >= 0 && int32(at.ID) < t.Meta.Partitions
		if exists && members.ownerLocked(at) != "" {
			all = append(all, group.StoredPosition{Position: group.Position{Partition: at, Next: answer.Unknown}, TopicID: t.Meta.ID})
		}
	}
	group.SortPositions(all)
	return all
}
