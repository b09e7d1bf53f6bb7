package topiccmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// TierCommand returns trunkline tier with its subcommands.
func TierCommand(sh *shell.Shell) *cobra.Command {
	cs := &commands{shell: sh}
	tier := shell.Parent("tier", "List, attach and take over the topics in tiered storage")
	tier.Long = "List, attach, release and take over the topics in the object storage that the server's tier.url points to. To upload a\n" +
		"topic there, run trunkline topic alter NAME --set tier=on."
	tier.AddCommand(cs.attachCommand(), cs.releaseCommand(), cs.takeoverCommand(), &cobra.Command{
		Use: "ls", Short: "List the topics of all clusters in object storage",
		Long: "List the topics that any cluster has uploaded to object storage. In this cluster, a topic is owned, attached\n" +
			"(read-only), detached (not served) or frozen. A frozen topic used to be owned by this cluster, and needs a takeover\n" +
			"before it can upload again.",
		Args: shell.ArgCount(0, 0), ValidArgsFunction: cobra.NoFileCompletions, RunE: sh.Connected(cs.listTiered),
	})
	return tier
}

const asHelp = "the topic's `NAME` in this cluster; default is its name in object storage"

func (cs *commands) attachCommand() *cobra.Command {
	var as string
	cmd := &cobra.Command{
		Use: "attach NAME|ID [--as NAME]", Short: "Serve a topic from object storage, read-only", DisableFlagsInUseLine: true,
		Long: "Serve the uploaded records of a topic, without copying them. The topic is read-only, and follows the uploads of its\n" +
			"owner. Nothing is written to object storage. trunkline topic rm detaches the topic, and leaves its records there.",
		Example: "  trunkline tier attach orders --as orders-history",
		Args:    shell.ArgCount(1, 1), ValidArgsFunction: cs.completeTiered,
		RunE: cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			t, err := c.AttachTopic(ctx, args[0], as)
			if err != nil {
				return err
			}
			return cs.printAttached("attached", t)
		}),
	}
	cmd.Flags().StringVar(&as, "as", "", asHelp)
	return cmd
}

func (cs *commands) releaseCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use: "release NAME [--yes]", Short: "Stop writes to a topic and upload all its records, so that another cluster can take over",
		DisableFlagsInUseLine: true,
		Long: "Prepare the move of a tiered topic to another cluster. The command stops the writes, waits for open transactions,\n" +
			"and uploads the remaining records. The topic stays readable here, as an attached topic. Then run trunkline tier\n" +
			"takeover in the other cluster, or in this cluster to undo the release. After an interruption, run the command again.",
		Example: "  trunkline tier release orders",
		Args:    shell.ArgCount(1, 1), ValidArgsFunction: cs.shell.CompleteTopics,
		RunE: cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			cs.shell.Note("%s will refuse publishes in this cluster. No acknowledged record is lost, but the next owner does not detect\n"+
				"retries of earlier publishes. Consumer groups and users move with trunkline backup and trunkline restore.", args[0])
			if err := cs.shell.Confirm(ctx, yes, "Release "+args[0]+"?"); err != nil {
				return err
			}
			t, err := c.ReleaseTopic(ctx, args[0])
			if err != nil {
				return err
			}
			return cs.printAttached("released", t)
		}),
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}

func (cs *commands) takeoverCommand() *cobra.Command {
	var o trunkline.TakeoverOptions
	var f shell.DestroyFlags
	cmd := &cobra.Command{
		Use:   "takeover NAME|ID [--as NAME] [--force] [--discard-local] [--dry-run] [--yes]",
		Short: "Make this cluster the owner of a topic in object storage", DisableFlagsInUseLine: true,
		Long: "Make this cluster the owner of a topic in object storage. New records follow the uploaded ones. First run trunkline\n" +
			"tier release at the former owner. If you cannot, add --force, which loses the records that it has not uploaded. The\n" +
			"command shows what will be lost, and asks for confirmation on a terminal. After an interruption the topic is\n" +
			"read-only; run the command again. trunkline restore then adds the groups and users of a backup.",
		Example: "  trunkline tier takeover orders",
		Args:    shell.ArgCount(1, 1), ValidArgsFunction: cs.completeTiered,
		RunE: cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			return cs.takeOver(ctx, c, args[0], o, f)
		}),
	}
	cmd.Flags().StringVar(&o.As, "as", "", asHelp)
	cmd.Flags().BoolVar(&o.Force, "force", false, "take over a topic that was not released, and lose the records that its owner has not uploaded")
	cmd.Flags().BoolVar(&o.DiscardLocal, "discard-local", false,
		"if a log differs from object storage or has no leader, set the local logs aside and drop the committed offsets")
	cmd.Flags().BoolVar(&f.DryRun, "dry-run", false, "show what would be lost without changing anything")
	cmd.Flags().BoolVar(&f.Yes, "yes", false, "do not ask for confirmation")
	return cmd
}

func (cs *commands) takeOver(ctx context.Context, c *trunkline.Client, source string, o trunkline.TakeoverOptions, f shell.DestroyFlags) error {
	t, err := c.PreviewTakeover(ctx, source, o)
	if err != nil {
		return err
	}
	if t.Warning != "" {
		cs.shell.Note("%s", t.Warning)
	}
	if f.DryRun {
		t.Topic = cmp.Or(t.Topic, o.As, t.Name)
		return cs.printAttached("would take over", t)
	}
	question := "Take " + source + " away from its present owner"
	if o.DiscardLocal {
		question += ", and discard its local records if they differ or have no leader"
	}
	if err := cs.shell.Confirm(ctx, f.Yes, question+"?"); err != nil {
		return err
	}
	t, err = c.TakeOverTopic(ctx, source, o)
	if err != nil {
		return err
	}
	return cs.printAttached("took over", t)
}

func (cs *commands) printAttached(done string, t *trunkline.TieredTopic) error {
	if cs.shell.JSON {
		return cs.shell.PrintJSON(t)
	}
	_, err := fmt.Fprintf(cs.shell.Out, "%s %s, partitions: %d, offsets in object storage: %d\n", done, t.Topic, t.Partitions, t.Offsets)
	return err
}

func (cs *commands) completeTiered(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return cs.shell.CompleteNames(cmd, func(ctx context.Context, c *trunkline.Client) (names []string, _ error) {
		list, err := c.TieredTopics(ctx)
		if err != nil {
			return nil, err
		}
		for _, t := range list.Topics {
			names = append(names, cmp.Or(t.Name, t.ID))
			if begun != "" {
				names = append(names, t.ID)
			}
		}
		return names, nil
	}, begun)
}

func (cs *commands) listTiered(ctx context.Context, c *trunkline.Client, _ []string) error {
	list, err := c.TieredTopics(ctx)
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(list)
	}
	table := cs.shell.Table()
	table.Row("NAME", "ID", "PARTITIONS", "OFFSETS", "SIZE", "WRITTEN", "STATE")
	for _, t := range list.Topics {
		state := t.State
		if t.Topic != "" && t.Topic != t.Name {
			state += " as " + t.Topic
		}
		if t.Released {
			state += ", released"
		}
		if t.CopyOf != "" {
			state += ", a restored copy of " + t.CopyOf
		}
		if t.Error != "" {
			state += "; " + t.Error
		}
		table.Row(cmp.Or(t.Name, "-"), t.ID, fmt.Sprint(t.Partitions), fmt.Sprint(t.Offsets), humanize.IBytes(uint64(t.Bytes)), cmp.Or(t.Written, "-"), state)
	}
	return table.Flush()
}
