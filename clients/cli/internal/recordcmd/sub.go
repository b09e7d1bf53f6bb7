package recordcmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/multisub"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func (cs *commands) subCommand() *cobra.Command {
	var f readFlags
	cmd := &cobra.Command{
		Use:   "sub ADDRESS… [--group NAME [--ack]] [-c N] [--exit] [--until POSITION] [--decode] [--where CONDITION] [--format PATTERN]",
		Short: "Print new records of topics or live subjects",
		Long: "Print the records of ADDRESS, topic[/partition][@position], one per line, and wait for more. Without a start position,\n" +
			"the command prints only new records. A start position is an offset, earliest, latest, -N for the last N records, a\n" +
			"timestamp, or a duration such as 1h for an hour ago. In topic names * stands for one token and > for the rest. With\n" +
			"--exit the command stops at the current end of the log. When it is interrupted or stops at -c, it prints the offsets\n" +
			"for the next sub to standard error.\n\n" +
			"If ADDRESS is a subject that a topic records, you receive its live messages. To read its stored records, add a start\n" +
			"position, as in sensors.attic@earliest.\n\n" +
			"With --group, the command joins a consumer group, which is created if necessary. The members of a group share the\n" +
			"partitions of the topics. Offsets are committed after the records are written to standard output, and the group\n" +
			"resumes from these offsets. If records were deleted before the group read them, the command prints the remaining\n" +
			"records, and then exits with 1.\n\n" +
			"A group name with a colon is a queue group: the members of orders:workers share the records of orders, and each record\n" +
			"goes to one member. If the group has ack=explicit, --ack is needed: it acknowledges each record after it was printed.\n" +
			"With --ack, a missing queue is created with ack=explicit, and begins with the oldest record.\n\n" +
			formatHelp + "\n\n" + decodeHelp + whereHelp + untilHelp +
			"Without --exit it waits if that position is in the future." + delayHelp,
		Example: "  trunkline sub orders@earliest\n" +
			"  trunkline sub 'orders.>@-10' --format '%t/%p@%o %k %v\\n'\n" +
			"  trunkline sub orders/0@1h --exit --json\n" +
			"  trunkline sub orders@2026-12-01 --until 2026-12-02\n" +
			"  trunkline sub orders/0@17 orders/1@12\n" +
			"  trunkline sub orders --group billing\n" +
			"  trunkline sub orders --group orders:workers --ack",
		Args: shell.ArgCount(1, shell.AddressesMax), ValidArgsFunction: cs.shell.CompleteSources,
	}
	f.declare(cmd, 0, "stop after `N` records")
	cmd.Flags().BoolVar(&f.exit, "exit", false, "stop at the end of the log")
	var live bool
	cmd.Flags().BoolVar(&live, "live", false, shell.LiveHelp)
	var group string
	cmd.Flags().StringVar(&group, "group", "", "read as a member of the consumer group `NAME`")
	cs.shell.CompleteGroupFlag(cmd, "group")
	var ack bool
	cmd.Flags().BoolVar(&ack, "ack", false, "acknowledge each record of a queue group after it was printed")
	cs.shell.DeclareRegistry(cmd)
	var all []address.Address
	var p *printer
	cmd.PreRunE = func(cmd *cobra.Command, args []string) (err error) {
		p, err = f.printer(cs.shell, cmd)
		if err != nil {
			return err
		}
		group = errcode.Unquote(group)
		p.left = f.count
		p.bounded = f.count > 0
		all, err = checkAddresses(args, func(addr *address.Address) error { return cs.shell.CheckPattern(addr, live) })
		p.names = namesIn(all)
		if err == nil && cmd.Flags().Changed("group") {
			err = checkGroupReading(group, all, live || p.end != nil)
		}
		if err == nil && group != "" && p.search != nil {
			err = shell.Usage("--where cannot be combined with --group, because the group would lose the other records; leave --group out")
		}
		if err == nil && ack && !isQueue(group) {
			err = shell.Usage("--ack needs a queue group, such as --group orders:workers; other groups commit what was printed without it")
		}
		return err
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if group != "" {
			return cs.subGroup(cmd, groupReading{printer: p, group: group, topics: args, exit: f.exit, ack: ack}, all)
		}
		if !f.exit && !p.endsInThePast() { // for long: it outlives the server's restarts
			return cs.shell.Dialled(func(ctx context.Context, c *trunkline.Client, _ []string) error {
				return p.finish(p.followToTheEnd(ctx, c, all), true)
			}, trunkline.WithHooks(cs.shell.ConnectionHooks("subscription", behindLast)))(cmd, args)
		}
		return cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, _ []string) error {
			return p.finish(p.allToTheEnd(ctx, c, all), false)
		})(cmd, args)
	}
	return cmd
}

