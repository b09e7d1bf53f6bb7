package trunkline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fetch"
	"github.com/trunkline-mq/trunkline/clients/go/internal/member"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
)

// GroupOption changes how a GroupConsumer works.
type GroupOption func(*groupOptions)

type groupOptions struct {
	member.Options
	consumer                []ConsumerOption
	assigned, revoked, lost groupCallback
}

type groupCallback = func(context.Context, *GroupConsumer, []GroupPartition)

const (
	sessionDefault        = 10 * time.Second
	commitIntervalDefault = time.Second
)

// GroupPartition is a partition that a GroupConsumer owns or has owned.
type GroupPartition struct {
	Topic     string
	Partition PartitionID
	Position  Offset // offset after the last processed record
}

// OnAssigned sets a function that is called with new partitions, before their first record is delivered. It is also
// called when SeekGroup has moved the position of a partition that the consumer owns.
//
// The functions of OnAssigned, OnRevoked and OnLost run one at a time, and not on the goroutine that reads the records.
// They may call Commit, Pause, Resume and Seek, but not Close. Their context ends when the consumer is about to lose its
// partitions.
func OnAssigned(f func(ctx context.Context, c *GroupConsumer, partitions []GroupPartition)) GroupOption {
	return func(o *groupOptions) { o.assigned = f }
}

// OnRevoked sets a function that is called before partitions are given to another member, and by Close. At that time,
// the consumer has stopped delivering their records. The application can finish the records that it already has, and
// commit them. When f returns, the consumer commits and releases the partitions.
func OnRevoked(f func(ctx context.Context, c *GroupConsumer, partitions []GroupPartition)) GroupOption {
	return func(o *groupOptions) { o.revoked = f }
}

// OnLost sets a function that is called after the consumer has lost partitions, for example because the connection has
// ended. Other members may already read these partitions from the committed positions, and commits fail.
func OnLost(f func(ctx context.Context, c *GroupConsumer, partitions []GroupPartition)) GroupOption {
	return func(o *groupOptions) { o.lost = f }
}

// WithMemberID sets an id that is unique in the group. A consumer that returns with the same id within the session
// keeps its partitions, and the partitions of other members do not change. If another client joins with the same id, the
// earlier consumer ends with ErrNotOwner.
func WithMemberID(id string) GroupOption { return func(o *groupOptions) { o.ID = id } }

// WithSession sets how long the server waits for a silent consumer, and for the release of partitions, before it gives
// them to other members. The default is 10 s.
func WithSession(d time.Duration) GroupOption { return func(o *groupOptions) { o.Session = d } }

// WithManualCommit turns automatic commits off. Only Commit and Tx.Positions store positions.
func WithManualCommit() GroupOption { return func(o *groupOptions) { o.Manual = true } }

// WithCommitInterval sets the time between automatic commits, 1 s by default.
func WithCommitInterval(d time.Duration) GroupOption {
	return func(o *groupOptions) { o.CommitInterval = max(d, time.Millisecond) }
}

// WithConsumerOptions sets how records are fetched. UntilLatest is not possible.
func WithConsumerOptions(opts ...ConsumerOption) GroupOption {
	return func(o *groupOptions) { o.consumer = append(o.consumer, opts...) }
}

// GroupConsumer is a member of a consumer group. The members share the partitions of topics. The server assigns each
// partition to one member at a time, and stores the position up to which its records were processed.
//
// A record counts as processed when the application asks for the next one, with Records or Poll. Positions are
// committed every second. After a crash, the next owner of a partition continues at the committed position. So each
// record is processed at least once.
//
// If the connection or the server fails, the consumer joins the group again and continues at the committed positions.
// It never delivers a record of a partition that another member may own.
//
// Only one goroutine at a time may use Records and Poll. All other methods may be called from any goroutine.
type GroupConsumer struct {
	consumer *Consumer // has no addresses: the group assigns its partitions
	opt      groupOptions
	member   *member.Member
	once     iolock.Once
	err      error // result of Close

	// moving serialises the changes that depend on both the member and the fetcher. The reader of records does not take it.
	moving iolock.Mutex
	pauses pauses // guarded by moving

	privateID privateID // only for its open transaction
}

