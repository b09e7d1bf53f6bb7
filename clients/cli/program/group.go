package program

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/bridgecmd"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/typo"
	"github.com/trunkline-mq/trunkline/internal/words"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (a *app) groupCommand() *cobra.Command {
	cmd := a.group("group", "Manage consumer groups")
	cmd.Long = "Manage consumer groups. The members of a group share the records of topics, and the group remembers how far it has\n" +
		"read. trunkline sub TOPIC --group NAME joins a group. SUB TOPIC QUEUE joins the group TOPIC:QUEUE."
	cmd.AddCommand(a.createGroupCommand(), &cobra.Command{
		Use: "ls", Short: "List groups", Args: argCount(0, 0), RunE: a.connected(a.listGroups),
	}, &cobra.Command{
		Use: "info NAME", Short: "Show a group and its members", Args: argCount(1, 1), RunE: a.withGroup(a.describeGroup),
		ValidArgsFunction: a.completeGroups, SuggestFor: []string{"describe", "show"},
	}, a.lagCommand(), a.alterGroupCommand(), a.seekCommand(), a.redriveCommand(), a.removeGroupCommand(), a.restoreGroupsCommand())
	return cmd
}

// withGroup wraps a command whose first argument is a group and whose others are topics.
func (a *app) withGroup(do func(ctx context.Context, c *trunkline.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return a.connected(func(ctx context.Context, c *trunkline.Client, _ []string) error {
			args[0] = group.FromTyped(args[0])
			return meantGroup(ctx, c, args[0], do(ctx, c, args))
		})(cmd, args[1:]) // connected compares them with the names of topics
	}
}

// meantGroup adds to the error of a group that does not exist the one that was probably meant.
func meantGroup(ctx context.Context, c *trunkline.Client, name string, err error) error {
	server, ok := errors.AsType[*trunkline.ServerError](err)
	if !ok || server.Code != errcode.UnknownGroup {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, completionPatience)
	defer cancel()
	names, _ := groupNames(ctx, c) // without the names there is no advice, but the error is still reported
	if near := typo.Nearest(name, names, len(name)/3); near != "" && near != name {
		return fmt.Errorf("%w; did you mean %s?", err, near)
	}
	return err
}

func groupNames(ctx context.Context, c *trunkline.Client) ([]string, error) {
	groups, err := c.Groups(ctx)
	var names []string
	for _, g := range groups {
		names = append(names, g.Name)
	}
	return names, err
}

const groupSettingsHelp = `  share               How members share the work: partitions, each of which belongs to one member, or records, each of
                      which goes to any queue subscription. Cannot be altered. Default: partitions.
  start               Where the group begins in topics that exist when it first reads them: earliest or latest.
                      Default: earliest.
  inactive_threshold  Time without members after which the group is deleted, such as 7d. Default: -1, never.

With share=records:

  ack                 A record is done when it was sent: none; or when a member acknowledges it: explicit. Default: none.
  max_ack_pending     Records that may be in flight. Default: 1000.
  filter              Subjects or patterns, such as sensors.*.temp,lights. Only their records are delivered, from a topic
                      that records subjects. Default: all.

With ack=explicit:

  ack_wait            Time for the acknowledgement, after which the record is delivered again. Default: 30s.
  backoff             Times that replace ack_wait, such as 1s,10s,1m. Default: none.
  max_deliver         A record that fails after so many deliveries is given up. Default: -1, without limit.
  dead_letter         Topic for records that are given up. Default: none.
  order               With key, the records of each key keep their order. Default: none.
`

func (a *app) createGroupCommand() *cobra.Command {
	var list []string
	var settings map[string]string
	create := &cobra.Command{
		Use: "create NAME [--set key=value]…", Short: "Create a group", Args: onlyName, DisableFlagsInUseLine: true,
		Long: "Create a group. This is only necessary for other settings than the defaults. --set accepts these settings:\n\n" + groupSettingsHelp,
		Example: "  trunkline group create audit --set start=latest\n" +
			"  trunkline group create orders:workers --set share=records --set ack=explicit",
		PreRunE: func(*cobra.Command, []string) (err error) {
			settings, err = readSettings(list)
			return err
		},
		RunE: a.connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			if err := c.CreateGroup(ctx, args[0], settings); err != nil {
				return err
			}
			if a.json {
				return a.describeGroup(ctx, c, args)
			}
			_, err := fmt.Fprintf(a.out, "created %s\n", args[0])
			return err
		}),
	}
	create.Flags().StringArrayVar(&list, "set", nil, "a setting, `key=value`, as listed above; may repeat")
	return create
}

