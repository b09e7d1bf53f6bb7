// Package groupcmd contains the commands that show and change consumer groups.
package groupcmd

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/typo"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

type commands struct{ shell *shell.Shell }

// Command returns trunkline group with its subcommands.
func Command(sh *shell.Shell) *cobra.Command {
	cs := &commands{shell: sh}
	cmd := shell.Parent("group", "Manage consumer groups")
	cmd.Long = "Manage consumer groups. The members of a group share the records of topics, and the group stores its progress as\n" +
		"committed offsets. trunkline sub TOPIC --group NAME joins a group. In the text protocol, SUB TOPIC QUEUE joins the\n" +
		"group TOPIC:QUEUE."
	cmd.AddCommand(cs.createGroupCommand(), &cobra.Command{
		Use: "ls", Short: "List groups", Args: shell.ArgCount(0, 0), RunE: cs.shell.Connected(cs.listGroups),
	}, &cobra.Command{
		Use: "info NAME", Short: "Show a group and its members", Args: shell.ArgCount(1, 1), RunE: cs.withGroup(cs.describeGroup),
		ValidArgsFunction: cs.shell.CompleteGroups, SuggestFor: []string{"describe", "show"},
	}, cs.lagCommand(), cs.alterGroupCommand(), cs.seekCommand(), cs.redriveCommand(), cs.removeGroupCommand(), cs.restoreGroupsCommand())
	return cmd
}

// withGroup wraps a command whose first argument is a group and whose others are topics.
func (cs *commands) withGroup(do func(ctx context.Context, c *trunkline.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, _ []string) error {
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
	ctx, cancel := context.WithTimeout(ctx, shell.CompletionPatience)
	defer cancel()
	names, _ := lookup.GroupNames(ctx, c) // without the names there is no advice, but the error is still reported
	if near := typo.Nearest(name, names, len(name)/3); near != "" && near != name {
		return fmt.Errorf("%w; did you mean %s?", err, near)
	}
	return err
}

const groupSettingsHelp = `  share               How members share the work. With partitions, each partition belongs to one member. With records,
                      each record goes to any one queue subscriber or Kafka share consumer. Cannot be altered.
                      Default: partitions.
  start               Where the group begins in topics that exist when it first reads them: earliest or latest.
                      Default: earliest.
  inactive_threshold  Time without members after which the group is deleted, such as 7d. Default: -1, never.
  session_timeout     Time without a heartbeat after which a Kafka share consumer, or a consumer with
                      group.protocol=consumer, is removed from the group. Default: 45s.
  heartbeat_interval  Time between the heartbeats of such a consumer. Default: 1s.

With share=records:

  ack                 With none, a record counts as processed when it is sent. With explicit, a member must
                      acknowledge it, which Kafka share consumers need. There is no default, so you must choose.
  max_ack_pending     Maximum number of records in flight. Default: 1000.
  filter              Subjects or patterns, such as sensors.*.temp,lights. Only their records are delivered, from a topic
                      that records subjects. Default: all.

With ack=explicit:

  ack_wait            Time to wait for an acknowledgement before the record is redelivered. Default: 30s.
  backoff             Redelivery delays that replace ack_wait, such as 1s,10s,1m. Default: none.
  max_deliver         Maximum number of deliveries before the group gives up on a record. Default: -1, no limit.
  dead_letter         Dead-letter topic for the records that the group gives up on. Default: none.
  order               With key, the records of each key keep their order. Default: none.
`

func (cs *commands) createGroupCommand() *cobra.Command {
	var list []string
	var settings map[string]string
	create := &cobra.Command{
		Use: "create NAME [--set key=value]…", Short: "Create a group", Args: shell.OnlyName, DisableFlagsInUseLine: true,
		Long: "Create a group. You only need this command for settings that differ from the defaults. --set accepts these settings:\n\n" + groupSettingsHelp,
		Example: "  trunkline group create audit --set start=latest\n" +
			"  trunkline group create orders:workers --set share=records --set ack=explicit",
		PreRunE: func(*cobra.Command, []string) (err error) {
			settings, err = shell.ReadSettings(list)
			return err
		},
		RunE: cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			if err := c.CreateGroup(ctx, args[0], settings); err != nil {
				return err
			}
			if cs.shell.JSON {
				return cs.describeGroup(ctx, c, args)
			}
			_, err := fmt.Fprintf(cs.shell.Out, "created %s\n", args[0])
			return err
		}),
	}
	create.Flags().StringArrayVar(&list, "set", nil, "a setting, `key=value`, as listed above; repeatable")
	return create
}