// NewGroupConsumer joins a consumer group, and creates it if necessary. topics contains names and patterns, such as
// "orders" or "eu.>". NewGroupConsumer retries until ctx ends. A new group begins with the oldest record; CreateGroup
// can change that.
func (c *Client) NewGroupConsumer(ctx context.Context, group string, topics []string, opts ...GroupOption) (*GroupConsumer, error) {
	g := &GroupConsumer{pauses: make(pauses), opt: groupOptions{Options: member.Options{
		Group: group, Topics: topics, Session: sessionDefault, CommitInterval: commitIntervalDefault,
	}}}
	for _, o := range opts {
		o(&g.opt)
	}
	if len(topics) == 0 {
		return nil, invalid("there is no topic to consume")
	}
	for _, name := range append([]string{group}, topics...) {
		if err := checkField("group or topic name", name); err != nil {
			return nil, err
		}
	}
	var fetching consumerOptions
	for _, o := range g.opt.consumer {
		o(&fetching)
	}
	if fetching.UntilLatest {
		return nil, invalid("a GroupConsumer does not end at the latest record; leave UntilLatest out")
	}
	g.consumer = c.newConsumer(append(g.opt.consumer, func(o *consumerOptions) {
		o.Outdated = func(tag any) { g.member.Recommit(tag.(*member.Assignment)) }
	}))
	g.member = member.New(groupHost{g}, &c.opt.Options, g.opt.Options)
	if err := g.member.Join(ctx); err != nil {
		return nil, fmt.Errorf("join group %s: %w", group, err)
	}
	g.consumer.fetcher.Start()
	if err := c.add(g); err != nil {
		g.close()
		return nil, err
	}
	return g, nil
}

// groupHost is a GroupConsumer as the host of its member.
type groupHost struct{ g *GroupConsumer }

func (h groupHost) Assigned(ctx context.Context, all []*member.Assignment) {
	h.call(ctx, h.g.opt.assigned, all)
	h.g.moving.Lock()
	defer h.g.moving.Unlock()
	h.g.consumer.fetcher.Assign(h.g.nextFetchesLocked(all))
}

func (h groupHost) Revoked(ctx context.Context, all []*member.Assignment) {
	h.g.consumer.fetcher.Unassign(fetched(all))
	h.call(ctx, h.g.opt.revoked, all)
}

func (h groupHost) Lost(ctx context.Context, all []*member.Assignment) {
	h.g.consumer.fetcher.Unassign(fetched(all))
	h.call(ctx, h.g.opt.lost, all)
}

// Notified reports records that were deleted before the assignment in the same way as those that are deleted after it.
func (h groupHost) Notified(err error) {
	if server, ok := errors.AsType[*ServerError](err); ok {
		if m, ok := group.ParseMissed(strings.TrimPrefix(server.Text, "JOIN "+h.g.opt.Group+": ")); ok {
			err = &GapError{Topic: m.Topic, Partition: m.ID, From: m.From, To: m.To}
		}
	}
	h.g.consumer.fetcher.Report(err)
}

func (h groupHost) Ended(err error) { h.g.consumer.fetcher.End(err) }

func (h groupHost) call(ctx context.Context, f groupCallback, all []*member.Assignment) {
	if f == nil {
		return
	}
	list := make([]GroupPartition, len(all))
	for i, a := range all {
		list[i] = GroupPartition{a.Topic, a.Partition, h.g.member.Processed(a)}
	}
	sortGroupPartitions(list)
	f(ctx, h.g, list)
}

