package recordcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/typo"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// checkGroupReading refuses what a member of a group cannot do.
func checkGroupReading(group string, topics []address.Address, other bool) error {
	if group == "" {
		return shell.Usage("--group needs a name, such as billing")
	}
	if other {
		return shell.Usage("--group reads records of topics from the group's committed offsets; leave out --until and --live")
	}
	for i := range topics {
		addr := &topics[i]
		if shell.IsLive(string(addr.Topic)) {
			return shell.Usage("%s is a live subject, whose messages are not stored; a group reads topics", addr.Topic)
		}
		if addr.Partition != partition.None || addr.Position.Kind != address.None {
			return shell.Usage("%s has a partition or position, which a group assigns itself; write %s, and reset the offsets with trunkline group seek",
				addr, addr.Topic)
		}
	}
	topic, queue, scoped := strings.Cut(group, ":")
	switch {
	case !scoped:
		return nil
	case topic == "" || queue == "":
		return shell.Usage("%q is not a queue group; write TOPIC:QUEUE, such as orders:workers", group)
	}
	return nil
}

// isQueue reports whether a name is that of a queue group.
func isQueue(group string) bool { return strings.Contains(group, ":") }

// groupReading prints records as a member of a group.
type groupReading struct {
	*printer
	group  string
	topics []string
	exit   bool // at the end of the log
	ack    bool // acknowledge the records of a queue group
	// missed is the error at the end if the group has passed records that were deleted or are damaged.
	missed error
	// With exit, these are the ends of the partitions when the member first had nothing to read, and the time until
	// which it waits for the open transactions before them.
	ends       map[place]trunkline.Offset
	waitsUntil time.Time
}

const (
	// commitPause lies between commits of printed records. After a lost connection, those that were not committed come
	// again.
	commitPause = 100 * time.Millisecond
	// exitPause without records makes --exit check whether there are more.
	exitPause = 100 * time.Millisecond
	// groupRecords are printed before standard output is flushed, and then count as processed.
	groupRecords = 1000
)

// existingName escapes a typed name, unless no such group exists. So a slip creates no group.
func existingName(ctx context.Context, c *trunkline.Client, typed string) string {
	name := group.FromTyped(typed)
	if name == typed {
		return name
	}
	ctx, cancel := context.WithTimeout(ctx, shell.ConnectPatience)
	defer cancel()
	if _, err := c.GroupInfo(ctx, name); err != nil {
		return typed
	}
	return name
}

func (cs *commands) subGroup(cmd *cobra.Command, g groupReading, all []address.Address) error {
	g.group = group.FromScript(g.group)
	read := func(ctx context.Context, c *trunkline.Client, _ []string) error {
		g.group = existingName(ctx, c, g.group)
		if err := g.checkQueueTopic(ctx, c); err != nil {
			return err
		}
		if err := g.checkTopics(ctx, c); err != nil {
			return err
		}
		if !g.exit { // otherwise the error at the end names them
			if err := g.warnOffline(ctx, c); err != nil {
				return err
			}
			defer g.watchDelays(ctx, c, all)()
		}
		if isQueue(g.group) {
			explicit, shared, err := g.checkQueue(ctx, c)
			switch {
			case err != nil:
				return err
			case shared:
				err = g.readQueue(ctx, c, explicit)
				return cmp.Or(err, g.missed)
			}
		}
		late := time.AfterFunc(shell.ConnectPatience, func() {
			cs.shell.Complain(fmt.Errorf("still waiting to join group %s; trunkline doctor may show why", g.group), 0)
		})
		member, err := c.NewGroupConsumer(ctx, g.group, g.topics, trunkline.WithCommitInterval(commitPause))
		late.Stop()
		if err != nil {
			return err
		}
		err = g.follow(ctx, c, member)
		return cmp.Or(err, g.missed, member.Close())
	}
	if g.exit {
		return cs.shell.Connected(read)(cmd, g.topics)
	}
	where := "at the committed offsets"
	if isQueue(g.group) {
		where = "with the unprocessed records"
	}
	return cs.shell.Dialled(read, trunkline.WithHooks(cs.shell.ConnectionHooks("group", where)))(cmd, g.topics)
}

