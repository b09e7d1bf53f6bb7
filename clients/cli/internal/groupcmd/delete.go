package groupcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/bridgecmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/table"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (cs *commands) removeGroupCommand() *cobra.Command {
	var f shell.DestroyFlags
	var force bool
	var topic string
	cmd := &cobra.Command{
		Use: "rm NAME [--topic TOPIC] [--dry-run] [--force] [--yes]", Short: "Delete a group and its committed offsets",
		Args: shell.ArgCount(1, 1), ValidArgsFunction: cs.shell.CompleteGroups,
		SuggestFor: []string{"delete", "remove"}, Example: "  trunkline group rm billing --dry-run",
	}
	f.Declare(cmd)
	cmd.Flags().BoolVar(&force, "force", false, "delete the group even if it has members or unfinished messages in an interest stream, or a bridge uses it")
	cmd.Flags().StringVar(&topic, "topic", "", "delete only the committed offsets in a `TOPIC` that the group does not read any more")
	cmd.Long = "Delete a group and its committed offsets, permanently. No records are deleted, except that an interest stream " +
		"deletes the messages that only this group needs. " + shell.AsksHelp
	cmd.RunE = cs.withGroup(func(ctx context.Context, c *trunkline.Client, args []string) error {
		if err := cs.checkBridgeGroup(ctx, c, args[0], force || f.DryRun); err != nil {
			return err
		}
		if cmd.Flags().Changed("topic") {
			return cs.deletePositions(ctx, c, args[0], errcode.Unquote(topic), f)
		}
		if f.DryRun {
			return cs.dryDeleteGroup(ctx, c, args[0], force)
		}
		if err := cs.shell.ConfirmSame(ctx, f.Yes, "Delete the group "+args[0]+" and its committed offsets?", groupID(ctx, c, args[0])); err != nil {
			return err
		}
		if err := c.DeleteGroup(ctx, args[0], force); err != nil {
			return err
		}
		if cs.shell.JSON {
			return cs.shell.PrintJSON(map[string]string{"name": args[0]})
		}
		_, err := fmt.Fprintf(cs.shell.Out, "deleted %s\n", args[0])
		return err
	})
	return cmd
}

// groupID returns a function that looks up the id of a group. The id is empty after an error.
func groupID(ctx context.Context, c *trunkline.Client, name string) func() string {
	return func() string {
		if g, err := c.GroupInfo(ctx, name); err == nil {
			return g.ID
		}
		return ""
	}
}

// checkBridgeGroup warns before the group of a bridge is deleted. It refuses that if the bridge is configured.
func (cs *commands) checkBridgeGroup(ctx context.Context, c *trunkline.Client, name string, force bool) error {
	const loss = "without it, the export sends records again or leaves some out"
	bridges, _ := c.Bridges(ctx) // without them, the warning remains
	i := slices.IndexFunc(bridges, func(b trunkline.Bridge) bool { return usesGroup(&b, name) })
	if i >= 0 && !force {
		return fmt.Errorf("group %s holds the committed offsets of bridge %s: %s; trunkline group seek resets them, and --force deletes them",
			name, bridges[i].Name, loss)
	}
	if i >= 0 || strings.HasPrefix(name, bridgecmd.GroupPrefix) {
		cs.shell.Note("trunkline: warning: a bridge may keep its committed offsets in %s: %s", name, loss)
	}
	return nil
}

// usesGroup reports whether a group belongs to a bridge. The prefix covers its locks, and servers that name no groups.
func usesGroup(b *trunkline.Bridge, name string) bool {
	return strings.HasPrefix(name, bridgecmd.GroupPrefix+b.Name+"-") ||
		slices.ContainsFunc(b.Flows, func(f trunkline.BridgeFlow) bool { return f.Group == name })
}

// deletePositions deletes the positions of a group in one topic.
func (cs *commands) deletePositions(ctx context.Context, c *trunkline.Client, name, topic string, f shell.DestroyFlags) error {
	lag, err := c.GroupLag(ctx, name)
	if err != nil {
		return err
	}
	loss := groupLossJSON{DryRun: f.DryRun, Group: name}
	for _, p := range lag.Partitions {
		if p.Topic == topic {
			loss.Partitions = loss.Partitions + 1
			loss.Lag = loss.Lag + max(p.Lag, 0)
		}
	}
	text := "would be deleted"
	if !f.DryRun {
		if err := cs.shell.ConfirmSame(ctx, f.Yes, "Delete the committed offsets of "+name+" in "+topic+"?", groupID(ctx, c, name)); err != nil {
			return err
		}
		if err := c.DeleteGroupPositions(ctx, name, topic); err != nil {
			return err
		}
		text = "are deleted"
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(loss)
	}
	_, err = fmt.Fprintf(cs.shell.Out, "the committed offsets of %s in %s %s; partitions: %d, lag: %s\n",
		name, topic, text, loss.Partitions, words.Records(loss.Lag))
	return err
}

// groupLossJSON is the JSON output of group rm with --dry-run or --topic.
type groupLossJSON struct {
	DryRun     bool   `json:"dry_run"`
	Group      string `json:"group"`
	Members    int    `json:"members"`
	Partitions int    `json:"partitions"` // whose positions would be lost
	Lag        int64  `json:"lag"`
	Held       *int64 `json:"held,omitempty"` // records that interest streams may delete with the group; -1: unknown
}

// dryDeleteGroup prints what a group has, without deleting it.
func (cs *commands) dryDeleteGroup(ctx context.Context, c *trunkline.Client, name string, force bool) error {
	g, err := c.GroupInfo(ctx, name)
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		err = cs.shell.PrintJSON(groupLossJSON{true, g.Name, g.Members, g.Partitions, g.Lag, g.Held})
	} else {
		_, err = fmt.Fprintf(cs.shell.Out, "%s would be deleted; members: %d, committed offsets that would be lost: %d, lag: %s\n",
			name, g.Members, g.Partitions, table.PartialLag(words.Records, g.Lag, g.UnknownPartitions, g.IsEstimate))
	}
	if g.HoldsRecords() {
		cs.shell.Note("trunkline: an interest stream would also delete the unfinished messages that only this group needs; that needs --force")
	}
	cs.noteActive(g, force)
	return err
}
