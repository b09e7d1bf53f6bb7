// Package mirrorcmd contains the commands that show and promote mirrors.
package mirrorcmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

type commands struct{ shell *shell.Shell }

// Command returns trunkline mirror with its subcommands.
func Command(sh *shell.Shell) *cobra.Command {
	cs := commands{sh}
	list := &cobra.Command{
		Use: "ls", Short: "List the mirrors with their progress", Args: shell.ArgCount(0, 0), RunE: sh.Connected(cs.list),
	}
	info := &cobra.Command{
		Use: "info NAME", Short: "Show the progress of a mirror and of its topics", Args: shell.ArgCount(1, 1),
		RunE: sh.Connected(cs.describe), ValidArgsFunction: cs.completeName, SuggestFor: []string{"describe", "show", "status"},
	}
	cmd := shell.Parent("mirror", "Show and promote the copies of Kafka topics and JetStream streams")
	cmd.Long = "Show and promote mirrors. A mirror copies Kafka topics or JetStream streams with their offsets. The copies are\n" +
		"read-only until you promote them. The server's configuration lists the mirrors under mirrors, and\n" +
		"trunkline-server mirror check examines their sources."
	cmd.AddCommand(list, info, cs.promoteCommand())
	return cmd
}

func (cs commands) completeName(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return cs.completeNameAndTopics(cmd, nil, begun)
}

func (cs commands) completeNameAndTopics(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return cs.shell.CompleteNames(cmd, func(ctx context.Context, c *trunkline.Client) (names []string, _ error) {
		all, err := c.Mirrors(ctx)
		for _, m := range all {
			if len(args) == 0 {
				names = append(names, m.Name)
			} else if m.Name == args[0] {
				for _, t := range m.Topics {
					names = append(names, t.Name)
				}
			}
		}
		return names, err
	}, begun)
}

func (cs commands) list(ctx context.Context, c *trunkline.Client, _ []string) error {
	all, err := c.Mirrors(ctx)
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(answer.Mirrors{Mirrors: all})
	}
	table := cs.shell.Table()
	table.Row("MIRROR", "SOURCE", "STATE", "TOPICS", "PROGRESS", "LAG", "REMAINING")
	for _, m := range all {
		table.Row(m.Name, cmp.Or(m.Source, "-"), m.State, countTopics(m.Topics),
			words.Progress(m.Copied, m.Lag), words.Lag(m.Lag), words.Remaining(m.RemainingSeconds))
	}
	return table.Flush()
}

// countTopics also counts the topics that are not being copied, which the state of their mirror may not show.
func countTopics(all []answer.MirrorTopic) string {
	counts := make(map[string]int)
	for _, t := range all {
		counts[t.State]++
	}
	text := fmt.Sprint(len(all))
	for _, state := range []string{answer.MirrorStopped, answer.MirrorRefused} {
		if counts[state] > 0 {
			text += fmt.Sprintf(", %d %s", counts[state], state)
		}
	}
	return text
}

func (cs commands) describe(ctx context.Context, c *trunkline.Client, args []string) error {
	m, err := c.MirrorInfo(ctx, args[0])
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(m)
	}
	table := cs.shell.Table()
	table.Row("mirror " + m.Name)
	if m.Source != "" {
		table.Row("  source", m.Source+" ("+m.Protocol+")")
	}
	table.Row("  state", m.State)
	table.Row("  progress", words.Progress(m.Copied, m.Lag))
	table.Row("  lag", words.Lag(m.Lag))
	table.Row("  rate", fmt.Sprintf("%.0f offsets/s", m.Rate))
	table.Row("  remaining", words.Remaining(m.RemainingSeconds))
	table.Row("  groups", fmt.Sprint(m.Groups))
	if m.CheckedSeconds >= 0 {
		table.Row("  checked", fmt.Sprintf("%s ago, by broker %d", words.Age(m.CheckedSeconds), m.Broker))
	}
	table.Row()
	table.Row("TOPIC", "STATE", "PARTITIONS", "PROGRESS", "LAG")
	for _, t := range m.Topics {
		progress, lag := words.Progress(t.Copied, t.Lag), words.Lag(t.Lag)
		if t.State == answer.MirrorRefused || t.State == answer.MirrorPromoted {
			progress, lag = "-", "-"
		}
		table.Row(words.Name(t.Name), t.State, fmt.Sprint(t.Partitions), progress, lag)
	}
	remark := func(prefix string, texts ...string) {
		for _, text := range texts {
			if text != "" {
				table.Row(prefix + ": " + text)
			}
		}
	}
	remark("error", m.Error)
	remark("warning", m.Warnings...)
	remark("note", m.Notes...)
	for _, t := range m.Topics {
		topic := ": topic " + words.Name(t.Name)
		remark("error"+topic, t.Error)
		if t.Pending != m.Error && t.Pending != t.Error {
			remark("pending"+topic, t.Pending)
		}
		remark("warning"+topic, t.Warnings...)
		remark("note"+topic, t.Notes...)
	}
	return table.Flush()
}