func sortGroupPartitions(list []GroupPartition) {
	slices.SortFunc(list, func(a, b GroupPartition) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}

func fetched(all []*member.Assignment) []fetch.Assignment {
	list := make([]fetch.Assignment, len(all))
	for i, a := range all {
		list[i] = fetch.Assignment{Topic: a.Topic, Partition: a.Partition, Tag: a}
	}
	return list
}

// nextFetchesLocked returns where and how the fetcher must continue to read assignments.
func (c *GroupConsumer) nextFetchesLocked(all []*member.Assignment) []fetch.Assignment {
	list := fetched(all)
	for i, a := range all {
		list[i].Offset, list[i].Seeks = c.member.Next(a)
		list[i].Paused = c.pauses.has(a.Topic, a.Partition)
	}
	return list
}

// Records yields records and waits for more until ctx ends or the consumer is closed. It works like Consumer.Records.
func (c *GroupConsumer) Records(ctx context.Context) iter.Seq2[*Record, error] {
	return func(yield func(*Record, error) bool) {
		if c.consumer.used.Swap(true) {
			yield(nil, invalid("the consumer is being read from by another iteration"))
			return
		}
		defer c.consumer.used.Store(false)
		for {
			c.member.Finish()
			final, err := c.consumer.fill(ctx)
			if err != nil {
				if !yield(nil, err) || final {
					return
				}
				continue
			}
			d := &c.consumer.decoder
			from := d.chunk.Tag().(*member.Assignment)
			seeks := d.chunk.Seeks()
			for r := d.next(); r != nil; r = d.next() {
				if c.member.HandOver(from, seeks, r.Offset+1) && !yield(r, nil) {
					return
				}
			}
		}
	}
}

// Poll returns up to limit records of one partition, at least one, and waits for them as Records does. It works like
// Consumer.Poll.
func (c *GroupConsumer) Poll(ctx context.Context, limit int) ([]Record, error) {
	if limit < 1 {
		return nil, invalid("cannot poll %d records; ask for 1 or more", limit)
	}
	if c.consumer.used.Swap(true) {
		return nil, invalid("the consumer is being read from by another iteration")
	}
	defer c.consumer.used.Store(false)
	c.member.Finish()
	for {
		if _, err := c.consumer.fill(ctx); err != nil {
			return nil, err
		}
		d := &c.consumer.decoder
		from := d.chunk.Tag().(*member.Assignment)
		if some := d.some(limit); len(some) > 0 && c.member.HandOver(from, d.chunk.Seeks(), some[len(some)-1].Offset+1) {
			return some, nil
		}
	}
}

// Commit stores positions and returns when they are stored. The given records, and all earlier records of their
// partitions, count as processed. Without arguments, all records that the application has received count as processed.
// So call Commit() only between two records or polls.
//
// Commit retries until ctx ends. It returns ErrNotOwner if the consumer has lost a partition. Then another member
// processes the records again.
func (c *GroupConsumer) Commit(ctx context.Context, records ...*Record) error {
	if len(records) == 0 {
		return c.commitError(c.member.CommitAll(ctx))
	}
	positions := make([]member.Position, len(records))
	for i, r := range records {
		positions[i] = member.Position{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset + 1}
	}
	return c.commitError(c.member.Commit(ctx, positions))
}

func (c *GroupConsumer) commitError(err error) error {
	if err != nil {
		return fmt.Errorf("commit to group %s: %w", c.opt.Group, err)
	}
	return nil
}

// rewind makes the consumer deliver the unprocessed records of assignments again.
func (c *GroupConsumer) rewind(all []*member.Assignment) {
	if len(all) == 0 {
		return
	}
	c.moving.Lock()
	defer c.moving.Unlock()
	c.consumer.fetcher.Rewind(c.nextFetchesLocked(all))
}

// Lag returns how far the group is behind in each partition.
func (c *GroupConsumer) Lag(ctx context.Context) (*GroupLag, error) {
	return c.consumer.client.GroupLag(ctx, c.opt.Group)
}

// MemberID returns the consumer's id in the group. Without WithMemberID, it changes when the consumer joins again.
func (c *GroupConsumer) MemberID() string { return c.member.ID() }

// Partitions returns the partitions that the consumer owns, sorted by topic and partition. Position is the offset after
// the last record that was delivered, or the target of a later Seek.
func (c *GroupConsumer) Partitions() []GroupPartition {
	var list []GroupPartition
	for _, p := range c.member.Positions() {
		list = append(list, GroupPartition{p.Topic, p.Partition, p.Offset})
	}
	sortGroupPartitions(list)
	return list
}

// Close ends an iteration in progress, calls the function of OnRevoked, commits and leaves the group. It returns the
// first failure. A record that the application has not finished is delivered again to another member. Close may be
// called more than once.
func (c *GroupConsumer) Close() error {
	c.close()
	return c.err
}

func (c *GroupConsumer) close() {
	c.once.Do(func() {
		c.consumer.client.drop(c)
		c.consumer.fetcher.Close()
		c.err = c.member.Close()
	})
}