func (cs *commands) alterGroupCommand() *cobra.Command {
	var list []string
	var settings map[string]string
	alter := &cobra.Command{
		Use: "alter NAME --set key=value…", Short: "Change settings", Args: shell.OnlyName,
		ValidArgsFunction: cs.shell.CompleteGroups, DisableFlagsInUseLine: true,
		Long:    "Change settings of a group:\n\n" + groupSettingsHelp,
		Example: "  trunkline group alter audit --set inactive_threshold=7d",
		PreRunE: func(*cobra.Command, []string) (err error) {
			if len(list) == 0 {
				return shell.Usage("name what to change with --set key=value")
			}
			settings, err = shell.ReadSettings(list)
			return err
		},
		RunE: cs.withGroup(func(ctx context.Context, c *trunkline.Client, args []string) error {
			if err := c.AlterGroup(ctx, args[0], settings); err != nil {
				return err
			}
			return cs.describeGroup(ctx, c, args)
		}),
	}
	alter.Flags().StringArrayVar(&list, "set", nil, "a setting, `key=value`, as listed above; repeatable")
	return alter
}

func (cs *commands) listGroups(ctx context.Context, c *trunkline.Client, _ []string) error {
	groups, err := c.Groups(ctx)
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(map[string][]trunkline.Group{"groups": append([]trunkline.Group{}, groups...)})
	}
	cs.shell.Printer().Groups(groups)
	return nil
}

func (cs *commands) describeGroup(ctx context.Context, c *trunkline.Client, args []string) error {
	g, err := c.GroupInfo(ctx, args[0])
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(g)
	}
	lag, _ := c.GroupLag(ctx, g.Name) // the rest is useful without it
	cs.shell.Printer().Group(g, lag)
	return nil
}

func (cs *commands) redriveCommand() *cobra.Command {
	var dryRun bool
	var preview string
	cmd := &cobra.Command{
		Use: "redrive NAME [--dry-run | --expect PREVIEW]", Short: "Redeliver the dead letters of a group", Args: shell.ArgCount(1, 1),
		ValidArgsFunction: cs.shell.CompleteGroups, SuggestFor: []string{"retry"}, Example: "  trunkline group redrive mails:senders --dry-run",
	}
	cmd.Flags().StringVar(&preview, "expect", "", "redrive only the dead letters of the `PREVIEW` that --dry-run has printed")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the effect without changing anything")
	cmd.DisableFlagsInUseLine = true
	cmd.Long = "Redeliver the records that the group has stored in its dead-letter topic. Only this group receives them, and each dead\n" +
		"letter is redriven only once."
	cmd.RunE = cs.withGroup(func(ctx context.Context, c *trunkline.Client, args []string) error {
		var done *trunkline.RedrivenGroup
		var err error
		switch hasPreview := cmd.Flags().Changed("expect"); {
		case hasPreview && dryRun:
			return shell.Usage("--expect applies a preview, and --dry-run makes one; leave one of them out")
		case hasPreview:
			done, err = c.RedrivePreviewed(ctx, args[0], preview)
		default:
			done, err = c.RedriveGroup(ctx, args[0], dryRun)
		}
		if err != nil {
			return err
		}
		if cs.shell.JSON {
			return cs.shell.PrintJSON(done)
		}
		text := "%s receives %s again\n"
		if dryRun {
			text = "%s would receive %s again\n"
		}
		fmt.Fprintf(cs.shell.Out, text, done.Group, words.Records(int64(done.Records)))
		if done.Records > 0 && done.Preview != "" {
			cs.shell.Note("to redrive only these: trunkline group redrive %s --expect %s%s", errcode.Quote(done.Group), done.Preview, cs.shell.Server.Text())
		}
		if done.Deleted > 0 {
			cs.shell.Note("trunkline: records whose topic was deleted: %d; their dead letters wait until it exists again, and both you and the "+
				"group's owner may consume the dead-letter topic", done.Deleted)
		}
		return nil
	})
	return cmd
}

// noteActive says that a command would be refused because the group has members.
func (cs *commands) noteActive(g *trunkline.GroupInfo, force bool) {
	if g.Members > 0 && !force {
		cs.shell.Note("trunkline: members of %s: %d; without --dry-run this would be refused: %s", g.Name, g.Members, shell.FixActive)
	}
}

func (cs *commands) restoreGroupsCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use: "restore [--yes]", Short: "Recover consumer groups whose internal log is corrupt", Args: shell.ArgCount(0, 0), SuggestFor: []string{"recover"},
		Example: "  trunkline group restore",
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Long = "Discard the partitions of the internal topic __groups that the server cannot read. The affected groups resume from\n" +
		"offsets that were committed up to 30 seconds before the failure, so their members process the latest records again.\n" +
		"The command fails if all groups are working."
	cmd.RunE = cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, _ []string) error {
		if err := cs.shell.Confirm(ctx, yes, "Discard the unreadable logs of groups and continue from older committed offsets?"); err != nil {
			return err
		}
		groups, err := c.RestoreGroups(ctx)
		if err != nil {
			return err
		}
		if cs.shell.JSON {
			return cs.shell.PrintJSON(map[string][]trunkline.RestoredGroup{"groups": append([]trunkline.RestoredGroup{}, groups...)})
		}
		w := cs.shell.Table()
		w.Row("GROUP", "PARTITIONS", "LAG")
		for _, g := range groups {
			w.Row(g.Name, strconv.Itoa(g.Partitions), humanize.Comma(g.Lag))
		}
		return w.Flush()
	})
	return cmd
}
