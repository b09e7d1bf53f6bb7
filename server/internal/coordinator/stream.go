package coordinator

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// StreamConsumer is a group as JetStream's API sees it: a consumer of one topic.
type StreamConsumer struct {
	Topic       string
	Name        string // without the topic
	Settings    group.Settings
	Config      json.RawMessage // as CreateConsumer got it; nil: the group was created in another way
	Owner       string          // dead letters need its rights; only for CreateConsumer and AlterConsumer
	Inherited   bool            // it was created in an earlier term
	StartsAtEnd bool            // the group skips the records that are older than its first member
	HasStart    bool            // it has positions

	group *Group
}

// Progress is how far a consumer has read.
type Progress struct {
	Delivered      StreamPosition // the newest delivery
	AckFloor       StreamPosition // everything up to it is done
	Redelivered    int            // records that were delivered again and are in flight
	Pending        int64          // records that were not delivered
	Unacknowledged int            // records that were delivered, in flight or to be delivered again

	DeliveredAt, AckedAt time.Time // of the newest delivery and acknowledgement in this term; zero: there was none
}

// StreamPosition is a record in JetStream's numbers.
type StreamPosition struct{ Consumer, Stream uint64 }

// CreateConsumer creates the group for a consumer, which begins at these addresses. It returns GROUP_EXISTS if there is
// one of that name.
func (c *Coordinator) CreateConsumer(ctx context.Context, s StreamConsumer, start []address.Address) *errcode.Error {
	name := group.QueueName(s.Topic, s.Name)
	if err := group.CheckName(name); err != nil {
		return err
	}
	c.env.keepFailed(name, &s.Settings)
	if err := s.Settings.CheckStorable(); err != nil {
		return err
	}
	first, err := c.resolveStart(ctx, start)
	if err != nil {
		return err
	}
	return c.createAt(ctx, catalog.Group{Name: name, Settings: s.Settings.Text(), Consumer: s.Config, Owner: s.Owner}, first)
}

// AlterConsumer changes the settings of a consumer, except for those that JetStream does not have.
func (c *Coordinator) AlterConsumer(ctx context.Context, s StreamConsumer) *errcode.Error {
	return c.alter(ctx, catalog.Group{Name: group.QueueName(s.Topic, s.Name), Consumer: s.Config, Owner: s.Owner}, func(set *group.Settings) *errcode.Error {
		before := *set
		*set = s.Settings
		set.Records.DeadLetter = before.Records.DeadLetter
		set.Records.KeyOrder = before.Records.KeyOrder
		if set.Records.Explicit {
			set.Kafka = before.Kafka
		}
		return nil
	})
}

// ResetConsumer moves a consumer although it has clients, forgets its deliveries, and numbers the next ones from 1.
func (c *Coordinator) ResetConsumer(ctx context.Context, s *StreamConsumer, to []address.Address) *errcode.Error {
	_, err := c.seek(ctx, request.Seek{Name: group.QueueName(s.Topic, s.Name), To: to, Force: true}, time.Now().UnixMilli(), seekRestarts)
	return err
}

// AckFloor returns the offset in a log below which the consumer has finished all records.
func (s *StreamConsumer) AckFloor(log *commitlog.Partition) record.Offset {
	g := s.group
	g.mu.Lock()
	defer g.mu.Unlock()
	floor := groupreader.First(log)
	if p := g.sender.parts.byName[group.Partition{Topic: s.Topic, ID: log.Name.ID}]; p != nil {
		floor = max(floor, p.records.Position())
	}
	return min(floor, log.ReadBound())
}

// Consumer returns one consumer of a topic.
func (c *Coordinator) Consumer(ctx context.Context, topic, name string) (StreamConsumer, *errcode.Error) {
	g, err := c.groups.find(ctx, group.QueueName(topic, name))
	if err == nil && !g.sharesRecords() {
		err = errcode.New(errcode.UnknownGroup, fmt.Sprintf("group %s has share=partitions", g.meta.Name), "use JOIN")
	}
	if err != nil {
		return StreamConsumer{}, err
	}
	return g.consumer(), nil
}

