package groups

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// List lists groups by name.
type List struct {
	Groups []Summary `json:"groups"`
}

// Summary describes a group in a list.
type Summary struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Generation int64  `json:"generation"`
	Members    int    `json:"members"`
	Partitions int    `json:"partitions"`         // with a position
	Lag        int64  `json:"lag"`                // records
	GivenUp    int64  `json:"given_up,omitempty"` // as in RecordsInfo
	Skipped    int64  `json:"skipped,omitempty"`  // as in PartitionLag, in all partitions
}

// Info describes a group.
type Info struct {
	Summary
	Settings map[string]string `json:"settings"`
	Settled  bool              `json:"settled"`           // every partition has the owner that it should have
	Records  *RecordsInfo      `json:"records,omitempty"` // with queue subscriptions
	Details  []MemberInfo      `json:"member_list"`
}

// RecordsInfo describes what queue subscriptions have received.
type RecordsInfo struct {
	InFlight        int    `json:"in_flight"`
	Delayed         int    `json:"delayed"`                     // will be delivered again later
	Lost            int64  `json:"lost"`                        // at most so many records were sent to members that died, and not received
	GivenUp         int64  `json:"given_up"`                    // records that have failed too often
	StaleAcks       int64  `json:"stale_acks"`                  // acknowledgements that came too late, since the start of the server
	DeadLetterError string `json:"dead_letter_error,omitempty"` // why dead letters wait to be stored

	LastGivenUp time.Time `json:"last_given_up,omitzero"`
}

// MemberInfo describes a member.
type MemberInfo struct {
	ID         string   `json:"id"`
	Connected  bool     `json:"connected"`
	Topics     []string `json:"topics"`
	Partitions int      `json:"partitions"`
	InFlight   int      `json:"in_flight,omitempty"` // records
	Client
	LastCommit  time.Time `json:"last_commit,omitzero"`   // or acknowledgement
	IdleSeconds float64   `json:"idle_seconds,omitempty"` // since then, or since it has joined
}

// Lag describes how far a group is behind.
type Lag struct {
	Name       string         `json:"name"`
	Lag        int64          `json:"lag"`                   // records
	LagSeconds float64        `json:"lag_seconds"`           // age of the oldest record that was not committed
	Members    []MemberInfo   `json:"member_list,omitempty"` // with share=records, where partitions have no owners
	Partitions []PartitionLag `json:"partitions"`
}

// PartitionLag describes one partition of a group. Unknown offsets are -1.
type PartitionLag struct {
	Topic         string        `json:"topic"`
	Partition     partition.ID  `json:"partition"`
	Member        string        `json:"member"` // empty: none
	Offset        record.Offset `json:"offset"` // the next one that the group reads
	LogStart      record.Offset `json:"log_start"`
	HighWatermark record.Offset `json:"high_watermark"`
	Lag           int64         `json:"lag"`
	LagSeconds    float64       `json:"lag_seconds"`
	Skipped       int64         `json:"skipped"`        // records that were deleted before the group read them
	Done          int64         `json:"done,omitempty"` // records behind the offset that are done, with share=records
	Error         errcode.Code  `json:"error,omitempty"`
}

// GivenUp returns how many records each group has given up, if any. It reads no log.
func (c *Coordinator) GivenUp() map[string]int64 {
	counts := make(map[string]int64)
	for _, g := range c.all() {
		g.mu.Lock()
		if g.share != nil && g.share.givenUp > 0 {
			counts[g.meta.Name] = g.share.givenUp
		}
		g.mu.Unlock()
	}
	return counts
}

// List returns all groups.
func (c *Coordinator) List(ctx context.Context) (List, *errcode.Error) {
	list := List{Groups: []Summary{}}
	if err := c.wait(ctx); err != nil {
		return list, err
	}
	all := c.all()
	c.refreshLogs(ctx, all...)
	for _, g := range all {
		list.Groups = append(list.Groups, g.summary(ctx))
	}
	return list, nil
}

func (g *Group) summary(ctx context.Context) Summary {
	g.mu.Lock()
	s := g.summaryLocked()
	g.mu.Unlock()
	g.filterLag(ctx, &s)
	return s
}