func (a *app) alterGroupCommand() *cobra.Command {
	var list []string
	var settings map[string]string
	alter := &cobra.Command{
		Use: "alter NAME --set key=value…", Short: "Change settings", Args: onlyName, ValidArgsFunction: a.completeGroups, DisableFlagsInUseLine: true,
		Long:    "Change settings of a group:\n\n" + groupSettingsHelp,
		Example: "  trunkline group alter audit --set inactive_threshold=7d",
		PreRunE: func(*cobra.Command, []string) (err error) {
			if len(list) == 0 {
				return usage("name what to change with --set key=value")
			}
			settings, err = readSettings(list)
			return err
		},
		RunE: a.withGroup(func(ctx context.Context, c *trunkline.Client, args []string) error {
			if err := c.AlterGroup(ctx, args[0], settings); err != nil {
				return err
			}
			return a.describeGroup(ctx, c, args)
		}),
	}
	alter.Flags().StringArrayVar(&list, "set", nil, "a setting, `key=value`, as listed above; may repeat")
	return alter
}

func (a *app) listGroups(ctx context.Context, c *trunkline.Client, _ []string) error {
	groups, err := c.Groups(ctx)
	if err != nil {
		return err
	}
	if a.json {
		return a.printJSON(map[string][]trunkline.Group{"groups": append([]trunkline.Group{}, groups...)})
	}
	w := a.table()
	w.row("GROUP", "MEMBERS", "PARTITIONS", "LAG")
	for _, g := range groups {
		w.row(group.Display(g.Name), strconv.Itoa(g.Members), strconv.Itoa(g.Partitions), partialLag(humanize.Comma, g.Lag, g.UnknownPartitions))
	}
	return w.flush()
}

func (a *app) describeGroup(ctx context.Context, c *trunkline.Client, args []string) error {
	g, err := c.GroupInfo(ctx, args[0])
	if err != nil {
		return err
	}
	if a.json {
		return a.printJSON(g)
	}
	at := ""
	if g.Broker != nil {
		at = fmt.Sprintf(", run by broker %d, the leader of %s", *g.Broker, g.Home)
	}
	fmt.Fprintf(a.out, "group %s, id %s%s\n", group.Display(g.Name), g.ID, at)
	settings := a.table()
	for _, key := range slices.Sorted(maps.Keys(g.Settings)) {
		settings.row("  "+key, showSetting(key, g.Settings[key]))
	}
	if err := settings.flush(); err != nil {
		return err
	}
	state := ""
	if g.Members > 0 && !g.Settled {
		state = "; partitions are moving to other members"
	}
	oldest := ""
	if lag, err := c.GroupLag(ctx, g.Name); err == nil { // the rest is useful without it
		oldest = oldestOf(lag)
	}
	fmt.Fprintf(a.out, "members: %d, partitions: %d, lag: %s%s%s\n", g.Members, g.Partitions, partialLag(words.Records, g.Lag, g.UnknownPartitions), oldest, state)
	if r := g.Records; r != nil {
		fmt.Fprintf(a.out, "records: %d in flight, %d delayed, %d given up, at most %d lost\n", r.InFlight, r.Delayed, r.GivenUp, r.Lost)
		if r.DeadLetterError != "" {
			fmt.Fprintf(a.out, "dead letters cannot be stored: %s\n", r.DeadLetterError)
		}
		if !r.PausedUntil.IsZero() {
			fmt.Fprintf(a.out, "paused until %s\n", r.PausedUntil.Format(time.RFC3339))
		}
	}
	if k := g.Kafka; k != nil {
		fmt.Fprintf(a.out, "Kafka's protocol: %s, type %s, assignor %s\n", k.State, words.Name(k.ProtocolType), words.Name(k.Protocol))
	}
	return a.printMembers(g.MemberList)
}