// StreamConsumers returns the consumers of all topics.
func (c *Coordinator) StreamConsumers(ctx context.Context) ([]StreamConsumer, *errcode.Error) {
	if err := c.Wait(ctx); err != nil {
		return nil, err
	}
	var all []StreamConsumer
	for _, g := range c.groups.all() {
		if _, ok := g.stream(); ok && g.checkStream(ctx) == nil {
			all = append(all, g.consumer())
		}
	}
	return all, nil
}

// Consumers returns the consumers of a topic by name; with patterns, those whose filters overlap one.
func (c *Coordinator) Consumers(ctx context.Context, topic string, patterns ...string) ([]StreamConsumer, *errcode.Error) {
	if err := c.Wait(ctx); err != nil {
		return nil, err
	}
	var all []StreamConsumer
	for _, g := range c.groups.consumersOf(topic, patterns) {
		switch err := g.checkStream(ctx); {
		case err == nil:
			all = append(all, g.consumer())
		case err.Code != errcode.UnknownGroup:
			return nil, err
		}
	}
	return all, nil
}

// CountConsumers returns how many consumers a topic has.
func (c *Coordinator) CountConsumers(ctx context.Context, topic string) (int, *errcode.Error) {
	if err := c.Wait(ctx); err != nil {
		return 0, err
	}
	if n, exact := c.groups.countConsumers(topic); exact {
		return n, nil
	}
	all, err := c.Consumers(ctx, topic)
	return len(all), err
}

func (g *Group) consumer() StreamConsumer {
	g.mu.Lock()
	defer g.mu.Unlock()
	topic, name, _ := strings.Cut(g.meta.Name, ":")
	t := g.env.topics.lookup(topic)
	return StreamConsumer{
		Topic: topic, Name: group.UnescapeQueue(name), Settings: g.set, Config: g.meta.Consumer, Inherited: g.inherited,
		StartsAtEnd: t != nil && g.startsAtEndLocked(t), HasStart: g.state.HasPositions(), group: g,
	}
}

// asConsumer returns nil if the group is no consumer of a stream.
func (g *Group) asConsumer() *StreamConsumer {
	if _, ok := g.stream(); !ok {
		return nil
	}
	return new(g.consumer())
}

// reportChange calls Streams.Changed, unless the group is no consumer.
func (env *environment) reportChange(before, after *StreamConsumer) {
	if to := env.streams.Load(); to != nil && (before != nil || after != nil) {
		(*to).Changed(before, after)
	}
}

// CheckAlteration returns the error with which a read-only copy or a fenced cluster refuses changes of the consumer.
func (s *StreamConsumer) CheckAlteration() *errcode.Error {
	done, fault := s.group.admitAlteration()
	if fault == nil {
		done()
	}
	return fault
}

// Progress counts the records of a consumer that the coordinator has returned. It may read the logs of t, the
// consumer's topic. It fails if a partition is offline, because its records would look consumed.
func (s *StreamConsumer) Progress(ctx context.Context, t *broker.Topic) (Progress, *errcode.Error) {
	g := s.group
	g.env.logs.refreshGroups(ctx, g)
	if err := g.env.logs.checkOnline(t); err != nil {
		return Progress{}, err
	}
	c, unread := g.readProgress()
	for _, at := range unread {
		if err := at.addTo(ctx, &c); err != nil {
			g.env.log.Warn("the records that wait for a consumer cannot be counted", "group", g.meta.Name, "err", err)
		}
	}
	return c, nil
}

// unread is where a consumer continues in a log.
type unread struct {
	log    *commitlog.Partition
	next   record.Offset
	filter groupreader.Filter

	// An earlier coordinator may have got further than next.
	nextNew record.Offset // the records below it were delivered
	done    group.Ranges  // from next on: the records that are finished or open

	unsent group.Ranges // with a changed filter: records that were read and count as pending, unless it excludes them
}