// filterLag corrects the lag in the summary of a group that gets only some subjects.
func (g *Group) filterLag(ctx context.Context, s *Summary) {
	g.mu.Lock()
	filtered := g.set.Records.Filter != ""
	g.mu.Unlock()
	if filtered && s.Lag > 0 {
		if lag, err := g.coordinator.Lag(ctx, s.Name); err == nil {
			s.Lag = lag.Lag
		}
	}
}

func (g *Group) summaryLocked() Summary {
	s := Summary{Name: g.meta.Name, ID: g.meta.ID, Generation: int64(g.state.Generation()), Members: len(g.members)}
	for _, p := range g.state.Positions() {
		lag, _ := g.partitionLag(p)
		s.Partitions++
		s.Lag, s.Skipped = s.Lag+lag.Lag, s.Skipped+lag.Skipped
	}
	if g.share != nil {
		s.GivenUp = g.share.givenUp
	}
	return s
}

// Info returns one group with its members.
func (c *Coordinator) Info(ctx context.Context, name string) (Info, *errcode.Error) {
	g, err := c.find(ctx, name)
	if err != nil {
		return Info{}, err
	}
	c.refreshLogs(ctx, g)
	g.mu.Lock()
	info := Info{Summary: g.summaryLocked(), Settings: g.set.Text(), Settled: (g.sharesRecords() || g.state.Settled()) && !g.stale && len(g.news) == 0, Details: g.membersLocked()}
	if g.share != nil {
		info.Records = g.share.infoLocked()
	}
	g.mu.Unlock()
	g.filterLag(ctx, &info.Summary)
	return info, nil
}