func (a *app) printMembers(all []trunkline.GroupMember) error {
	if len(all) == 0 {
		return nil
	}
	w := a.table()
	w.row("  MEMBER", "STATE", "PARTITIONS", "TOPICS", "ADDRESS", "CLIENT", "LAST COMMIT")
	for _, m := range all {
		state, commit := "connected", "none"
		if !m.Connected {
			state = "away" // it may return within its session
		}
		if !m.LastCommit.IsZero() {
			commit = words.Age(m.IdleSeconds) + " ago"
		} else if m.IdleSeconds == 0 && m.Address != "" { // it has joined an earlier coordinator
			commit = "unknown"
		}
		w.row("  "+m.ID, state, strconv.Itoa(m.Partitions), strings.Join(m.Topics, " "), cmp.Or(m.Address, "-"), words.Name(m.ClientName), commit)
	}
	return w.flush()
}

func (a *app) redriveCommand() *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use: "redrive NAME [--dry-run]", Short: "Deliver failed records again", Args: argCount(1, 1), ValidArgsFunction: a.completeGroups,
		SuggestFor: []string{"retry"}, Example: "  trunkline group redrive mails:senders --dry-run",
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the effect without changing anything")
	cmd.DisableFlagsInUseLine = true
	cmd.Long = "Deliver the records again that the group has given up and stored as dead letters. Only this group receives them. Each dead\n" +
		"letter counts once."
	cmd.RunE = a.withGroup(func(ctx context.Context, c *trunkline.Client, args []string) error {
		done, err := c.RedriveGroup(ctx, args[0], dryRun)
		if err != nil {
			return err
		}
		if a.json {
			return a.printJSON(done)
		}
		text := "%s receives %s again\n"
		if dryRun {
			text = "%s would receive %s again\n"
		}
		fmt.Fprintf(a.out, text, done.Group, words.Records(int64(done.Records)))
		if done.Deleted > 0 {
			a.note("trunkline: records whose topic was deleted: %d; their dead letters wait until it exists again, "+
				"and both you and the group's owner may consume the topic with the letters", done.Deleted)
		}
		return nil
	})
	return cmd
}

func (a *app) removeGroupCommand() *cobra.Command {
	var f destroyFlags
	var force bool
	var topic string
	cmd := &cobra.Command{
		Use: "rm NAME [--topic TOPIC] [--dry-run] [--force] [--yes]", Short: "Delete a group and its positions", Args: argCount(1, 1), ValidArgsFunction: a.completeGroups,
		SuggestFor: []string{"delete", "remove"}, Example: "  trunkline group rm billing --dry-run",
	}
	f.declare(cmd)
	cmd.Flags().BoolVar(&force, "force", false, "delete the group although it has members or a bridge uses it")
	cmd.Flags().StringVar(&topic, "topic", "", "delete only the positions in a `TOPIC` that the group does not read any more")
	cmd.Long = "Delete a group and its positions, permanently. No records are deleted. " + asksHelp
	cmd.RunE = a.withGroup(func(ctx context.Context, c *trunkline.Client, args []string) error {
		if err := a.checkBridgeGroup(ctx, c, args[0], force || f.dryRun); err != nil {
			return err
		}
		if cmd.Flags().Changed("topic") {
			return a.deletePositions(ctx, c, args[0], topic, f)
		}
		if f.dryRun {
			return a.dryDeleteGroup(ctx, c, args[0], force)
		}
		if err := a.confirm(ctx, f.yes, "Delete the group "+args[0]+" and its positions?"); err != nil {
			return err
		}
		if err := c.DeleteGroup(ctx, args[0], force); err != nil {
			return err
		}
		if a.json {
			return a.printJSON(map[string]string{"name": args[0]})
		}
		_, err := fmt.Fprintf(a.out, "deleted %s\n", args[0])
		return err
	})
	return cmd
}

// checkBridgeGroup warns before the group of a bridge is deleted. It refuses that if the bridge is configured.
func (a *app) checkBridgeGroup(ctx context.Context, c *trunkline.Client, name string, force bool) error {
	const loss = "without it, the export sends records again or leaves some out"
	bridges, _ := c.Bridges(ctx) // without them, the warning remains
	i := slices.IndexFunc(bridges, func(b trunkline.Bridge) bool { return usesGroup(&b, name) })
	if i >= 0 && !force {
		return fmt.Errorf("group %s has the position of bridge %s: %s; trunkline group seek moves it, and --force deletes it", name, bridges[i].Name, loss)
	}
	if i >= 0 || strings.HasPrefix(name, bridgecmd.GroupPrefix) {
		a.note("trunkline: warning: a bridge may keep its position in %s: %s", name, loss)
	}
	return nil
}