// checkTopics says which topics do not exist yet, since the user would wait in vain for a misspelt name. With --exit
// that is an error.
func (g *groupReading) checkTopics(ctx context.Context, c *trunkline.Client) error {
	names, err := lookup.TopicNames(ctx, c)
	if err != nil {
		return err
	}
	for _, topic := range g.topics {
		if slices.ContainsFunc(names, func(name string) bool { return covers(topic, name) }) {
			continue
		}
		if c.Info().AuthRequired && !strings.ContainsAny(topic, "*>") {
			if _, err := c.TopicInfo(ctx, topic); errors.Is(err, trunkline.ErrNotAllowed) {
				continue // the list leaves it out, and the attempt to join names the permission
			}
		}
		if g.exit {
			return &trunkline.ServerError{Code: errcode.UnknownTopic, Text: fmt.Sprintf("no topic matches %s; trunkline topic ls lists them", topic)}
		}
		if near := typo.Nearest(topic, names, len(topic)/3); near != "" {
			topic += " (did you mean " + near + "?)"
		}
		g.shell.Note("trunkline: no topic %s: waiting until it is created", topic)
	}
	return nil
}

// follow prints the records that the member gets. A record counts as processed when the member is polled again, so
// before that standard output must have accepted it.
func (g *groupReading) follow(ctx context.Context, c *trunkline.Client, member *trunkline.GroupConsumer) error {
	for {
		records, err := g.poll(ctx, member)
		if g.exit && isUnavailable(ctx, err) { // old records in a bucket
			return err
		}
		switch notice := err.(type) { // not wrapped: the consumer continues
		case nil:
		case *trunkline.ServerError, *trunkline.GapError, *trunkline.CorruptError:
			g.warn(notice)
			continue
		default:
			if ctx.Err() != nil || !g.exit || !errors.Is(err, context.DeadlineExceeded) {
				return err
			}
			if done, err := g.isDone(ctx, c, member); done || err != nil {
				return err
			}
			continue
		}
		more := true
		for i := 0; i < len(records) && more && err == nil; i++ {
			more, err = g.printStored(ctx, &records[i])
		}
		err = cmp.Or(err, g.flush())
		if err != nil || !more {
			return cmp.Or(err, g.commitPrinted(ctx, member, &records[0]))
		}
	}
}

// errMissed ends a run in which the group has passed deleted records.
var errMissed = errors.New("the output is incomplete, because records were deleted before the group read them; the next run continues normally")

// warn prints an error after which the member continues, and notes whether it makes the output incomplete.
func (g *groupReading) warn(notice error) {
	g.shell.Warn(notice)
	gap, isGap := errors.AsType[*trunkline.GapError](notice)
	isTruncation := isGap && gap.To < gap.From
	switch {
	case errors.Is(notice, trunkline.ErrCorrupt):
		g.missed = notice
	case errors.Is(notice, trunkline.ErrOffsetOutOfRange) && !isTruncation:
		g.missed = errMissed
	}
}

func (g *groupReading) poll(ctx context.Context, member *trunkline.GroupConsumer) ([]trunkline.Record, error) {
	if g.exit {
		limit, cancel := context.WithTimeout(ctx, exitPause)
		defer cancel()
		ctx = limit
	}
	return member.Poll(ctx, groupRecords)
}

// commitPrinted commits the records that standard output has accepted of the last ones polled, which begin with first.
func (g *groupReading) commitPrinted(ctx context.Context, member *trunkline.GroupConsumer, first *trunkline.Record) error {
	next, ok := g.positions.taken[place{first.Topic, first.Partition}]
	if !ok || next <= first.Offset {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shell.ConnectPatience)
	defer cancel()
	return member.Commit(ctx, &trunkline.Record{Topic: first.Topic, Partition: first.Partition, Offset: next - 1})
}

// isDone reports whether the member has read all records of its partitions.
func (g *groupReading) isDone(ctx context.Context, c *trunkline.Client, member *trunkline.GroupConsumer) (bool, error) {
	err := member.Commit(ctx)
	if errors.Is(err, trunkline.ErrNotOwner) { // another member gets the partition
		return false, nil
	}
	if err != nil {
		return false, err
	}
	info, err := c.GroupInfo(ctx, g.group)
	if err != nil || !info.Settled { // partitions may be on their way
		return false, err
	}
	lag, err := member.Lag(ctx)
	if err != nil {
		return false, err
	}
	return g.isRead(ctx, c, slices.DeleteFunc(lag.Partitions, func(p trunkline.GroupPartitionLag) bool { return p.Member != member.MemberID() }))
}

// checkQueueTopic refuses other topics than that of a queue group. A group that shares partitions may have any name.
func (g *groupReading) checkQueueTopic(ctx context.Context, c *trunkline.Client) error {
	topic, _, scoped := strings.Cut(g.group, ":")
	if !scoped || len(g.topics) == 1 && g.topics[0] == topic {
		return nil
	}
	info, err := c.GroupInfo(ctx, g.group)
	if errors.Is(err, trunkline.ErrNotFound) || err == nil && info.Settings["share"] == "records" {
		return shell.Usage("group %s reads only %s; write trunkline sub %s --group %s", g.group, topic, errcode.Quote(topic), errcode.Quote(g.group))
	}
	return err
}