func (g *Group) membersLocked() []MemberInfo {
	all := []MemberInfo{}
	owned := make(map[string]int)
	for _, p := range g.state.Positions() {
		owned[g.state.Owner(p.Partition)]++
	}
	ids := slices.Collect(maps.Keys(g.members))
	for _, m := range g.state.StaticMembers() {
		if g.members[m.ID] == nil {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	for _, id := range ids {
		one := MemberInfo{ID: id, Connected: g.members[id] != nil, Topics: g.patterns[id], Partitions: owned[id]}
		if m, ok := g.members[id].(*Consumer); ok {
			one.InFlight, one.LastCommit = g.share.members.InFlight(m.id), g.share.members.FinishedAt(m.id)
		}
		if s := g.sessions[id]; s != nil {
			one.Client, one.LastCommit = s.client, cmp.Or(one.LastCommit, s.committed)
			one.IdleSeconds = time.Since(cmp.Or(one.LastCommit, s.joined)).Round(time.Millisecond).Seconds()
			one.LastCommit = one.LastCommit.UTC().Truncate(time.Millisecond)
		}
		all = append(all, one)
	}
	return all
}

// Lag returns how far a group is behind in each partition.
func (c *Coordinator) Lag(ctx context.Context, name string) (Lag, *errcode.Error) {
	g, err := c.find(ctx, name)
	if err != nil {
		return Lag{}, err
	}
	c.refreshLogs(ctx, g)
	g.mu.Lock()
	positions := g.state.Positions()
	all := Lag{Name: name, Partitions: make([]PartitionLag, 0, len(positions))}
	parts := make([]*commitlog.Partition, 0, len(positions))
	for _, p := range positions {
		lag, part := g.partitionLag(p)
		all.Partitions, parts = append(all.Partitions, lag), append(parts, part)
	}
	if g.sharesRecords() {
		all.Members = g.membersLocked()
	}
	g.mu.Unlock()
	now := time.Now()
	for i := range all.Partitions { // reads from disk
		lag := &all.Partitions[i]
		oldest, err := g.countFiltered(ctx, lag, parts[i])
		if err != nil {
			return all, cursor.ReadFailed(parts[i], err)
		}
		if lag.Lag > 0 && parts[i] != nil {
			lag.LagSeconds = ageOf(ctx, parts[i], oldest, now).Seconds()
		}
		all.Lag += lag.Lag
		all.LagSeconds = max(all.LagSeconds, lag.LagSeconds)
	}
	return all, nil
}

// countFiltered corrects the lag of a group that gets only some subjects. For all groups, it returns the offset of the
// oldest record that is not done.
func (g *Group) countFiltered(ctx context.Context, lag *PartitionLag, log *commitlog.Partition) (oldest record.Offset, err error) {
	oldest = max(lag.Offset, lag.LogStart)
	g.mu.Lock()
	patterns := g.set.Records.Patterns()
	if patterns == nil || log == nil || lag.Lag == 0 {
		g.mu.Unlock()
		return oldest, nil
	}
	open, next, done := 0, oldest, group.Ranges(nil)
	if p := g.share.parts[group.Partition{Topic: lag.Topic, ID: lag.Partition}]; p != nil {
		open, next = p.records.Open(), max(p.records.Next(), oldest)
		done = slices.Clone(p.records.DoneAbove()).From(next) // after a restart
	}
	g.mu.Unlock()
	own := g.coordinator.subjects.Of(log).NewReader(patterns)
	count := func(from record.Offset) (n int64) {
		if err == nil {
			n, err = own.Count(ctx, from)
		}
		return n
	}
	lag.Lag = int64(open) + count(next)
	for _, r := range done {
		lag.Lag -= count(r.From) - count(r.To)
	}
	if err == nil {
		oldest, _, err = own.Next(ctx, oldest)
	}
	return oldest, err
}

const (
	// refreshTime limits how long an answer about groups waits for other brokers.
	refreshTime = 3 * time.Second
	// refreshAtOnce is the number of partitions that are refreshed at the same time.
	refreshAtOnce = 64
)

// refreshLogs opens the partitions that groups read, and makes their extents those of now if other brokers lead them.
// This may take long, so the groups must not be locked.
func (c *Coordinator) refreshLogs(ctx context.Context, all ...*Group) {
	ctx, cancel := context.WithTimeout(ctx, refreshTime)
	defer cancel()
	var tasks errgroup.Group
	tasks.SetLimit(refreshAtOnce)
	seen := make(map[group.Partition]bool)
	for _, g := range all {
		g.mu.Lock()
		positions := g.state.Positions()
		g.mu.Unlock()
		for _, p := range positions {
			t := c.broker.Lookup([]byte(p.Topic))
			if seen[p.Partition] || t == nil || t.Meta.ID != p.TopicID || int32(p.ID) >= t.Meta.Partitions {
				continue
			}
			seen[p.Partition] = true
			if needsRefresh(t, p.ID) {
				tasks.Go(func() error { c.refreshLog(ctx, t, p.ID); return nil })
			}
		}
	}
	_ = tasks.Wait()
}

// partitionLag compares a position with the extent of the partition, which it returns if it is open.
func (g *Group) partitionLag(p group.StoredPosition) (PartitionLag, *commitlog.Partition) {
	t := g.coordinator.broker.Lookup([]byte(p.Topic))
	exists := t != nil && t.Meta.ID == p.TopicID && int32(p.ID) < t.Meta.Partitions
	if exists {
		if part, _ := t.Open(p.ID); part != nil {
			g.resumeLocked(p.Partition, part)
			p = g.state.Stored(p.Partition)
		}
	}
	lag := PartitionLag{
		Topic: p.Topic, Partition: p.ID, Member: g.state.Owner(p.Partition), Offset: p.Next, LogStart: -1, HighWatermark: -1, Skipped: p.Skipped,
	}
	if g.share != nil {
		g.share.lagLocked(&lag)
	}
	if !exists {
		lag.Error = errcode.UnknownTopic
		return lag, nil
	}
	part, err := t.Open(p.ID)
	if part == nil {
		lag.Error = errcode.StorageUnavailable
		if err != nil {
			lag.Error = err.Code
		}
		return lag, nil
	}
	lag.LogStart, lag.HighWatermark = part.Log().Stats().LogStart, part.HighWatermark()
	lag.Skipped += int64(max(lag.LogStart-lag.Offset, 0))
	lag.Lag += max(int64(lag.HighWatermark-max(lag.Offset, lag.LogStart))-lag.Done, 0)
	return lag, part
}

// ageOf returns the age of the record at an offset, or 0 if it cannot be read.
func ageOf(ctx context.Context, p *commitlog.Partition, at record.Offset, now time.Time) time.Duration {
	from := cursor.New(p, at)
	defer from.Release()
	var r record.Record
	if _, ok, err := from.Record(ctx, p.HighWatermark(), &r); !ok || err != nil {
		return 0
	}
	return max(now.Sub(time.UnixMilli(r.Timestamp)), 0)
}