// addTo counts the records. After an error, it also counts records that the filter does not select.
func (u *unread) addTo(ctx context.Context, c *Progress) (err error) {
	count := func(r group.Range) int64 {
		if u.filter.Text != "" && err == nil {
			after, afterErr := u.filter.Count(ctx, u.log, r.To) // first, so that a concurrent publish hides no record
			from, fromErr := u.filter.Count(ctx, u.log, r.From)
			err = cmp.Or(fromErr, afterErr)
			if err == nil {
				return max(from-after, 0)
			}
		}
		return u.log.Removed().Live(r.From, r.To)
	}
	pending, err := u.filter.Count(ctx, u.log, u.nextNew)
	for _, r := range (group.Ranges{}).Add(group.Range{From: u.next, To: u.nextNew}).Without(u.done) {
		c.Unacknowledged += int(count(r))
	}
	for _, r := range u.done.From(u.nextNew) {
		pending -= count(r)
	}
	c.Pending += max(pending, 0)
	if u.filter.IsChanged {
		c.Pending -= u.unsent.Count()
		for _, r := range u.unsent {
			c.Pending += count(r)
		}
	}
	return err
}

// sequenceBefore returns the sequence of the record before an offset, or 0 if there is none.
func sequenceBefore(p *sharedPartition, next record.Offset) uint64 {
	if next == 0 {
		return 0
	}
	return jetstream.Sequence(p.name.ID, next-1)
}

// readProgress returns the progress without the records that were not read, and where these begin.
func (g *Group) readProgress() (c Progress, rest []unread) {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.sender
	for _, p := range g.addedLocked() {
		if log := g.env.openLog(p.Partition, p.TopicID); log != nil {
			first := groupreader.First(log)
			rest = append(rest, unread{log: log, next: first, filter: s.filter, nextNew: first})
		}
	}
	c.DeliveredAt = s.counts.deliveredAt
	c.AckedAt = s.counts.ackedAt
	c.Delivered.Consumer = s.replies.delivered
	above := uint64(0) // deliveries after the floor
	for _, p := range s.parts.list {
		log := p.openLog(s.group.env)
		start := record.Offset(0)
		if log != nil { // trimLocked has no effect before the group has opened the log
			s.trimLocked(p)
			start = groupreader.First(log)
		}
		open := p.records.Deliveries()
		position := max(p.records.Position(), start)
		next := max(p.records.Next(), start)
		if next >= s.api.skip.From && next < s.api.skip.To {
			position = s.api.skip.To
			next = s.api.skip.To
			open.Next = s.api.skip.To
		}
		c.Unacknowledged += open.Delivered
		c.Redelivered += p.records.Redelivered()
		c.AckFloor.Stream = max(c.AckFloor.Stream, sequenceBefore(p, position))
		above = max(above, open.Since)
		c.Delivered.Stream = max(c.Delivered.Stream, sequenceBefore(p, max(open.Next, start)))
		c.Pending += int64(open.Undelivered)
		if log != nil {
			nextNew := max(next, min(p.records.NextNew(), log.ReadBound()))
			counted := slices.Clone(p.records.DoneAbove().EndingAfter(next))
			for _, off := range p.records.OpenFrom(next) { // those of an earlier term may be after next
				if !group.IsSpare(off) {
					counted = counted.Add(group.Range{From: off, To: off + 1})
				}
			}
			u := unread{log: log, next: next, filter: s.filter, nextNew: nextNew, done: counted.From(next)}
			if s.filter.IsChanged {
				u.unsent = p.records.UnsentRanges()
			}
			rest = append(rest, u)
		}
	}
	c.AckFloor.Consumer = s.replies.delivered - min(above, s.replies.delivered)
	return c, rest
}
