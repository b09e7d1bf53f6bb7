package topiccmd

import (
	"context"
	"strconv"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

func (cs *commands) groupsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "groups NAME", Short: "List the groups that read a topic, with their lag in it", Args: shell.ArgCount(1, 1),
		RunE: cs.shell.Connected(cs.listGroups), ValidArgsFunction: cs.shell.CompleteTopics,
	}
}

func (cs *commands) listGroups(ctx context.Context, c *trunkline.Client, args []string) error {
	all, err := c.TopicGroups(ctx, args[0])
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(all)
	}
	if all.More > 0 {
		cs.shell.Note("%d more groups are left out; trunkline group ls has all", all.More)
	}
	table := cs.shell.Table()
	table.Row("GROUP", "MEMBERS", "LAG", "OLDEST WAITING")
	for _, g := range all.Groups {
		lag := humanize.Comma(g.Lag)
		if g.UnknownPartitions > 0 {
			lag = "at least " + lag
		}
		age := "unknown"
		if g.LagSeconds >= 0 {
			age = words.Age(g.LagSeconds)
		}
		table.Row(group.Display(g.Name), strconv.Itoa(g.Members), lag, age)
	}
	return table.Flush()
}