// endsInThePast reports whether all records that --until leaves are there.
func (p *printer) endsInThePast() bool {
	switch {
	case p.end == nil || p.end.Kind == address.Offset:
		return false
	case p.end.Kind == address.Time:
		return p.end.N <= time.Now().UnixMilli()
	}
	return true
}

// followToTheEnd is follow, until the time of --until.
func (p *printer) followToTheEnd(ctx context.Context, c *trunkline.Client, all []address.Address) error {
	if p.end == nil || p.end.Kind != address.Time {
		return p.follow(ctx, ctx, c, all)
	}
	limit, cancel := context.WithDeadline(ctx, time.UnixMilli(p.end.N))
	defer cancel()
	damage := p.follow(ctx, limit, c, all)
	if limit.Err() == nil || ctx.Err() != nil || p.bounded && p.left <= 0 || damage != nil && !errors.Is(damage, trunkline.ErrCorrupt) {
		return damage
	}
	if err := p.flush(); err != nil {
		return err
	}
	rest, err := checkAddresses(p.positions.addresses(), shell.CheckStored) // the remaining records
	if err != nil {
		return err
	}
	return cmp.Or(p.allToTheEnd(ctx, c, rest), damage)
}

// isPast reports whether a record is at or after the end given by --until. It also notes the partitions that have
// reached it.
func (p *printer) isPast(r *trunkline.Record) bool {
	if p.end == nil || r.Offset < 0 {
		return false
	}
	at := p.placeOf(r)
	past := false
	if open, known := p.open[at]; known && !open {
		return true
	}
	last := false
	switch p.end.Kind {
	case address.Offset:
		past = int64(r.Offset) >= p.end.N
		last = int64(r.Offset)+1 >= p.end.N
	case address.Time:
		past = r.Timestamp.UnixMilli() >= p.end.N
	}
	p.open[at] = !past && !last
	return past
}

// isOver reports whether every partition that was met has come to the end.
func (p *printer) isOver() bool {
	for _, open := range p.open {
		if open {
			return false
		}
	}
	return len(p.open) > 0
}

// begin subscribes to an address and stores its start positions until records arrive. If the name cannot be a topic, it
// warns, because the user would wait in vain for a misspelt name.
func (p *printer) begin(ctx context.Context, c *trunkline.Client, to address.Address) (*trunkline.Subscription, error) {
	name := string(to.Topic)
	var list []trunkline.PartitionOffset
	var err error
	if address.ValidTopic(name) == nil {
		asking, cancel := context.WithTimeout(ctx, shell.ConnectPatience) // the subscription reports a partition that is offline
		list, err = c.Offsets(asking, to.String())
		cancel()
	}
	missing := errors.Is(err, trunkline.ErrNotFound) // other errors also fail the subscription
	sub, err := c.Subscribe(ctx, to.String())
	if err != nil {
		return nil, err
	}
	p.storeStart(name, to.Position, list)
	if address.HasWildcard(name) {
		return sub, p.matching(ctx, c, to)
	}
	if !missing {
		return sub, nil
	}
	asking, cancel := context.WithTimeout(ctx, shell.CompletionPatience)
	defer cancel()
	topics, _ := c.Topics(asking) // only for advice
	if lookup.AreRecorded(topics, name) {
		p.shell.Note(recordedNote)
		return sub, nil
	}
	if near := lookup.NearestName(lookup.SortedNames(topics), []string{name}); near != "" {
		name += " (did you mean " + near + "?)"
	}
	if to.Partition == partition.None && to.Position.Kind == address.None {
		p.shell.Note("trunkline: no topic %s: listening for live messages, and for the topic's records if it is created", name)
	} else { // a live subject has neither
		p.shell.Note("trunkline: no topic %s: waiting until it is created", name)
	}
	return sub, nil
}

