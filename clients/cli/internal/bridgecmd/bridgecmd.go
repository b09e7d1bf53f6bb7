// Package bridgecmd contains the commands that show the server's bridges to NATS servers.
package bridgecmd

import (
	"context"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/internal/admin/table"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// GroupPrefix begins the names of the groups in which bridges store how far they have exported.
const GroupPrefix = doctor.BridgeGroupPrefix

type commands struct{ *shell.Shell }

// Commands returns the commands.
func Commands(sh *shell.Shell) []*cobra.Command {
	s := &commands{sh}
	return []*cobra.Command{{
		Use: "ls", Short: "List what bridges copy", Args: shell.ArgCount(0, 0), RunE: s.Connected(s.list),
	}, {
		Use: "info NAME", Short: "Describe a bridge", Args: shell.ArgCount(1, 1), RunE: s.Connected(s.describe), ValidArgsFunction: s.completeName,
		SuggestFor: []string{"describe", "show"},
	}}
}

func (s *commands) completeName(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return s.CompleteNames(cmd, func(ctx context.Context, c *trunkline.Client) ([]string, error) {
		bridges, err := c.Bridges(ctx)
		var names []string
		for _, b := range bridges {
			names = append(names, b.Name)
		}
		return names, err
	}, begun)
}

func (s *commands) list(ctx context.Context, c *trunkline.Client, _ []string) error {
	bridges, err := c.Bridges(ctx)
	if err != nil {
		return err
	}
	if s.JSON {
		return s.PrintJSON(map[string][]trunkline.Bridge{"bridges": bridges})
	}
	s.Printer().Bridges(bridges)
	return nil
}

func (s *commands) describe(ctx context.Context, c *trunkline.Client, args []string) error {
	b, err := c.BridgeInfo(ctx, args[0])
	if err != nil {
		return err
	}
	if s.JSON {
		return s.PrintJSON(b)
	}
	t := s.Table()
	t.Row("bridge " + b.Name)
	t.Row("  state", b.State)
	t.Row("  NATS server", b.NATS)
	if b.DeadLetter != "" {
		t.Row("  dead letters", b.DeadLetter)
	}
	if len(b.Flows) == 0 && b.Error != "" { // otherwise the flow below has the error
		t.Row("  error", b.Error)
	}
	for _, f := range b.Flows {
		t.Row(f.Direction + " " + f.From + " → " + f.To)
		for _, row := range [][2]string{
			{"state", f.State}, {"since", f.Since}, {"messages", humanize.Comma(f.Messages)}, {"payload", address.FormatBytes(f.Bytes >> 10 << 10)},
			{"per second", humanize.Comma(int64(f.Rate))}, {"lag", table.FlowLag(f.Lag)}, {"looped", notZero(f.Looped)}, {"dropped", notZero(f.Dropped)},
			{"given up", notZero(f.GivenUp)}, {"restarts", notZero(f.Restarts)}, {"last error", f.LastError}, {"last error at", f.LastErrorAt},
		} {
			if row[1] != "" {
				t.Row("  "+row[0], row[1])
			}
		}
	}
	return t.Flush()
}

func notZero(n int64) string {
	if n == 0 {
		return ""
	}
	return humanize.Comma(n)
}
