// Package mirrorcmd contains the commands that show and promote mirrors, and that switch over to a standby.
package mirrorcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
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
	cmd := shell.Parent("mirror", "Show and promote the copies of other servers, and switch over to a standby")
	cmd.Long = "Show and promote mirrors. A mirror copies Kafka topics, JetStream streams or a whole Trunkline cluster with\n" +
		"their offsets. The copies are read-only until you promote them or switch over. The server's configuration lists the\n" +
		"mirrors under mirrors, and trunkline-server mirror check examines their sources."
	cmd.AddCommand(list, info, cs.promoteCommand(), cs.switchoverCommand(), cs.resumeCommand())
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
	header := []string{"MIRROR", "SOURCE", "STATE", "TOPICS", "PROGRESS", "LAG", "REMAINING"}
	hasRoles := slices.ContainsFunc(all, func(m trunkline.Mirror) bool { return m.Standby != nil })
	if hasRoles {
		header = append(header, "ROLE", "SOURCE'S ROLE")
	}
	table.Row(header...)
	for _, m := range all {
		row := []string{
			m.Name, cmp.Or(m.Source, "-"), m.State, countTopics(m.Topics),
			words.Progress(m.Copied, m.Lag), words.Lag(m.Lag), words.Remaining(m.RemainingSeconds),
		}
		if s := m.Standby; s != nil {
			row = append(row, cmp.Or(s.Role, "undecided"), cmp.Or(s.PeerRole, "-"))
		} else if hasRoles {
			row = append(row, "-", "-")
		}
		table.Row(row...)
	}
	for _, m := range all {
		if s := m.Standby; s != nil && len(s.Pending)+len(s.Obstacles)+len(s.Kept)+len(s.Differences) > 0 {
			table.Row(fmt.Sprintf("mirror %s: pending: %d, obstacles: %d, kept copies: %d, differences: %d; see trunkline mirror info %s",
				m.Name, len(s.Pending), len(s.Obstacles), len(s.Kept), len(s.Differences), errcode.Quote(m.Name)))
		}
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
	if s := m.Standby; s != nil {
		table.Row("  role", fmt.Sprintf("%s, in term %d", cmp.Or(s.Role, "undecided"), s.Term))
		table.Row("  source's role", cmp.Or(s.PeerRole, "none known"))
	}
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
	if s := m.Standby; s != nil {
		remark("obstacle", s.Obstacles...)
		remark("pending", s.Pending...)
		remark("kept", describeKept(s.Kept, cs.shell.Server.Text())...)
		remark("difference", describeDifferences(s.Differences, cs.shell.Server.Text())...)
	}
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