// checkQueue returns whether the members of a queue group acknowledge records, and whether they share records. If the
// group shares partitions, sub reads it like any other group. It returns an error if the flags do not fit the group.
func (g *groupReading) checkQueue(ctx context.Context, c *trunkline.Client) (explicit, shared bool, _ error) {
	info, err := c.GroupInfo(ctx, g.group)
	if errors.Is(err, trunkline.ErrNotFound) {
		info, err = g.createQueue(ctx, c)
	}
	if err != nil || info.Settings["share"] != "records" {
		return false, false, err
	}
	explicit = info.Settings["ack"] == "explicit"
	switch {
	case explicit && !g.ack:
		err = shell.Usage("group %s has ack=explicit, so its records are redelivered until they are acknowledged; add --ack", g.group)
	case !explicit && g.ack:
		err = shell.Usage("group %s has ack=none, so its records are done when they are sent; leave out --ack, or use a group with ack=explicit", g.group)
	case !explicit && g.bounded:
		err = shell.Usage("group %s has ack=none, so -c would lose the records that the server has sent beyond it; "+
			"leave out -c, or use a group with ack=explicit", g.group)
	case g.ack:
		err = g.checkJoins(ctx, c)
	}
	return explicit, err == nil, err
}

// createQueue creates a missing queue if the user has chosen acknowledgements. It begins with the oldest record.
func (g *groupReading) createQueue(ctx context.Context, c *trunkline.Client) (*trunkline.GroupInfo, error) {
	if !g.ack {
		return nil, shell.Usage("group %s does not exist; add --ack to create it with ack=explicit, or accept that a failing worker loses records with "+
			"trunkline group create %s --set share=records --set ack=none", g.group, errcode.Quote(g.group))
	}
	if err := g.checkJoins(ctx, c); err != nil {
		return nil, err
	}
	err := c.CreateGroup(ctx, g.group, map[string]string{"share": "records", "ack": "explicit"})
	switch {
	case err == nil:
		g.shell.Note("trunkline: created the group %s with share=records and ack=explicit", g.group)
	case !errors.Is(err, trunkline.ErrExists): // another worker may have created it just now
		return nil, err
	}
	return c.GroupInfo(ctx, g.group)
}

// checkJoins refuses a queue whose subscription would get only live messages, because these cannot be acknowledged.
func (g *groupReading) checkJoins(ctx context.Context, c *trunkline.Client) error {
	pattern := g.topics[0]
	all, err := c.Topics(ctx)
	all = slices.DeleteFunc(all, func(t trunkline.Topic) bool { return !covers(pattern, t.Name) })
	isJoined := func(t trunkline.Topic) bool {
		subjects := subjectsOf(&t)
		return subjects[0] == "" || !address.RecordsSome(subjects, pattern)
	}
	if err != nil || len(all) == 0 || slices.ContainsFunc(all, isJoined) {
		return err
	}
	return shell.Usage("stream %s records the subject %s, so sub gets live messages and can acknowledge nothing; "+
		"use a JetStream or Kafka worker, or give the stream other subjects", all[0].Name, pattern)
}

// readQueue prints records as a member of a queue group.
func (g *groupReading) readQueue(ctx context.Context, c *trunkline.Client, explicit bool) error {
	member, err := c.NewQueueConsumer(ctx, g.group)
	if err != nil {
		return err
	}
	err = g.followQueue(ctx, c, member)
	left := member.Close()
	for !platform.IsClosedPipe(err) {
		records, closed := member.Poll(context.WithoutCancel(ctx), groupRecords)
		if notice, ok := closed.(*trunkline.ServerError); ok { // not wrapped: records may follow
			if errors.Is(notice, trunkline.ErrOffsetOutOfRange) {
				g.warn(notice)
			}
			continue
		}
		if closed != nil || explicit {
			break
		}
		if _, failed := g.printQueue(ctx, c, records); failed != nil { // the records that have arrived do not come again
			return failed
		}
	}
	return cmp.Or(err, left)
}