// usesGroup reports whether a group belongs to a bridge. The prefix covers its locks, and servers that name no groups.
func usesGroup(b *trunkline.Bridge, name string) bool {
	return strings.HasPrefix(name, bridgecmd.GroupPrefix+b.Name+"-") || slices.ContainsFunc(b.Flows, func(f trunkline.BridgeFlow) bool { return f.Group == name })
}

// deletePositions deletes the positions of a group in one topic.
func (a *app) deletePositions(ctx context.Context, c *trunkline.Client, name, topic string, f destroyFlags) error {
	lag, err := c.GroupLag(ctx, name)
	if err != nil {
		return err
	}
	loss := groupLossJSON{DryRun: f.dryRun, Group: name}
	for _, p := range lag.Partitions {
		if p.Topic == topic {
			loss.Partitions, loss.Lag = loss.Partitions+1, loss.Lag+max(p.Lag, 0)
		}
	}
	text := "would be deleted"
	if !f.dryRun {
		if err := a.confirm(ctx, f.yes, "Delete the positions of "+name+" in "+topic+"?"); err != nil {
			return err
		}
		if err := c.DeleteGroupPositions(ctx, name, topic); err != nil {
			return err
		}
		text = "are deleted"
	}
	if a.json {
		return a.printJSON(loss)
	}
	_, err = fmt.Fprintf(a.out, "the positions of %s in %s %s; partitions: %d, lag: %s\n", name, topic, text, loss.Partitions, words.Records(loss.Lag))
	return err
}

// groupLossJSON is the JSON output of group rm with --dry-run or --topic.
type groupLossJSON struct {
	DryRun     bool   `json:"dry_run"`
	Group      string `json:"group"`
	Members    int    `json:"members"`
	Partitions int    `json:"partitions"` // whose positions would be lost
	Lag        int64  `json:"lag"`
}

// dryDeleteGroup prints what a group has, without deleting it.
func (a *app) dryDeleteGroup(ctx context.Context, c *trunkline.Client, name string, force bool) error {
	g, err := c.GroupInfo(ctx, name)
	if err != nil {
		return err
	}
	if a.json {
		err = a.printJSON(groupLossJSON{true, g.Name, g.Members, g.Partitions, g.Lag})
	} else {
		_, err = fmt.Fprintf(a.out, "%s would be deleted; members: %d, positions that would be lost: %d, lag: %s\n", name, g.Members, g.Partitions, partialLag(words.Records, g.Lag, g.UnknownPartitions))
	}
	a.noteActive(g, force)
	return err
}

// noteActive says that a command would be refused because the group has members.
func (a *app) noteActive(g *trunkline.GroupInfo, force bool) {
	if g.Members > 0 && !force {
		a.note("trunkline: members of %s: %d; without --dry-run this would be refused: %s", g.Name, g.Members, fixActive)
	}
}

func (a *app) restoreGroupsCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use: "restore [--yes]", Short: "Restore all groups after their log was damaged", Args: argCount(0, 0), SuggestFor: []string{"recover"},
		Example: "  trunkline group restore",
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Long = "Give up the partitions of the internal topic __groups that the server cannot read. Their groups continue at positions\n" +
		"of up to half a minute before the damage, so members process the last records again. If all groups are in service, this\n" +
		"is refused."
	cmd.RunE = a.connected(func(ctx context.Context, c *trunkline.Client, _ []string) error {
		if err := a.confirm(ctx, yes, "Give up the unreadable logs of groups and continue at older positions?"); err != nil {
			return err
		}
		groups, err := c.RestoreGroups(ctx)
		if err != nil {
			return err
		}
		if a.json {
			return a.printJSON(map[string][]trunkline.RestoredGroup{"groups": append([]trunkline.RestoredGroup{}, groups...)})
		}
		w := a.table()
		w.row("GROUP", "PARTITIONS", "LAG")
		for _, g := range groups {
			w.row(g.Name, strconv.Itoa(g.Partitions), humanize.Comma(g.Lag))
		}
		return w.flush()
	})
	return cmd
}