const recordedNote = "trunkline: listening for live messages; add @earliest for the recorded ones"

// storeStart stores the start positions of a subscription in the partitions of a topic.
func (p *printer) storeStart(topic string, from address.Position, list []trunkline.PartitionOffset) {
	for _, at := range list {
		if at.Error == errcode.StorageUnavailable {
			if next, ok := offlineStart(from, at.LogStart, at.HighWatermark); ok {
				at.Offset = next
				at.Error = ""
			}
		}
		if at.Error != "" {
			continue
		}
		p.positions.taken[place{topic, at.Partition}] = at.Offset
		if p.end != nil {
			p.open[place{topic, at.Partition}] = p.end.Kind != address.Offset || int64(at.Offset) < p.end.N
		}
	}
}

// matching says that a pattern matches no topic yet, which would be waited for in silence. For --until it keeps where
// the subscription begins in those that match.
func (p *printer) matching(ctx context.Context, c *trunkline.Client, to address.Address) error {
	pattern := string(to.Topic)
	topics, err := c.Topics(ctx)
	if err != nil {
		return err
	}
	names := slices.DeleteFunc(lookup.SortedNames(topics), func(name string) bool { return !covers(pattern, name) })
	switch recorded := lookup.AreRecorded(topics, pattern); {
	case len(names) > 0:
	case recorded && to.Position.Kind == address.None && to.Partition == partition.None:
		p.shell.Note(recordedNote)
	case recorded:
		if list, err := c.Offsets(ctx, to.String()); err == nil { // it fails if several topics record them
			p.storeStart(pattern, to.Position, list)
		}
		return nil
	default:
		p.shell.Note("trunkline: no topic matches %s yet: waiting for one, and for messages to live subjects", pattern)
	}
	for _, name := range names {
		if p.end == nil {
			break
		}
		to.Topic = []byte(name)
		list, err := c.Offsets(ctx, to.String())
		if err != nil {
			return err
		}
		p.storeStart(name, to.Position, list)
	}
	return nil
}

// follow prints new records until limit ends, which is derived from ctx. It reports and skips damage in the log, and
// returns an error for it at the end. The start positions are stored even if limit ends earlier.
func (p *printer) follow(ctx, limit context.Context, c *trunkline.Client, all []address.Address) error {
	var subs multisub.Subscriptions
	defer subs.Stop()
	p.open = make(map[place]bool)
	for _, to := range all {
		sub, err := p.begin(ctx, c, to)
		if err != nil {
			return err
		}
		subs.Add(sub)
	}
	if p.isOver() {
		return nil
	}
	defer p.watchDelays(ctx, c, all)()
	var damage, last error
	for r, err := range subs.Messages(limit) {
		last = err
		if err != nil {
			switch notice := err.(type) { // not wrapped: the subscription continues
			case *trunkline.ServerError, *trunkline.GapError:
				p.shell.Warn(notice)
				last = nil
			}
			if errors.Is(err, trunkline.ErrCorrupt) {
				damage = err
			}
			continue
		}
		more := true
		if !p.isPast(r) {
			more, err = p.print(ctx, c, r)
			if err != nil {
				return err
			}
		}
		if !more || p.isOver() {
			return damage
		}
		if subs.Buffered() == 0 { // the next one may be long in coming
			if err := p.flush(); err != nil {
				return err
			}
		}
	}
	if limit.Err() != nil && ctx.Err() == nil {
		return damage
	}
	return last
}

// behindLast is where commands continue that know their last record.
const behindLast = "after the last record"