func (g *groupReading) followQueue(ctx context.Context, c *trunkline.Client, member *trunkline.QueueConsumer) error {
	for {
		limit := ctx
		cancel := func() {}
		if g.exit {
			limit, cancel = context.WithTimeout(ctx, exitPause)
		}
		count := groupRecords
		if g.bounded {
			count = min(count, g.left)
		}
		records, err := member.Poll(limit, count)
		cancel()
		if g.exit && isUnavailable(ctx, err) { // old records in a bucket
			return err
		}
		if notice, ok := err.(*trunkline.ServerError); ok { // not wrapped: the consumer continues
			if g.ack && notice.Code == errcode.NotAllowed {
				return fmt.Errorf("%s: %w", unacknowledged, notice)
			}
			g.warn(notice)
			continue
		}
		if err != nil {
			if ctx.Err() != nil || !g.exit || !errors.Is(err, context.DeadlineExceeded) {
				return err
			}
			lag, err := c.GroupLag(ctx, g.group)
			if err != nil {
				return err
			}
			if done, err := g.isRead(ctx, c, lag.Partitions); done || err != nil {
				return err
			}
			continue
		}
		if more, err := g.printQueue(ctx, c, records); err != nil || !more {
			return err
		}
	}
}

// printQueue prints records and acknowledges them when standard output has accepted them.
func (g *groupReading) printQueue(ctx context.Context, c *trunkline.Client, records []trunkline.QueueRecord) (more bool, err error) {
	for i := range records {
		more, err = g.print(ctx, c, &records[i].Record)
		if err != nil {
			return false, err
		}
	}
	if err := g.flush(); err != nil || !g.ack {
		return more, err
	}
	for i := range records {
		if !more && i == len(records)-1 {
			return false, ackLast(ctx, &records[i])
		}
		if err := records[i].Ack(); err != nil {
			return false, err
		}
	}
	return more, nil
}

const (
	unacknowledged = "the printed records may be delivered again"
	// lastAckTime leaves room for a failover of the coordinator.
	lastAckTime = 15 * time.Second
)

// ackLast waits until the last acknowledgement is stored, because no later poll would report its failure.
func ackLast(ctx context.Context, r *trunkline.QueueRecord) error {
	ctx, cancel := context.WithTimeoutCause(ctx, lastAckTime, errors.New("the server has not stored it; trunkline doctor may show why"))
	defer cancel()
	if err := r.AckSync(ctx); err != nil {
		return fmt.Errorf("%s: %w", unacknowledged, err)
	}
	return nil
}

// offlineIn returns the partitions of topics or patterns that are offline, after a failover in progress.
func offlineIn(ctx context.Context, c *trunkline.Client, topics []string) ([]place, error) {
	list, err := c.Topics(ctx)
	if err != nil {
		return nil, err
	}
	var all []place
	for i := range list {
		if slices.ContainsFunc(topics, func(pattern string) bool { return covers(pattern, list[i].Name) }) {
			t, err := lookup.Await(ctx, c, &list[i])
			if err != nil {
				return nil, err
			}
			for _, p := range t.Partitions {
				if lookup.IsOffline(&p) {
					all = append(all, place{list[i].Name, p.Partition})
				}
			}
		}
	}
	return all, nil
}

// warnOffline reports the partitions that a group does not read now.
func (g *groupReading) warnOffline(ctx context.Context, c *trunkline.Client) error {
	all, err := offlineIn(ctx, c, g.topics)
	if err != nil || len(all) == 0 {
		return err
	}
	g.shell.Warn(offlineError(ctx, c, all, nil))
	return nil
}

// isRead reports whether the partitions in lag have no records left to read. If all records that are left are in
// offline partitions, or still wait for an open transaction after lookup.ReadableWait, it returns an error.
func (g *groupReading) isRead(ctx context.Context, c *trunkline.Client, lag []trunkline.GroupPartitionLag) (bool, error) {
	offline, err := offlineIn(ctx, c, g.topics)
	if err != nil {
		return false, err
	}
	var unread []place
	for _, p := range lag {
		at := place{p.Topic, p.Partition}
		switch {
		case slices.Contains(offline, at):
			unread = append(unread, at)
		case p.Lag != 0: // also if it is unknown
			return false, nil
		}
	}
	if g.ends == nil {
		g.ends, g.waitsUntil = make(map[place]trunkline.Offset), time.Now().Add(lookup.ReadableWait)
		for _, p := range lag {
			g.ends[place{p.Topic, p.Partition}] = p.HighWatermark + trunkline.Offset(p.Delayed)
		}
	}
	delays, _ := words.GroupDelays(lag)
	delays = slices.DeleteFunc(delays, func(d words.Delay) bool {
		end, ok := g.ends[place{d.Topic, d.Partition}]
		return ok && d.From >= end
	})
	if len(delays) > 0 && time.Now().Before(g.waitsUntil) {
		return false, nil
	}
	return true, g.incomplete(ctx, c, unread, delays)
}
